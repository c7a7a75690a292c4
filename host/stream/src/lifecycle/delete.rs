//! Deletes streams on request, or when an access finds them expired. Only its owner deletes an open stream;
//! any node may delete the others.
//!
//! The command carries the id and epoch, so a delayed one cannot affect a successor. The owner accepts
//! nothing between proposing it and learning the outcome.

use crate::Inner;
use crate::api::StreamError;
use crate::lifecycle::expiry;
use crate::lifecycle::step::{Step, next};
use crate::open::{OpenStream, Phase};
use futures_util::StreamExt;
use headwater_node_env::count;
use headwater_node_metadata::{Command, Expiry, Outcome, Position, Rejection, Stream, StreamId};
use std::sync::Arc;
use std::time::Duration;

/// Maximum concurrent deletions of expired streams: half a metadata log entry.
const CONCURRENCY: usize = 128;

/// Why a stream is deleted.
#[derive(Clone, Copy, PartialEq, Eq)]
enum DeleteReason {
    /// A client requested it, perhaps on the condition that the stream ends at `tail`.
    Requested { tail: Option<Position> },
    /// It expired. This is rechecked once the stream can no longer be used.
    Expired,
}

impl DeleteReason {
    /// Fails if there is a condition that a stream with this end does not meet.
    fn check_tail(self, end: Position) -> Result<(), StreamError> {
        match self {
            DeleteReason::Requested { tail: Some(tail) } if tail != end => {
                Err(StreamError::NotExpected { tail: end })
            }
            _ => Ok(()),
        }
    }
}

impl Inner {
    pub(crate) async fn delete(
        self: &Arc<Self>,
        id: StreamId,
        tail: Option<Position>,
    ) -> Result<(), StreamError> {
        let deadline = self.deadline();
        let why = DeleteReason::Requested { tail };

        loop {
            self.check_session()?;
            match self.unexpired(id, deadline).await? {
                Some(in_use) => {
                    let stream = in_use.stream().clone();
                    if let Err(mismatch) = why.check_tail(stream.assigned()) {
                        return Err(self.confirm_rejection(&stream, mismatch, deadline).await?);
                    }
                    drop(in_use);

                    // Without a quorum the stream would stop serving and still not be deleted.
                    self.barrier().await?;
                    if self.delete_open(&stream, why).await? {
                        return Ok(());
                    }
                }
                None => {
                    if self.delete_elsewhere(id, deadline, why).await? {
                        return Ok(());
                    }
                }
            }
        }
    }

    /// Deletes a locally open stream in a separate task. Returns false if a release or deletion has already
    /// started, an expired stream was renewed or is held, or an append has broken the condition.
    async fn delete_open(
        self: &Arc<Self>,
        stream: &Arc<OpenStream>,
        why: DeleteReason,
    ) -> Result<bool, StreamError> {
        if !stream.change_phase(&[Phase::Serving], Phase::Releasing) {
            return Ok(false);
        }
        // No request can renew the stream after the phase change.
        let command = match why {
            DeleteReason::Requested { .. } => {
                Some(Command::DeleteStream { stream: stream.id, epoch: stream.epoch })
            }
            DeleteReason::Expired => self.expire_command(stream),
        };
        let Some(command) = command else {
            count(&self.counters.expirations_undone);
            stream.change_phase(&[Phase::Releasing], Phase::Serving);
            return Ok(false);
        };
        if why.check_tail(stream.assigned()).is_err() {
            stream.change_phase(&[Phase::Releasing], Phase::Serving);
            return Ok(false);
        }

        let inner = self.clone();
        let stream = stream.clone();
        let deleting = tokio::spawn(async move {
            let outcome = inner.settle(command).await?;
            if inner.unload_if_released(&stream) {
                count(&inner.counters.deletes);
                return Ok(true);
            }

            stream.change_phase(&[Phase::Releasing], Phase::Serving);
            match (why, outcome) {
                (DeleteReason::Expired, Outcome::Rejected(Rejection::Held(_) | Rejection::Renewed)) => {
                    count(&inner.counters.expirations_undone);
                    Ok(false)
                }
                (_, Outcome::Rejected(Rejection::Held(held))) => Err(StreamError::Held(held)),
                (_, outcome) => {
                    tracing::warn!(stream = %stream.id, ?outcome, "stream deletion was rejected; resuming service");
                    Err(StreamError::unavailable("the stream could not be deleted"))
                }
            }
        });

        match deleting.await {
            Ok(result) => result,
            Err(_) => Err(StreamError::unavailable("deleting the stream failed")),
        }
    }

