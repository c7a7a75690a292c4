//! Builds responses that carry stream state or data, with their cache headers. Pure.

use crate::body::{Body, BoxError};
use crate::etag;
use crate::response;
use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use headwater_node_metadata::{CloseReason, Expiry, Position};
use headwater_node_protocol::headers::{self, names};
use headwater_node_protocol::media::is_json;
use headwater_node_protocol::offset::{self, Lineage};
use headwater_node_protocol::time;
use headwater_node_stream::{self as stream, Appended, Info, Read, ReadFrom, StreamError};
use http::{HeaderValue, Response, StatusCode, header};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};

/// The response to an append. `sends_data`: it came from a producer, with a body.
pub(crate) fn appended(appended: Appended, lineage: &Lineage, sends_data: bool) -> Response<Body> {
    let fresh = sends_data && !appended.duplicate;
    let mut response = response::empty(if fresh { StatusCode::OK } else { StatusCode::NO_CONTENT });
    let headers = response.headers_mut();
    headers.insert(names::NEXT_OFFSET, offset::header(lineage, appended.tail));
    headers.insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, response::EXPOSED_APPEND_HEADERS);
    if appended.eof {
        headers.insert(names::CLOSED, response::TRUE);
    }
    if let Some((epoch, seq)) = appended.producer {
        headers.insert(names::PRODUCER_EPOCH, epoch.into());
        headers.insert(names::PRODUCER_SEQ, seq.into());
    }
    response
}

/// Like [`appended`], with the tag for the next `If-Match`.
pub(crate) fn appended_with_tag(result: Appended, lineage: &Lineage, sends_data: bool) -> Response<Body> {
    // With the tail's tag, the sender of a duplicate would overlook the appends since its first attempt.
    let tag = (!result.duplicate || result.producer.is_none()).then(|| etag::of_tail(lineage, result.tail));
    let mut response = appended(result, lineage, sends_data);
    response.headers_mut().extend(tag.map(|tag| (header::ETAG, tag)));
    // The default list includes `etag`.
    response.headers_mut().remove(header::ACCESS_CONTROL_EXPOSE_HEADERS);
    response
}

/// Adds the stream metadata headers of PUT and HEAD.
pub(crate) fn describe(info: &Info, lineage: &Lineage, response: &mut Response<Body>) {
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, content_type(&info.content_type));
    headers.insert(names::NEXT_OFFSET, offset::header(lineage, info.tail));
    if info.eof {
        headers.insert(names::CLOSED, response::TRUE);
    }
    if info.start > Position(0) {
        headers.insert(names::EARLIEST, offset::header(lineage, info.start));
    }
    match info.expiry {
        Expiry::Never => {}
        Expiry::Ttl(seconds) => {
            headers.insert(names::TTL, seconds.into());
        }
        Expiry::At(ms) => {
            let at = HeaderValue::try_from(time::format(ms)).expect("a timestamp is a header value");
            headers.insert(names::EXPIRES_AT, at);
        }
    }
}

/// Adds the reason of a close, if it had one.
pub(crate) fn add_close_reason(reason: Option<CloseReason>, response: &mut Response<Body>) {
    let Some(reason) = reason else { return };
    let headers = response.headers_mut();
    headers.insert(names::CLOSE_REASON, HeaderValue::from_static(reason.as_str()));
    // Only the default list includes it.
    headers.remove(header::ACCESS_CONTROL_EXPOSE_HEADERS);
}

/// Converts a stored content type, which was validated as a header on arrival.
pub(crate) fn content_type(text: &str) -> HeaderValue {
    HeaderValue::from_bytes(text.as_bytes())
        .unwrap_or(HeaderValue::from_static(headers::DEFAULT_CONTENT_TYPE))
}

/// The response that carries what was read.
pub(crate) fn data(read: Read, lineage: &Lineage) -> Response<Body> {
    let mut response = response::empty(StatusCode::OK);
    position(&read, lineage, &mut response);
    let json = is_json(&read.content_type);
    let length = match (json, read.len()) {
        (true, 0) => 2,
        (true, stored) => stored + 1,
        (false, stored) => stored,
    };
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, content_type(&read.content_type));
    headers.insert(header::CONTENT_LENGTH, length.into());
    *response.body_mut() = match (json, read.is_empty()) {
        (true, true) => Body::Full(Bytes::from_static(b"[]")),
        (false, true) => Body::Empty,
        (true, false) => boxed(as_array(read.len(), read.body)),
        (false, false) => boxed(read.body),
    };
    response
}

