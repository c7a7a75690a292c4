//! The format of `POST {root}/__ds/appends`: a JSON object for each entry, and a line of JSON for each result.

use crate::headers::{DEFAULT_CONTENT_TYPE, names};
use crate::json::{is_utf16, strip_bom};
use crate::limits::MAX_BATCH_ENTRIES;
use crate::name::RESERVED_SEGMENT;
use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use headwater_node_metadata::canonical_name;
use http::uri::PathAndQuery;
use http::{HeaderName, HeaderValue, Response, header};
use serde::de::{Error as _, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::fmt;

/// The content type of the results.
pub const CONTENT_TYPE: &str = "application/x-ndjson";

/// The headers that an entry may set. All others come from its request, where a proxy can check them.
pub static ENTRY_HEADERS: [HeaderName; 9] = [
    header::CONTENT_TYPE,
    names::PRODUCER_ID,
    names::PRODUCER_EPOCH,
    names::PRODUCER_SEQ,
    names::SEQ,
    names::EXPECTED_OFFSET,
    header::IF_MATCH,
    names::CLOSED,
    names::CLOSE_REASON,
];

/// Above the limit of each of those headers, so that the usual error applies to a value that is a little too long.
const MAX_HEADER_VALUE: usize = 4 << 10;

/// One `POST`. It shares no memory with the batch, which a stored body would otherwise keep alive.
#[derive(Debug, PartialEq)]
pub struct Entry {
    /// The canonical name of the stream.
    pub name: String,
    /// The path of the single request.
    pub path: PathAndQuery,
    /// Its headers among [`ENTRY_HEADERS`].
    pub headers: Vec<(HeaderName, HeaderValue)>,
    /// Its body.
    pub body: Bytes,
}

/// Why a whole batch is refused.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadBatch {
    /// It has no entry.
    #[error(r#"the batch is empty; send one entry per line, such as {{"stream":"a","json":1}}"#)]
    Empty,
    /// Over the limit.
    #[error("the batch has more than {MAX_BATCH_ENTRIES} entries; nothing was stored, so split it")]
    TooManyEntries,
    /// It is not UTF-8, according to its byte order mark.
    #[error("the batch is encoded as UTF-16, and nothing was stored; send it as UTF-8")]
    Encoding,
    /// An entry is malformed.
    #[error("the entry on line {line} (index {index}) is invalid, and nothing was stored: {cause}")]
    Entry {
        /// The line on which it begins, from 1.
        line: usize,
        /// Its position, from 0.
        index: usize,
        /// What is wrong with it.
        cause: String,
    },
}

/// Parses a batch. `root` ends with a slash.
pub fn parse(root: &str, body: &[u8]) -> Result<Vec<Entry>, BadBatch> {
    if is_utf16(body) {
        return Err(BadBatch::Encoding);
    }

    let body = strip_bom(body);
    let canonical_root = canonical_name(root);
    let mut objects = serde_json::Deserializer::from_slice(body).into_iter::<Fields<'_>>();
    let mut entries = Vec::new();
    loop {
        let index = entries.len();
        let rest = body[objects.byte_offset()..].trim_ascii_start();
        let invalid = |cause| BadBatch::Entry { line: line_at(body, body.len() - rest.len()), index, cause };
        // serde would take an array for the fields in their order.
        if rest.starts_with(b"[") {
            return Err(invalid("expected one JSON object per line, not an array".to_owned()));
        }

        let Some(fields) = objects.next() else { break };
        if index == MAX_BATCH_ENTRIES {
            return Err(BadBatch::TooManyEntries);
        }
        let fields = fields.map_err(|error| invalid(error.to_string()))?;
        entries.push(fields.into_entry(root, &canonical_root).map_err(invalid)?);
    }
    if entries.is_empty() { Err(BadBatch::Empty) } else { Ok(entries) }
}

fn line_at(body: &[u8], offset: usize) -> usize {
    1 + body[..offset].iter().filter(|byte| **byte == b'\n').count()
}

