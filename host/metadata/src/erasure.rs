//! What an erasure has to look at, and when one is due. See `docs/design/lifecycle.md`.
//!
//! Only an object's index tells whether it holds deleted data. From cluster version 18, the state tracks the objects
//! for which that may have changed, so that an erasure reads no others.

use crate::digest::{EntryHash, Sums, hash};
use crate::model::{Epoch, NodeId, ObjectKey, Position, Session, Stream, StreamId};
use crate::objects::ObjectRange;
use crate::state::State;
use crate::storage::layer::{Layer, Value};
use crate::version::V18;
use serde::{Deserialize, Serialize};
use std::ops::{Bound, RangeInclusive};
use std::time::Duration;

/// The default deadline, which is also the shortest.
pub const MIN_DEADLINE: Duration = Duration::from_secs(24 * 3600);
/// The longest deadline.
pub const MAX_DEADLINE: Duration = Duration::from_secs(365 * 24 * 3600);
/// The most remnants in one command.
pub const MAX_REMNANTS: usize = 1_000;

/// The remnants of a stream in this many consecutive objects share one row.
const OBJECTS_PER_ROW: u64 = if cfg!(test) { 2 } else { 8_192 };
/// Each new row removes up to this many earlier ones whose objects are gone.
const PRUNED_ROWS: usize = 8;

/// A change to the erasure state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ErasureCommand {
    /// Records what the indexes of some objects have shown.
    Check(Checked),
    /// Records a complete erasure.
    Finish(Erased),
    /// Sets the time within which deleted data is erased.
    SetDeadline(Duration),
}

/// The result of reading the indexes of some objects.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checked {
    /// The log index of the view that they were compared with.
    pub index: u64,
    /// Ranges from [`State::unchecked`] in which all objects have been read.
    pub done: Vec<ObjectRange>,
    /// Objects that hold deleted data.
    pub again: Vec<ObjectKey>,
    /// Unreferenced copies of data that is not deleted.
    pub remnants: Vec<Remnant>,
    /// The size of each object that is larger than the state knows, because it has a rejected run.
    pub sizes: Vec<(ObjectKey, u64)>,
}

/// A replaced or rejected run or checkpoint of a stream, in an object that stays for other data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Remnant {
    /// The stream.
    pub stream: StreamId,
    /// The object.
    pub object: ObjectKey,
    /// The start of the run, or [`Remnant::CHECKPOINT`].
    pub position: Position,
}

impl Remnant {
    /// No trim passes this position, so only deleting the stream affects a checkpoint.
    pub const CHECKPOINT: Position = Position(u64::MAX);
}

/// A complete erasure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Erased {
    /// It covers what was deleted up to this log index.
    pub index: u64,
    /// When it began, in Unix milliseconds.
    pub started_ms: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Schedule {
    pub(crate) deadline: Option<Duration>,
    pub(crate) last: Option<Erased>,
}

/// The log index at which a range last became unchecked.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Mark(pub(crate) u64);

/// A stream, a session, and an object number divided by [`OBJECTS_PER_ROW`].
pub(crate) type RemnantKey = (StreamId, Session, u64);

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct RemnantRow {
    /// The lowest position of the remnants.
    position: Position,
    objects: ObjectRange,
}

impl EntryHash<ObjectRange> for Mark {
    fn hash_entry(&self, range: &ObjectRange) -> Sums {
        Sums::fencing(hash("unchecked", &(range, self)))
    }
}

impl EntryHash<RemnantKey> for RemnantRow {
    fn hash_entry(&self, key: &RemnantKey) -> Sums {
        Sums::fencing(hash("remnants", &(key, self)))
    }
}

/// Whether a stream has a run that begins before its first retained position.
pub(crate) fn has_trimmed_run(stream: &Stream) -> bool {
    stream.start > Position(0) && stream.runs.scan().next().is_some_and(|run| run.start < stream.start)
}

impl State {
    /// The time within which deleted data is erased.
    pub fn erasure_deadline(&self) -> Duration {
        self.erasure.deadline.unwrap_or(MIN_DEADLINE)
    }

    /// The last complete erasure since cluster version 18.
    pub fn last_erasure(&self) -> Option<Erased> {
        self.erasure.last
    }

    /// The start of the oldest session that may still have a WAL or an object in the store, in Unix milliseconds.
    /// Nothing that is still stored was deleted earlier.
    pub fn oldest_data_ms(&self) -> Option<u64> {
        let live = self.sessions().map(|live| live.session.epoch);
        let ended = self.all_retired().map(|ended| ended.session.epoch);
        let objects = oldest_epoch(&self.derived.references).into_iter().chain(oldest_epoch(&self.unlinked));
        live.chain(ended).chain(objects).min().map(|epoch| epoch.0)
    }

