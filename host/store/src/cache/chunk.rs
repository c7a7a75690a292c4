//! Divides a read into range requests. Pure.

use crate::object::format::{BLOCK_SIZE, BODY_OFFSET};
use headwater_node_metadata::{ObjectKey, Run};
use std::ops::Range;

/// The unread part of a run.
pub(super) struct Extent {
    pub run: Run,
    /// Body offsets in the run's object.
    pub wanted: Range<u64>,
}

/// A range of an object's body that is fetched, verified and cached as a unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Chunk {
    pub object: ObjectKey,
    pub start: u64,
    pub end: u64,
    /// Set if the chunk is a whole run. Otherwise it consists of blocks, whose checksums are in the index.
    pub crc: Option<u32>,
}

impl Extent {
    /// The next chunk, of about `size` bytes at most. Boundaries are multiples of `alignment`, so that readers
    /// at nearby positions share chunks. Both must be multiples of `BLOCK_SIZE`.
    pub(crate) fn next_chunk(&self, size: u64, alignment: u64) -> Chunk {
        let Extent { run, wanted } = self;
        let object = run.object;
        let alignment = alignment.min(size);
        let start = run.offset - BODY_OFFSET;
        let end = start + run.bytes();
        if run.bytes() <= alignment {
            return Chunk { object, start, end, crc: Some(run.crc) };
        }
        let start = (wanted.start / alignment * alignment).max(start / BLOCK_SIZE * BLOCK_SIZE);
        let end = wanted.end.next_multiple_of(alignment).min(end.next_multiple_of(BLOCK_SIZE));
        Chunk { object, start, end: end.min((wanted.start + 1).next_multiple_of(size)), crc: None }
    }
}

impl Chunk {
    pub(crate) fn len(&self) -> u64 {
        self.end - self.start
    }
}
