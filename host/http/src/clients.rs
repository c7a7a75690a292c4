//! Recognizes clients by their headers. Pure.

use headwater_node_protocol::headers::names;
use headwater_node_protocol::media::is_json;
use http::{HeaderMap, header};

/// Whether the request has any `Producer-*` header.
pub fn is_producer(headers: &HeaderMap) -> bool {
    [names::PRODUCER_ID, names::PRODUCER_EPOCH, names::PRODUCER_SEQ]
        .iter()
        .any(|name| headers.contains_key(name))
}

/// Whether the request is from `headwater-client`, on which the commands are built.
pub fn is_rust_client(headers: &HeaderMap) -> bool {
    product(headers) == Some(b"headwater")
}

/// Whether the client is known to fail on a 307, or to take it for a success.
pub fn cannot_follow_redirects(headers: &HeaderMap, has_body: bool) -> bool {
    match product(headers) {
        Some(b"Ruby" | b"python-httpx") => true,
        // The `fetch` of Node 20 cannot send bytes twice. The official clients send only JSON as a string.
        Some(b"node" | b"undici") => {
            let content_type = headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok());
            has_body && !content_type.is_some_and(is_json)
        }
        Some(_) => false,
        // The defaults of libcurl, and so of PHP.
        None => headers.get(header::ACCEPT).is_some_and(|accept| accept == "*/*"),
    }
}

/// The first product name in `User-Agent`.
fn product(headers: &HeaderMap) -> Option<&[u8]> {
    headers.get(header::USER_AGENT)?.as_bytes().split(|byte| matches!(byte, b'/' | b' ')).next()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_clients_that_cannot_follow_are_recognized() {
        let (bytes, json) =
            (("content-type", "application/octet-stream"), ("content-type", "application/json"));
        let agent = |name| ("user-agent", name);
        for (sent, has_body, expected) in [
            (vec![agent("Ruby")], false, true),
            (vec![agent("python-httpx/0.28.1")], false, true),
            (vec![("accept", "*/*")], false, true),
            (vec![agent("node"), bytes], true, true),
            (vec![agent("node"), json], true, false),
            (vec![agent("node"), bytes], false, false),
            (vec![agent("node-fetch/1.0"), bytes], true, false),
            (vec![agent("curl/8.5.0"), ("accept", "*/*")], true, false),
            (vec![agent("")], true, false),
            (vec![], true, false),
        ] {
            let parse = |(name, value): &(&str, &str)| (name.parse().unwrap(), value.parse().unwrap());
            let headers: HeaderMap = sent.iter().map(parse).collect();
            assert_eq!(cannot_follow_redirects(&headers, has_body), expected, "{sent:?}");
        }
    }
}
