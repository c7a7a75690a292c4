//! Letting go of streams: idle ones, ones that must make room, all of them at the end.
//!
//! The stream refuses new appends, waits until every assigned position is durable and committed, and
//! proposes `Close` with its tail. Until the outcome is in the own view it takes nothing; rejected, it
//! goes on. Each close runs in a task of its own, so that it is never left halfway.
//!
//! Without a quorum there is no outcome, and an open stream is worth more than a closed one: so nothing is
//! let go of unasked before a read barrier.

use super::Inner;
use super::api::StreamError;
use super::expiry;
use super::open::{Ended, OpenStream, Phase};
use super::registry::Room;
use headwater_env::{add, count, fail_point};
use headwater_metadata::{Command, Ownership, Stream, StreamId};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;

/// So many closes run at a time.
const AT_A_TIME: usize = 256;
/// After a search that found no idle stream the next one waits so long for each that is open: some ten times
/// what the search took.
const SEARCH_PAUSE: Duration = Duration::from_micros(10);
/// Who closes idle streams keeps the others from looking for more of them, for so long at the most.
const SEARCH: Duration = Duration::from_secs(1);

/// Why a stream is let go of.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    /// Nobody uses it, room is needed, or the node stops.
    Rest,
    /// It moves to another node; when the move is taken back, the stream goes on.
    Move,
}

/// What handing a stream over came to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HandedOver {
    /// It is the target's.
    Moved,
    /// It does not move any more, or is not this session's.
    NotMoving,
}

impl Inner {
    pub(super) async fn close(self: &Arc<Self>, id: StreamId) -> Result<(), StreamError> {
        let until = self.deadline();
        while let Some(in_use) = self.serving(id, until).await? {
            let stream = in_use.stream().clone();
            drop(in_use);
            if self.close_stream(&stream, Purpose::Rest).await? {
                return Ok(());
            }
        }
        Ok(())
    }

    /// Flushes a stream with a pending transfer and lets go of it. One that the metadata has open in this
    /// session and that is not here (yet, see [`Inner::load_absent`]) is loaded first: nobody else can close it.
    pub(super) async fn hand_over(self: &Arc<Self>, id: StreamId) -> Result<HandedOver, StreamError> {
        loop {
            let until = self.deadline();
            let Some(in_use) = self.serving(id, until).await? else {
                let view = self.log.view();
                let own = |stream: &Arc<Stream>| stream.ownership == Ownership::Opened(self.session);
                match view.stream(id).filter(|stream| own(stream) && stream.transfer.is_some()) {
                    Some(_) => self.open_once(id, until).await?,
                    None => return Ok(HandedOver::NotMoving),
                }
                continue;
            };
            let stream = in_use.stream().clone();
            drop(in_use);
            if self.close_stream(&stream, Purpose::Move).await? {
                let moved = stream.published().phase == Phase::Ended(Ended::Closed);
                return Ok(if moved { HandedOver::Moved } else { HandedOver::NotMoving });
            }
        }
    }

    /// Closes it unless somebody else is at it; false then.
    async fn close_stream(
        self: &Arc<Self>,
        stream: &Arc<OpenStream>,
        purpose: Purpose,
    ) -> Result<bool, StreamError> {
        if !stream.change_phase(&[Phase::Serving], Phase::Flushing) {
            return Ok(false);
        }
        let (inner, stream) = (self.clone(), stream.clone());
        let closing = tokio::spawn(async move { inner.flush_and_close(&stream, purpose).await });
        match closing.await {
            Ok(result) => result.map(|()| true),
            Err(_) => Err(StreamError::unavailable("closing the stream failed")),
        }
    }

