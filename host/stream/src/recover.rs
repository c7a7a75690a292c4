//! Recovers a retired session: own earlier ones at a restart, and anybody's after an eviction.
//!
//! Its log is sealed first, at the first absent number from its trim point in a view that contains the
//! retirement: from then on it can acknowledge nothing. Then what its log has past the committed ends
//! of the streams that are still open in that very session, at that epoch, is put into data objects and
//! committed in parts, each stream judged alone; one that has to wait lets the others go first. Only after the
//! last part its log is deleted, and not while a stream lost records in it, nor if it has some that nobody knows.
//! A crash anywhere, or a second recoverer, repeats work and changes nothing.

use super::api::StreamError;
use super::checkpoint::{DecodeError, RecordMeta, Writers};
use super::commit::OBJECT_BYTES;
use super::expiry;
use super::leftovers::InHand;
use super::log::note_reached;
use super::{Inner, seconds};
use bytes::Bytes;
use futures_util::stream::{self, StreamExt};
use headwater_env::{add, count, fail_point};
use headwater_metadata::{
    Command, Outcome, Ownership, Position, Recovered, Rejection, Session, Stream, StreamId, StreamRun, View,
};
use headwater_store::StoreError;
use headwater_store::object::{self, Writer};
use headwater_store::recover::{Replayed, delete_log, replay};
use headwater_store::wal::seal::{SealedLog, seal};
use headwater_store::wal::{Extent, Record};
use std::collections::BTreeMap;
use std::sync::Arc;

/// At most so many streams are in one part.
const PART_STREAMS: usize = 1_000;
/// No further stream is in a part that has so many bytes.
const PART_BYTES: u64 = 32 << 20;
/// Checkpoints that are read at the same time: nobody appends to these streams meanwhile.
const AT_ONCE: usize = 64;

/// What a recovery did.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Recovery {
    /// Streams let go.
    pub streams: u64,
    /// Bytes that were past committed ends.
    pub bytes: u64,
    /// Streams let go with a gap.
    pub damaged: u64,
    /// Parts proposed.
    pub parts: u64,
}

/// Why a session is not recovered (yet).
#[derive(Clone, Debug, thiserror::Error)]
pub enum RecoverError {
    /// The own view does not have it retired.
    #[error("session {0} is not retired")]
    NotRetired(Session),
    /// The store.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The recovering session, or the metadata log.
    #[error(transparent)]
    Stream(#[from] StreamError),
    /// The metadata log refuses to let go of a stream.
    #[error("stream {stream} of session {session} cannot be let go: {why}")]
    Stuck {
        /// The session.
        session: Session,
        /// The first stream that stays.
        stream: StreamId,
        /// What was answered.
        why: String,
    },
    /// Nothing is lost, but it takes a node of another build to recover it.
    #[error("another build wrote what there is of stream {stream}, and has to recover it: {why}")]
    OtherBuild {
        /// The first stream of which this was found.
        stream: StreamId,
        /// Both versions.
        why: DecodeError,
    },
}

/// What the log of a session has for one of its streams.
#[derive(Debug, Default)]
struct Found {
    start: Position,
    next: Position,
    bytes: Vec<Bytes>,
    metas: Vec<RecordMeta>,
    was_eof: bool,
    eof: bool,
    damaged: bool,
    /// An object is lost that may have held something of this stream.
    suspect: bool,
    /// Why the stream has to wait for another recovery: what is known of its writers cannot be read now.
    waits: Option<RecoverError>,
}

/// A part of a recovery that is ready to be proposed.
struct Part<'a> {
    streams: Vec<Recovered>,
    bytes: u64,
    _in_hand: Vec<InHand<'a>>,
}

/// What the log of a session has past the committed ends.
struct Replay<'a> {
    view: &'a View,
    session: Session,
    found: BTreeMap<StreamId, Found>,
    /// Records of streams that the view never had open so.
    unknown: u64,
}

