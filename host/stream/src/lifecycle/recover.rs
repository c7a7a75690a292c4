//! Recovers a retired session after a restart or an eviction.
//!
//! 1. Seal its WAL at the first unused number from the trim point, taken from a view that includes the
//!    retirement. The session can then acknowledge nothing more.
//! 2. Replay the uncommitted records of streams still open in that session at that epoch.
//! 3. Upload and commit them in batches. Streams are independent, so a deferred one does not block the rest.
//! 4. After the last batch, delete the WAL, unless a stream lost records in it or it has records unknown to
//!    the metadata.
//!
//! Every step is idempotent, so a crash or a concurrent recovery only repeats work.

#[doc(hidden)]
pub mod offline;

use crate::api::StreamError;
use crate::lifecycle::expiry;
use crate::log::note_reached;
use crate::maintenance::orphans::PendingObjects;
use crate::write::checkpoint::{DecodeError, RecordMeta, Writers};
use crate::write::commit::OBJECT_BYTES;
use crate::{Inner, age, seconds};
use bytes::Bytes;
use futures_util::stream::{self, StreamExt};
use headwater_env::{add, count, fail_point};
use headwater_metadata::{
    Command, Outcome, Ownership, Position, Recovered, Rejection, Session, Stream, StreamId, StreamRun, View,
};
use headwater_store::StoreError;
use headwater_store::object::{self, Writer};
use headwater_store::recover::{Replayed, delete_log, try_replay};
use headwater_store::wal::seal::{SealedLog, seal};
use headwater_store::wal::{Extent, Record};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Maximum streams per batch.
const BATCH_STREAMS: usize = 1_000;
/// A batch takes no more streams once it reaches this size.
const BATCH_BYTES: u64 = 32 << 20;
/// Concurrent checkpoint reads. The streams are unavailable for appends until these finish.
const CONCURRENCY: usize = 64;

/// Statistics of a recovery.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Recovery {
    /// Streams released.
    pub streams: u64,
    /// Uncommitted bytes recovered.
    pub bytes: u64,
    /// Streams released with a gap.
    pub damaged: u64,
    /// Batches proposed.
    pub parts: u64,
}

/// An error recovering a session.
#[derive(Clone, Debug, thiserror::Error)]
pub enum RecoverError {
    /// The session is not retired in the local view.
    #[error("session {0} is not retired")]
    NotRetired(Session),
    /// The store failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The recovering session or the metadata log failed.
    #[error(transparent)]
    Stream(#[from] StreamError),
    /// The metadata log rejected the release of a stream.
    #[error("cannot release stream {stream} of session {session}: {why}")]
    Stuck {
        /// The session.
        session: Session,
        /// The first stream that was not released.
        stream: StreamId,
        /// The command's outcome.
        why: String,
    },
    /// Unsupported format version. Nothing is lost, but a different build must run the recovery.
    #[error(
        "cannot recover stream {stream}: unsupported format version ({why}); use the build that wrote it"
    )]
    OtherBuild {
        /// The first affected stream.
        stream: StreamId,
        /// The version mismatch.
        why: DecodeError,
    },
}

/// The uncommitted records of one stream.
#[derive(Debug, Default)]
struct ReplayedStream {
    start: Position,
    next: Position,
    bytes: Vec<Bytes>,
    metas: Vec<RecordMeta>,
    was_eof: bool,
    eof: bool,
    damaged: bool,
    /// A lost object may have held records of this stream.
    suspect: bool,
    /// Set if the checkpoint is currently unreadable, which defers the stream to a later attempt.
    deferred: Option<RecoverError>,
}

/// A recovery batch that is ready to be proposed.
struct Batch<'a> {
    streams: Vec<Recovered>,
    bytes: u64,
    _guard: Vec<PendingObjects<'a>>,
}

/// Accumulates the uncommitted records of a WAL.
struct Replay<'a> {
    view: &'a View,
    session: Session,
    found: BTreeMap<StreamId, ReplayedStream>,
    /// Records whose stream and epoch were never opened, according to the view.
    unknown: u64,
}

