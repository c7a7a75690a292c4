//! Moves durable bytes from the WAL into stream-major data objects in the background.
//!
//! A round collects uncommitted bytes from many streams, uploads those that are not stored yet, proposes one `Commit`,
//! reads the result from the local view and trims the WAL. Rounds are sequential, so a session has at most one `Commit`
//! in flight. This module deletes only WAL objects below an applied trim point, never a data object whose
//! commit has an unknown outcome.

use crate::api::StreamError;
use crate::open::{Ended, OpenStream, UncommittedRun};
use crate::write::layers::NewLayer;
use crate::{Inner, Now, seconds};
use futures_util::future::try_join_all;
use headwater_node_env::{add, count, fail_point, invariant};
use headwater_node_metadata::{
    Answer, CloseReasons, Command, Outcome, Ownership, Position, Run, StreamEpoch, StreamId, StreamRun,
    WalSeq,
};
use headwater_node_store::Kind;
use headwater_node_store::object::{self, Object, Writer};
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

/// Target size of a data object.
pub(crate) const OBJECT_BYTES: u64 = 32 << 20;
/// Maximum runs per `Commit`, to keep its log entry small.
pub(crate) const MAX_RUNS: usize = 2_000;
/// Lower bound on the target size of a round.
const MIN_ROUND_BYTES: u64 = 2 << 20;
/// Rounds are cheap on a disk, and small ones reuse their buffers.
const FILE_ROUND_BYTES: u64 = 8 << 20;

type Covered = BTreeMap<StreamId, CoveredStream>;

/// What a round commits for one stream.
struct CoveredStream {
    stream: Arc<OpenStream>,
    end: Position,
    eof: bool,
    checkpoint: Option<NewLayer>,
}

/// One stream's part of a round.
struct Part {
    stream: Arc<OpenStream>,
    runs: Vec<UncommittedRun>,
    checkpoint: Option<NewLayer>,
}

/// What a round uploads and commits.
struct Round {
    objects: Vec<Object>,
    /// Those of the objects and of large appends, in the order of their streams and positions.
    runs: Vec<StreamRun>,
    covered: Covered,
}

/// How far an open stream is committed after a round.
#[derive(Clone, Copy)]
struct CoveredEnd {
    epoch: StreamEpoch,
    end: Position,
    eof: bool,
}

impl Inner {
    /// Commits all dirty streams in as many rounds as needed. Returns false if there was nothing to do.
    pub(crate) async fn commit_all(self: &Arc<Self>) -> Result<bool, StreamError> {
        let _lock = self.commit_lock.lock().await;
        self.check_session()?;

        let trim = self.applied_trim();
        let mut dirty = VecDeque::from(self.registry.take_dirty());
        let result = loop {
            let result = self.commit_round(&mut dirty).await;
            if dirty.is_empty() {
                break result;
            }
            // Sorting many dirty streams is expensive. Re-sort only to prioritize a newly requested commit.
            if result.is_err() || self.signal.is_requested() {
                self.registry.put_back(dirty.into());
                self.signal.request();
                break result;
            }
        };

        if let Err(error) = &result
            && *error != StreamError::Fenced
        {
            tracing::warn!(%error, "commit failed; retrying");
        }
        if self.applied_trim() > trim {
            // Slow deletes must not delay commits.
            tokio::spawn(self.trim_wal());
        }
        result
    }

    /// Commits streams from the front of `dirty`. Returns false if there was nothing to do.
    async fn commit_round(
        self: &Arc<Self>,
        dirty: &mut VecDeque<Arc<OpenStream>>,
    ) -> Result<bool, StreamError> {
        let started = Now { wall_ms: self.commit_time_ms().await, monotonic: self.env.clock.monotonic() };

        let inner = self.clone();
        let mut queue = std::mem::take(dirty);
        let build = move || {
            let parts = inner.collect(&mut queue);
            (inner.build_round(parts, started), queue)
        };
        let (Round { objects, runs, covered }, rest) = self.env.blocking(build).await;
        *dirty = rest;

        let _guard = self.orphans.guard(objects.iter().map(|object| object.key));
        let result = self.store_and_commit(&objects, runs, &covered).await;

        for CoveredStream { stream, .. } in covered.values() {
            if stream.has_uncommitted() {
                self.registry.mark_dirty(stream);
            }
        }
        result
    }

