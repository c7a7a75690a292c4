//! The in-memory state of one open stream.
//!
//! Invariants:
//!
//! - committed ≤ durable ≤ assigned, and readers see only durable bytes.
//! - Assigning a position and submitting its record to the WAL is one step under the lock.
//! - After a `Release` or delete is proposed, no append is accepted until the outcome is known.
//! - The lock is held briefly and never across an await.

use crate::age::COMMIT_SPAN;
use crate::api::{Append, Info, Producer, StreamError};
use crate::closing::timer::Timer;
use crate::lifecycle::expiry;
use crate::maintenance::planner::Planner;
use crate::quota::{Accounts, CachedAccounts, Ledger, QuotaExceeded};
use crate::usage::Usage;
use crate::write::append::{APPEND_LIMIT, Reservation};
use crate::write::checkpoint::{RecordMeta, Writers};
use crate::write::commit::MAX_RUNS;
use crate::write::large::Upload;
use crate::write::layers::Layers;
use crate::write::tail::{Admission, Admitted, Tail};
use crate::{Now, seconds};
use bytes::Bytes;
use headwater_node_env::{AbortOnPanic, Env, invariant};
use headwater_node_metadata::{CloseReason, Expiry, Position, Run, Stream, StreamEpoch, StreamId, View};
use headwater_node_store::object::Times;
use headwater_node_store::tail::{Tail as TailBytes, TailBudget};
use headwater_node_store::{Record, Ticket, Wal};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::{Notify, OwnedSemaphorePermit, watch};

/// Why a stream is no longer open locally.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ended {
    /// Flushed and released.
    Released,
    /// Deleted.
    Deleted,
    /// The session ended or lost ownership.
    Fenced,
}

/// The lifecycle phase of an open stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// Accepting reads and appends.
    Serving,
    /// Flushing before release. Accepts no appends.
    Flushing,
    /// A `Release` or delete is proposed and its outcome is unknown. Nothing is accepted, and ownership cannot
    /// be confirmed.
    Releasing,
    /// No longer open.
    Ended(Ended),
}

/// The state that watchers of an open stream see.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Published {
    /// End of the durable, readable bytes.
    pub durable: Position,
    /// Closed for appends, durably; `durable` is the end.
    pub eof: bool,
    /// End of the bytes in data objects that the metadata references.
    pub committed: Position,
    /// The closure is committed too.
    pub committed_eof: bool,
    /// The lifecycle phase.
    pub phase: Phase,
}

/// A stream that this session has open.
pub(crate) struct OpenStream {
    /// Its id.
    pub id: StreamId,
    /// The epoch at which it is open.
    pub epoch: StreamEpoch,
    /// Its name.
    pub name: Arc<str>,
    /// Its content type.
    pub content_type: Arc<str>,
    expiry: Mutex<KnownExpiry>,
    /// Its close timer, unless it was closed before it was opened here.
    pub timer: Option<Timer>,
    /// The newest bytes.
    pub bytes: TailBytes,
    state: Mutex<State>,
    published: watch::Sender<Published>,
    /// Notified when a producer's append is accepted.
    accepted: Notify,
    /// Active requests and last-use times.
    pub usage: Usage,
    dirty: AtomicBool,
    /// Whether it is listed in `UncommittedEnds`.
    pub listed: AtomicBool,
    /// The progress of compaction.
    pub compaction: Mutex<Planner>,
}

/// A copy of the stream's expiry in the metadata, where it can change.
struct KnownExpiry {
    policy: Expiry,
    /// The index of the view that it is from.
    index: u64,
}

struct State {
    tail: Tail,
    /// Of the close in `tail`.
    close_reason: Option<CloseReason>,
    /// Logged and not committed, in order.
    pending: VecDeque<Pending>,
    /// Length of the durable prefix of `pending`.
    durable: usize,
    /// The producer state as of the committed end.
    base: Writers,
    layers: Layers,
    accounts: CachedAccounts,
}

/// A record that is not committed.
struct Pending {
    end: Position,
    eof: bool,
    meta: RecordMeta,
    at: Duration,
    /// The object of a large append.
    upload: Option<Arc<Upload>>,
    _memory: OwnedSemaphorePermit,
}

