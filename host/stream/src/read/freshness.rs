//! Confirms ownership before a response reports a stream's tail.
//!
//! Durable bytes are immutable and need no check. To report the tail, "up to date" or "closed", the session
//! must know that it is still the owner. A valid lease suffices. Otherwise it uses a read barrier or, without
//! a quorum, checks that its WAL is unsealed. Callers read the tail first and confirm afterwards.

use crate::Inner;
use crate::api::StreamError;
use crate::open::{OpenStream, Phase};
use headwater_node_env::count;
use headwater_node_metadata::{Ownership, SessionState};
use headwater_node_store::WalError;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// How long a read waits for a barrier before falling back to the store.
const BARRIER_TIMEOUT: Duration = Duration::from_millis(250);
/// How long reads skip the barrier after one fails.
const BARRIER_COOLDOWN: Duration = Duration::from_secs(2);

/// Reports session liveness and cluster time.
pub trait Lease: Send + Sync + 'static {
    /// Whether the lease is valid now, by clocks that count suspended time.
    fn holds(&self) -> bool;
    /// Lower bound on cluster time in Unix milliseconds, used to decide expiry. `None` while unknown.
    fn earliest_ms(&self) -> Option<u64>;
    /// Upper bound on cluster time, used to timestamp uses.
    fn latest_ms(&self) -> Option<u64>;
}

/// Earliest time for the next barrier attempt, in monotonic milliseconds.
#[derive(Default)]
pub(crate) struct NextBarrier(AtomicU64);

impl Inner {
    /// Confirms that this session owned the stream at some point after the call began. Always fails while a
    /// `Release` or delete is proposed.
    pub(crate) async fn confirm_ownership(&self, stream: &OpenStream) -> Result<(), StreamError> {
        self.check_session()?;
        if !self.has_lease() && !self.confirm_by_barrier(stream).await? {
            self.confirm_by_store().await?;
        }
        match stream.published().phase {
            Phase::Serving | Phase::Flushing => Ok(()),
            Phase::Releasing | Phase::Ended(_) => {
                Err(StreamError::unavailable("the stream is being released"))
            }
        }
    }

    pub(super) fn has_lease(&self) -> bool {
        self.lease.as_ref().is_some_and(|lease| lease.holds())
    }

    /// Confirms ownership with a read barrier. Returns false if no barrier is available.
    async fn confirm_by_barrier(&self, stream: &OpenStream) -> Result<bool, StreamError> {
        let now = self.env.clock.monotonic().as_millis() as u64;
        if now < self.next_barrier.0.load(Ordering::Relaxed) {
            return Ok(false);
        }
        count(&self.counters.barriers);
        if !matches!(self.env.timeout(BARRIER_TIMEOUT, self.log.barrier()).await, Some(Ok(()))) {
            self.next_barrier
                .0
                .store(now + (BARRIER_TIMEOUT + BARRIER_COOLDOWN).as_millis() as u64, Ordering::Relaxed);
            return Ok(false);
        }
        let view = self.log.view();
        if view.session_state(self.session) != SessionState::Registered {
            self.end_session();
            return Err(StreamError::Fenced);
        }
        let current = view.stream(stream.id).filter(|s| s.epoch == stream.epoch && !s.deleted);
        match current.is_some_and(|s| s.ownership == Ownership::Opened(self.session)) {
            true => Ok(true),
            false => Err(StreamError::unavailable("the stream is being released")),
        }
    }

    /// Checks that this session's WAL is unsealed.
    async fn confirm_by_store(&self) -> Result<(), StreamError> {
        count(&self.counters.proofs);
        match self.env.timeout(self.settings.proof_wait, self.wal.prove()).await {
            Some(Ok(())) => self.check_session(),
            Some(Err(WalError::Fenced { .. })) => Err(StreamError::Fenced),
            Some(Err(_)) => Err(StreamError::unavailable("the node is stopping")),
            None => Err(StreamError::unavailable("cannot confirm stream ownership: store request timed out")),
        }
    }
}
