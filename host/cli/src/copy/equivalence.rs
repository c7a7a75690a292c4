//! Decides whether a JSON message at the destination is the copy of one at the source.
//!
//! The reference server does not return what it was sent. It formats each message anew, rounds numbers to doubles,
//! and puts its own offset into the `headers` of state events.

use serde_json::{Number, Value};

pub(crate) fn same_message(source: &[u8], copy: &[u8]) -> bool {
    source == copy || parse(source).zip(parse(copy)).is_some_and(|(source, copy)| same_value(&source, &copy))
}

fn parse(message: &[u8]) -> Option<Value> {
    let mut value: Value = serde_json::from_slice(message).ok()?;
    if let Some(headers) = value.get_mut("headers").and_then(Value::as_object_mut)
        && ["operation", "control"].iter().any(|key| headers.get(*key).is_some_and(Value::is_string))
    {
        headers.remove("offset");
    }
    Some(value)
}

fn same_value(source: &Value, copy: &Value) -> bool {
    match (source, copy) {
        (Value::Number(source), Value::Number(copy)) => source == copy || is_rounded(source, copy),
        (Value::Array(source), Value::Array(copy)) => {
            source.len() == copy.len() && source.iter().zip(copy).all(|(a, b)| same_value(a, b))
        }
        (Value::Object(source), Value::Object(copy)) => {
            source.len() == copy.len()
                && source.iter().all(|(key, a)| copy.get(key).is_some_and(|b| same_value(a, b)))
        }
        _ => source == copy,
    }
}

/// Two large IDs can round to one double, so an integer must also be spelled as that double is.
fn is_rounded(source: &Number, copy: &Number) -> bool {
    let is_double = |double: f64| copy.is_f64() || double.to_string() == copy.to_string();
    source.as_f64() == copy.as_f64() && copy.as_f64().is_some_and(is_double)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_reference_servers_changes_are_ignored() {
        for (source, copy, expected) in [
            (r#"{"b": [1.0, -0.0], "1": "\u00fc"}"#, r#"{"1":"ü","b":[1,0]}"#, true),
            ("12345678901234567890", "12345678901234567000", true),
            (r#"{"headers":{"control":"reset"}}"#, r#"{"headers":{"control":"reset","offset":"1"}}"#, true),
            ("12345678901234567890", "12345678901234567891", false),
            (r#"{"headers":{}}"#, r#"{"headers":{"offset":"1"}}"#, false),
            ("[1]", "[1,2]", false),
            ("1", "\"1\"", false),
        ] {
            assert_eq!(same_message(source.as_bytes(), copy.as_bytes()), expected, "{source} {copy}");
        }
    }
}