/// The result of [`OpenStream::submit`].
pub(crate) enum Submitted {
    /// Submitted to the WAL. Wait for the ticket.
    Logged {
        /// Resolves when it is durable.
        ticket: Ticket,
        /// Position of the record's first byte.
        start: Position,
        /// Position after its last byte.
        end: Position,
    },
    /// A duplicate. Wait until the reported tail is durable.
    Duplicate(crate::api::Appended),
    /// The stream is not accepting appends.
    NotServing,
    /// The append is valid, but a quota has no room for it.
    OverQuota(QuotaExceeded),
}

/// Part of a stream that can be committed.
pub(crate) struct Uncommitted {
    /// The bytes of each run, from the committed end on.
    pub runs: Vec<UncommittedRun>,
    /// The producer state at the end, if it has changed.
    pub writers: Option<Writers>,
}

/// Part of [`Uncommitted`].
pub(crate) struct UncommittedRun {
    /// Where it begins.
    pub start: Position,
    /// Where it ends.
    pub end: Position,
    /// Its bytes, unless they are stored already.
    pub bytes: Vec<Bytes>,
    /// Where it is stored, if it is one large append.
    pub stored: Option<Run>,
    /// When they were accepted.
    pub times: Times,
    /// If split by time, the monotonic time at which its span ends.
    pub due: Option<Duration>,
    /// The stream is closed for appends at its end.
    pub eof: bool,
}

impl OpenStream {
    /// Creates the state of a stream that has just been opened, from its metadata and its checkpoint.
    pub(crate) fn new(
        stream: &Stream,
        writers: Writers,
        layers: Layers,
        timer: Option<Timer>,
        close_reason: Option<CloseReason>,
        budget: &Arc<TailBudget>,
        now: Now,
    ) -> OpenStream {
        let tail = Tail {
            content_type: stream.content_type.clone(),
            end: stream.end,
            eof: stream.eof,
            writers: writers.clone(),
            damaged: stream.damaged.then_some(stream.end),
            limit: APPEND_LIMIT,
        };
        let published = Published {
            durable: stream.end,
            eof: stream.eof,
            committed: stream.end,
            committed_eof: stream.eof,
            phase: Phase::Serving,
        };

        OpenStream {
            id: stream.id,
            epoch: stream.epoch,
            name: stream.name.clone(),
            content_type: stream.content_type.clone(),
            expiry: Mutex::new(KnownExpiry { policy: stream.expiry, index: 0 }),
            timer,
            bytes: TailBytes::new(budget, stream.end),
            state: Mutex::new(State {
                tail,
                close_reason,
                pending: VecDeque::new(),
                durable: 0,
                base: writers,
                layers,
                accounts: CachedAccounts::default(),
            }),
            published: watch::Sender::new(published),
            accepted: Notify::new(),
            usage: Usage::new(now.monotonic, expiry::recorded_touch(stream)),
            dirty: AtomicBool::new(false),
            listed: AtomicBool::new(false),
            compaction: Mutex::default(),
        }
    }

    /// Validates an append, assigns its position, submits it to the WAL and renews the TTL and the close timer. This is
    /// atomic, so a later phase change sees the use.
    pub(crate) fn submit(
        &self,
        append: &Append,
        reservation: Reservation<'_>,
        wal: &Wal,
        ledger: &Ledger,
        now: Now,
        latest_ms: Option<u64>,
    ) -> Result<Submitted, StreamError> {
        let mut state = self.state.lock();
        let phase = self.published.borrow().phase;
        if phase != Phase::Serving {
            return Ok(Submitted::NotServing);
        }

        let admission = state.tail.admit(append, now.wall_ms)?;
        // A duplicate, or an append that exceeds a quota, also shows that the writer is alive.
        if let Some(timer) = &self.timer {
            timer.restart(now.monotonic);
        }
        let admitted = match admission {
            Admission::Duplicate(appended) => return Ok(Submitted::Duplicate(appended)),
            Admission::Admit(admitted) => admitted,
        };

        if !admitted.bytes.is_empty()
            && let Err(exceeded) = state
                .accounts
                .get(ledger, &self.name)
                .admit_bytes(admitted.bytes.len() as u64, append.enforcement)
        {
            return Ok(Submitted::OverQuota(exceeded));
        }

        self.usage.touch(latest_ms);
        let start = admitted.start;
        let end = admitted.end();
        let ticket = self.log(&mut state, admitted, append.close_reason, reservation, wal, now);
        if append.producer.is_some() {
            self.accepted.notify_waiters();
        }
        Ok(Submitted::Logged { ticket, start, end })
    }