fn boxed(pieces: impl Stream<Item = Result<Bytes, StreamError>> + Send + 'static) -> Body {
    let frames = pieces.map(|piece| piece.map(Frame::data).map_err(BoxError::from));
    Body::Stream(StreamBody::new(frames).boxed_unsync())
}

/// Stored messages as a JSON array: the last comma becomes the closing bracket.
fn as_array(stored: u64, pieces: stream::Body) -> impl Stream<Item = Result<Bytes, StreamError>> {
    let open = futures_util::stream::iter([Ok(Bytes::from_static(b"["))]);
    let close = futures_util::stream::iter([Ok(Bytes::from_static(b"]"))]);
    let mut left = stored.saturating_sub(1);
    let messages = pieces.map(move |piece| {
        piece.map(|mut bytes| {
            bytes.truncate(usize::try_from(left).unwrap_or(usize::MAX));
            left -= bytes.len() as u64;
            bytes
        })
    });
    open.chain(messages).chain(close)
}

/// The 304 response.
pub(crate) fn not_modified(read: &Read, lineage: &Lineage) -> Response<Body> {
    let mut response = response::empty(StatusCode::NOT_MODIFIED);
    position(read, lineage, &mut response);
    response
}

fn position(read: &Read, lineage: &Lineage, response: &mut Response<Body>) {
    let headers = response.headers_mut();
    headers.insert(names::NEXT_OFFSET, offset::header(lineage, read.next));
    if read.up_to_date {
        headers.insert(names::UP_TO_DATE, response::TRUE);
    }
    if read.eof {
        headers.insert(names::CLOSED, response::TRUE);
    }
}

/// Whether a stream re-created under the same name could serve other bytes for this offset.
pub(crate) fn is_reusable(from: ReadFrom, lineage: &Lineage) -> bool {
    match from {
        ReadFrom::Start | ReadFrom::Now => true,
        ReadFrom::At(position) => lineage.is_inherited(position),
    }
}

/// The `Cache-Control` of a read. `lifetime` is the number of seconds until the stream expires.
pub(crate) fn cache_control(revalidate: bool, lifetime: Option<u64>) -> HeaderValue {
    const WHOLE: HeaderValue = HeaderValue::from_static("public, max-age=60, stale-while-revalidate=300");
    match (revalidate, lifetime) {
        (true, _) => HeaderValue::from_static("public, no-cache"),
        (false, Some(seconds)) if seconds < 360 => {
            HeaderValue::try_from(format!("public, max-age={}", seconds.min(60))).unwrap_or(WHOLE)
        }
        (false, _) => WHOLE,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn array(pieces: &[&'static str]) -> String {
        let stored = pieces.iter().map(|p| p.len() as u64).sum();
        let pieces: Vec<_> = pieces.iter().map(|p| Ok(Bytes::from_static(p.as_bytes()))).collect();
        let body: stream::Body = futures_util::stream::iter(pieces).boxed();
        let joined: Vec<Bytes> = as_array(stored, body).map(Result::unwrap).collect().await;
        String::from_utf8(joined.concat()).unwrap()
    }

    #[tokio::test]
    async fn messages_form_an_array_at_any_split() {
        assert_eq!(array(&["1,"]).await, "[1]");
        assert_eq!(array(&["1,{\"a\":", "2},"]).await, "[1,{\"a\":2}]");
        assert_eq!(array(&["1,2", ","]).await, "[1,2]");
        assert_eq!(array(&["1", ",2,", ""]).await, "[1,2]");
    }

    #[test]
    fn only_immutable_responses_skip_revalidation() {
        assert_eq!(cache_control(true, None), "public, no-cache");
        assert_eq!(cache_control(false, None), "public, max-age=60, stale-while-revalidate=300");
        assert_eq!(cache_control(false, Some(5)), "public, max-age=5");
    }
}