    /// Deletes a stream that is not open locally. Returns false if the caller should retry.
    async fn delete_elsewhere(
        self: &Arc<Self>,
        id: StreamId,
        deadline: Duration,
        why: DeleteReason,
    ) -> Result<bool, StreamError> {
        self.barrier().await?;
        let mut views = self.log.views();
        views.borrow_and_update();
        let view = self.log.view();
        let Some(stream) = &view.stream(id).cloned() else { return Err(StreamError::NotFound) };
        let step = next(&view, id, self.session);
        drop(view);

        match step {
            Step::Absent => return Err(StreamError::NotFound),
            Step::Deleted => return Err(StreamError::Deleted),
            Step::Load(_) => return self.open_once(id, deadline).await.map(|()| false),
            Step::WaitForTransfer => {
                self.next_view(&mut views, deadline, "stream transfer is in progress").await?;
                return Ok(false);
            }
            Step::WaitForRecovery(_) => {
                self.next_view(&mut views, deadline, "the stream's last owner is being recovered").await?;
                return Ok(false);
            }
            // Redirect only if it is open. Any node may delete a stream that is merely placed.
            Step::Moved(node) if is_open(stream) => return Err(StreamError::Moved(node)),
            Step::Moved(_) | Step::Open(_) | Step::Place | Step::Damaged(_) => {}
        }

        let command = match (why, self.has_expired(stream)) {
            (DeleteReason::Requested { .. }, true) => {
                self.expire_released(stream);
                return Err(StreamError::NotFound);
            }
            (DeleteReason::Requested { .. }, false) => {
                Command::DeleteStream { stream: id, epoch: stream.epoch }
            }
            (DeleteReason::Expired, true) => expiry::expire_released_command(&self.log.view(), stream),
            // It has been used since.
            (DeleteReason::Expired, false) => return Ok(false),
        };

        // The epoch in the command keeps this true: an append would have to open the stream first.
        why.check_tail(stream.end)?;
        match self.propose(command).await? {
            Outcome::Applied(_) | Outcome::Redundant(_) => {
                count(&self.counters.deletes);
                Ok(true)
            }
            Outcome::Rejected(Rejection::NotRegistered { .. }) => Err(StreamError::Fenced),
            Outcome::Rejected(Rejection::Held(held)) if why != DeleteReason::Expired => {
                Err(StreamError::Held(held))
            }
            Outcome::Rejected(why) => {
                tracing::debug!(stream = %id, %why, "stream deletion was rejected");
                if self.remaining(deadline).is_zero() {
                    return Err(StreamError::unavailable("stream ownership is changing"));
                }
                self.env.clock.sleep(Duration::from_millis(5)).await;
                Ok(false)
            }
        }
    }

    /// The error for a stream deleted during a request, depending on whether forks retain it.
    pub(crate) fn deleted(&self, id: StreamId) -> StreamError {
        match self.log.view().stream(id) {
            Some(_) => StreamError::Deleted,
            None => StreamError::NotFound,
        }
    }

    /// Whether an open stream has expired.
    pub(crate) fn is_expired(&self, stream: &OpenStream) -> bool {
        // Every request asks, and most need no view for the answer.
        !stream.has_no_expiry_at(self.log.newest_index()) && self.expire_command(stream).is_some()
    }

    /// The command that deletes an open stream, if it has expired by the local view. A held stream does not expire.
    fn expire_command(&self, stream: &OpenStream) -> Option<Command> {
        let view = self.log.view();
        let policy = stream.refresh_expiry(&view);
        if policy == Expiry::Never {
            return None;
        }

        self.renew(stream);
        let touched_ms = stream.usage.touched_ms();
        let is_due = expiry::has_expired(policy, touched_ms, self.earliest_ms()?);
        if !is_due || view.hold_of(&stream.name).is_some() {
            return None;
        }
        Some(view.expire_command(stream.id, stream.epoch, policy, touched_ms))
    }

    /// Renews the TTL for live readers and for uses made while cluster time was unknown.
    pub(crate) fn renew(&self, stream: &OpenStream) {
        let now_ms = self.latest_ms();
        if stream.usage.has_live_reader() {
            stream.usage.touch(now_ms);
        }
        if let Some(now_ms) = now_ms {
            stream.usage.date(now_ms);
        }
    }

    /// Whether a stream that is not open has expired. A held stream does not expire.
    pub(crate) fn has_expired(&self, stream: &Stream) -> bool {
        let ends_ms = expiry::released_expires_ms(stream);
        let is_due = ends_ms.zip(self.earliest_ms()).is_some_and(|(ends_ms, now_ms)| now_ms >= ends_ms);
        is_due && self.log.view().hold_of(&stream.name).is_none()
    }

    /// Deletes an expired open stream in the background.
    pub(crate) fn expire_open(self: &Arc<Self>, stream: &Arc<OpenStream>) {
        count(&self.counters.expirations);
        let inner = self.clone();
        let stream = stream.clone();
        tokio::spawn(async move { inner.delete_open(&stream, DeleteReason::Expired).await });
    }

    /// Deletes expired open streams, with bounded concurrency so that other proposals are not starved.
    pub(crate) async fn expire_all(self: &Arc<Self>, streams: Vec<Arc<OpenStream>>) {
        let deletes =
            futures_util::stream::iter(streams).for_each_concurrent(CONCURRENCY, |stream| async move {
                count(&self.counters.expirations);
                if let Err(why) = self.delete_open(&stream, DeleteReason::Expired).await {
                    tracing::debug!(stream = %stream.id, %why, "failed to delete an expired stream; will retry");
                }
            });
        deletes.await;
    }

    /// Deletes an expired stream that is not open in the background.
    pub(crate) fn expire_released(self: &Arc<Self>, stream: &Stream) {
        count(&self.counters.expirations);
        let inner = self.clone();
        let id = stream.id;
        tokio::spawn(async move { inner.delete_expired(id).await });
    }

    /// Deletes a stream if it is still expired, and waits for the result.
    pub(crate) async fn delete_expired(self: &Arc<Self>, id: StreamId) -> Result<(), StreamError> {
        let deadline = self.deadline();
        let done = match self.serving(id, deadline).await? {
            Some(in_use) => {
                let stream = in_use.stream().clone();
                drop(in_use);
                !self.is_expired(&stream) || self.delete_open(&stream, DeleteReason::Expired).await?
            }
            None => {
                let view = self.log.view();
                let expired = view.stream(id).is_some_and(|stream| self.has_expired(stream));
                !expired || self.delete_elsewhere(id, deadline, DeleteReason::Expired).await?
            }
        };
        tracing::debug!(stream = %id, done, "processed stream expiry");
        Ok(())
    }
}

/// Whether some session has opened the stream and not yet released it.
fn is_open(stream: &Stream) -> bool {
    matches!(stream.ownership, headwater_node_metadata::Ownership::Opened(_))
}
