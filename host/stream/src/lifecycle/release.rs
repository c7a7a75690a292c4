//! Releases stream ownership: on idleness, eviction, transfer and shutdown.
//!
//! The stream stops accepting appends, waits until every assigned position is committed, and proposes `Release`
//! with its tail. It accepts nothing until the outcome is in the local view, and resumes if the command was
//! rejected. Each release runs in its own task, so it cannot be cancelled halfway.
//!
//! Without a quorum there is no outcome and the stream would be unavailable, so idle release and eviction
//! first pass a read barrier.

use crate::Inner;
use crate::api::StreamError;
use crate::lifecycle::expiry;
use crate::open::{Ended, OpenStream, Phase};
use headwater_node_env::{count, fail_point};
use headwater_node_metadata::{Command, Ownership, Renewal, Stream, StreamId};
use std::sync::Arc;
use tokio::task::JoinSet;

/// Maximum concurrent releases.
const CONCURRENCY: usize = 256;

/// Why a stream is released.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ReleaseReason {
    /// Idleness, eviction or shutdown.
    Unload,
    /// A transfer to another node. If it is cancelled, the stream resumes.
    Transfer,
}

/// The result of handing a stream over to a transfer's target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransferOutcome {
    /// The target owns the stream.
    Moved,
    /// The transfer is no longer pending, or this session does not own the stream.
    NotMoving,
}

impl Inner {
    pub(crate) async fn release(self: &Arc<Self>, id: StreamId) -> Result<(), StreamError> {
        let deadline = self.deadline();
        while let Some(in_use) = self.serving(id, deadline).await? {
            let stream = in_use.stream().clone();
            drop(in_use);
            if self.release_stream(&stream, ReleaseReason::Unload).await? {
                return Ok(());
            }
        }
        Ok(())
    }

    /// Flushes and releases a stream with a pending transfer. An owned stream that is not in memory is loaded
    /// first, because only its owner can release it.
    pub(crate) async fn hand_over(self: &Arc<Self>, id: StreamId) -> Result<TransferOutcome, StreamError> {
        loop {
            let deadline = self.deadline();
            let Some(in_use) = self.serving(id, deadline).await? else {
                let view = self.log.view();
                let own = |stream: &Arc<Stream>| stream.ownership == Ownership::Opened(self.session);
                match view.stream(id).filter(|stream| own(stream) && stream.transfer.is_some()) {
                    Some(_) => self.open_once(id, deadline).await?,
                    None => return Ok(TransferOutcome::NotMoving),
                }
                continue;
            };
            let stream = in_use.stream().clone();
            drop(in_use);
            if self.release_stream(&stream, ReleaseReason::Transfer).await? {
                let moved = stream.published().phase == Phase::Ended(Ended::Released);
                return Ok(if moved { TransferOutcome::Moved } else { TransferOutcome::NotMoving });
            }
        }
    }

    /// Releases the stream. Returns false if another release or deletion has already started.
    async fn release_stream(
        self: &Arc<Self>,
        stream: &Arc<OpenStream>,
        reason: ReleaseReason,
    ) -> Result<bool, StreamError> {
        if !stream.change_phase(&[Phase::Serving], Phase::Flushing) {
            return Ok(false);
        }
        let inner = self.clone();
        let stream = stream.clone();
        let releasing = tokio::spawn(async move { inner.flush_and_release(&stream, reason).await });
        match releasing.await {
            Ok(result) => result.map(|()| true),
            Err(_) => Err(StreamError::unavailable("stream release task failed")),
        }
    }