impl Inner {
    pub(super) async fn recover(self: &Arc<Self>, retired: Session) -> Result<Recovery, RecoverError> {
        let view = self.log.view();
        let record = view.retired(retired).ok_or(RecoverError::NotRetired(retired))?;
        let mut recovery = Recovery::default();
        if record.recovered {
            return Ok(recovery);
        }
        let log =
            seal(&self.store, retired, record.nonce, record.wal, record.progress.trim, self.session).await?;
        fail_point!("recover.sealed");
        tracing::info!(session = %retired, from = %log.from, end = %log.end, "sealed the log of a retired session");
        let (mut found, unknown) = self.replay(&view, &log).await?;
        if unknown > 0 {
            add(&self.counters.unknown_records, unknown);
            self.settle(Command::KeepLog { session: retired }).await?;
            tracing::error!(
                session = %retired, records = unknown,
                "the metadata log is behind what it had acknowledged: the session had streams open that it \
                 does not know of, or not so. A majority of the nodes has lost flushed data, or was put back \
                 from an old copy. The log of the session stays in the store"
            );
        }
        while self.recover_part(retired, &mut found, &mut recovery).await? {
            fail_point!("recover.part");
        }
        let view = self.log.view();
        // Another recoverer may have found a loss that this one did not get to see.
        if let Some(ended) = view.retired(retired).filter(|ended| view.keeps_log(ended)) {
            tracing::error!(session = %retired, streams = ended.lost.len(), "the log stays in the store: until a person has accepted what streams have lost in it, or deleted them");
        } else if note_reached(&*self.log, &self.store).await {
            delete_log(&self.store, &log).await;
        }
        count(&self.counters.recoveries);
        tracing::info!(session = %retired, ?recovery, "recovered a session");
        Ok(recovery)
    }

    /// What the log has past the committed ends, and how many records of streams that nobody knows.
    async fn replay(
        &self,
        view: &View,
        log: &SealedLog,
    ) -> Result<(BTreeMap<StreamId, Found>, u64), RecoverError> {
        let mut replay_ = Replay { view, session: log.session, found: BTreeMap::new(), unknown: 0 };
        let mut objects = replay(&self.store, log);
        while let Some(object) = objects.next().await {
            match object {
                Replayed::Records { records, .. } => {
                    records.iter().try_for_each(|record| replay_.take(record))?;
                }
                Replayed::Damaged { object, reason, salvaged, held, .. } => {
                    // Another node may have been quicker, and have deleted the log behind it.
                    let fresh = self.barrier().await.is_ok();
                    if fresh && self.log.view().retired(log.session).is_none_or(|record| record.recovered) {
                        return Ok((BTreeMap::new(), 0));
                    }
                    tracing::error!(object, reason, "an object of a write-ahead log is lost");
                    // Each has a checksum of its own.
                    salvaged.iter().try_for_each(|record| replay_.take(record))?;
                    replay_.lost(held.as_deref());
                }
            }
        }
        let mut found = replay_.found;
        found.values_mut().for_each(|found| found.damaged |= found.suspect);
        Ok((found, replay_.unknown))
    }

    /// Lets go of some streams; false when the session is recovered.
    async fn recover_part(
        &self,
        retired: Session,
        found: &mut BTreeMap<StreamId, Found>,
        recovery: &mut Recovery,
    ) -> Result<bool, RecoverError> {
        self.check()?;
        let view = self.log.view();
        if view.retired(retired).is_none_or(|record| record.recovered) {
            return Ok(false);
        }
        let (mut ids, mut last) = choose(&view, retired, found);
        let why = found.values().find_map(|found| found.waits.clone());
        if let (true, false, Some(why)) = (ids.is_empty(), last, why) {
            return Err(why);
        }
        let Part { streams, bytes, _in_hand } = self.write_part(&view, &ids, found).await?;
        // What was found for those that have to wait is back: without it they must not be let go.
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
        // What was found for it is in this part and nowhere else: the next part would let it go with nothing.
        if let Some(stream) = ids.into_iter().find(|id| is_open_in(&view, *id, retired).is_some()) {
            return Err(RecoverError::Stuck { session: retired, stream, why: format!("{outcome:?}") });
        }
        Ok(true)
    }

