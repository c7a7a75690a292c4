//! Deletes streams: an open one by its owner, any other by whoever is asked; and those that have
//! expired, when somebody looks at them.
//!
//! A delete names id and epoch, so a late one hits no successor. From handing it over until its outcome
//! is known the owner takes nothing.

use super::Inner;
use super::api::StreamError;
use super::expiry;
use super::open::{OpenStream, Phase};
use super::step::{Step, next};
use futures_util::StreamExt;
use headwater_env::count;
use headwater_metadata::{Command, Outcome, Rejection, Stream, StreamId};
use std::sync::Arc;
use std::time::Duration;

/// So many expired streams are deleted at a time: half of an entry of the log.
const AT_A_TIME: usize = 128;

/// Why a stream is deleted.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Why {
    /// Somebody wants it.
    Asked,
    /// It was found to be over. That holds only if it is still so once nobody can use it any more.
    Over,
}

impl Inner {
    pub(super) async fn delete(self: &Arc<Self>, id: StreamId) -> Result<(), StreamError> {
        let until = self.deadline();
        loop {
            self.check()?;
            match self.living(id, until).await? {
                Some(in_use) => {
                    let stream = in_use.stream().clone();
                    drop(in_use);
                    // Without a quorum it would serve nobody from here on, and not be deleted either.
                    self.barrier().await?;
                    if self.delete_open(&stream, Why::Asked).await? {
                        return Ok(());
                    }
                }
                None => {
                    if self.delete_elsewhere(id, until, Why::Asked).await? {
                        return Ok(());
                    }
                }
            }
        }
    }

    /// Deletes a stream that is open here, in a task of its own. False when somebody else was at it, or it was
    /// used since it was found to be over.
    async fn delete_open(self: &Arc<Self>, stream: &Arc<OpenStream>, why: Why) -> Result<bool, StreamError> {
        if !stream.change_phase(&[Phase::Serving], Phase::Handed) {
            return Ok(false);
        }
        // From here on nobody can use it any more.
        if why == Why::Over && !self.is_expired(stream) {
            count(&self.counters.expirations_undone);
            stream.change_phase(&[Phase::Handed], Phase::Serving);
            return Ok(false);
        }
        let (inner, stream) = (self.clone(), stream.clone());
        let deleting = tokio::spawn(async move {
            let command = Command::DeleteStream { stream: stream.id, epoch: stream.epoch };
            let outcome = inner.settle(command).await?;
            if inner.let_go(&stream) {
                count(&inner.counters.deletes);
                return Ok(());
            }
            tracing::warn!(stream = %stream.id, ?outcome, "deleting was rejected: the stream goes on");
            stream.change_phase(&[Phase::Handed], Phase::Serving);
            Err(StreamError::unavailable("the stream could not be deleted"))
        });
        let result: Result<(), StreamError> = match deleting.await {
            Ok(result) => result,
            Err(_) => Err(StreamError::unavailable("deleting the stream failed")),
        };
        result.map(|()| true)
    }

    /// Deletes a stream that is not open here. False: look again.
    async fn delete_elsewhere(
        self: &Arc<Self>,
        id: StreamId,
        until: Duration,
        why: Why,
    ) -> Result<bool, StreamError> {
        self.barrier().await?;
        let mut views = self.log.views();
        views.borrow_and_update();
        let view = self.log.view();
        let Some(stream) = view.stream(id) else { return Err(StreamError::NotFound) };
        match next(&view, id, self.session) {
            Step::Absent => return Err(StreamError::NotFound),
            Step::Deleted => return Err(StreamError::Deleted),
            Step::Load(_) => return self.open_once(id, until).await.map(|()| false),
            Step::WaitForTransfer => {
                self.next_view(&mut views, until, "the stream is moving here").await?;
                return Ok(false);
            }
            Step::WaitForRecovery(_) => {
                self.next_view(&mut views, until, "the stream's last owner is being recovered").await?;
                return Ok(false);
            }
            // Placed elsewhere and not open: whoever is asked may delete it.
            Step::Moved(node) if is_open(stream) => return Err(StreamError::Moved(node)),
            Step::Moved(_) | Step::Open(_) | Step::Place | Step::Damaged(_) => {}
        }
        match (why, self.is_over(stream)) {
            (Why::Asked, true) => {
                self.expire_closed(stream);
                return Err(StreamError::NotFound);
            }
            // It was used meanwhile.
            (Why::Over, false) => return Ok(false),
            (Why::Asked, false) | (Why::Over, true) => {}
        }
        match self.propose(Command::DeleteStream { stream: id, epoch: stream.epoch }).await? {
            Outcome::Applied(_) | Outcome::Redundant(_) => {
                count(&self.counters.deletes);
                Ok(true)
            }
            Outcome::Rejected(Rejection::NotRegistered { .. }) => Err(StreamError::Fenced),
            Outcome::Rejected(why) => {
                tracing::debug!(stream = %id, %why, "deleting was refused");
                if self.left(until).is_zero() {
                    return Err(StreamError::unavailable("the stream changes hands"));
                }
                self.env.clock.sleep(Duration::from_millis(5)).await;
                Ok(false)
            }
        }
    }