    /// Ranges that include every object whose unreferenced bytes may be deleted data. They are ordered by their
    /// first object, and can overlap.
    pub fn unchecked(&self) -> impl Iterator<Item = ObjectRange> {
        self.unchecked.keys()
    }

    /// The streams that have a run with trimmed or deleted bytes.
    pub fn with_trimmed_runs(&self) -> impl Iterator<Item = StreamId> {
        self.derived.trimmed.keys()
    }

    /// The next of those streams, from `from` on, that may have forks. It skips none that has.
    pub fn next_trimmed_source(&self, from: StreamId) -> Option<StreamId> {
        let ((source, _), _) = self.derived.forks.range((from, StreamId(0))..).next()?;
        self.derived.trimmed.range(source..).next().map(|(id, _)| id)
    }
}

impl State {
    pub(crate) fn mark_unchecked(&mut self, range: ObjectRange) {
        if self.version >= V18 && self.unchecked.get(&range).is_none_or(|mark| mark.0 < self.index) {
            self.unchecked.insert(range, Mark(self.index));
        }
    }

    pub(crate) fn mark_all_unchecked(&mut self) {
        Vec::from_iter(self.object_ranges()).into_iter().for_each(|range| self.mark_unchecked(range));
    }

    /// Marks the objects that have remnants of a stream before `start`, or with `None` any.
    pub(crate) fn mark_remnants(&mut self, id: StreamId, start: Option<Position>) {
        let rows = self.remnants.range(rows_of(id));
        let deleted = rows.filter(|(_, row)| start.is_none_or(|start| row.position < start));
        for (key, row) in Vec::from_iter(deleted) {
            self.remnants.remove(&key);
            self.mark_unchecked(row.objects);
        }
    }

    /// Marks the objects in which a replaced checkpoint may lie beside a run of the same stream. Such a checkpoint
    /// is not recorded as a remnant, because deleting the stream drops the run, unless a fork needs it.
    pub(crate) fn mark_objects_of(&mut self, id: StreamId) {
        let Some(stream) = self.stream(id).filter(|stream| stream.checkpoint.is_some()).cloned() else {
            return;
        };
        if stream.runs.len() > self.max_dropped_runs() {
            self.mark_all_unchecked();
        } else {
            stream.runs.scan().for_each(|run| self.mark_unchecked(ObjectRange::of(run.object)));
        }
    }

    pub(crate) fn add_remnant(&mut self, Remnant { stream, object, position }: Remnant) {
        if !self.refers_to(object) {
            return;
        }
        // The stream may have changed since the object was checked.
        if self.peek_stream(stream).is_none_or(|it| it.deleted || position < it.start) {
            return self.mark_unchecked(ObjectRange::of(object));
        }
        let key = (stream, object.session, object.number / OBJECTS_PER_ROW);
        let row = match self.remnants.get(&key) {
            Some(row) => RemnantRow {
                position: row.position.min(position),
                objects: ObjectRange {
                    first: row.objects.first.min(object),
                    last: row.objects.last.max(object.number),
                },
            },
            None => {
                self.prune_remnants_before(key);
                RemnantRow { position, objects: ObjectRange::of(object) }
            }
        };
        self.remnants.insert(key, row);
    }

    fn prune_remnants_before(&mut self, key: RemnantKey) {
        let earlier = self.remnants.range_back(*rows_of(key.0).start()..key).take(PRUNED_ROWS);
        let has_dead_bytes = |it: ObjectRange| self.dead.range(it.keys()).next().is_some();
        let stale = earlier.filter(|(_, row)| !has_dead_bytes(row.objects)).map(|(key, _)| key);
        for key in Vec::from_iter(stale) {
            self.remnants.remove(&key);
        }
    }
}

/// The earliest epoch among the keys of a table. Reads the first row of each node.
fn oldest_epoch<V: Value<ObjectKey>>(objects: &Layer<ObjectKey, V>) -> Option<Epoch> {
    let mut epochs = Vec::new();
    let mut from = Bound::Unbounded;
    while let Some((first, _)) = objects.range((from, Bound::Unbounded)).next() {
        epochs.push(first.session.epoch);
        let last_session = Session { epoch: Epoch(u64::MAX), ..first.session };
        from = Bound::Excluded(ObjectRange::of_session(last_session).last_key());
    }
    epochs.into_iter().min()
}

fn rows_of(id: StreamId) -> RangeInclusive<RemnantKey> {
    let session = |bound| Session { node: NodeId(bound), epoch: Epoch(bound) };
    (id, session(0), 0)..=(id, session(u64::MAX), u64::MAX)
}