/// An unknown field may be meant as a condition, so it is not ignored.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "a JSON object")]
struct Fields<'a> {
    #[serde(borrow)]
    stream: Cow<'a, str>,
    #[serde(default, deserialize_with = "entry_headers")]
    headers: Vec<(HeaderName, HeaderValue)>,
    #[serde(default, borrow, deserialize_with = "any_value")]
    json: Option<&'a RawValue>,
    text: Option<String>,
    base64: Option<String>,
    #[serde(default)]
    renew: bool,
}

impl Fields<'_> {
    fn into_entry(mut self, root: &str, canonical_root: &str) -> Result<Entry, String> {
        let parent = if self.stream.starts_with('/') { "" } else { root };
        let mut path = [parent, &self.stream].concat();
        let name = canonical_name(&path).into_owned();
        if name.strip_prefix(canonical_root).is_none_or(str::is_empty) {
            return Err(format!("`stream` must name a stream below {canonical_root}"));
        }
        if name.split('/').chain(path.split('/')).any(|segment| segment == RESERVED_SEGMENT) {
            return Err(format!("`stream` has the reserved segment `{RESERVED_SEGMENT}`"));
        }
        if self.renew {
            path.push_str("/__ds/renew");
        }
        let is_path_only = !path.contains(['?', '#']);
        let path = PathAndQuery::try_from(path).ok().filter(|_| is_path_only);
        let path = path.ok_or("`stream` is not a URL path; percent-encode it")?;

        let (body, default_type) = match (self.json, self.text, self.base64) {
            (None, None, None) => return Ok(Entry { name, path, headers: self.headers, body: Bytes::new() }),
            (Some(json), None, None) => (json.get().as_bytes().to_vec(), "application/json"),
            (None, Some(text), None) => (text.into_bytes(), "text/plain"),
            (None, None, Some(text)) => {
                let bytes = BASE64_STANDARD.decode(text).map_err(|error| format!("`base64`: {error}"))?;
                (bytes, DEFAULT_CONTENT_TYPE)
            }
            _ => return Err("use only one of `json`, `text` and `base64`".to_owned()),
        };
        if !self.headers.iter().any(|(name, _)| name == header::CONTENT_TYPE) {
            self.headers.push((header::CONTENT_TYPE, HeaderValue::from_static(default_type)));
        }
        Ok(Entry { name, path, headers: self.headers, body: body.into() })
    }
}

/// Keeps `null`, which is a message like any other.
fn any_value<'de, D: Deserializer<'de>>(input: D) -> Result<Option<&'de RawValue>, D::Error> {
    Deserialize::deserialize(input).map(Some)
}

fn entry_headers<'de, D: Deserializer<'de>>(input: D) -> Result<Vec<(HeaderName, HeaderValue)>, D::Error> {
    input.deserialize_map(HeadersVisitor)
}

/// A string that is copied only if it has escapes.
#[derive(Deserialize)]
struct Text<'a>(#[serde(borrow)] Cow<'a, str>);

struct HeadersVisitor;

impl<'de> Visitor<'de> for HeadersVisitor {
    type Value = Vec<(HeaderName, HeaderValue)>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object of headers")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut headers: Self::Value = Vec::new();
        while let Some((Text(name), Text(value))) = map.next_entry()? {
            let (name, value) = parse_header(&name, &value).map_err(A::Error::custom)?;
            if headers.iter().any(|(earlier, _)| *earlier == name) {
                return Err(A::Error::custom(format!("the header `{name}` is repeated")));
            }
            headers.push((name, value));
        }
        Ok(headers)
    }
}