    /// Takes one round from the front of `dirty`, ordered by stream id for compaction.
    fn collect(&self, dirty: &mut VecDeque<Arc<OpenStream>>) -> Vec<Part> {
        let view = self.log.view();
        // Small records are copied, so a round takes memory of its own.
        let limit = (self.settings.uncommitted_bytes as u64 / 8).clamp(MIN_ROUND_BYTES, OBJECT_BYTES);
        let target = if self.stores.main.kind() == Kind::File { limit.min(FILE_ROUND_BYTES) } else { limit };

        let mut parts = Vec::new();
        let mut runs = 0;
        let mut bytes = 0;
        while runs < MAX_RUNS
            && bytes < target
            && let Some(stream) = dirty.pop_front()
        {
            stream.clear_dirty();
            // An erasure relies on no later round copying a deleted stream's bytes.
            if view.stream(stream.id).is_none_or(|it| it.deleted) {
                stream.end(Ended::Deleted);
                self.registry.remove(&stream);
                continue;
            }

            let by_time = view.retention(stream.id).age.is_some();
            // A stream may overshoot the target, because a remainder would hold back the trim point.
            let Some(part) = stream.uncommitted(self.settings.run_bytes, 2 * limit - bytes, by_time) else {
                continue;
            };

            #[allow(unused_mut, reason = "only the fail point changes it")]
            let mut checkpoint = part.writers.as_ref().map(|writers| stream.take_layers().next(writers));
            // Planted bug: see tests/simulation/workloads/planted.rs.
            headwater_node_env::fail_point_blocking!("bug.drop_producers", {
                if self.log.view().stream(stream.id).is_some_and(|it| it.transfer.is_some()) {
                    checkpoint = Some(
                        crate::write::layers::Layers::default().next(&crate::checkpoint::Writers::default()),
                    );
                }
            });

            bytes += checkpoint.as_ref().map_or(0, |it| it.bytes.len()) as u64;
            let unstored = part.runs.iter().filter(|run| run.stored.is_none());
            bytes += unstored.map(|run| run.end.0 - run.start.0).sum::<u64>();
            runs += part.runs.len();
            parts.push(Part { stream, runs: part.runs, checkpoint });
        }

        parts.sort_by_key(|part| part.stream.id);
        parts
    }

    /// Packs the parts into data objects of about [`OBJECT_BYTES`].
    fn build_round(&self, parts: Vec<Part>, started: Now) -> Round {
        // The timestamp must not precede records that arrived after the round started.
        let now = self.env.clock.monotonic();
        let now_ms = started.wall_ms + now.saturating_sub(started.monotonic).as_millis() as u64;

        let mut objects = Vec::new();
        let mut committed = Vec::new();
        let mut covered = Covered::new();
        let mut writer = Writer::new(0);
        for Part { stream, runs, checkpoint } in parts {
            let last = runs.len() - 1;
            let mut checkpoint_bytes = checkpoint.as_ref().map(|it| it.bytes.clone());
            let UncommittedRun { end, eof, .. } = runs[last];
            covered.insert(stream.id, CoveredStream { stream: stream.clone(), end, eof, checkpoint });

            for (i, run) in runs.into_iter().enumerate() {
                let checkpoint = checkpoint_bytes.take_if(|_| i == last);
                // A late commit, as after a quorum loss, must not make the records younger.
                let delay_ms = run.due.map_or(0, |due| now.saturating_sub(due).as_millis() as u64);
                let written = seconds(now_ms.saturating_sub(delay_ms));
                writer.set_written(written);

                if let Some(stored) = run.stored {
                    committed.push(StreamRun {
                        stream: stream.id,
                        epoch: stream.epoch,
                        run: Some(Run { written, ..stored }),
                        checkpoint: None,
                        eof: run.eof,
                    });
                    if checkpoint.is_some() {
                        writer.add(stream.id, stream.epoch, run.end, [], checkpoint, run.eof);
                    }
                } else {
                    writer.add(stream.id, stream.epoch, run.start, run.bytes, checkpoint, run.eof);
                    writer.set_times(run.times);
                }

                if writer.len() >= OBJECT_BYTES {
                    let full = std::mem::replace(&mut writer, Writer::new(0));
                    objects.push(full.finish(&self.keys));
                }
            }
        }

        if !writer.is_empty() {
            objects.push(writer.finish(&self.keys));
        }

        committed.extend(objects.iter().flat_map(|object| object.runs.iter().cloned()));
        // An entry without bytes closes its stream or has its checkpoint, and so comes last.
        committed.sort_by_key(|it| (it.stream, it.run.map_or(u64::MAX, |run| run.start.0)));
        Round { objects, runs: committed, covered }
    }

    /// Uploads the objects of a round and proposes its `Commit`. Returns false if there was nothing to do.
    async fn store_and_commit(
        self: &Arc<Self>,
        objects: &[Object],
        runs: Vec<StreamRun>,
        covered: &Covered,
    ) -> Result<bool, StreamError> {
        let puts: Vec<_> = objects.iter().map(|object| self.put(object)).collect();
        try_join_all(puts).await?;
        fail_point!("commit.object_put");

        let trim = self.trim_point(covered);
        // An ending session unloads its streams, which makes their WAL records look obsolete. It is marked
        // ended first, so this check prevents proposing a trim point that is too high.
        self.check_session()?;
        invariant!(trim <= self.wal.durable(), "the WAL would be trimmed at {trim}, beyond its durable end");

        if runs.is_empty() && self.applied_trim().is_none_or(|applied| trim <= applied) {
            return Ok(false);
        }

        let run_count = runs.len() as u64;
        let outcome = self.settle(commit_command(runs, trim, covered)).await?;
        fail_point!("commit.proposed");
        self.report_commit(&outcome, run_count, objects.len() as u64);

        let stuck = covered.values().filter(|covered| !self.apply_commit(covered)).count();
        if stuck > 0 {
            return Err(StreamError::unavailable("the metadata log rejected a commit"));
        }
        Ok(true)
    }

