//! Bodies, markers and limits that the sender and the receiver agree on.

use bytes::Bytes;
use http::{HeaderName, HeaderValue, Method, Response, StatusCode};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full};
use hyper::body::{Frame, SizeHint};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

/// An error of any kind, for bodies.
pub type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Body of a peer request or response.
pub type Body = UnsyncBoxBody<Bytes, BoxError>;

/// Size limit of a buffered request or response. Log entries are smaller, and snapshots are sent in chunks.
pub const MAX_MESSAGE_BYTES: usize = 64 << 20;

/// Precedes the path of a node RPC or a forwarded request.
pub(crate) const FORWARD_PREFIX: &str = "/forward";
pub(crate) const RPC_METHOD: &str = "HEADWATER-ASK";
/// Distinguishes the listener's own rejection from the response to a forwarded request.
pub(crate) const REJECTED_HEADER: HeaderName = HeaderName::from_static("headwater-refused");

/// HTTP/2 flow control window per stream.
pub(crate) const STREAM_WINDOW: u32 = 1 << 20;
/// Window per connection, large enough that slow readers do not block other streams.
pub(crate) const CONNECTION_WINDOW: u32 = 1 << 30;
pub(crate) const MAX_FRAME_BYTES: u32 = 256 << 10;
/// Above the client header limit, to allow for headers added by forwarding.
pub(crate) const MAX_HEADER_BYTES: u32 = 256 << 10;

/// A body without its empty chunks. hyper sends each as a frame, and h2 closes a connection at the 101st.
pub(crate) struct NonEmpty(pub Body);

impl hyper::body::Body for NonEmpty {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        loop {
            match ready!(Pin::new(&mut self.0).poll_frame(cx)) {
                Some(Ok(frame)) if frame.data_ref().is_some_and(Bytes::is_empty) => {}
                next => return Poll::Ready(next),
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        self.0.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.0.size_hint()
    }
}

/// The HTTP method of node RPCs. The frontend never forwards it, so clients cannot send one.
pub fn rpc_method() -> Method {
    Method::from_bytes(RPC_METHOD.as_bytes()).expect("a token of letters and a dash is a method")
}

/// A body that is already in memory.
pub fn full(bytes: impl Into<Bytes>) -> Body {
    Full::new(bytes.into()).map_err(|never| -> BoxError { match never {} }).boxed_unsync()
}

/// The response to a request that was not processed. [`Transport::send`](crate::Transport::send) reports it as
/// [`PeerError::Refused`](crate::PeerError::Refused).
pub fn reject(status: StatusCode, text: String) -> Response<Body> {
    let mut response = Response::new(full(text));
    *response.status_mut() = status;
    response.headers_mut().insert(REJECTED_HEADER, HeaderValue::from_static("1"));
    response
}
