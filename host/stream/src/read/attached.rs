//! A live reader that stays attached to an open stream, so that an append costs it no whole read.

use super::follow::Waiting;
use crate::Inner;
use crate::open::{OpenStream, Phase, Published};
use crate::usage::InUse;
use bytes::Bytes;
use headwater_node_env::count;
use headwater_node_metadata::{Position, StreamId};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::watch;

/// A reader's link to a stream that is open on this node. Between two waits it keeps nothing in use, because its
/// client may have stalled.
pub struct Attachment {
    inner: Weak<Inner>,
    stream: Weak<OpenStream>,
    published: watch::Receiver<Published>,
}

/// The bytes up to the confirmed tail of a stream that is not closed.
pub struct NewBytes {
    /// Not empty.
    pub bytes: Bytes,
    /// The first retained position.
    pub earliest: Position,
    /// Identifies the stream's offset lineage.
    pub offsets: StreamId,
    /// When the stream expires.
    pub expires_ms: Option<u64>,
}

impl Attachment {
    pub(crate) fn new(inner: &Arc<Inner>, id: StreamId) -> Option<Attachment> {
        let stream = inner.registry.get(id)?;
        Some(Attachment {
            inner: Arc::downgrade(inner),
            stream: Arc::downgrade(&stream),
            published: stream.watch(),
        })
    }

    /// Waits until the monotonic time `end` for an append after `from`, and returns at most `limit` bytes.
    ///
    /// Returns `None` for anything else, such as a close, a trim, a release or a lapsed lease. An ordinary read then
    /// handles that.
    pub async fn next(&mut self, from: Position, limit: u64, end: Duration) -> Option<NewBytes> {
        let inner = self.inner.upgrade()?;
        let in_use = InUse::new(self.stream.upgrade()?, inner.env.clock.clone());
        let stream = in_use.stream();
        if !inner.is_ready(stream) || inner.check_session().is_err() {
            return None;
        }
        let waiting = Waiting::new(&inner, stream);
        let changed =
            self.published.wait_for(|it| it.durable != from || it.eof || it.phase != Phase::Serving);
        let seen = *inner.env.timeout_at(end, changed).await?.ok()?;
        drop(waiting);
        if seen.eof || seen.durable <= from || seen.durable.0 - from.0 > limit {
            return None;
        }
        let (earliest, offsets) = inner.log.view().stream(stream.id).map(|it| (it.start, it.offsets))?;
        let mut pieces = stream.bytes.read(from, seen.durable)?;
        // The lease is checked after the tail was read, so no other node can have extended that tail.
        let is_owner = inner.check_session().is_ok() && inner.has_lease();
        if from < earliest || !is_owner || !inner.is_ready(stream) {
            return None;
        }
        count(&inner.counters.follows);
        let bytes = if pieces.len() == 1 { pieces.remove(0) } else { pieces.concat().into() };
        Some(NewBytes { bytes, earliest, offsets, expires_ms: stream.expires_ms() })
    }
}
