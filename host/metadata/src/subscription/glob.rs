//! Path patterns: `*` matches one segment and `**` matches zero or more.
//!
//! Segments are compared bytewise. Patterns are indexed by their anchor, the segments before the
//! first wildcard, so that a stream name selects only the few that may match.

use crate::model::MAX_SEGMENTS;

/// Whether a path matches a pattern. A path with more than [`MAX_SEGMENTS`] segments cannot name a stream and
/// never matches. Apply calls this often, so it compares each pair of segments at most once.
pub fn matches(pattern: &str, path: &str) -> bool {
    let mut segments = [""; MAX_SEGMENTS];
    let mut count = 0;
    for segment in path.split('/') {
        let Some(free) = segments.get_mut(count) else { return false };
        *free = segment;
        count += 1;
    }
    // Bit `n` is set if the pattern so far can match the first `n` segments.
    let mut taken: u64 = 1;
    for wanted in pattern.split('/') {
        taken = match wanted {
            "**" => taken | taken.wrapping_neg(),
            "*" => taken << 1,
            _ => {
                let found = segments[..count].iter().enumerate().filter(|(at, _)| taken >> at & 1 == 1);
                found.filter(|(_, found)| **found == wanted).fold(0, |next, (at, _)| next | 2 << at)
            }
        };
        if taken == 0 {
            return false;
        }
    }
    taken >> count & 1 == 1
}

/// The leading literal segments of a pattern. Every match is this path or below it.
pub fn anchor(pattern: &str) -> &str {
    let mut end = 0;
    for segment in pattern.split('/') {
        if is_wildcard(segment) {
            return pattern[..end].trim_end_matches('/');
        }
        end += segment.len() + 1;
    }
    pattern
}

/// Whether `text` is a valid pattern. A `*` within a longer segment is rejected, because it would look like a
/// wildcard without being one.
pub fn is_pattern(text: &str) -> bool {
    !text.is_empty() && text.split('/').all(|segment| is_wildcard(segment) || !segment.contains('*'))
}

fn is_wildcard(segment: &str) -> bool {
    segment == "*" || segment == "**"
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn wildcards_match_whole_segments() {
        for (pattern, path, expected) in [
            ("events/*", "events/a", true),
            ("events/*", "events", false),
            ("events/*", "events/a/b", false),
            ("events/**", "events", true),
            ("events/**", "events/a/b", true),
            ("events/**", "events2/a", false),
            ("**/c", "a/b/c", true),
            ("**/b", "a/b/c", false),
            ("a/**/b/**/c", "a/x/b/y/b/z/c", true),
            ("a%2Fb", "a/b", false),
            ("**", &"a/".repeat(MAX_SEGMENTS - 1), true),
            ("**/a/a/b/**", &"a/".repeat(MAX_SEGMENTS - 1), false),
            ("**", &"a/".repeat(MAX_SEGMENTS), false),
        ] {
            assert_eq!(matches(pattern, path), expected, "{pattern} {path}");
        }
    }

    #[test]
    fn rejects_stars_within_a_segment() {
        assert!(["a", "a/*/**", "**"].into_iter().all(is_pattern));
        assert!(!["", "a/b*", "***", "*a/b"].into_iter().any(is_pattern));
    }

    /// The reference implementation.
    fn fits(pattern: &[&str], path: &[&str]) -> bool {
        match (pattern.split_first(), path.split_first()) {
            (None, _) => path.is_empty(),
            (Some((&"**", rest)), _) => (0..=path.len()).any(|n| fits(rest, &path[n..])),
            (Some((first, rest)), Some((found, left))) => {
                (*first == "*" || first == found) && fits(rest, left)
            }
            (Some(_), None) => false,
        }
    }

    proptest! {
        #[test]
        fn matches_the_reference_implementation(
            pattern in r"(a|b|\*|\*\*)(/(a|b|\*|\*\*)){0,5}",
            path in "[ab](/[ab]){0,5}",
        ) {
            let segments = |text| str::split(text, '/').collect::<Vec<_>>();
            let expected = fits(&segments(&pattern), &segments(&path));
            prop_assert_eq!(matches(&pattern, &path), expected);
            let anchor = anchor(&pattern);
            let below = anchor.is_empty() || path == anchor || path.starts_with(&format!("{anchor}/"));
            prop_assert!(!expected || below, "{} is not below {}", path, anchor);
        }
    }
}