impl Inner {
    pub(crate) async fn recover(self: &Arc<Self>, retired: Session) -> Result<Recovery, RecoverError> {
        let view = self.log.view();
        let record = view.retired(retired).ok_or(RecoverError::NotRetired(retired))?;
        let mut recovery = Recovery::default();
        if record.recovered {
            return Ok(recovery);
        }
        let log =
            seal(&self.store, retired, record.nonce, record.wal, record.progress.trim, self.session).await?;
        fail_point!("recover.sealed");
        tracing::info!(session = %retired, from = %log.from, end = %log.end, "sealed the WAL of a retired session");
        let (mut found, unknown) = self.replay(&view, &log).await?;
        if unknown > 0 {
            add(&self.counters.unknown_records, unknown);
            self.settle(Command::KeepLog { session: retired }).await?;
            tracing::error!(
                session = %retired, records = unknown,
                "the metadata log has lost acknowledged entries: the WAL has records for unknown streams \
                 or epochs. A majority of nodes lost synced data or was restored from an old backup. \
                 Retaining the session's WAL in the store"
            );
        }
        while self.recover_batch(retired, &mut found, &mut recovery).await? {
            fail_point!("recover.part");
        }
        let view = self.log.view();
        // A concurrent recovery may have found a loss that this one did not see.
        if let Some(ended) = view.retired(retired).filter(|ended| view.keeps_log(ended)) {
            tracing::error!(session = %retired, streams = ended.lost.len(), "retaining the WAL until an operator accepts the data loss or deletes the damaged streams");
        } else if note_reached(&*self.log, &self.store).await {
            delete_log(&self.store, &log).await;
        }
        count(&self.counters.recoveries);
        tracing::info!(session = %retired, ?recovery, "recovered a session");
        Ok(recovery)
    }

    /// Returns the uncommitted records by stream, and the number of records unknown to the metadata.
    async fn replay(
        &self,
        view: &View,
        log: &SealedLog,
    ) -> Result<(BTreeMap<StreamId, ReplayedStream>, u64), RecoverError> {
        let mut state = Replay { view, session: log.session, found: BTreeMap::new(), unknown: 0 };
        let mut objects = try_replay(&self.store, log);
        while let Some(object) = objects.next().await {
            match object? {
                Replayed::Records { records, .. } => {
                    records.iter().try_for_each(|record| state.take(record))?;
                }
                Replayed::Damaged { object, reason, salvaged, held, .. } => {
                    // Another node may have finished the recovery and deleted the WAL.
                    let fresh = self.barrier().await.is_ok();
                    if fresh && self.log.view().retired(log.session).is_none_or(|record| record.recovered) {
                        return Ok((BTreeMap::new(), 0));
                    }
                    tracing::error!(object, reason, "WAL object is lost");
                    // Salvaged records passed their own checksums.
                    salvaged.iter().try_for_each(|record| state.take(record))?;
                    state.lost(held.as_deref());
                }
            }
        }
        let mut found = state.found;
        found.values_mut().for_each(|found| found.damaged |= found.suspect);
        Ok((found, state.unknown))
    }

    /// Commits and releases one batch of streams. Returns false once the session is recovered.
    async fn recover_batch(
        &self,
        retired: Session,
        found: &mut BTreeMap<StreamId, ReplayedStream>,
        recovery: &mut Recovery,
    ) -> Result<bool, RecoverError> {
        self.check_session()?;
        let view = self.log.view();
        if view.retired(retired).is_none_or(|record| record.recovered) {
            return Ok(false);
        }
        let (mut ids, mut last) = choose(&view, retired, found);
        let why = found.values().find_map(|found| found.deferred.clone());
        if let (true, false, Some(why)) = (ids.is_empty(), last, why) {
            return Err(why);
        }
        let Batch { streams, bytes, _guard } = self.write_batch(&view, &ids, found).await?;
        // Deferred streams are back in `found` and must not be released without their records.
        let chosen = ids.len();
        ids.retain(|id| !found.contains_key(id));
        last &= ids.len() == chosen;
        if ids.is_empty() && !last {
            return Ok(true);
        }
        let damaged = streams.iter().filter(|s| s.damaged).count() as u64;
        let command = Command::RecoverSession { session: retired, streams, last };
        let outcome = self.settle(command).await?;
        if let Outcome::Rejected(Rejection::NotRegistered { .. }) = outcome {
            return Err(StreamError::Fenced.into());
        }
        count(&self.counters.recovery_parts);
        add(&self.counters.recovered_streams, ids.len() as u64);
        add(&self.counters.recovered_bytes, bytes);
        add(&self.counters.damaged_streams, damaged);
        recovery.parts += 1;
        recovery.streams += ids.len() as u64;
        recovery.bytes += bytes;
        recovery.damaged += damaged;
        let view = self.log.view();
        // Only this batch had the stream's records. The next one would release it without them.
        if let Some(stream) = ids.into_iter().find(|id| is_open_in(&view, *id, retired).is_some()) {
            return Err(RecoverError::Stuck { session: retired, stream, why: format!("{outcome:?}") });
        }
        Ok(true)
    }