    /// What is said of a stream that was deleted under a request: gone, or kept for its forks.
    pub(super) fn deleted(&self, id: StreamId) -> StreamError {
        match self.log.view().stream(id) {
            Some(_) => StreamError::Deleted,
            None => StreamError::NotFound,
        }
    }

    /// Whether an open stream has reached its end by itself.
    pub(super) fn is_expired(&self, stream: &OpenStream) -> bool {
        self.renew(stream);
        let is_over = |now_ms| expiry::is_over(stream.expiry, stream.uses.touched_ms(), now_ms);
        self.earliest_ms().is_some_and(is_over)
    }

    /// Takes note of uses that have no time yet: those at a time that was not known, and whoever reads live.
    pub(super) fn renew(&self, stream: &OpenStream) {
        let now_ms = self.latest_ms();
        if stream.uses.has_live_reader() {
            stream.uses.touch(now_ms);
        }
        if let Some(now_ms) = now_ms {
            stream.uses.date(now_ms);
        }
    }

    /// Whether a stream that is not open has.
    pub(super) fn is_over(&self, stream: &Stream) -> bool {
        let ends_ms = expiry::closed_expires_ms(stream);
        ends_ms.zip(self.earliest_ms()).is_some_and(|(ends_ms, now_ms)| now_ms >= ends_ms)
    }

    /// Has an open stream that is over deleted, in the background.
    pub(super) fn expire_open(self: &Arc<Self>, stream: &Arc<OpenStream>) {
        count(&self.counters.expirations);
        let (inner, stream) = (self.clone(), stream.clone());
        tokio::spawn(async move { inner.delete_open(&stream, Why::Over).await });
    }

    /// Deletes open streams that are over, a few at a time, so that other proposals find room.
    pub(super) async fn expire_all(self: &Arc<Self>, streams: Vec<Arc<OpenStream>>) {
        let deletes =
            futures_util::stream::iter(streams).for_each_concurrent(AT_A_TIME, |stream| async move {
                count(&self.counters.expirations);
                if let Err(why) = self.delete_open(&stream, Why::Over).await {
                    tracing::debug!(stream = %stream.id, %why, "a stream that is over is not deleted yet");
                }
            });
        deletes.await;
    }

    /// The same for one that is not open.
    pub(super) fn expire_closed(self: &Arc<Self>, stream: &Stream) {
        count(&self.counters.expirations);
        let (inner, id) = (self.clone(), stream.id);
        tokio::spawn(async move { inner.delete_expired(id).await });
    }

    /// Deletes a stream that was found to be over, and waits for it.
    pub(super) async fn delete_expired(self: &Arc<Self>, id: StreamId) -> Result<(), StreamError> {
        let until = self.deadline();
        let done = match self.serving(id, until).await? {
            Some(in_use) => {
                let stream = in_use.stream().clone();
                drop(in_use);
                !self.is_expired(&stream) || self.delete_open(&stream, Why::Over).await?
            }
            None => {
                let view = self.log.view();
                let over = view.stream(id).is_some_and(|stream| self.is_over(stream));
                !over || self.delete_elsewhere(id, until, Why::Over).await?
            }
        };
        tracing::debug!(stream = %id, done, "expired");
        Ok(())
    }
}

/// Somebody serves it, or has not let go of it yet.
fn is_open(stream: &Stream) -> bool {
    matches!(stream.ownership, headwater_metadata::Ownership::Opened(_))
}
