//! Relays a request to the node that has the stream, and its answer back, both as they come.
//!
//! A relayed request arrives at the other node's peer listener, which marks it: it is served there or
//! answered 503, never relayed or redirected again. Nothing is repeated here, so a byte that was sent is
//! sent once. Next: `serve.rs`.

use crate::Shared;
use crate::body::{Body, Upload};
use crate::error::Problem;
use crate::{answer, relayed_events};
use headwater_metadata::NodeId;
use headwater_node_protocol::headers::names;
use http::{HeaderMap, HeaderValue, Request, Response, Uri, header, request};
use std::sync::Arc;

/// Relays.
pub async fn forward(
    shared: &Arc<Shared>,
    node: NodeId,
    head: &request::Parts,
    upload: &mut Upload,
    request_id: &HeaderValue,
) -> Result<Response<Body>, Problem> {
    let mut request = Request::new(upload.take());
    *request.method_mut() = head.method.clone();
    // The path and query alone, also when the client sent a whole URL.
    let mut uri = http::uri::Parts::default();
    uri.path_and_query = head.uri.path_and_query().cloned();
    *request.uri_mut() = Uri::from_parts(uri).unwrap_or_default();
    *request.headers_mut() = passed_on(head);
    request.headers_mut().insert(names::REQUEST_ID, request_id.clone());
    let left = upload.until().saturating_sub(shared.env.clock.monotonic());
    request.headers_mut().insert(names::TIME_LEFT, u64::try_from(left.as_millis()).unwrap_or(0).into());
    let answer = shared.peers.forward(node, request).await?;
    let kind = answer.headers().get(header::CONTENT_TYPE);
    let events = crate::wants_events(head) && kind == Some(&answer::EVENT_STREAM);
    let mut answer = answer.map(|body| match events {
        true => relayed_events::events(body, shared.clone()),
        false => Body::Stream(body),
    });
    strip(answer.headers_mut());
    *answer.version_mut() = http::Version::HTTP_11;
    Ok(answer)
}

/// The headers, as another node is to see them.
fn passed_on(head: &request::Parts) -> HeaderMap {
    let mut headers = head.headers.clone();
    strip(&mut headers);
    headers.remove(header::EXPECT);
    // Over HTTP/2 the address that the client has asked is no header.
    let asked = head.uri.authority().and_then(|asked| HeaderValue::try_from(asked.as_str()).ok());
    if let Some(asked) = asked {
        headers.insert(header::HOST, asked);
    }
    headers
}

/// Takes off what belongs to one connection.
fn strip(headers: &mut HeaderMap) {
    let named: Vec<String> = headers
        .get_all(header::CONNECTION)
        .iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(','))
        .map(|name| name.trim().to_ascii_lowercase())
        .collect();
    for name in named {
        headers.remove(name.as_str());
    }
    for name in
        ["connection", "keep-alive", "proxy-connection", "te", "trailer", "transfer-encoding", "upgrade"]
    {
        headers.remove(name);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_belongs_to_a_connection_stays_on_it() {
        let mut headers = HeaderMap::new();
        for (name, value) in [
            ("connection", "keep-alive, X-Mine"),
            ("x-mine", "1"),
            ("transfer-encoding", "chunked"),
            ("content-type", "text/plain"),
            ("content-length", "3"),
        ] {
            headers.append(name, HeaderValue::from_static(value));
        }
        strip(&mut headers);
        let left: Vec<_> = headers.keys().map(|name| name.as_str()).collect();
        assert_eq!(left, ["content-type", "content-length"]);
    }

    #[test]
    fn the_address_that_was_asked_goes_along() {
        let asked = |request: request::Builder| passed_on(&request.body(()).unwrap().into_parts().0);
        assert_eq!(asked(Request::get("http://streams.example/a"))["host"], "streams.example");
        assert_eq!(asked(Request::get("/a").header("host", "streams.example"))["host"], "streams.example");
    }
}