    /// Puts what was found for these streams into data objects, and says what each one's fate is. Those whose
    /// checkpoints cannot be read are left out, and what was found for them stays in `found`.
    async fn write_part(
        &self,
        view: &View,
        ids: &[StreamId],
        found: &mut BTreeMap<StreamId, Found>,
    ) -> Result<Part<'_>, RecoverError> {
        // By these times others judge whether the streams are over, or what they keep.
        let timed = |stream: &Arc<Stream>| expiry::goes_by_times(stream.expiry, view.retention(stream.id));
        let now_ms = match ids.iter().filter_map(|id| view.stream(*id)).any(timed) {
            true => self.known_ms(self.deadline()).await?,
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
        let mut tails = stream::iter(tails.collect::<Vec<_>>()).buffered(AT_ONCE);
        while let Some((stream, tail, checkpoint)) = tails.next().await {
            let (id, epoch) = (stream.id, stream.epoch);
            let mut checkpoint = match checkpoint {
                Ok(checkpoint) => checkpoint,
                Err(why) => {
                    tracing::warn!(stream = %id, %why, "a stream of an ended session has to wait");
                    found.insert(id, Found { waits: Some(why), ..tail });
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
            let runs = in_runs(tail.start, tail.bytes, self.options.run_bytes);
            let last = runs.len() - 1;
            for (i, (start, bytes)) in runs.into_iter().enumerate() {
                let checkpoint = if i == last { checkpoint.take() } else { None };
                writer.add(id, epoch, start, bytes, checkpoint, i == last && tail.eof);
                written.push(recovered(i == last && tail.damaged));
                // One stream alone may have all that a node may leave uncommitted, and many have large checkpoints:
                // what is stored does not stay in memory.
                if writer.len() >= OBJECT_BYTES {
                    let full = std::mem::replace(&mut writer, Writer::new(seconds(now_ms)));
                    stored.push(self.put_part(full).await?);
                }
            }
        }
        if !writer.is_empty() {
            stored.push(self.put_part(writer).await?);
        }
        let (in_hand, runs): (Vec<_>, Vec<_>) = stored.into_iter().unzip();
        for (recovered, run) in written.iter_mut().zip(runs.into_iter().flatten()) {
            debug_assert_eq!(recovered.run.stream, run.stream);
            recovered.run = run;
        }
        written.append(&mut others);
        Ok(Part { streams: written, bytes, _in_hand: in_hand })
    }

    /// Stores an object of a part, and says what the part has to name of it.
    async fn put_part(&self, writer: Writer) -> Result<(InHand<'_>, Vec<StreamRun>), RecoverError> {
        let object = writer.finish(&self.keys);
        let in_hand = self.in_hand([object.key]);
        object::put(&self.store, &object).await.map_err(|e| StreamError::Store(e.to_string().into()))?;
        Ok((in_hand, object.runs))
    }

    /// The writers as of the end of what was found, when they have changed.
    async fn checkpoint_after(
        &self,
        stream: &Stream,
        found: &mut Found,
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
                    tracing::error!(stream = %stream.id, %error, "a checkpoint does not read");
                    found.damaged = true;
                    Writers::default()
                }
            },
            Err(error @ object::ReadError::Unavailable { .. }) => {
                return Err(StreamError::Store(error.to_string().into()).into());
            }
            Err(error) => {
                tracing::error!(stream = %stream.id, %error, "a checkpoint is lost");
                found.damaged = true;
                Writers::default()
            }
        };
        found.metas.iter().for_each(|meta| writers.apply(meta));
        Ok(Some(writers.encode().into()))
    }
}

/// The next streams to let go of, and whether they are the last. Those that have to wait are passed over.
fn choose(view: &View, retired: Session, found: &BTreeMap<StreamId, Found>) -> (Vec<StreamId>, bool) {
    let (mut ids, mut last) = (Vec::new(), true);
    let mut bytes = 0;
    for id in view.open_in(retired) {
        if found.get(&id).is_some_and(|found| found.waits.is_some()) {
            last = false;
            continue;
        }
        if ids.len() >= PART_STREAMS || bytes >= PART_BYTES {
            return (ids, false);
        }
        bytes += found.get(&id).map_or(0, |found| found.next.0 - found.start.0);
        ids.push(id);
    }
    (ids, last)
}

/// Records one behind the other, in runs of about `run_bytes`: a read has one whole, and it is trimmed as a whole.
fn in_runs(start: Position, records: Vec<Bytes>, run_bytes: u64) -> Vec<(Position, Vec<Bytes>)> {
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
    fn found(&mut self, stream: StreamId, epoch: headwater_metadata::StreamEpoch) -> Option<&mut Found> {
        let there = is_open_in(self.view, stream, self.session).filter(|s| s.epoch == epoch)?;
        let (end, eof) = (there.end, there.eof);
        Some(self.found.entry(stream).or_insert_with(|| Found {
            start: end,
            next: end,
            was_eof: eof,
            ..Found::default()
        }))
    }

    /// Takes in a record, unless it is committed, or behind a gap.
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
                // It continues where the last one ended: nothing of this stream was in between.
                found.suspect = false;
            }
            _ => {
                tracing::error!(stream = %record.stream, at = %found.next, record = %record.start, "a gap in a stream");
                found.damaged = true;
            }
        }
        Ok(())
    }

    /// Takes note of what a lost object held.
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
