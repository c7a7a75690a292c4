//! Builds request paths from the names given on the command line.

use headwater_client::internal::escape_path;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

const SEGMENT_ESCAPES: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

/// The path of a stream: adds a missing leading slash and escapes characters that a path cannot contain.
pub(crate) fn stream(name: &str) -> String {
    let slash = if name.starts_with('/') { "" } else { "/" };
    let mut path = slash.to_owned();
    let mut rest = name;
    while let Some((before, raw, after)) = split_at_raw(rest) {
        path.extend(escape_path(before));
        path.push(raw);
        rest = after;
    }
    path.extend(escape_path(rest));
    path
}

/// A stored name in ASCII, which [`stream`] converts back exactly.
///
/// Cluster version 14 stores raw `ü` and `%C3%BC` as different names, so the former is shown as `%u{FC}`. No
/// valid name contains `%u`.
pub(crate) fn display(name: &str) -> String {
    let mut text = String::with_capacity(name.len());
    for character in name.chars() {
        match character.is_ascii_graphic() && character != '"' {
            true => text.push(character),
            false => text.push_str(&format!("%u{{{:X}}}", u32::from(character))),
        }
    }
    text
}

fn split_at_raw(name: &str) -> Option<(&str, char, &str)> {
    let (before, rest) = name.split_once("%u{")?;
    let (digits, after) = rest.split_once('}')?;
    let raw = char::from_u32(u32::from_str_radix(digits, 16).ok()?)?;
    (!raw.is_ascii() || raw == '"').then_some((before, raw, after))
}

/// The admin API path of a stream.
pub(crate) fn admin_stream(name: &str) -> String {
    format!("/admin/streams{}", stream(name))
}

/// The admin API path of a node.
pub(crate) fn admin_node(id: u64) -> String {
    format!("/admin/nodes/{id}")
}

/// The admin API path of a policy, given its name, digest or digest prefix.
pub(crate) fn admin_policy(policy: &str) -> String {
    format!("/admin/policies/{}", utf8_percent_encode(policy, SEGMENT_ESCAPES))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn displayed_names_round_trip() {
        for name in ["/ü/日", "/%c3%bc", "/a\u{9b}\u{202e}", "/{\"a\"}"] {
            assert!(display(name).is_ascii());
            assert_eq!(stream(&display(name)), name);
        }
        for invalid in ["/%u{3F}", "/%u{D800}", "/%u{"] {
            assert_eq!(stream(invalid), invalid);
        }
    }

    #[test]
    fn names_become_paths() {
        for (name, path) in [
            ("/a/b", "/a/b"),
            ("a", "/a"),
            ("/a b", "/a%20b"),
            ("/a%2Fb", "/a%2Fb"),
            ("/日", "/%E6%97%A5"),
            ("/a?b#c", "/a%3Fb%23c"),
            ("/a/../b", "/a/../b"),
        ] {
            assert_eq!(stream(name), path);
        }
    }
}
