//! Splits a JSON body into messages in their stored format.
//!
//! Each message is stored verbatim and followed by a comma, so a read is `[`, the bytes without the last
//! comma, and `]`. A line break separates messages of one append, for forks that start inside it. Numbers,
//! key order, duplicate keys and whitespace are preserved.

use crate::InvalidBody;
use crate::limits::MAX_DEPTH;
use crate::messages::{SAME_APPEND, Scan};
use bytes::Bytes;
use encoding_rs::{Encoding, UTF_8};
use serde::Deserializer;
use serde::de::{SeqAccess, Visitor};
use serde_json::value::RawValue;

/// Whether `[]` is valid: it is in a create, but not in an append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EmptyArray {
    /// The body is rejected.
    Rejected,
    /// No messages.
    Allowed,
}

/// Splits a body into the stored form of its messages. A top-level array is flattened by one level.
pub fn split(body: &[u8], empty: EmptyArray) -> Result<Bytes, InvalidBody> {
    if strip_bom(body).len() < body.len() {
        return Err(InvalidBody("the body is not valid JSON: it starts with a byte order mark".into()));
    }
    check_depth(body)?;
    let mut stored = Stored(Vec::with_capacity(body.len() + 1));
    if body.trim_ascii_start().first() != Some(&b'[') {
        stored.add(serde_json::from_slice(body).map_err(|e| invalid(&e))?);
    } else {
        let mut array = serde_json::Deserializer::from_slice(body);
        array.deserialize_seq(&mut stored).and_then(|()| array.end()).map_err(|e| invalid(&e))?;
    }
    if stored.0.is_empty() && empty == EmptyArray::Rejected {
        return Err(InvalidBody("an empty JSON array appends nothing".into()));
    }
    Ok(stored.0.into())
}

/// Removes a leading UTF-8 byte order mark, which some editors write and JSON parsers reject.
pub fn strip_bom(text: &[u8]) -> &[u8] {
    text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(text)
}

/// Whether a text starts with a byte order mark of UTF-16.
pub fn is_utf16(text: &[u8]) -> bool {
    Encoding::for_bom(text).is_some_and(|(encoding, _)| encoding != UTF_8)
}

/// Messages in their stored form. Each is written as soon as it is parsed, because an array may have
/// millions.
struct Stored(Vec<u8>);

impl Stored {
    fn add(&mut self, message: &RawValue) {
        if !self.0.is_empty() {
            self.0.push(SAME_APPEND);
        }
        self.0.extend_from_slice(message.get().as_bytes());
        self.0.push(b',');
    }
}

impl<'de> Visitor<'de> for &mut Stored {
    type Value = ();

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("an array")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut array: A) -> Result<(), A::Error> {
        while let Some(message) = array.next_element()? {
            self.add(message);
        }
        Ok(())
    }
}

fn invalid(error: &serde_json::Error) -> InvalidBody {
    InvalidBody(format!("the body is not valid JSON: {error}"))
}

fn check_depth(body: &[u8]) -> Result<(), InvalidBody> {
    let mut scan = Scan::default();
    for byte in body {
        scan.step(*byte);
        if scan.depth > MAX_DEPTH {
            return Err(InvalidBody(format!("the body is nested deeper than {MAX_DEPTH} levels")));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::messages::Boundaries;
    use proptest::prelude::*;

    fn split_text(body: &str) -> Result<String, InvalidBody> {
        split(body.as_bytes(), EmptyArray::Rejected).map(|b| String::from_utf8(b.to_vec()).unwrap())
    }

    /// Cases: HTP-07.
    #[test]
    fn messages_are_stored_verbatim() {
        for (body, expected) in [
            (r#"{"a": 1}"#, r#"{"a": 1},"#),
            (r#" [ {"a":1} , {"b":2} ] "#, "{\"a\":1},\n{\"b\":2},"),
            ("[[1,2],[3,4]]", "[1,2],\n[3,4],"),
            ("[[]]", "[],"),
            ("[[[1]]]", "[[1]],"),
            ("null", "null,"),
            (r#""x""#, r#""x","#),
            ("12345678901234567890", "12345678901234567890,"),
            ("[1e400,-0,1.10]", "1e400,\n-0,\n1.10,"),
            (r#"{"a":1,"a":2}"#, r#"{"a":1,"a":2},"#),
            (r#""\ud800\u0000,[""#, r#""\ud800\u0000,[","#),
        ] {
            assert_eq!(split_text(body).as_deref(), Ok(expected), "{body}");
        }
    }

    /// Cases: HTP-07.
    #[test]
    fn rejects_invalid_json() {
        let deep = format!("{}{}", "[".repeat(100_000), "]".repeat(100_000));
        for body in [
            "",
            " ",
            "[]",
            " [ ] ",
            "[1,]",
            "{\"a\":1}\n{\"a\":2}",
            "[1,2",
            "\u{feff}1",
            "1 // one",
            "[1,{bad}]",
            "nul",
            "[1] [2]",
            "'x'",
            deep.as_str(),
        ] {
            assert!(split_text(body).is_err(), "{body:?}");
        }
        assert!(split(b"\"\xff\"", EmptyArray::Rejected).is_err());
        assert!(split(b"1\x002\x00", EmptyArray::Rejected).is_err());
    }

    #[test]
    fn an_empty_array_creates_an_empty_stream() {
        assert_eq!(split(b" [ ] ", EmptyArray::Allowed), Ok(Bytes::new()));
    }

    #[test]
    fn nesting_depth_is_limited() {
        let nested = |n: usize| format!("{}1{}", "[".repeat(n), "]".repeat(n));
        assert!(split_text(&nested(MAX_DEPTH)).is_ok());
        assert!(split_text(&nested(MAX_DEPTH + 1)).is_err());
    }

    proptest! {
        #[test]
        fn split_messages_round_trip(values in proptest::collection::vec(value(), 1..6)) {
            let body = serde_json::to_vec(&values).unwrap();
            let stored = split(&body, EmptyArray::Rejected).unwrap();
            let joined = [b"[", &stored[..stored.len() - 1], b"]"].concat();
            prop_assert_eq!(serde_json::from_slice::<Vec<serde_json::Value>>(&joined).unwrap(), values.clone());

            // The scanner finds the last boundary wherever the input is split.
            for cut in 0..=stored.len() {
                let mut boundaries = Boundaries::default();
                let first = boundaries.last_end(&stored[..cut]);
                let second = boundaries.last_end(&stored[cut..]).map(|end| cut + end);
                prop_assert_eq!(second.or(first), Some(stored.len()));
            }
        }

        #[test]
        fn never_panics(body: Vec<u8>) {
            let _ = split(&body, EmptyArray::Allowed);
            let _ = Boundaries::default().last_end(&body);
        }
    }

    fn value() -> impl Strategy<Value = serde_json::Value> {
        let leaf = prop_oneof![
            Just(serde_json::Value::Null),
            any::<i32>().prop_map(Into::into),
            "[a-z,\"\\\\\\[\\]{}\n]{0,6}".prop_map(Into::into),
        ];
        leaf.prop_recursive(3, 12, 4, |inner| {
            prop_oneof![
                proptest::collection::vec(inner.clone(), 0..4).prop_map(Into::into),
                proptest::collection::btree_map("[a-z]{1,3}", inner, 0..3)
                    .prop_map(|m| serde_json::Value::Object(m.into_iter().collect())),
            ]
        })
    }
}
