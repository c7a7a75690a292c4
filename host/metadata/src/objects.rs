//! Which data objects the streams reference, and how much of each is still needed.

use crate::command::Piece;
use crate::digest::{Sum, hash};
use crate::model::{ObjectKey, Session, Stream};
use crate::state::State;
use crate::storage::layer::Unhashed;
use crate::version::V20;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::{Bound, RangeInclusive};
use std::sync::Arc;

/// An object is sparse when at most one in this many bytes is live.
const SPARSE_RATIO: u64 = 4;

/// The references from streams to one object.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct References {
    /// Runs and checkpoints.
    pub count: u32,
    /// Their total size.
    pub bytes: u64,
}

impl References {
    pub(crate) fn add(&mut self, bytes: u64) {
        self.count += 1;
        self.bytes = self.bytes.saturating_add(bytes);
    }
}

/// The objects of one session from `first` up to and including the number `last`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ObjectRange {
    /// The first object.
    pub first: ObjectKey,
    /// The number of the last object.
    pub last: u64,
}

impl ObjectRange {
    /// A single object.
    pub fn of(object: ObjectKey) -> ObjectRange {
        ObjectRange { first: object, last: object.number }
    }

    /// All objects of a session.
    pub(crate) fn of_session(session: Session) -> ObjectRange {
        ObjectRange { first: ObjectKey { session, number: 0 }, last: u64::MAX }
    }

    /// The last object.
    pub(crate) fn last_key(self) -> ObjectKey {
        ObjectKey { number: self.last, ..self.first }
    }

    pub(crate) fn keys(self) -> RangeInclusive<ObjectKey> {
        self.first..=self.last_key()
    }
}

impl State {
    /// Adds a reference.
    pub(crate) fn link(&mut self, piece: Piece) {
        let old = self.derived.references.get(&piece.object());
        let mut new = old.unwrap_or_default();
        new.0.add(piece.bytes());
        self.derived.references.replace(piece.object(), old.as_ref(), Some(new));
        if old.is_none() {
            self.derived.referenced.add(self.hash_referenced(piece.object()));
            // A new object can have runs that were rejected.
            self.mark_unchecked(ObjectRange::of(piece.object()));
        }
        if self.derived.sparse.contains(&piece.object()) {
            self.index_sparse(piece.object());
        }
    }

    fn hash_referenced(&self, object: ObjectKey) -> Sum {
        if self.version >= V20 { hash("referenced", &object) } else { Sum::default() }
    }

    /// The sum over the referenced objects, computed from scratch.
    pub(crate) fn sum_referenced(&self) -> Sum {
        let mut sum = Sum::default();
        for object in self.derived.references.keys() {
            sum.add(self.hash_referenced(object));
        }
        sum
    }

    pub(crate) fn set_dead_bytes(&mut self, object: ObjectKey, bytes: u64) {
        self.dead.insert(object, bytes);
        self.index_sparse(object);
    }

    fn index_sparse(&mut self, object: ObjectKey) {
        let was_sparse = self.derived.sparse.contains(&object);
        let is_sparse = self.is_sparse(object, SPARSE_RATIO);
        self.derived.sparse.update(object, was_sparse, is_sparse);
    }

    fn is_sparse(&self, object: ObjectKey, times: u64) -> bool {
        let References { count, bytes } = self.references(object);
        count > 0
            && self
                .dead
                .get(&object)
                .is_some_and(|dead| bytes.saturating_mul(times) <= bytes.saturating_add(dead))
    }

    /// Removes references. Objects that become unreferenced are queued for deletion.
    pub(crate) fn unlink(&mut self, pieces: impl IntoIterator<Item = Piece>) {
        // A compaction removes thousands of references to each object.
        let mut by_object = BTreeMap::<ObjectKey, References>::new();
        for piece in pieces {
            by_object.entry(piece.object()).or_default().add(piece.bytes());
        }

        for (object, removed) in by_object {
            match self.derived.references.get(&object) {
                Some(old @ Unhashed(References { count, bytes })) if count > removed.count => {
                    let left = References {
                        count: count - removed.count,
                        bytes: bytes.saturating_sub(removed.bytes),
                    };
                    self.derived.references.replace(object, Some(&old), Some(Unhashed(left)));
                    self.set_dead_bytes(object, self.dead_bytes(object).saturating_add(removed.bytes));
                    self.mark_unchecked(ObjectRange::of(object));
                }
                last => {
                    // Other streams may still need an object whose row is lost.
                    if last.is_none_or(|it| it.0.count < removed.count) {
                        self.report_damage("references to an object are missing");
                    }
                    if self.derived.references.remove(&object).is_some() {
                        self.derived.referenced.sub(self.hash_referenced(object));
                    }
                    self.dead.remove(&object);
                    self.unchecked.remove(&ObjectRange::of(object));
                    self.index_sparse(object);
                    self.unlinked.insert(object, ());
                }
            }
        }
    }