    async fn flush_and_release(
        self: &Arc<Self>,
        stream: &Arc<OpenStream>,
        reason: ReleaseReason,
    ) -> Result<(), StreamError> {
        fail_point!("release.stopped");
        if reason == ReleaseReason::Unload {
            self.flush(stream).await?;
        } else {
            tokio::select! {
                biased;
                flushed = self.flush(stream) => flushed?,
                () = self.transfer_ended(stream) => {}
            }
        }
        fail_point!("release.flushed");

        // A transfer that was cancelled and immediately restarted may find the stream unflushed.
        if reason == ReleaseReason::Transfer && !(self.is_transferring(stream) && stream.is_flushed()) {
            stream.change_phase(&[Phase::Flushing], Phase::Serving);
            return Ok(());
        }

        let renewal = match self.date_uses(stream).await {
            Ok(renewal) => renewal,
            Err(error) => {
                stream.change_phase(&[Phase::Flushing], Phase::Serving);
                return Err(error);
            }
        };
        if !stream.change_phase(&[Phase::Flushing], Phase::Releasing) {
            return Ok(());
        }

        let command =
            Command::release(stream.id, stream.epoch, stream.assigned(), stream.usage.touched_ms(), renewal);
        let outcome = self.settle(command).await?;
        fail_point!("release.proposed");
        if self.unload_if_released(stream) {
            count(&self.counters.closes);
            return Ok(());
        }

        tracing::warn!(stream = %stream.id, ?outcome, "stream release was rejected; resuming service");
        count(&self.counters.closes_rejected);
        stream.change_phase(&[Phase::Releasing], Phase::Serving);
        Err(StreamError::unavailable("the stream could not be released"))
    }

    /// Expresses the last touch in cluster time, and returns the state of the close timer. The next owner
    /// computes the expiry and the timeout from them.
    async fn date_uses(&self, stream: &OpenStream) -> Result<Option<Renewal>, StreamError> {
        let renewal = self.timer_renewal(stream).await?;
        // Count the live readers as a use now, because they take some time to reach the next owner.
        self.renew(stream);
        if stream.usage.is_undated() && expiry::is_renewed_by_reads(stream.expiry()) {
            stream.usage.date(self.wait_cluster_ms(self.deadline()).await?);
        }
        Ok(renewal)
    }

    /// Whether the stream has a pending transfer.
    fn is_transferring(&self, stream: &OpenStream) -> bool {
        self.log.view().stream(stream.id).is_some_and(|it| it.transfer.is_some())
    }

    /// Resolves once the stream has no pending transfer.
    async fn transfer_ended(&self, stream: &OpenStream) {
        let mut views = self.log.views();
        while self.is_transferring(stream) {
            if views.changed().await.is_err() {
                return;
            }
        }
    }

    /// Waits until everything assigned is durable and committed.
    async fn flush(&self, stream: &OpenStream) -> Result<(), StreamError> {
        let mut watch = stream.watch();
        while !stream.is_flushed() {
            self.check_session()?;
            watch.borrow_and_update();
            if stream.is_flushed() {
                break;
            }
            self.signal.request();
            if watch.changed().await.is_err() {
                break;
            }
        }
        self.check_session()
    }

    /// Unloads the stream if the local view shows that this session no longer owns it. Returns false if it
    /// still does.
    pub(crate) fn unload_if_released(&self, stream: &Arc<OpenStream>) -> bool {
        let view = self.log.view();
        let how = match view.stream(stream.id) {
            None => Ended::Deleted,
            Some(s) if s.deleted => Ended::Deleted,
            Some(s) if s.ownership == Ownership::Opened(self.session) && s.epoch == stream.epoch => {
                return false;
            }
            Some(_) => Ended::Released,
        };
        stream.end(how);
        self.registry.remove(stream);
        true
    }

    /// Releases streams concurrently and returns how many succeeded.
    pub(super) async fn release_all(self: &Arc<Self>, streams: Vec<Arc<OpenStream>>) -> usize {
        let mut releasing = JoinSet::new();
        let mut released = 0;
        for stream in streams {
            if releasing.len() >= CONCURRENCY {
                released += usize::from(matches!(releasing.join_next().await, Some(Ok(true))));
            }
            let inner = self.clone();
            releasing.spawn(async move {
                matches!(inner.release_stream(&stream, ReleaseReason::Unload).await, Ok(true))
            });
        }
        while let Some(result) = releasing.join_next().await {
            released += usize::from(matches!(result, Ok(true)));
        }
        released
    }
}
