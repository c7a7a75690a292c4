//! Protects the response to an authenticated read: paces it, and ends it with its grant.

use crate::body::{Body, BoxError};
use crate::credential::Credential;
use crate::response::EVENT_STREAM;
use crate::shared::Shared;
use bytes::Bytes;
use headwater_node_auth::{Authenticator, Denial};
use headwater_node_env::wake::Relay;
use headwater_node_env::{BoxFuture, Clock};
use http::{Response, StatusCode, header};
use http_body::{Frame, SizeHint};
use http_body_util::BodyExt;
use http_body_util::combinators::UnsyncBoxBody;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

/// Applies a credential to the response of a GET.
pub(crate) fn protect(
    auth: &Arc<Authenticator>,
    clock: &Arc<dyn Clock>,
    credential: Credential,
    response: &mut Response<Body>,
) {
    // Other responses have no stream data. The owner's 401 must reach the client although the grant has ended.
    if response.status() != StatusCode::OK {
        return;
    }

    let is_events = response.headers().get(header::CONTENT_TYPE) == Some(&EVENT_STREAM);
    let body = std::mem::replace(response.body_mut(), Body::Empty);
    *response.body_mut() = protect_body(auth, clock, credential, body, is_events);
}

/// Paces a body that will be compressed by its original size, because that is what the node reads and encodes.
pub(crate) fn pace_uncompressed(shared: &Shared, credential: Option<&mut Credential>, body: Body) -> Body {
    match shared.auth.as_ref().zip(credential.and_then(Credential::take_meter)) {
        Some((auth, credential)) => protect_body(auth, &shared.env.clock, credential, body, false),
        None => body,
    }
}

fn protect_body(
    auth: &Arc<Authenticator>,
    clock: &Arc<dyn Clock>,
    credential: Credential,
    body: Body,
    is_events: bool,
) -> Body {
    match body {
        Body::Stream(inner) => {
            let body = ProtectedBody {
                inner,
                ended: Some(Relay::new(auth.clone().ended(credential.grant.clone()))),
                pause: None,
                sent: 0,
                is_events,
                is_between_events: is_events,
                auth: auth.clone(),
                clock: clock.clone(),
                credential,
            };
            Body::Stream(body.boxed_unsync())
        }
        Body::Full(bytes) => {
            credential.charge_response(auth, 0, bytes.len());
            Body::Full(bytes)
        }
        Body::Empty => Body::Empty,
    }
}

struct ProtectedBody {
    inner: UnsyncBoxBody<Bytes, BoxError>,
    /// `None` once it has resolved.
    ended: Option<Relay<BoxFuture<'static, Denial>>>,
    /// Pays for the previous frame.
    pause: Option<BoxFuture<'static, ()>>,
    sent: u64,
    is_events: bool,
    is_between_events: bool,
    auth: Arc<Authenticator>,
    clock: Arc<dyn Clock>,
    credential: Credential,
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

        if let Some(pause) = &mut this.pause {
            ready!(pause.as_mut().poll(context));
            this.pause = None;
        }

        let frame = ready!(Pin::new(&mut this.inner).poll_frame(context));
        if let Some(data) = frame.as_ref().and_then(|frame| frame.as_ref().ok()?.data_ref()) {
            this.is_between_events = this.is_events && completes_events(data);
            let pause = this.credential.charge_response(&this.auth, this.sent, data.len());
            this.pause = (!pause.is_zero()).then(|| this.clock.sleep(pause));
            this.sent += data.len() as u64;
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
