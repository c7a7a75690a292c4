//! Ends the response to an authenticated read with its grant.

use crate::body::{Body, BoxError};
use crate::response::EVENT_STREAM;
use bytes::Bytes;
use headwater_node_auth::{Authenticator, Denial, Grant};
use headwater_node_env::BoxFuture;
use headwater_node_env::wake::Relay;
use http::{Response, StatusCode, header};
use http_body::{Frame, SizeHint};
use http_body_util::BodyExt;
use http_body_util::combinators::UnsyncBoxBody;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

/// Applies a grant to the response of a GET.
pub(crate) fn protect(auth: &Arc<Authenticator>, grant: Arc<Grant>, response: &mut Response<Body>) {
    // Other responses have no stream data. The owner's 401 must reach the client although the grant has ended.
    if response.status() != StatusCode::OK {
        return;
    }

    let is_events = response.headers().get(header::CONTENT_TYPE) == Some(&EVENT_STREAM);
    *response.body_mut() = match std::mem::replace(response.body_mut(), Body::Empty) {
        Body::Stream(inner) => {
            let ended = Some(Relay::new(auth.clone().ended(grant)));
            Body::Stream(
                ProtectedBody { inner, ended, is_events, is_between_events: is_events }.boxed_unsync(),
            )
        }
        whole => whole,
    };
}

struct ProtectedBody {
    inner: UnsyncBoxBody<Bytes, BoxError>,
    /// `None` once it has resolved.
    ended: Option<Relay<BoxFuture<'static, Denial>>>,
    is_events: bool,
    is_between_events: bool,
}

impl http_body::Body for ProtectedBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let this = self.get_mut();
        let Some(ended) = &mut this.ended else { return Poll::Ready(None) };
        if let Poll::Ready(denial) = Pin::new(ended).poll(context) {
            this.ended = None;
            // Anything else is aborted, so that the client does not take a part for the whole.
            return Poll::Ready((!this.is_between_events).then(|| Err(denial.into())));
        }

        let frame = ready!(Pin::new(&mut this.inner).poll_frame(context));
        if let Some(data) = frame.as_ref().and_then(|frame| frame.as_ref().ok()?.data_ref()) {
            this.is_between_events = this.is_events && completes_events(data);
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}

/// Whether a frame ends with a whole event other than `data`, which needs its `control` event.
fn completes_events(frame: &[u8]) -> bool {
    let Some(events) = frame.strip_suffix(b"\n\n") else { return false };
    let last = memchr::memmem::rfind(events, b"\n\n").map_or(events, |at| &events[at + 2..]);
    last == b":" || last.starts_with(b"event: control\n") || last.starts_with(b"retry:")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_end_cleanly_only_after_their_control_event() {
        for (frame, expected) in [
            ("retry:500\n\n", true),
            (":\n\n", true),
            ("event: data\ndata:a\n\nevent: control\ndata:{}\n\n", true),
            ("event: control\ndata:{}\n\nevent: data\ndata:a\n\n", false),
            ("event: control\ndata:{", false),
        ] {
            assert_eq!(completes_events(frame.as_bytes()), expected, "{frame:?}");
        }
    }
}
