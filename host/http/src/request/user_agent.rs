//! Recognizes clients by their headers. Pure.

use headwater_node_protocol::headers::names;
use http::{HeaderMap, HeaderName, header};

/// With the value `1`, the client resends `Authorization` and the body when it follows a redirect. With `0`, it
/// cannot follow one.
pub(crate) const FOLLOW_REDIRECTS: HeaderName = HeaderName::from_static("headwater-follow-redirects");

/// Whether the request has any `Producer-*` header.
pub(crate) fn is_producer(headers: &HeaderMap) -> bool {
    [names::PRODUCER_ID, names::PRODUCER_EPOCH, names::PRODUCER_SEQ]
        .iter()
        .any(|name| headers.contains_key(name))
}

/// Whether the request is from `headwater-client`, on which the commands are built.
pub(crate) fn is_rust_client(headers: &HeaderMap) -> bool {
    product(headers) == Some(b"headwater")
}

/// Whether the client is known to fail on a 307, or to take it for a success.
pub(crate) fn cannot_follow_redirects(headers: &HeaderMap, has_body: bool) -> bool {
    // The `fetch` of Node cannot send bytes or a stream twice, and no header tells those from a string.
    if has_body && is_node(headers) {
        return headers.get(FOLLOW_REDIRECTS).is_none_or(|value| value != "1");
    }
    match product(headers) {
        Some(b"Ruby" | b"python-httpx") => true,
        Some(_) => false,
        // The defaults of libcurl, and so of PHP.
        None => headers.get(header::ACCEPT).is_some_and(|accept| accept == "*/*"),
    }
}

fn is_node(headers: &HeaderMap) -> bool {
    // Node 18 and the npm package say `undici`.
    if matches!(product(headers), Some(b"node" | b"undici" | b"node-fetch" | b"Node.js")) {
        return true;
    }
    // An application may replace `User-Agent`. Browsers send `Sec-Fetch-Mode` too, but name real languages.
    headers.contains_key("sec-fetch-mode")
        && headers.get(header::ACCEPT_LANGUAGE).is_some_and(|languages| languages == "*")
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
        let bytes = ("content-type", "application/octet-stream");
        let json = ("content-type", "application/json");
        let agent = |name| ("user-agent", name);
        let follows = ("headwater-follow-redirects", "1");
        let fetch = ("sec-fetch-mode", "cors");
        for (sent, has_body, expected) in [
            (vec![agent("Ruby")], false, true),
            (vec![agent("python-httpx/0.28.1")], false, true),
            (vec![("accept", "*/*")], false, true),
            (vec![agent("node"), bytes], true, true),
            (vec![agent("node"), json], true, true),
            (vec![agent("node"), json, follows], true, false),
            (vec![agent("undici")], true, true),
            (vec![agent("chat/1.0"), fetch, ("accept-language", "*")], true, true),
            (vec![agent("Mozilla/5.0"), fetch, ("accept-language", "en")], true, false),
            (vec![agent("node"), bytes], false, false),
            (vec![agent("node-fetch/1.0"), bytes], true, true),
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