    /// Uploads the replayed records of `ids` and builds the batch. Streams with unreadable checkpoints are
    /// left out and stay in `found`.
    async fn write_batch(
        &self,
        view: &View,
        ids: &[StreamId],
        found: &mut BTreeMap<StreamId, ReplayedStream>,
    ) -> Result<Batch<'_>, RecoverError> {
        // Other nodes evaluate expiry and retention against these timestamps.
        let timed =
            |stream: &Arc<Stream>| expiry::needs_cluster_time(stream.expiry, view.retention(stream.id));
        let now_ms = match ids.iter().filter_map(|id| view.stream(*id)).any(timed) {
            true => self.wait_cluster_ms(self.deadline()).await?,
            false => self.wall_ms(),
        };
        let mut writer = Writer::new(seconds(now_ms));
        let mut stored = Vec::new();
        let (mut written, mut others) = (Vec::new(), Vec::new());
        let mut bytes = 0;
        let tails = ids.iter().filter_map(|id| view.stream(*id)).map(|stream| {
            let mut found = found.remove(&stream.id).unwrap_or_default();
            async move {
                let checkpoint = self.checkpoint_after(stream, &mut found).await;
                (stream, found, checkpoint)
            }
        });
        let mut tails = stream::iter(tails.collect::<Vec<_>>()).buffered(CONCURRENCY);
        while let Some((stream, tail, checkpoint)) = tails.next().await {
            let (id, epoch) = (stream.id, stream.epoch);
            let mut checkpoint = match checkpoint {
                Ok(checkpoint) => checkpoint,
                Err(why) => {
                    tracing::warn!(stream = %id, %why, "stream recovery deferred");
                    found.insert(id, ReplayedStream { deferred: Some(why), ..tail });
                    continue;
                }
            };
            let recovered = |damaged| {
                let run = StreamRun { stream: id, epoch, run: None, checkpoint: None, eof: false };
                Recovered { run, damaged, now_ms }
            };
            if tail.metas.is_empty() {
                others.push(recovered(tail.damaged));
                continue;
            }
            bytes += tail.next.0 - tail.start.0;
            // Only streams with an age limit are known to have cluster time in their records.
            let written_ms =
                view.retention(id).age.map_or(now_ms, |_| age::recovered_at(&tail.metas, now_ms));
            let runs = group_into_runs(tail.start, tail.bytes, self.options.run_bytes);
            let last = runs.len() - 1;
            for (i, (start, bytes)) in runs.into_iter().enumerate() {
                let checkpoint = if i == last { checkpoint.take() } else { None };
                writer.set_written(seconds(written_ms));
                writer.add(id, epoch, start, bytes, checkpoint, i == last && tail.eof);
                written.push(recovered(i == last && tail.damaged));
                // Upload early to bound memory: one stream may fill the whole uncommitted budget, and many
                // may have large checkpoints.
                if writer.len() >= OBJECT_BYTES {
                    let full = std::mem::replace(&mut writer, Writer::new(seconds(now_ms)));
                    stored.push(self.put_batch_object(full).await?);
                }
            }
        }
        if !writer.is_empty() {
            stored.push(self.put_batch_object(writer).await?);
        }
        let (guard, runs): (Vec<_>, Vec<_>) = stored.into_iter().unzip();
        for (recovered, run) in written.iter_mut().zip(runs.into_iter().flatten()) {
            debug_assert_eq!(recovered.run.stream, run.stream);
            recovered.run = run;
        }
        written.append(&mut others);
        Ok(Batch { streams: written, bytes, _guard: guard })
    }

    /// Uploads one object of a batch and returns its guard and runs.
    async fn put_batch_object(
        &self,
        writer: Writer,
    ) -> Result<(PendingObjects<'_>, Vec<StreamRun>), RecoverError> {
        let object = writer.finish(&self.keys);
        let guard = self.guard_objects([object.key]);
        object::put(&self.store, &object).await.map_err(|e| StreamError::Store(e.to_string().into()))?;
        Ok((guard, object.runs))
    }

    /// Returns the checkpoint after the replayed records, if they changed the producer state.
    async fn checkpoint_after(
        &self,
        stream: &Stream,
        found: &mut ReplayedStream,
    ) -> Result<Option<Bytes>, RecoverError> {
        if found.metas.iter().all(|meta| meta.producer.is_none() && meta.seq.is_none()) {
            return Ok(None);
        }
        let mut writers = match self.checkpoint(stream).await {
            Ok(None) => Writers::default(),
            Ok(Some(bytes)) => match Writers::decode(&bytes) {
                Ok(writers) => writers,
                Err(why @ DecodeError::Version(_)) => {
                    return Err(RecoverError::OtherBuild { stream: stream.id, why });
                }
                Err(error @ DecodeError::Malformed) => {
                    tracing::error!(stream = %stream.id, %error, "cannot decode producer checkpoint");
                    found.damaged = true;
                    Writers::default()
                }
            },
            Err(error @ object::ReadError::Unavailable { .. }) => {
                return Err(StreamError::Store(error.to_string().into()).into());
            }
            Err(error) => {
                tracing::error!(stream = %stream.id, %error, "producer checkpoint is lost");
                found.damaged = true;
                Writers::default()
            }
        };
        found.metas.iter().for_each(|meta| writers.apply(meta));
        Ok(Some(writers.encode().into()))
    }
}