    /// Unreferenced objects that are awaiting deletion from the store.
    pub fn unlinked(&self) -> impl Iterator<Item = ObjectKey> {
        self.unlinked.keys()
    }

    /// Objects in which at most one byte in `times` is live, each with its number of dead bytes. Visits every
    /// object that has any.
    pub fn sparse(&self, times: u64) -> impl Iterator<Item = (ObjectKey, u64)> {
        self.dead.iter().filter(move |it| self.is_sparse(it.0, times))
    }

    /// The runs and checkpoints in the selected objects, including those of deleted streams that are kept for
    /// their forks. Scans every run.
    pub fn pieces_in(
        &self,
        wanted: impl Fn(ObjectKey) -> bool,
    ) -> impl Iterator<Item = (&Arc<Stream>, Piece)> {
        self.streams.scan().flat_map(move |stream| {
            // Most streams have no pieces in these objects.
            self.pieces_of(&stream)
                .filter(|piece| wanted(piece.object()))
                .filter_map(|piece| Some((self.stream(stream.id)?, piece)))
                .collect::<Vec<_>>()
        })
    }

    pub(crate) fn pieces_of<'a>(&self, stream: &'a Stream) -> impl Iterator<Item = Piece> + use<'a> {
        stream.runs.scan().map(Piece::Run).chain(self.checkpoints(stream).into_iter().map(Piece::Checkpoint))
    }

    /// Whether a stream's run or checkpoint is in this object. Streams that are deleted and kept for their
    /// forks count.
    pub fn refers_to(&self, object: ObjectKey) -> bool {
        self.derived.references.contains(&object)
    }

    /// Whether the state tracks this object: it is referenced by a stream or awaiting deletion.
    pub fn accounts_for(&self, object: ObjectKey) -> bool {
        self.refers_to(object) || self.unlinked.contains(&object)
    }
}

impl State {
    /// The number of referenced objects.
    pub fn object_count(&self) -> u64 {
        self.derived.references.len()
    }

    /// The references to an object.
    pub fn references(&self, object: ObjectKey) -> References {
        self.derived.references.get(&object).unwrap_or_default().0
    }

    /// The bytes of a referenced object that are known not to be needed.
    pub fn dead_bytes(&self, object: ObjectKey) -> u64 {
        self.dead.get(&object).unwrap_or_default()
    }

    /// The approximate size of a referenced object, including its dead bytes.
    pub fn object_bytes(&self, object: ObjectKey) -> u64 {
        self.references(object).bytes.saturating_add(self.dead_bytes(object))
    }

    /// Objects in which at most a quarter of the bytes is live.
    pub fn sparse_objects(&self) -> impl Iterator<Item = ObjectKey> {
        self.derived.sparse.keys()
    }

    /// The piece that a stream has at the location of `stored`, which is from an object's index.
    pub fn live_piece(&self, stream: &Stream, stored: Piece) -> Option<Piece> {
        match stored {
            Piece::Run(stored) => {
                let run = stream.runs.after(stored.start).next()?;
                ((run.object, run.offset) == (stored.object, stored.offset)).then_some(Piece::Run(run))
            }
            Piece::Checkpoint(stored) => {
                self.checkpoints(stream).contains(&stored).then_some(Piece::Checkpoint(stored))
            }
        }
    }

    /// The referenced objects in a range that come after `after`.
    pub fn objects_in(
        &self,
        range: ObjectRange,
        after: Option<ObjectKey>,
    ) -> impl Iterator<Item = ObjectKey> {
        let from =
            after.filter(|after| *after >= range.first).map_or(Bound::Included(range.first), Bound::Excluded);
        self.derived.references.range((from, Bound::Included(range.last_key()))).map(|(object, _)| object)
    }

    /// The last referenced object of a session.
    pub fn last_object(&self, session: Session) -> Option<ObjectKey> {
        self.derived
            .references
            .range_back(ObjectRange::of_session(session).keys())
            .next()
            .map(|(object, _)| object)
    }

    /// For each session, the range of its referenced objects.
    pub fn object_ranges(&self) -> impl Iterator<Item = ObjectRange> {
        let mut from = Bound::Unbounded;
        std::iter::from_fn(move || {
            let (first, _) = self.derived.references.range((from, Bound::Unbounded)).next()?;
            let last = self.last_object(first.session)?;
            from = Bound::Excluded(last);
            Some(ObjectRange { first, last: last.number })
        })
    }

    /// The newest object of each node that a stream refers to.
    pub fn newest_objects(&self) -> impl Iterator<Item = ObjectKey> {
        // The ranges are ordered, so the last one of a node wins.
        let by_node = self.object_ranges().map(|range| (range.first.session.node, range.last_key()));
        by_node.collect::<BTreeMap<_, _>>().into_values()
    }
}