    async fn flush_and_close(
        self: &Arc<Self>,
        stream: &Arc<OpenStream>,
        purpose: Purpose,
    ) -> Result<(), StreamError> {
        fail_point!("close.stopped");
        if purpose == Purpose::Rest {
            self.flush(stream).await?;
        } else {
            tokio::select! {
                biased;
                flushed = self.flush(stream) => flushed?,
                () = self.stays(stream) => {}
            }
        }
        fail_point!("close.flushed");
        // One that was taken back and begun again in an instant finds what is not flushed yet.
        if purpose == Purpose::Move && !(self.moves(stream) && stream.is_flushed()) {
            stream.change_phase(&[Phase::Flushing], Phase::Serving);
            return Ok(());
        }
        // Others judge the stream by its last touch, and whoever reads it live comes to the next owner later.
        self.renew(stream);
        if stream.uses.is_undated() && expiry::is_renewed_by_reads(stream.expiry) {
            match self.known_ms(self.deadline()).await {
                Ok(now_ms) => stream.uses.date(now_ms),
                Err(error) => {
                    stream.change_phase(&[Phase::Flushing], Phase::Serving);
                    return Err(error);
                }
            }
        }
        if !stream.change_phase(&[Phase::Flushing], Phase::Handed) {
            return Ok(());
        }
        let end = stream.assigned();
        let command = Command::Close {
            stream: stream.id,
            epoch: stream.epoch,
            end,
            touched_ms: stream.uses.touched_ms(),
        };
        let outcome = self.settle(command).await?;
        fail_point!("close.proposed");
        if self.let_go(stream) {
            count(&self.counters.closes);
            return Ok(());
        }
        tracing::warn!(stream = %stream.id, ?outcome, "closing was rejected: the stream goes on");
        count(&self.counters.closes_rejected);
        stream.change_phase(&[Phase::Handed], Phase::Serving);
        Err(StreamError::unavailable("the stream could not be closed"))
    }

    /// Whether the stream is on its way to another node.
    fn moves(&self, stream: &OpenStream) -> bool {
        self.log.view().stream(stream.id).is_some_and(|it| it.transfer.is_some())
    }

    /// Resolves when the stream is not on its way any more.
    async fn stays(&self, stream: &OpenStream) {
        let mut views = self.log.views();
        while self.moves(stream) {
            if views.changed().await.is_err() {
                return;
            }
        }
    }

    /// Waits until everything assigned is durable and committed.
    async fn flush(&self, stream: &OpenStream) -> Result<(), StreamError> {
        let mut watch = stream.watch();
        while !stream.is_flushed() {
            self.check()?;
            watch.borrow_and_update();
            if stream.is_flushed() {
                break;
            }
            self.signal.request();
            if watch.changed().await.is_err() {
                break;
            }
        }
        self.check()
    }

    /// Ends the stream here if the own view says that it is no longer this session's; false when it is.
    pub(super) fn let_go(&self, stream: &Arc<OpenStream>) -> bool {
        let view = self.log.view();
        let how = match view.stream(stream.id) {
            None => Ended::Deleted,
            Some(s) if s.deleted => Ended::Deleted,
            Some(s) if s.ownership == Ownership::Opened(self.session) && s.epoch == stream.epoch => {
                return false;
            }
            Some(_) => Ended::Closed,
        };
        stream.end(how);
        self.registry.remove(stream);
        true
    }

    /// Waits until one more stream may be open.
    pub(super) async fn make_room(self: &Arc<Self>, until: Duration) -> Result<Room, StreamError> {
        loop {
            if let Some(room) = self.registry.room(self.options.max_open) {
                return Ok(room);
            }
            // A search looks at every open stream, and all who search at the same time find the same ones.
            if let Ok(mut next_search) = self.next_search.try_lock()
                && self.env.clock.monotonic() >= *next_search
            {
                if self.close_least_used().await? > 0 {
                    continue;
                }
                let open = u32::try_from(self.registry.len()).unwrap_or(u32::MAX);
                *next_search = self.env.clock.monotonic() + SEARCH_PAUSE * open;
            }
            if self.left(until).is_zero() {
                return Err(StreamError::unavailable("too many streams are open and in use"));
            }
            self.env.clock.sleep(Duration::from_millis(20)).await;
        }
    }

    /// Closes some idle streams; how many it closed, 0 when that takes long.
    async fn close_least_used(self: &Arc<Self>) -> Result<usize, StreamError> {
        // Some at once, so that the search is not made for each.
        let few = 1 + self.options.max_open / 64;
        if self.least_used(few).is_empty() {
            return Ok(0);
        }
        self.barrier().await?;
        // Somebody may have come meanwhile.
        let (inner, streams) = (self.clone(), self.least_used(few));
        let closing = tokio::spawn(async move {
            let closed = inner.close_all(streams).await;
            add(&inner.counters.room_closes, closed as u64);
            closed
        });
        Ok(self.env.timeout(SEARCH, closing).await.and_then(Result::ok).unwrap_or(0))
    }

