//! Forwards small appends in batches. See `docs/design/requests.md`.
//!
//! A *channel* is one peer request with the method [`METHOD`]. Its body carries appends, and the body of its
//! response carries their responses in the order in which they finish.
//!
//! - `frame`: the encoding of both
//! - `sender`: the forwarding node
//!
//! The owner's side is in `frontend/channel.rs`.

pub(crate) mod frame;
mod sender;

pub(crate) use sender::Channels;

/// The frontend never forwards a request with this method, so clients cannot open a channel.
pub(crate) const METHOD: &str = "HEADWATER-APPENDS";
/// The largest body of a batched append. Larger ones would delay the others.
pub(crate) const MAX_BODY: usize = 16 << 10;
/// Appends per channel that have no response yet.
pub(crate) const MAX_IN_FLIGHT: usize = 4096;
/// Bytes per channel and direction that wait for the connection.
pub(crate) const MAX_QUEUED: usize = 1 << 20;

/// Empties a queue, and leaves room for a batch of the same size.
pub(crate) fn take_batch(queue: &mut Vec<u8>) -> bytes::Bytes {
    let next = Vec::with_capacity(queue.len());
    std::mem::replace(queue, next).into()
}
