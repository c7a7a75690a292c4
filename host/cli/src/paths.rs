//! Builds request paths from the names given on the command line.

use percent_encoding::{AsciiSet, CONTROLS, NON_ALPHANUMERIC, utf8_percent_encode};

/// Excludes `%`, because stream names are given as they appear in URLs.
const PATH_ESCAPES: &AsciiSet =
    &CONTROLS.add(b' ').add(b'"').add(b'<').add(b'>').add(b'`').add(b'#').add(b'?');
const SEGMENT_ESCAPES: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

/// The path of a stream: adds a missing leading slash and escapes characters that a path cannot contain.
pub fn stream(name: &str) -> String {
    let slash = if name.starts_with('/') { "" } else { "/" };
    format!("{slash}{}", utf8_percent_encode(name, PATH_ESCAPES))
}

/// The admin API path of a stream.
pub fn admin_stream(name: &str) -> String {
    format!("/admin/streams{}", stream(name))
}

/// The admin API path of a node.
pub fn admin_node(id: u64) -> String {
    format!("/admin/nodes/{id}")
}

/// The admin API path of a policy, given its name, digest or digest prefix.
pub fn admin_policy(policy: &str) -> String {
    format!("/admin/policies/{}", utf8_percent_encode(policy, SEGMENT_ESCAPES))
}

#[cfg(test)]
mod tests {
    use super::*;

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
