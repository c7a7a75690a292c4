//! Formats single values for the terminal.

use bytesize::ByteSize;
use serde::Serialize;
use serde_json::{Value, json};

/// Replaces control characters, so that untrusted text cannot inject terminal escapes.
pub(crate) fn sanitize(text: &str) -> String {
    text.replace(is_unprintable, "\u{fffd}")
}

/// Whether a character controls the terminal or reorders the text around it.
pub(crate) fn is_unprintable(character: char) -> bool {
    character.is_control() || matches!(character, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Escapes unprintable characters other than newline and tab. JSON text keeps its value.
pub(crate) fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        match is_unprintable(character) && !matches!(character, '\n' | '\t') {
            true => escaped.push_str(&format!("\\u{:04x}", u32::from(character))),
            false => escaped.push(character),
        }
    }
    escaped
}

/// Formats a value as it is spelled in the API. Null and empty collections become `-`.
pub(crate) fn cell(value: impl Serialize) -> String {
    let join = |items: Vec<String>| if items.is_empty() { "-".to_owned() } else { items.join(",") };
    let unquoted = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    match json!(value) {
        Value::Null => "-".to_owned(),
        Value::String(text) => sanitize(&text),
        Value::Object(map) => {
            join(map.iter().map(|(key, value)| format!("{key}={}", unquoted(value))).collect())
        }
        Value::Array(items) => join(items.iter().map(Value::to_string).collect()),
        other => other.to_string(),
    }
}

/// Abbreviates a digest to 12 characters.
pub(crate) fn short_digest(digest: &str) -> String {
    sanitize(digest).chars().take(12).collect()
}

/// Formats a count and its noun: `1 stream`, `2 streams`.
pub(crate) fn plural(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// Formats a size in binary units: `512 B`, `1.5 MiB`.
pub(crate) fn byte_size(count: u64) -> String {
    ByteSize(count).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_byte_sizes() {
        let formatted = [0, 1023, 1536, 3 << 20, 5 << 40, 5 << 50].map(byte_size);
        assert_eq!(formatted, ["0 B", "1023 B", "1.5 KiB", "3.0 MiB", "5.0 TiB", "5.0 PiB"]);
    }

    #[test]
    fn formats_cells() {
        let value = json!({"a": 1, "b": null, "c": {"zone": "x"}, "d": {}, "e": [1, 2], "f": "t"});
        let formatted: Vec<_> = ["a", "b", "c", "d", "e", "f", "g"].map(|k| cell(&value[k])).to_vec();
        assert_eq!(formatted, ["1", "-", "zone=x", "-", "1,2", "t", "-"]);
    }
}
