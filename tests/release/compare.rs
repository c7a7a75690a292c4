//! Compares JSON with a recording. Objects may gain keys; nothing else may change.

use serde_json::{Map, Value};
use std::mem::discriminant;

/// Lists the differences. `volatile` names keys, or dotted suffixes of key paths, whose values vary between
/// runs. At and below them only keys and types are compared.
pub fn differences(recorded: &Value, actual: &Value, volatile: &[&str]) -> Vec<String> {
    compare("", recorded, actual, volatile)
}

fn compare(path: &str, recorded: &Value, actual: &Value, volatile: &[&str]) -> Vec<String> {
    let exact = !volatile.iter().any(|key| format!("{path}.").contains(&format!(".{key}.")));
    match (recorded, actual) {
        (Value::Object(recorded), Value::Object(actual)) => with_committed_bytes(recorded, actual)
            .iter()
            .flat_map(|(key, recorded)| match actual.get(key) {
                Some(actual) => compare(&format!("{path}.{key}"), recorded, actual, volatile),
                None => vec![format!("{path}.{key} is missing")],
            })
            .collect(),
        (Value::Array(recorded), Value::Array(actual)) if !exact || recorded.len() == actual.len() => {
            recorded.iter().zip(actual).flat_map(|(old, new)| compare(path, old, new, volatile)).collect()
        }
        _ if recorded == actual || (!exact && discriminant(recorded) == discriminant(actual)) => Vec::new(),
        _ => vec![format!("{path} was {recorded}, is now {actual}")],
    }
}

/// Adjusts a recorded stream's `bytes` to its actual `end`. A background commit raises both by the same amount.
fn with_committed_bytes(recorded: &Map<String, Value>, actual: &Map<String, Value>) -> Map<String, Value> {
    let number = |fields: &Map<String, Value>, key| fields.get(key).and_then(Value::as_i64);
    let mut expected = recorded.clone();
    if let Some(bytes) = number(recorded, "bytes")
        && let Some(recorded_end) = number(recorded, "end")
        && let Some(actual_end) = number(actual, "end")
    {
        expected["bytes"] = (bytes + actual_end - recorded_end).into();
    }
    expected
}

#[test]
fn the_bytes_of_a_stream_must_follow_its_end() {
    use serde_json::json;
    let recorded = json!({ "bytes": 5, "end": 15 });
    for (bytes, end, expected) in [(5, 15, 0), (9, 19, 0), (0, 10, 0), (9, 15, 1), (5, 19, 1)] {
        let actual = json!({ "bytes": bytes, "end": end });
        assert_eq!(differences(&recorded, &actual, &["end"]).len(), expected, "{actual}");
    }
}

#[test]
fn only_new_keys_and_volatile_values_may_differ() {
    use serde_json::json;
    let recorded = json!({ "ids": [1], "owner": null, "load": { "bytes": 1 } });
    for (actual, expected) in [
        (json!({ "ids": [1], "owner": null, "load": { "bytes": 2 }, "new": 1 }), 0),
        (json!({ "ids": [2], "load": { "bytes": "1" } }), 3),
        (json!({ "ids": [1, 2], "owner": 1, "load": {} }), 3),
    ] {
        assert_eq!(differences(&recorded, &actual, &["load"]).len(), expected, "{actual}");
    }
}