    /// The idle streams that were used the longest ago, and that nobody lets go of yet.
    fn least_used(&self, few: usize) -> Vec<Arc<OpenStream>> {
        let mut idle: Vec<_> =
            self.registry.all().into_iter().filter_map(|s| Some((s.uses.idle_since()?, s))).collect();
        idle.retain(|(_, stream)| stream.published().phase == Phase::Serving);
        idle.sort_by_key(|(since, stream)| (*since, stream.id));
        idle.into_iter().take(few).map(|(_, stream)| stream).collect()
    }

    /// Closes these, many at a time; how many it closed.
    async fn close_all(self: &Arc<Self>, streams: Vec<Arc<OpenStream>>) -> usize {
        let mut closing = JoinSet::new();
        let mut closed = 0;
        for stream in streams {
            if closing.len() >= AT_A_TIME {
                closed += usize::from(matches!(closing.join_next().await, Some(Ok(true))));
            }
            let inner = self.clone();
            closing
                .spawn(async move { matches!(inner.close_stream(&stream, Purpose::Rest).await, Ok(true)) });
        }
        while let Some(result) = closing.join_next().await {
            closed += usize::from(matches!(result, Ok(true)));
        }
        closed
    }

    /// Closes what nobody has asked for, and ends what has expired.
    pub(super) async fn idle_loop(self: Arc<Self>) {
        let interval =
            (self.options.idle_close / 8).clamp(Duration::from_millis(20), Duration::from_secs(15));
        let mut over = self.over.subscribe();
        let mut stopping = self.stopping.subscribe();
        let mut absent = BTreeSet::new();
        loop {
            tokio::select! {
                biased;
                _ = over.wait_for(|over| *over) => return,
                _ = stopping.wait_for(|stopping| *stopping) => return,
                () = self.env.clock.sleep(interval) => {}
            }
            absent = self.load_absent(&absent).await;
            let ended = self.registry.all().into_iter().filter(|stream| self.is_expired(stream)).collect();
            self.expire_all(ended).await;
            if self.idle().is_empty() {
                continue;
            }
            if let Err(error) = self.barrier().await {
                tracing::debug!(%error, "idle streams stay open");
                continue;
            }
            // Somebody may have come meanwhile.
            let closed = self.close_all(self.idle()).await;
            for _ in 0..closed {
                count(&self.counters.idle_closes);
            }
        }
    }

    /// Loads what the metadata has open in this session and is not here, because nobody waited for the answer to its
    /// `Open` any more, or the store did not give what belongs to it: so it is closed, or ends, like the others. What
    /// was not `absent` before may be on its way.
    async fn load_absent(self: &Arc<Self>, absent: &BTreeSet<StreamId>) -> BTreeSet<StreamId> {
        let (view, until) = (self.log.view(), self.deadline());
        let now: BTreeSet<_> =
            view.open_in(self.session).filter(|id| self.registry.get(*id).is_none()).collect();
        for id in now.intersection(absent) {
            if let Err(error) = self.open_once(*id, until).await {
                tracing::debug!(stream = %id, %error, "a stream that is open for nobody is not loaded yet");
                if self.left(until).is_zero() {
                    break;
                }
            }
        }
        now
    }

    /// The streams that nobody has asked for in a while.
    fn idle(&self) -> Vec<Arc<OpenStream>> {
        let now = self.env.clock.monotonic();
        let long = |since| now.saturating_sub(since) >= self.options.idle_close;
        let is_idle = |it: &Arc<OpenStream>| it.uses.idle_since().is_some_and(long) && !self.is_expired(it);
        self.registry.all().into_iter().filter(is_idle).collect()
    }

    pub(super) async fn shutdown(self: &Arc<Self>, limit: Duration) -> bool {
        self.stopping.send_replace(true);
        let flushed = self.env.timeout(limit, async {
            loop {
                let all = self.registry.all();
                if all.is_empty() || *self.over.borrow() {
                    break;
                }
                if self.close_all(all).await == 0 {
                    self.env.clock.sleep(Duration::from_millis(20)).await;
                }
            }
            self.wal.shutdown().await;
        });
        let done = flushed.await.is_some() && self.registry.len() == 0;
        self.over.send_replace(true);
        self.memory.close();
        self.registry.end_all(Ended::Fenced);
        done
    }
}
