//! Counts the body of a response against byte rates, and slows a long one down to them.

use crate::body::{Body, BoxError};
use crate::payer::Payer;
use bytes::Bytes;
use headwater_node_env::{BoxFuture, Clock};
use http_body::{Frame, SizeHint};
use http_body_util::BodyExt;
use http_body_util::combinators::UnsyncBoxBody;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

/// Only the first call for a request has an effect. So a body can be paced before it is compressed, by the size that
/// the node reads and encodes.
pub(crate) fn pace(clock: &Arc<dyn Clock>, payer: &mut Payer, body: Body) -> Body {
    let Some(payer) = payer.take_for_response() else { return body };
    match body {
        Body::Stream(inner) => {
            let paced = PacedBody { inner, pause: None, sent: 0, clock: clock.clone(), payer };
            Body::Stream(paced.boxed_unsync())
        }
        Body::Full(bytes) => {
            payer.charge_response(&**clock, 0, bytes.len());
            Body::Full(bytes)
        }
        Body::Empty => Body::Empty,
    }
}

struct PacedBody {
    inner: UnsyncBoxBody<Bytes, BoxError>,
    /// Pays for the previous frame.
    pause: Option<BoxFuture<'static, ()>>,
    sent: u64,
    clock: Arc<dyn Clock>,
    payer: Payer,
}

impl http_body::Body for PacedBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let this = self.get_mut();
        if let Some(pause) = &mut this.pause {
            ready!(pause.as_mut().poll(context));
            this.pause = None;
        }

        let frame = ready!(Pin::new(&mut this.inner).poll_frame(context));
        if let Some(data) = frame.as_ref().and_then(|frame| frame.as_ref().ok()?.data_ref()) {
            let pause = this.payer.charge_response(&*this.clock, this.sent, data.len());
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