    /// Uploads an object, retrying until the session ends because the bytes have nowhere else to go.
    async fn put(&self, object: &Object) -> Result<(), StreamError> {
        loop {
            self.check_session()?;
            match object::put(&self.stores.main, object).await {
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

    /// The first WAL group with a record that is not committed, about to be committed, or obsolete.
    fn trim_point(&self, covered: &Covered) -> WalSeq {
        // The scan delays acknowledgements, so look up each stream once. A stale entry only stops it earlier.
        let mut ends: HashMap<StreamId, Option<CoveredEnd>> = HashMap::new();
        self.wal.trim_point(|extent| {
            let known = ends.entry(extent.stream).or_default();
            *known = known.or_else(|| self.covered_end(covered, extent.stream));
            known.is_none_or(|CoveredEnd { epoch, end, eof }| {
                epoch > extent.epoch || (epoch == extent.epoch && end >= extent.end && (eof || !extent.eof))
            })
        })
    }

    /// Returns `None` if the stream is not open.
    fn covered_end(&self, covered: &Covered, id: StreamId) -> Option<CoveredEnd> {
        let stream = self.registry.get(id)?;
        let published = stream.published();
        let about_to = covered.get(&id).filter(|it| Arc::ptr_eq(&it.stream, &stream));
        let (end, eof) = about_to.map_or((Position(0), false), |it| (it.end, it.eof));
        Some(CoveredEnd {
            epoch: stream.epoch,
            end: end.max(published.committed),
            eof: eof || published.committed_eof,
        })
    }

    /// Counts a commit, and logs what was rejected.
    fn report_commit(&self, outcome: &Outcome, runs: u64, objects: u64) {
        match outcome {
            Outcome::Applied(Answer::Refused(refused)) if !refused.is_empty() => {
                count(&self.counters.commits_refused);
                tracing::warn!(?refused, "commit was partially rejected");
            }
            Outcome::Rejected(why) => tracing::warn!(%why, "a commit was rejected"),
            _ => {}
        }

        count(&self.counters.commits);
        add(&self.counters.commit_runs, runs);
        add(&self.counters.commit_objects, objects);
    }

    /// Updates a stream from the local view after a commit. Returns false if the view still lacks the runs.
    fn apply_commit(&self, covered: &CoveredStream) -> bool {
        let CoveredStream { stream, end, eof, checkpoint } = covered;
        let view = self.log.view();

        match view.stream(stream.id) {
            Some(s)
                if s.ownership == Ownership::Opened(self.session)
                    && s.epoch == stream.epoch
                    && !s.deleted =>
            {
                stream.set_committed(s.end, s.eof);
                let is_committed = s.end >= *end && (s.eof || !eof);
                // An earlier attempt may have committed the same records with other layers.
                let is_stored = |it: &&NewLayer| view.checkpoints(s).len() == usize::from(it.kept) + 1;
                if let Some(checkpoint) = checkpoint.as_ref().filter(|it| is_committed && is_stored(it)) {
                    stream.set_layers(checkpoint.layers.clone());
                }
                is_committed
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

    /// Forgets the WAL below the applied trim point and returns a future that deletes it.
    pub(crate) fn trim_wal(&self) -> impl Future<Output = ()> + Send + use<> {
        let trimmed = self.applied_trim().map(|trim| self.wal.forget_below(trim));
        let deleter = self.deleter.clone();
        let stores = self.stores.clone();

        async move {
            if let Some(trimmed) = trimmed
                && let Some(main) = deleter.prepare().await
            {
                trimmed.delete(&stores.pinned_wal(main)).await;
            }
        }
    }

    /// The session's trim point in the local view.
    pub(crate) fn applied_trim(&self) -> Option<WalSeq> {
        self.log.view().progress(self.session).map(|progress| progress.trim)
    }
}

fn commit_command(runs: Vec<StreamRun>, trim: WalSeq, covered: &Covered) -> Command {
    let kept = covered.iter().filter_map(|(id, it)| Some((*id, it.checkpoint.as_ref()?.kept)));
    let kept: BTreeMap<StreamId, u8> = kept.filter(|(_, kept)| *kept > 0).collect();

    let closed = covered.iter().filter(|(_, covered)| covered.eof);
    let reasons: CloseReasons =
        closed.filter_map(|(id, covered)| Some((*id, covered.stream.close_reason()?))).collect();

    Command::commit(runs, trim, kept, reasons)
}
