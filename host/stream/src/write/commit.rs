//! Moves durable bytes from the WAL into stream-major data objects in the background.
//!
//! A round collects uncommitted bytes from many streams, uploads them, proposes one `Commit`, reads the
//! result from the local view and trims the WAL. Rounds are sequential, so a session has at most one `Commit`
//! in flight. This module deletes only WAL objects below an applied trim point, never a data object whose
//! commit has an unknown outcome.

use crate::api::StreamError;
use crate::log::note_reached;
use crate::open::{Ended, OpenStream};
use crate::{Inner, seconds};
use bytes::Bytes;
use headwater_env::{add, count, fail_point};
use headwater_metadata::{Answer, Command, Outcome, Ownership, Position, StreamId, StreamRun, WalSeq};
use headwater_store::object::{self, Object, Writer};
use headwater_store::wal::Extent;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::Notify;

/// Durable uncommitted bytes that trigger a commit.
const TRIGGER_BYTES: u64 = 16 << 20;
/// Target size of a data object.
pub(crate) const OBJECT_BYTES: u64 = 32 << 20;
/// Maximum runs per `Commit`, to keep its log entry small.
pub(crate) const MAX_RUNS: usize = 2_000;
/// Maximum bytes per round.
const ROUND_BYTES: u64 = 64 << 20;

/// Wakes the commit task.
#[derive(Default)]
pub struct CommitSignal {
    wake: Notify,
    requested: AtomicBool,
    bytes: AtomicU64,
}

impl CommitSignal {
    /// Requests an immediate commit.
    pub fn request(&self) {
        self.requested.store(true, Ordering::Release);
        self.wake.notify_one();
    }

    /// Records newly durable bytes.
    pub fn durable(&self, bytes: u64) {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        if self.requested.load(Ordering::Acquire) {
            self.wake.notify_one();
        }
    }
}

/// The end position and EOF flag that a round commits for each stream.
type Covered = BTreeMap<StreamId, (Arc<OpenStream>, Position, bool)>;

impl Inner {
    pub(crate) async fn commit_loop(self: Arc<Self>) {
        let tick = (self.options.commit_age / 4).clamp(Duration::from_millis(5), Duration::from_millis(500));
        let mut last = self.env.clock.monotonic();
        let mut ended = self.ended.subscribe();
        loop {
            tokio::select! {
                biased;
                _ = ended.wait_for(|ended| *ended) => return,
                () = self.signal.wake.notified() => {}
                () = self.env.clock.sleep(tick) => {}
            }
            while self.is_due(last) {
                last = self.env.clock.monotonic();
                self.signal.requested.store(false, Ordering::Release);
                self.signal.bytes.store(0, Ordering::Relaxed);
                match self.commit_all().await {
                    Ok(true) => {}
                    Ok(false) => break,
                    Err(StreamError::Fenced) => return,
                    Err(error) => {
                        tracing::warn!(%error, "commit failed; retrying");
                        self.env.clock.sleep(Duration::from_millis(500)).await;
                    }
                }
            }
        }
    }

    /// `last`: when the last commit began.
    fn is_due(&self, last: Duration) -> bool {
        if *self.ended.borrow() {
            return false;
        }
        // Objects without records (proofs) are trimmed too.
        let (objects, _) = self.wal.backlog();
        if objects >= self.options.commit_objects {
            return true;
        }
        let requested = self.signal.requested.load(Ordering::Acquire)
            || self.signal.bytes.load(Ordering::Relaxed) >= TRIGGER_BYTES;
        if requested && self.registry.is_dirty() {
            return true;
        }
        // A WAL with only committed records or records of deleted streams still needs trimming.
        let since = self.registry.oldest_dirty().or((objects > 0).then_some(last));
        since.is_some_and(|since| self.env.clock.monotonic().saturating_sub(since) >= self.options.commit_age)
    }

