//! Charges for a body that is streamed to another node, where it piles up if that node does not read it.

use super::UploadError;
use super::receive::busy;
use crate::body::BoxError;
use crate::capacity::{Charge, Use};
use crate::shared::Shared;
use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

/// What a peer connection queues of a body, with the receive buffers that those chunks keep alive.
const MAX_QUEUED: usize = 384 << 10;
/// The first charge for a body of unknown length. Most are replies that arrive a token at a time, and stay below it.
const FIRST_CHARGE: usize = 32 << 10;

/// The memory of one streamed body.
pub(crate) struct ForwardingMemory {
    shared: Arc<Shared>,
    charge: Charge,
    /// The most that can pile up.
    most: usize,
    sent: usize,
}

/// A body that fails if it outgrows its charge and there is no memory for more.
pub(crate) struct Forwarded {
    incoming: Incoming,
    memory: ForwardingMemory,
}

impl ForwardingMemory {
    /// `length` is 0 if it is unknown. `window` is what the client may send while nothing is read.
    pub(crate) fn reserve(
        shared: &Arc<Shared>,
        length: usize,
        window: usize,
    ) -> Result<ForwardingMemory, UploadError> {
        let most = window + MAX_QUEUED;
        let bytes = if length == 0 { FIRST_CHARGE } else { length.min(most) };
        let charge = shared.capacity.ledger.try_charge(Use::UnreadBody, bytes).ok_or_else(|| busy(shared))?;
        Ok(ForwardingMemory { shared: shared.clone(), charge, most, sent: 0 })
    }

    pub(crate) fn attach(self, incoming: Incoming) -> Forwarded {
        Forwarded { incoming, memory: self }
    }

    fn add(&mut self, bytes: usize) -> Result<(), UploadError> {
        self.sent += bytes;
        if self.sent.min(self.most) <= self.charge.bytes() {
            return Ok(());
        }
        self.charge.raise(self.most);
        if self.shared.capacity.ledger.is_affordable(Use::UnreadBody) {
            Ok(())
        } else {
            Err(busy(&self.shared))
        }
    }
}

impl Body for Forwarded {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let this = self.get_mut();
        let Some(frame) = ready!(Pin::new(&mut this.incoming).poll_frame(context)).transpose()? else {
            return Poll::Ready(None);
        };
        this.memory.add(frame.data_ref().map_or(0, Bytes::len))?;
        Poll::Ready(Some(Ok(frame)))
    }

    fn is_end_stream(&self) -> bool {
        self.incoming.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.incoming.size_hint()
    }
}