    /// Applies an admitted record and submits it to the WAL. A panic midway would leave a gap, so it aborts the process.
    fn log(
        &self,
        state: &mut State,
        admitted: Admitted,
        close_reason: Option<CloseReason>,
        reservation: Reservation<'_>,
        wal: &Wal,
        now: Now,
    ) -> Ticket {
        let guard = AbortOnPanic;
        invariant!(!state.tail.eof, "stream {} has accepted a record after its close", self.id);
        invariant!(admitted.start == state.tail.end, "stream {} has accepted a record off its tail", self.id);
        state.tail.accept(&admitted);
        let end = admitted.end();
        let Admitted { start, bytes, eof, meta } = admitted;
        state.close_reason = if eof { close_reason } else { None };
        self.bytes.push(bytes.clone());

        let encoded = meta.to_bytes(state.close_reason);
        let record =
            Record { stream: self.id, epoch: self.epoch, start, bytes, pointer: None, eof, meta: encoded };
        let (ticket, upload) = match reservation.uploader {
            Some(uploader) => {
                let (ticket, upload) = uploader.submit(wal, reservation.wal, record, seconds(meta.time_ms));
                (ticket, Some(upload))
            }
            None => (wal.submit(reservation.wal, record), None),
        };

        let at = now.monotonic;
        state.pending.push_back(Pending { end, eof, meta, at, upload, _memory: reservation.uncommitted });
        std::mem::forget(guard);
        ticket
    }

    /// Closes the stream if its timer has run out, and returns whether it did. The lock orders this against every append
    /// and renewal.
    pub(crate) fn abandon(
        &self,
        reservation: Reservation<'_>,
        wal: &Wal,
        now: Now,
        available_since: Duration,
    ) -> bool {
        let mut state = self.state.lock();
        let has_run_out =
            self.timer.as_ref().is_some_and(|timer| timer.due(available_since) <= now.monotonic);
        let is_writing = state.durable < state.pending.len();
        if !has_run_out || is_writing || state.tail.eof || self.published().phase != Phase::Serving {
            return false;
        }

        let meta = RecordMeta::new(None, None, now.wall_ms);
        let close = Admitted { start: state.tail.end, bytes: Bytes::new(), eof: true, meta };
        drop(self.log(&mut state, close, Some(CloseReason::Abandoned), reservation, wal, now));
        true
    }

    /// Renews the TTL and the close timer. Returns false if the stream is not serving.
    pub(crate) fn renew(&self, now: Duration, latest_ms: Option<u64>) -> Result<bool, StreamError> {
        let state = self.state.lock();
        if self.published().phase != Phase::Serving {
            return Ok(false);
        }
        if state.tail.eof {
            return Err(StreamError::Closed { tail: state.tail.end });
        }
        self.usage.touch(latest_ms);
        if let Some(timer) = &self.timer {
            timer.restart(now);
        }
        Ok(true)
    }

    /// The reason of the close, which the caller must have seen to be durable.
    pub(crate) fn close_reason(&self) -> Option<CloseReason> {
        self.state.lock().close_reason
    }

    /// Waits up to `limit` for any producer append to be accepted. Returns immediately if `producer` is no
    /// longer out of order.
    pub(crate) async fn wait_for_producer(&self, producer: &Producer, env: &Env, limit: Duration) {
        let mut accepted = pin!(self.accepted.notified());
        accepted.as_mut().enable();
        if self.state.lock().tail.is_early(producer) {
            env.timeout(limit, accepted).await;
        }
    }

    /// Marks the record that ends at `end` as durable. Called in WAL order.
    pub(crate) fn record_durable(&self, end: Position, eof: bool) {
        let mut state = self.state.lock();
        if state.durable == state.pending.len() {
            return; // The stream has already been unloaded.
        }
        let next = state.pending[state.durable].end;
        invariant!(end == next, "stream {} has become durable up to {end} in place of {next}", self.id);

        state.durable += 1;
        self.published.send_if_modified(|p| {
            invariant!(p.durable <= end, "the durable end of stream {} has gone back to {end}", self.id);
            state.accounts.count_durable(end.0 - p.durable.0);
            p.durable = end;
            p.eof |= eof;
            // Notifying takes several locks. A later subscriber reads the new value anyway.
            self.published.receiver_count() > 0
        });
    }