    /// Commits all dirty streams in as many rounds as needed. Returns false if there was nothing to do.
    async fn commit_all(self: &Arc<Self>) -> Result<bool, StreamError> {
        let mut dirty = VecDeque::from(self.registry.take_dirty());
        loop {
            let result = self.commit_round(&mut dirty).await;
            if dirty.is_empty() {
                return result;
            }
            // Sorting many dirty streams is expensive. Re-sort only to prioritize a newly requested commit.
            if result.is_err() || self.signal.requested.load(Ordering::Acquire) {
                self.registry.put_back(dirty.into());
                self.signal.requested.store(true, Ordering::Release);
                return result;
            }
        }
    }

    /// Commits streams from the front of `dirty`. Returns false if there was nothing to do.
    async fn commit_round(
        self: &Arc<Self>,
        dirty: &mut VecDeque<Arc<OpenStream>>,
    ) -> Result<bool, StreamError> {
        let (objects, covered) = self.collect(dirty, self.commit_time_ms().await);
        let _guard = self.guard_objects(objects.iter().map(|object| object.key));
        let result = self.store_and_commit(&objects, &covered).await;
        for (stream, ..) in covered.values() {
            if stream.has_uncommitted() {
                self.registry.mark_dirty(stream);
            }
        }
        result
    }

    /// Builds one round's data objects from the front of `dirty`.
    fn collect(&self, dirty: &mut VecDeque<Arc<OpenStream>>, now_ms: u64) -> (Vec<Object>, Covered) {
        let (view, now, now_s) = (self.log.view(), self.env.clock.monotonic(), seconds(now_ms));
        let mut covered = Covered::new();
        let mut objects = Vec::new();
        let mut writer = Writer::new(now_s);
        let (mut runs, mut bytes) = (0, 0);
        while runs < MAX_RUNS
            && bytes < ROUND_BYTES
            && let Some(stream) = dirty.pop_front()
        {
            stream.clear_dirty();
            let by_time = view.retention(stream.id).age.is_some();
            let Some(part) = stream.uncommitted(self.options.run_bytes, ROUND_BYTES - bytes, by_time) else {
                continue;
            };
            let last = part.runs.len() - 1;
            let mut checkpoint = part.writers.as_ref().map(|writers| Bytes::from(writers.encode()));
            // Planted bug: see tests/simulation/planted.rs.
            headwater_env::fail_point_blocking!("bug.drop_producers", {
                if self.log.view().stream(stream.id).is_some_and(|it| it.transfer.is_some()) {
                    checkpoint = Some(crate::checkpoint::Writers::default().encode().into());
                }
            });
            bytes += checkpoint.as_ref().map_or(0, Bytes::len) as u64;
            for (i, run) in part.runs.into_iter().enumerate() {
                let checkpoint = if i == last { checkpoint.take() } else { None };
                runs += 1;
                bytes += run.end.0 - run.start.0;
                covered.insert(stream.id, (stream.clone(), run.end, run.eof));
                // A late commit, as after a quorum loss, must not make the records younger.
                let delay_ms = run.due.map_or(0, |due| now.saturating_sub(due).as_millis() as u64);
                writer.set_written(seconds(now_ms.saturating_sub(delay_ms)));
                writer.add(stream.id, stream.epoch, run.start, run.bytes, checkpoint, run.eof);
                if writer.len() >= OBJECT_BYTES {
                    let full = std::mem::replace(&mut writer, Writer::new(now_s));
                    objects.push(full.finish(&self.keys));
                }
            }
        }
        if !writer.is_empty() {
            objects.push(writer.finish(&self.keys));
        }
        (objects, covered)
    }

