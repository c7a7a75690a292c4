//! Path prefixes. Paths and prefixes are normalized, so that percent-encoding cannot bypass a rule.

use crate::document::{Result, Value};
use crate::ranges::Range;
use std::borrow::Cow;

/// Bounds the fuel of a lookup.
pub const MAX_PREFIX: usize = 128;

/// Returns the range of the normalized paths that have this prefix.
pub fn parse(value: Value) -> Result<Range> {
    let start = parse_path(value)?;
    if start.contains(&b'*') {
        return Err(value.must("not contain *; it is literal, so use `pattern` instead"));
    }
    Ok(range(start))
}

/// The range of the paths that start with these normalized bytes.
pub fn range(start: Vec<u8>) -> Range {
    let mut end = start.clone();
    end.push(0xff);
    start..end
}

/// Validates and normalizes the start of a path.
pub fn parse_path(value: Value) -> Result<Vec<u8>> {
    let text = value.string()?;
    let bytes = text.as_bytes();
    if bytes.first() != Some(&b'/') {
        return Err(value.must("start with /"));
    }
    if (0..bytes.len()).any(|at| b"%?#".contains(&bytes[at]) && escape(&bytes[at..]).is_none()) {
        return Err(value.must("spell %, ? and # as %25, %3F and %23"));
    }
    let start = normalize(text, MAX_PREFIX + 1).into_owned();
    if start.len() > MAX_PREFIX {
        return Err(value.must(&format!("be at most {MAX_PREFIX} bytes")));
    }
    // The last segment may be incomplete.
    if start.rsplit(|byte| *byte == b'/').skip(1).any(|segment| matches!(segment, b"." | b"..")) {
        return Err(value.must("not have . or .. segments, which are removed from stream names"));
    }
    Ok(start)
}

/// Returns the first `limit` bytes of the decoded path. Delimiters stay encoded, because `%2F` is not `/`, and
/// so does 0xFF, which ends a range.
pub fn normalize(path: &str, limit: usize) -> Cow<'_, [u8]> {
    let mut rest = path.as_bytes();
    let head = rest.get(..limit).unwrap_or(rest);
    if !head.contains(&b'%') {
        return Cow::Borrowed(head);
    }
    let mut normal = Vec::with_capacity(head.len());
    while !rest.is_empty() && normal.len() < limit {
        let escaped = escape(rest);
        match escaped {
            Some(b'!' | b'#'..=b',' | b'/' | b':' | b';' | b'=' | b'?' | b'@' | 0xff) => {
                normal.extend_from_slice(&[b'%', rest[1].to_ascii_uppercase(), rest[2].to_ascii_uppercase()]);
            }
            Some(byte) => normal.push(byte),
            None => normal.push(rest[0]),
        }
        rest = &rest[if escaped.is_some() { 3 } else { 1 }..];
    }
    normal.truncate(limit);
    Cow::Owned(normal)
}

/// Decodes a leading `%XX`.
fn escape(bytes: &[u8]) -> Option<u8> {
    let [b'%', high, low, ..] = *bytes else { return None };
    Some((char::from(high).to_digit(16)? << 4 | char::from(low).to_digit(16)?) as u8)
}