    /// Returns up to about `limit` durable, uncommitted bytes, split at record boundaries into runs of about
    /// `run_bytes`. With `by_time`, a run also spans at most [`COMMIT_SPAN`]. A stored record is a run of its own.
    pub(crate) fn uncommitted(&self, run_bytes: u64, limit: u64, by_time: bool) -> Option<Uncommitted> {
        let state = self.state.lock();
        let start = self.published.borrow().committed;
        let mut writers = state.base.clone();
        let mut runs: Vec<UncommittedRun> = Vec::new();

        for pending in state.pending.iter().take(state.durable) {
            let from = runs.last().map_or(start, |run| run.end);
            if from.0 - start.0 >= limit || runs.len() >= MAX_RUNS {
                break;
            }

            let fits = |run: &UncommittedRun| {
                pending.end.0 - run.start.0 <= run_bytes && run.due.is_none_or(|due| pending.at <= due)
            };
            let stored = pending.upload.as_ref().and_then(|upload| upload.run());
            if stored.is_some() || !runs.last().is_some_and(|run| run.stored.is_none() && fits(run)) {
                let times = Times::new(from);
                let due = by_time.then_some(pending.at + COMMIT_SPAN);
                runs.push(UncommittedRun {
                    start: from,
                    end: from,
                    bytes: Vec::new(),
                    stored,
                    times,
                    due,
                    eof: false,
                });
            }

            let run = runs.last_mut()?;
            if pending.end > from {
                run.times.push(from, seconds(pending.meta.time_ms));
            }
            run.end = pending.end;
            run.eof |= pending.eof;
            writers.apply(&pending.meta);
        }
        if runs.is_empty() {
            return None;
        }

        for run in runs.iter_mut().filter(|run| run.stored.is_none()) {
            run.bytes = self.bytes.read(run.start, run.end).expect("uncommitted bytes stay in memory");
        }
        Some(Uncommitted { runs, writers: (writers != state.base).then_some(writers) })
    }

    /// The start of the first durable, uncommitted record that was accepted at or after `since_ms`, or else
    /// the durable end. `None` if the stream is no longer open.
    pub(crate) fn uncommitted_since(&self, since_ms: u64) -> Option<Position> {
        let state = self.state.lock();
        let Published { committed, phase, .. } = self.published();
        let older = state.pending.iter().take(state.durable).take_while(|it| it.meta.time_ms < since_ms);
        (!matches!(phase, Phase::Ended(_))).then(|| older.last().map_or(committed, |it| it.end))
    }

    /// Marks everything up to `end` as committed.
    pub(crate) fn set_committed(&self, end: Position, eof: bool) {
        let mut state = self.state.lock();
        let Published { committed, durable, .. } = self.published();
        invariant!(
            committed <= end && end <= durable,
            "stream {} is committed up to {end}, but was up to {committed} and is durable up to {durable}",
            self.id
        );

        while state.pending.front().is_some_and(|first| first.end <= end && (eof || !first.eof)) {
            let Some(first) = state.pending.pop_front() else { break };
            state.base.apply(&first.meta);
            state.durable = state.durable.saturating_sub(1);
        }
        self.bytes.committed(end);
        self.published.send_modify(|p| {
            p.committed = end;
            p.committed_eof |= eof;
        });
    }

    /// Takes the stored layers of the producer state. Until [`OpenStream::set_layers`], checkpoints are whole,
    /// so a commit with an unknown outcome does no harm.
    pub(crate) fn take_layers(&self) -> Layers {
        std::mem::take(&mut self.state.lock().layers)
    }

    /// Records the layers after a commit.
    pub(crate) fn set_layers(&self, layers: Layers) {
        self.state.lock().layers = layers;
    }