    async fn store_and_commit(
        self: &Arc<Self>,
        objects: &[Object],
        covered: &Covered,
    ) -> Result<bool, StreamError> {
        for object in objects {
            self.put(object).await?;
        }
        fail_point!("commit.object_put");
        let trim = self.wal.trim_point(|extent| self.covers(covered, extent));
        // An ending session unloads its streams, which makes their WAL records look obsolete. It is marked
        // ended first, so this check prevents proposing a trim point that is too high.
        self.check_session()?;
        let runs: Vec<StreamRun> = objects.iter().flat_map(|object| object.runs.iter().cloned()).collect();
        if runs.is_empty() && self.applied_trim().is_none_or(|applied| trim <= applied) {
            return Ok(false);
        }
        let (objects, runs_len) = (objects.len() as u64, runs.len() as u64);
        let outcome = self.settle(Command::Commit { runs, trim }).await?;
        fail_point!("commit.proposed");
        match &outcome {
            Outcome::Applied(Answer::Refused(refused)) if !refused.is_empty() => {
                count(&self.counters.commits_refused);
                tracing::warn!(?refused, "commit was partially rejected");
            }
            Outcome::Rejected(why) => tracing::warn!(%why, "a commit was rejected"),
            _ => {}
        }
        count(&self.counters.commits);
        add(&self.counters.commit_runs, runs_len);
        add(&self.counters.commit_objects, objects);
        let stuck =
            covered.values().filter(|(stream, end, eof)| !self.apply_commit(stream, *end, *eof)).count();
        // Slow deletes must not delay commits.
        tokio::spawn(self.trim_wal());
        if stuck > 0 {
            return Err(StreamError::unavailable("the metadata log rejected a commit"));
        }
        Ok(true)
    }

    /// Uploads an object, retrying until the session ends because the bytes have nowhere else to go.
    async fn put(&self, object: &Object) -> Result<(), StreamError> {
        loop {
            self.check_session()?;
            match object::put(&self.store, object).await {
                Ok(()) => return Ok(()),
                Err(object::PutError::Foreign { object }) => {
                    tracing::error!(object, "another process is writing this session's data objects");
                    self.end_session();
                    return Err(StreamError::Fenced);
                }
                Err(error) => {
                    tracing::warn!(%error, "failed to upload a data object; retrying");
                    self.env.clock.sleep(Duration::from_secs(1)).await;
                }
            }
        }
    }

    /// Whether a WAL extent is committed, about to be committed, or obsolete.
    fn covers(&self, covered: &Covered, extent: &Extent) -> bool {
        let Some(stream) = self.registry.get(extent.stream) else { return true };
        if stream.epoch != extent.epoch {
            return stream.epoch > extent.epoch;
        }
        let published = stream.published();
        let about_to = covered.get(&extent.stream).filter(|(current, ..)| Arc::ptr_eq(current, &stream));
        let (end, eof) = about_to.map_or((published.committed, published.committed_eof), |(_, end, eof)| {
            ((*end).max(published.committed), *eof || published.committed_eof)
        });
        end >= extent.end && (eof || !extent.eof)
    }

    /// Forgets the WAL below the applied trim point and returns a future that deletes it.
    pub(crate) fn trim_wal(&self) -> impl Future<Output = ()> + Send + use<> {
        let delete = self.applied_trim().map(|trim| self.wal.delete_below(trim));
        let (log, store) = (self.log.clone(), self.store.clone());
        async move {
            if let Some(delete) = delete
                && note_reached(&*log, &store).await
            {
                delete.await;
            }
        }
    }

    /// The session's trim point in the local view.
    pub(crate) fn applied_trim(&self) -> Option<WalSeq> {
        self.log.view().progress(self.session).map(|progress| progress.trim)
    }

    /// Updates a stream from the local view after a commit. Returns false if the view still lacks the runs.
    fn apply_commit(&self, stream: &Arc<OpenStream>, end: Position, eof: bool) -> bool {
        let view = self.log.view();
        match view.stream(stream.id) {
            Some(s)
                if s.ownership == Ownership::Opened(self.session)
                    && s.epoch == stream.epoch
                    && !s.deleted =>
            {
                stream.set_committed(s.end, s.eof);
                s.end >= end && (s.eof || !eof)
            }
            Some(s) if !s.deleted => {
                tracing::error!(stream = %stream.id, "this session no longer owns the stream");
                stream.end(Ended::Fenced);
                self.registry.remove(stream);
                true
            }
            _ => {
                stream.end(Ended::Deleted);
                self.registry.remove(stream);
                true
            }
        }
    }
}