fn parse_header(name: &str, value: &str) -> Result<(HeaderName, HeaderValue), String> {
    let Some(name) = ENTRY_HEADERS.iter().find(|allowed| allowed.as_str().eq_ignore_ascii_case(name)) else {
        let allowed = ENTRY_HEADERS.each_ref().map(HeaderName::as_str).join(", ");
        return Err(format!("an entry cannot set the header `{name}`, only {allowed}"));
    };
    match HeaderValue::from_bytes(value.trim_matches([' ', '\t']).as_bytes()) {
        Ok(value) if value.len() <= MAX_HEADER_VALUE => Ok((name.clone(), value)),
        _ => Err(format!("the header `{name}` is too long or has a control character")),
    }
}

/// Adds the line for the response to an entry. Its body is empty or a problem document.
pub fn put_result(lines: &mut Vec<u8>, index: usize, response: &Response<Bytes>) {
    lines.extend_from_slice(br#"{"index":"#);
    put_json(lines, &index);
    lines.extend_from_slice(br#","status":"#);
    lines.extend_from_slice(response.status().as_str().as_bytes());
    lines.extend_from_slice(br#","headers":{"#);
    let headers = response.headers().iter().filter(|(name, _)| is_result_header(name.as_str()));
    for (position, (name, value)) in headers.enumerate() {
        if position > 0 {
            lines.push(b',');
        }
        put_json(lines, name.as_str());
        lines.push(b':');
        put_json(lines, &String::from_utf8_lossy(value.as_bytes()));
    }
    lines.push(b'}');
    if !response.body().is_empty()
        && let Ok(problem) = serde_json::from_slice::<serde_json::Value>(response.body())
    {
        lines.extend_from_slice(br#","problem":"#);
        put_json(lines, &problem);
    }
    lines.extend_from_slice(b"}\n");
}

/// Whether a header concerns the append, and not the HTTP response that carries it.
fn is_result_header(name: &str) -> bool {
    ["stream-", "producer-", "headwater-"].iter().any(|prefix| name.starts_with(prefix))
        || matches!(name, "etag" | "retry-after" | "www-authenticate")
}

fn put_json(lines: &mut Vec<u8>, value: &(impl Serialize + ?Sized)) {
    serde_json::to_writer(lines, value).expect("writing JSON to memory cannot fail");
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_one(text: &str) -> Entry {
        parse("/t/", text.as_bytes()).unwrap().remove(0)
    }

    #[test]
    fn a_body_keeps_its_bytes_and_implies_a_content_type() {
        for (fields, body, content_type) in [
            (r#""json":{"b": 1.0, "b":1e400}"#, &br#"{"b": 1.0, "b":1e400}"#[..], "application/json"),
            (r#""json":null"#, b"null", "application/json"),
            (r#""text":"a\n""#, b"a\n", "text/plain"),
            (r#""base64":"AP8=""#, b"\x00\xff", "application/octet-stream"),
            (r#""text":"a","headers":{"Content-Type":" text/csv"}"#, b"a", "text/csv"),
        ] {
            let entry = parse_one(&format!(r#"{{"stream":"a",{fields}}}"#));
            assert_eq!(entry.body, body);
            assert_eq!(entry.headers, [(header::CONTENT_TYPE, HeaderValue::from_static(content_type))]);
        }
    }

    #[test]
    fn a_name_is_relative_to_the_root_or_complete() {
        for stream in ["a", "/t/a", "%61", "b/../a", "/%74/a"] {
            assert_eq!(parse_one(&format!(r#"{{"stream":"{stream}"}}"#)).name, "/t/a");
        }
        assert_eq!(parse_one(r#"{"stream":"a","renew":true}"#).path, "/t/a/__ds/renew");
    }

    #[test]
    fn any_whitespace_separates_entries() {
        let text = "\u{feff}{\"stream\":\"a\"}\r\n\r\n{\n  \"stream\": \"b\"\n}{\"stream\":\"c\"}";
        assert_eq!(parse("/", text.as_bytes()).unwrap().len(), 3);
    }

    #[test]
    fn an_error_names_the_entry_and_the_cause() {
        for (entry, cause) in [
            (r#"{"stream":"../u/a"}"#, "below /t/"),
            (r#"{"stream":"%2e%2E/u/a"}"#, "below /t/"),
            (r#"{"stream":"/tt/a"}"#, "below /t/"),
            (r#"{"stream":""}"#, "below /t/"),
            (r#"{"stream":"a/%5F_ds/trim"}"#, "reserved"),
            (r#"{"stream":"/u/a?/../../t/a"}"#, "percent-encode"),
            (r#"{"stream":"/u/a#/../../t/a"}"#, "percent-encode"),
            (r#"{"stream":"a b"}"#, "percent-encode"),
            (r#"{"stream":"a","stream":"b"}"#, "duplicate field"),
            (r#"{"stream":"a","close":true}"#, "unknown field `close`"),
            (r#"{"stream":"a","json":1,"text":"1"}"#, "only one of"),
            (r#"{"stream":"a","base64":"!"}"#, "`base64`"),
            (r#"{"stream":"a","headers":{"authorization":"x"}}"#, "cannot set the header `authorization`"),
            (r#"{"stream":"a","headers":{"stream-seq":"1","Stream-Seq":"2"}}"#, "repeated"),
            (r#"{"stream":"a","headers":{"stream-seq":"1\r\nhost: b"}}"#, "control character"),
            (r#"{"stream":"a","headers":{"producer-seq":1}}"#, "expected a string"),
            (r#"{"stream":"a""#, "EOF"),
            (r#"["a"]"#, "not an array"),
        ] {
            let error =
                parse("/t/", format!("{{\"stream\":\"a\"}}\n{entry}").as_bytes()).unwrap_err().to_string();
            assert!(error.contains("index 1") && error.contains(cause), "{entry}: {error}");
        }
    }

    #[test]
    fn an_error_names_the_line_on_which_its_entry_begins() {
        let text = "\u{feff}\r\n{\"stream\":\"a\"}\r\n{\n\"stream\":\"b\"}\n\n{\n\"stream\":\"c d\"}\n{}";
        let error = parse("/", text.as_bytes()).unwrap_err().to_string();
        assert!(error.contains("line 6 (index 2)"), "{error}");
    }

    #[test]
    fn a_header_may_have_text_beyond_ascii() {
        let entries = parse("/", r#"{"stream":"a","headers":{"stream-seq":"é"}}"#.as_bytes()).unwrap();
        assert_eq!(entries[0].headers[0].1.as_bytes(), "é".as_bytes());
    }

    #[test]
    fn utf16_is_refused() {
        for to_bytes in [u16::to_le_bytes, u16::to_be_bytes] {
            let body = Vec::from_iter("\u{feff}{\"stream\":\"a\"}".encode_utf16().flat_map(to_bytes));
            assert_eq!(parse("/", &body), Err(BadBatch::Encoding));

            let without_mark = &body[2..];
            assert!(matches!(parse("/", without_mark), Err(BadBatch::Entry { .. })));
        }
    }

    #[test]
    fn the_number_of_entries_is_limited() {
        let count = |entries| parse("/", r#"{"stream":"a"}"#.repeat(entries).as_bytes()).map(|all| all.len());
        assert_eq!(count(0), Err(BadBatch::Empty));
        assert_eq!(count(MAX_BATCH_ENTRIES), Ok(MAX_BATCH_ENTRIES));
        assert_eq!(count(MAX_BATCH_ENTRIES + 1), Err(BadBatch::TooManyEntries));
    }

    #[test]
    fn a_result_is_one_line() {
        let response = Response::builder().status(412).header("etag", "\"1\"").header("vary", "origin");
        let response = response.header("stream-next-offset", "1").body("{\n\"code\":\"a\"}".into()).unwrap();
        let mut line = Vec::new();
        put_result(&mut line, 7, &response);
        let expected = r#"{"index":7,"status":412,"headers":{"etag":"\"1\"","stream-next-offset":"1"},"problem":{"code":"a"}}"#;
        assert_eq!(String::from_utf8(line).unwrap(), format!("{expected}\n"));
    }
}