    /// Forgets the records that are not durable, once the WAL can no longer report any.
    pub(crate) fn discard_undurable(&self) {
        let state = &mut *self.state.lock();
        if state.durable == state.pending.len() {
            return;
        }
        state.pending.truncate(state.durable);
        state.tail.writers = state.base.clone();
        state.pending.iter().for_each(|pending| state.tail.writers.apply(&pending.meta));
        // This also wakes a release that waits for them.
        self.published.send_modify(|p| (state.tail.end, state.tail.eof) = (p.durable, p.eof));
    }

    /// Whether something is durable and not committed.
    pub(crate) fn has_uncommitted(&self) -> bool {
        self.state.lock().durable > 0
    }

    /// Sets the dirty flag. Returns false if it was already set.
    pub(crate) fn mark_dirty(&self) -> bool {
        !self.dirty.swap(true, Ordering::AcqRel)
    }

    /// Clears the dirty flag. Call before collecting uncommitted bytes.
    pub(crate) fn clear_dirty(&self) {
        self.dirty.store(false, Ordering::Release);
    }

    /// The monotonic time at which the oldest uncommitted record was submitted.
    pub(crate) fn oldest_pending(&self) -> Option<Duration> {
        self.state.lock().pending.front().map(|p| p.at)
    }

    /// Whether every assigned position is committed.
    pub(crate) fn is_flushed(&self) -> bool {
        self.state.lock().pending.is_empty()
    }

    /// End of everything assigned.
    pub(crate) fn assigned(&self) -> Position {
        self.state.lock().tail.end
    }

    /// The counters of its quotas, and the end of everything that they have counted.
    pub(crate) fn accounts(&self, ledger: &Ledger) -> (Accounts, Position) {
        let mut state = self.state.lock();
        (state.accounts.get(ledger, &self.name).clone(), state.tail.end)
    }

    /// Changes the phase. Returns false if the current phase is not in `from`.
    pub(crate) fn change_phase(&self, from: &[Phase], to: Phase) -> bool {
        // Hold the lock so that no append is admitted based on the old phase.
        let mut state = self.state.lock();
        let changed = self.published.send_if_modified(|p| {
            let allowed = from.contains(&p.phase);
            if allowed {
                p.phase = to;
            }
            allowed
        });
        if let (true, Phase::Ended(_)) = (changed, to) {
            state.pending.clear();
            state.durable = 0;
            self.bytes.committed(state.tail.end);
        }
        changed
    }

    /// Ends the stream locally from any phase.
    pub(crate) fn end(&self, how: Ended) {
        let phases = [Phase::Serving, Phase::Flushing, Phase::Releasing];
        self.change_phase(&phases, Phase::Ended(how));
    }

    /// Returns the current state.
    pub(crate) fn published(&self) -> Published {
        *self.published.borrow()
    }

    /// Subscribes to state changes.
    pub(crate) fn watch(&self) -> watch::Receiver<Published> {
        self.published.subscribe()
    }

    /// The expiry policy, as of the last [`OpenStream::refresh_expiry`].
    pub(crate) fn expiry(&self) -> Expiry {
        self.expiry.lock().policy
    }

    /// Whether the stream is known to have no expiry in the view with this index.
    pub(crate) fn has_no_expiry_at(&self, index: u64) -> bool {
        let known = self.expiry.lock();
        known.index == index && known.policy == Expiry::Never
    }

    /// Adopts a changed TTL with the time of its change, and returns the policy. Looks the stream up only once in
    /// each view.
    pub(crate) fn refresh_expiry(&self, view: &View) -> Expiry {
        let mut known = self.expiry.lock();
        if known.index < view.index()
            && let Some(stream) = view.stream(self.id)
        {
            self.usage.touch(Some(expiry::recorded_touch(stream)));
            *known = KnownExpiry { policy: stream.expiry, index: view.index() };
        }
        known.policy
    }

    /// The expiry time in Unix milliseconds.
    pub(crate) fn expires_ms(&self) -> Option<u64> {
        expiry::expires_ms(self.expiry(), self.usage.touched_ms())
    }

    /// The stream as this owner sees it.
    pub(crate) fn info(&self, start: Position) -> Info {
        let published = self.published();
        Info {
            id: self.id,
            name: self.name.clone(),
            content_type: self.content_type.clone(),
            expiry: self.expiry(),
            expires_ms: self.expires_ms(),
            start,
            tail: published.durable,
            eof: published.eof,
        }
    }
}
