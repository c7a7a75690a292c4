//! The canonical form of a stream name. The state machine applies it, so a change needs a new cluster version.

use std::borrow::Cow;

/// Normalizes an absolute path as in RFC 3986, section 6.2.2. The result is printable ASCII.
///
/// Escapes use upper case, unreserved characters are decoded, bytes that a path cannot contain are encoded,
/// and `.` and `..` segments are resolved. Reserved characters stay as written, so `%2F` is not a separator.
pub fn canonical_name(name: &str) -> Cow<'_, str> {
    let name = normalize_escapes(name);
    if !name.starts_with('/') || !name.as_bytes().contains(&b'.') || !name.split('/').any(is_dot_segment) {
        return name;
    }
    let mut segments = Vec::new();
    for segment in name.split('/').skip(1) {
        match segment {
            "." => {}
            ".." => drop(segments.pop()),
            _ => segments.push(segment),
        }
    }
    if name.rsplit('/').next().is_some_and(is_dot_segment) {
        segments.push("");
    }
    format!("/{}", segments.join("/")).into()
}

/// Like [`canonical_name`], but the last segment and the last escape may be incomplete.
pub fn canonical_prefix(prefix: &str) -> String {
    let (parent, last) = prefix.split_at(prefix.rfind('/').map_or(0, |at| at + 1));
    let (last, partial) =
        last.split_at(last.rfind('%').filter(|at| at + 3 > last.len()).unwrap_or(last.len()));
    format!("{}{}{}", canonical_name(parent), normalize_escapes(last), partial.to_ascii_uppercase())
}

/// Whether a path has a `.` or `..` segment, in any spelling.
pub fn has_dot_segment(path: &str) -> bool {
    normalize_escapes(path).split('/').any(is_dot_segment)
}

/// The part of the canonical form that also applies to relative paths and patterns.
pub(crate) fn normalize_escapes(path: &str) -> Cow<'_, str> {
    const HEX: &[u8; 16] = b"0123456789ABCDEF";
    if path.bytes().all(is_literal) {
        return path.into();
    }
    let mut normalized = String::with_capacity(path.len());
    let mut rest = path.as_bytes();
    while let Some(&first) = rest.first() {
        let (byte, literal, length) = match leading_escape(rest) {
            Some(byte) => (byte, is_unreserved(byte), 3),
            None => (first, is_literal(first), 1),
        };
        if literal {
            normalized.push(byte.into());
        } else {
            normalized
                .extend([b'%', HEX[usize::from(byte >> 4)], HEX[usize::from(byte & 15)]].map(char::from));
        }
        rest = &rest[length..];
    }
    normalized.into()
}

fn leading_escape(bytes: &[u8]) -> Option<u8> {
    let [b'%', high, low, ..] = *bytes else { return None };
    u8::try_from(char::from(high).to_digit(16)? * 16 + char::from(low).to_digit(16)?).ok()
}

fn is_dot_segment(segment: &str) -> bool {
    matches!(segment, "." | "..")
}

fn is_unreserved(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_' | b'~')
}

fn is_literal(byte: u8) -> bool {
    is_unreserved(byte) || b"/!$&'()*+,;=:@".contains(&byte)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn equivalent_spellings_are_normalized() {
        for (name, canonical) in [
            ("/m%c3%bcnchen", "/m%C3%BCnchen"),
            ("/münchen", "/m%C3%BCnchen"),
            ("/%7e%41%2d%5F", "/~A-_"),
            ("/a b|[\\]\u{9b}", "/a%20b%7C%5B%5C%5D%C2%9B"),
            ("/a/./b/../c", "/a/c"),
            ("/a/%2e%2E/../b", "/b"),
            ("/a/b/..", "/a/"),
            ("/a//../b", "/a/b"),
            ("/%%34%31", "/%2541"),
        ] {
            assert_eq!(canonical_name(name), canonical);
        }
    }

    #[test]
    fn distinct_names_stay_distinct() {
        for name in ["/A", "/a/", "//a", "/a%2Fb", "/..%2Fa", "/...", "/a@b+*", "/a%40b%2B%2A", "/%252E"] {
            assert_eq!(canonical_name(name), name);
        }
    }

    #[test]
    fn prefixes_may_end_anywhere() {
        for (prefix, canonical) in [("", ""), ("/a/./.", "/a/."), ("/ü/%c3%b", "/%C3%BC/%C3%B"), ("/%", "/%")]
        {
            assert_eq!(canonical_prefix(prefix), canonical);
        }
    }

    proptest! {
        #[test]
        fn canonical_form_is_idempotent_and_printable(name in "/([/.%a2eE5ü ]|%2e|%25|%32|\\PC){0,12}") {
            let canonical = canonical_name(&name);
            prop_assert_eq!(&canonical_name(&canonical), &canonical);
            prop_assert!(canonical.bytes().all(|byte| byte.is_ascii_graphic()));
        }
    }
}