/// Picks the next batch, skipping deferred streams, and says whether it is the last.
fn choose(
    view: &View,
    retired: Session,
    found: &BTreeMap<StreamId, ReplayedStream>,
) -> (Vec<StreamId>, bool) {
    let (mut ids, mut last) = (Vec::new(), true);
    let mut bytes = 0;
    for id in view.open_in(retired) {
        if found.get(&id).is_some_and(|found| found.deferred.is_some()) {
            last = false;
            continue;
        }
        if ids.len() >= BATCH_STREAMS || bytes >= BATCH_BYTES {
            return (ids, false);
        }
        bytes += found.get(&id).map_or(0, |found| found.next.0 - found.start.0);
        ids.push(id);
    }
    (ids, last)
}

/// Groups consecutive records into runs of about `run_bytes`, since runs are the unit of reading and
/// trimming.
fn group_into_runs(start: Position, records: Vec<Bytes>, run_bytes: u64) -> Vec<(Position, Vec<Bytes>)> {
    let mut runs: Vec<(Position, Vec<Bytes>)> = Vec::new();
    let mut end = start;
    for bytes in records {
        let from = end;
        end.0 += bytes.len() as u64;
        match runs.last_mut() {
            Some((start, run)) if end.0 - start.0 <= run_bytes => run.push(bytes),
            _ => runs.push((from, vec![bytes])),
        }
    }
    runs
}

fn is_open_in(view: &View, id: StreamId, session: Session) -> Option<&Arc<Stream>> {
    view.stream(id).filter(|stream| stream.ownership == Ownership::Opened(session) && !stream.deleted)
}

impl Replay<'_> {
    fn found(
        &mut self,
        stream: StreamId,
        epoch: headwater_metadata::StreamEpoch,
    ) -> Option<&mut ReplayedStream> {
        let current = is_open_in(self.view, stream, self.session).filter(|s| s.epoch == epoch)?;
        let (end, eof) = (current.end, current.eof);
        Some(self.found.entry(stream).or_insert_with(|| ReplayedStream {
            start: end,
            next: end,
            was_eof: eof,
            ..ReplayedStream::default()
        }))
    }

    /// Applies a record, unless it is already committed or follows a gap.
    fn take(&mut self, record: &Record) -> Result<(), RecoverError> {
        self.unknown += u64::from(!self.view.ever_opened(record.stream, record.epoch));
        let Some(found) = self.found(record.stream, record.epoch) else { return Ok(()) };
        let committed = record.end() < found.next
            || (record.end() == found.next && (!record.bytes.is_empty() || found.eof || found.was_eof));
        if found.damaged || committed {
            return Ok(());
        }
        match RecordMeta::decode(&record.meta) {
            Err(why @ DecodeError::Version(_)) => {
                return Err(RecoverError::OtherBuild { stream: record.stream, why });
            }
            Ok(meta) if record.start == found.next => {
                found.next = record.end();
                found.bytes.push(record.bytes.clone());
                found.eof |= record.eof;
                found.metas.push(meta);
                // The record is contiguous, so no lost object before it held data of this stream.
                found.suspect = false;
            }
            _ => {
                tracing::error!(stream = %record.stream, at = %found.next, record = %record.start, "recovery found a gap in a stream");
                found.damaged = true;
            }
        }
        Ok(())
    }

    /// Marks the streams affected by a lost object.
    fn lost(&mut self, held: Option<&[Extent]>) {
        let Some(held) = held else {
            let view = self.view;
            for id in view.open_in(self.session) {
                let Some(epoch) = view.stream(id).map(|stream| stream.epoch) else { continue };
                if let Some(found) = self.found(id, epoch) {
                    found.suspect = true;
                }
            }
            return;
        };
        for extent in held {
            if let Some(found) = self.found(extent.stream, extent.epoch)
                && (extent.end > found.next || (extent.eof && !found.was_eof && !found.eof))
            {
                found.damaged = true;
            }
        }
    }
}
