//! Patterns: prefixes in which `*` stands for one segment. A normalized literal prefix has no `*`, so it is
//! also a pattern. Here, a segment includes the slash that ends it.

use crate::bytes;
use crate::document::{Result, Value};
use crate::list::{self, List};
use crate::prefix::{self, MAX_PREFIX};
use std::borrow::Cow;

// These bound the fuel of a lookup.
const MAX_SEGMENTS: usize = 8;
const MAX_SEGMENT_BYTES: usize = 64;

const ANY: &[u8] = b"*/";

/// Returns the normalized pattern.
pub fn parse(value: Value) -> Result<Vec<u8>> {
    let pattern = prefix::parse_path(value)?;
    let segments = segments(&pattern);
    let requirement = if pattern.ends_with(b"/*") {
        "not end with *; remove it, because a rule covers every name that starts with its path"
    } else if has_partial_star(&pattern) {
        "use * only for one whole segment, as in \"/tenants/*/rooms/\""
    } else if !segments.contains(&ANY) {
        "have a * segment, as in \"/tenants/*/rooms/\"; use `prefix` for a literal path"
    } else if segments.len() > MAX_SEGMENTS || segments.iter().any(|it| it.len() > MAX_SEGMENT_BYTES) {
        &format!("have at most {MAX_SEGMENTS} segments of {MAX_SEGMENT_BYTES} bytes, counting the slash")
    } else {
        return Ok(pattern);
    };
    Err(value.must(requirement))
}

/// Fails if `value` is one pattern too many. Patterns are tried in turn, so the limit bounds the fuel of a lookup.
pub fn check_count(value: Value, earlier: usize, limit: usize) -> Result<()> {
    if earlier == limit {
        return Err(value.error(&format!("more than {limit} rules with a `pattern`")));
    }
    Ok(())
}

/// The list of a pattern's segments, for [`matches_name`].
pub fn encode(pattern: &[u8]) -> Vec<u8> {
    let segments: Vec<_> = segments(pattern).iter().map(|it| it.to_vec()).collect();
    list::encode(&segments)
}

/// Whether an encoded pattern matches the result of [`split_name`].
pub fn matches_name(segments: List, name: &[Cow<'_, [u8]>]) -> bool {
    segments.len() <= name.len()
        && (0..segments.len()).all(|index| matches(segments.get(index), &name[index]))
}

pub fn segments(pattern: &[u8]) -> Vec<&[u8]> {
    pattern[1..].split_inclusive(|byte| *byte == b'/').collect()
}

/// Whether a `*` is only part of a segment, which no rule can express.
pub fn has_partial_star(pattern: &[u8]) -> bool {
    segments(pattern).iter().any(|segment| segment.contains(&b'*') && *segment != ANY)
}

/// Orders the patterns that match one name: by the length of the match, and then by the first segment that is
/// literal in only one of them. The highest applies.
pub fn rank(pattern: &[u8]) -> usize {
    let (mut whole, mut partial, mut literals) = (0, 0, u8::MAX);
    for byte in &pattern[1..] {
        match byte {
            b'/' => (whole, partial) = (whole + 1, 0),
            b'*' => literals ^= 0x80 >> whole,
            _ => partial += 1,
        }
    }
    whole << 16 | partial << 8 | usize::from(literals)
}

/// The normalized segments of a name, as far as a pattern can tell them apart. Each is shortened on its own, so
/// that a long segment cannot bypass a rule.
pub fn split_name(name: &str) -> Vec<Cow<'_, [u8]>> {
    fn normalize(segment: &str) -> Cow<'_, [u8]> {
        let mut normal = prefix::normalize(segment, MAX_SEGMENT_BYTES);
        if segment.ends_with('/') && normal.last() != Some(&b'/') {
            normal.to_mut().push(b'/');
        }
        normal
    }
    name.strip_prefix('/')
        .unwrap_or_default()
        .split_inclusive('/')
        .take(MAX_SEGMENTS)
        .map(normalize)
        .collect()
}

/// Whether a segment of a pattern matches a segment of a name.
fn matches(expected: &[u8], segment: &[u8]) -> bool {
    match expected {
        ANY => matches!(segment, [_, .., b'/']),
        _ => bytes::starts_with(segment, expected),
    }
}

/// Narrows a pattern to the names that one of a lower rank also matches. `None` if there are no such names.
pub fn intersect(higher: &[&[u8]], lower: &[&[u8]]) -> Option<Vec<u8>> {
    let mut both = Vec::with_capacity(2 * MAX_PREFIX);
    both.push(b'/');
    for (index, own) in higher.iter().enumerate() {
        match lower.get(index).filter(|other| !matches(other, own)) {
            None => both.extend_from_slice(own),
            Some(other) if *own != ANY || *other == b"/" => return None,
            Some(other) => {
                both.extend_from_slice(other);
                if other.last() != Some(&b'/') {
                    both.extend_from_slice(ANY);
                }
            }
        }
    }
    Some(both)
}
