//! Compares JSON with a recording. Objects may gain keys; nothing else may change.

use serde_json::Value;
use std::mem::discriminant;

/// Lists the differences. `volatile` names keys, or dotted suffixes of key paths, whose values vary between
/// runs. At and below them only keys and types are compared.
pub fn differences(recorded: &Value, actual: &Value, volatile: &[&str]) -> Vec<String> {
    compare("", recorded, actual, volatile)
}

fn compare(path: &str, recorded: &Value, actual: &Value, volatile: &[&str]) -> Vec<String> {
    let exact = !volatile.iter().any(|key| format!("{path}.").contains(&format!(".{key}.")));
    match (recorded, actual) {
        (Value::Object(recorded), Value::Object(actual)) => recorded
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
