//! Finds the last messages or lines of a stream.
//!
//! An arbitrary position may be inside a JSON string, so the scan runs backwards from a known boundary.

use crate::media::{essence, is_json, is_text};

/// What `tail` counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    /// A stored JSON message, which ends with a comma.
    Message,
    /// A line, which ends with a line feed unless it is the last.
    Line,
}

impl Unit {
    /// The unit of a content type, or `None` for opaque bytes.
    pub fn of(content_type: &str) -> Option<Unit> {
        let is = |other: &str| essence(content_type).eq_ignore_ascii_case(other);
        if is_json(content_type) {
            return Some(Unit::Message);
        }
        (is_text(content_type) || is("application/x-ndjson") || is("application/jsonl")).then_some(Unit::Line)
    }
}

/// Finds separators from last to first. Input may be split anywhere.
#[derive(Clone, Copy, Debug)]
pub struct BackwardScan {
    unit: Unit,
    depth: usize,
    in_string: bool,
    /// Set from a quote until the backslashes before it end: whether their number is odd so far.
    is_quote_escaped: Option<bool>,
}

impl BackwardScan {
    /// A scan that begins just before the last byte of a message or line.
    pub fn new(unit: Unit) -> BackwardScan {
        BackwardScan { unit, depth: 0, in_string: false, is_quote_escaped: None }
    }

    /// Returns the index of the last separator in `piece`. The next call continues with the bytes before it or,
    /// if there is none, before `piece`.
    pub fn separator(&mut self, piece: &[u8]) -> Option<usize> {
        match self.unit {
            Unit::Line => piece.iter().rposition(|byte| *byte == b'\n'),
            Unit::Message => piece.iter().rposition(|byte| self.separates(*byte)),
        }
    }

    fn separates(&mut self, byte: u8) -> bool {
        if let Some(is_escaped) = self.is_quote_escaped.take() {
            if byte == b'\\' {
                self.is_quote_escaped = Some(!is_escaped);
                return false;
            }
            self.in_string ^= !is_escaped;
        }
        match byte {
            b'"' => self.is_quote_escaped = Some(false),
            _ if self.in_string => {}
            b']' | b'}' => self.depth += 1,
            b'[' | b'{' => self.depth = self.depth.saturating_sub(1),
            b',' => return self.depth == 0,
            _ => {}
        }
        false
    }
}

/// Returns the complete JSON messages of `bytes`, which must end where a message ends. Unless `is_aligned`
/// indicates that a message also starts at the first byte, the bytes up to the first separator are skipped.
pub fn split(bytes: &[u8], is_aligned: bool) -> Vec<&[u8]> {
    let Some((_, mut rest)) = bytes.split_last() else { return Vec::new() };
    let mut messages = Vec::new();
    let mut scan = BackwardScan::new(Unit::Message);
    while let Some(at) = scan.separator(rest) {
        messages.push(rest[at + 1..].trim_ascii_start());
        rest = &rest[..at];
    }
    if is_aligned {
        messages.push(rest.trim_ascii_start());
    }
    messages.reverse();
    messages
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::json::{self, EmptyArray};
    use proptest::prelude::*;
    use serde_json::Value;

    fn message() -> impl Strategy<Value = Value> {
        let leaf =
            prop_oneof![r#"[a,"\\\[\]{}\n]{0,6}"#.prop_map(Value::from), any::<u8>().prop_map(Value::from)];
        leaf.prop_recursive(3, 12, 3, |inner| {
            prop_oneof![
                prop::collection::vec(inner.clone(), 0..3).prop_map(Value::from),
                prop::collection::vec((r#"[,"\\]{0,2}"#, inner), 0..3).prop_map(Value::from_iter),
            ]
        })
    }

    proptest! {
        #[test]
        fn every_suffix_yields_its_complete_messages(messages in prop::collection::vec(message(), 1..5)) {
            let texts: Vec<_> = messages.iter().map(Value::to_string).collect();
            let stored = json::split(format!("[{}]", texts.join(",")).as_bytes(), EmptyArray::Rejected).unwrap();
            let texts: Vec<_> = texts.iter().map(String::as_bytes).collect();
            prop_assert_eq!(&split(&stored, true), &texts);
            let (mut separator, mut complete) = (texts[0].len(), &texts[1..]);
            for start in 0..stored.len() {
                if start > separator && !complete.is_empty() {
                    separator += complete[0].len() + 2;
                    complete = &complete[1..];
                }
                prop_assert_eq!(split(&stored[start..], false), complete);
            }
        }

        #[test]
        fn any_bytes_are_safe(bytes in r#"[a,"\\\[\]{}]{0,40}"#, is_aligned: bool) {
            let total: usize = split(bytes.as_bytes(), is_aligned).iter().map(|it| it.len() + 1).sum();
            prop_assert!(total <= bytes.len());
        }
    }
}
