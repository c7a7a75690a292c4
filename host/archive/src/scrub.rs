//! Reads back the objects of an archive and verifies their checksums, a limited number at a time.
//!
//! A position advances only past intact objects, so each call reports a damaged one until it is replaced.

use crate::{Archive, ArchiveError, parts};
use futures_util::stream::{self, StreamExt};
use headwater_node_metadata::snapshot::Verifier;
use headwater_node_store::Store;
use object_store::path::Path;
use std::ops::Range;

const SEGMENT_READ_AHEAD: usize = 32;
const PART_READ_AHEAD: usize = 2;

/// How many objects one round reads.
#[derive(Clone, Copy)]
struct Limits {
    /// Segments that no round has read yet.
    new_segments: usize,
    old_segments: usize,
    parts: usize,
}

/// Where the next round continues.
pub struct Scrub {
    pub(crate) segments: SegmentScrub,
    pub(crate) snapshot: SnapshotScrub,
}

impl Scrub {
    /// Reads everything in one round.
    pub fn complete() -> Scrub {
        Scrub::new(Limits { new_segments: usize::MAX, old_segments: usize::MAX, parts: usize::MAX })
    }

    /// Reads a share in each round. While the archive does not change, that is at most 8 objects of a bucket.
    pub fn gradual(store: &Store) -> Scrub {
        // An archive is pruned at about this length.
        const SEGMENTS: usize = 512;
        let is_billed = !store.default_wal_interval().is_zero();
        let old_segments = if is_billed { 7 } else { SEGMENTS };
        Scrub::new(Limits { new_segments: SEGMENTS, old_segments, parts: 1 })
    }

    fn new(limits: Limits) -> Scrub {
        Scrub {
            segments: SegmentScrub { limits, first_new: 0, next_old: 0 },
            snapshot: SnapshotScrub { limits, next: None },
        }
    }
}

pub(crate) struct SegmentScrub {
    limits: Limits,
    first_new: u64,
    next_old: u64,
}

impl SegmentScrub {
    /// Reads the next of the `needed` segments.
    pub(crate) async fn advance(
        &mut self,
        archive: &Archive,
        needed: Range<u64>,
    ) -> Result<(), ArchiveError> {
        let first_new = self.first_new.min(needed.end).max(needed.start);
        let next_old = self.next_old.clamp(needed.start, first_new);
        let old = (next_old..first_new).chain(needed.start..next_old).take(self.limits.old_segments);
        let new = (first_new..needed.end).take(self.limits.new_segments);
        let read = |number| async move { archive.require_segment(number).await.map(|_| number) };
        let mut reads = stream::iter(old.chain(new)).map(read).buffered(SEGMENT_READ_AHEAD).boxed();
        while let Some(number) = reads.next().await.transpose()? {
            if number < first_new {
                self.next_old = number + 1;
            } else {
                self.first_new = number + 1;
            }
        }
        Ok(())
    }
}

pub(crate) struct SnapshotScrub {
    limits: Limits,
    /// A part, and the verifier after the parts before it.
    next: Option<(Path, Verifier)>,
}

impl SnapshotScrub {
    /// Reads the next of a snapshot's parts.
    pub(crate) async fn advance(&mut self, store: &Store, keys: &[Path]) -> Result<(), ArchiveError> {
        let (mut at, mut verifier) = self.position(keys).unwrap_or_default();
        let due = Vec::from_iter(keys[at..].iter().take(self.limits.parts).cloned());
        let mut reads =
            stream::iter(due).map(|key| parts::fetch(store, key)).buffered(PART_READ_AHEAD).boxed();
        while let Some(contents) = reads.next().await.transpose()? {
            verifier = parts::verify(store, &keys[at], contents, verifier, at + 1 == keys.len()).await?;
            at += 1;
            self.next = keys.get(at).map(|key| (key.clone(), verifier));
        }
        Ok(())
    }

    /// `None` after the last part, and for another snapshot.
    fn position(&self, keys: &[Path]) -> Option<(usize, Verifier)> {
        let (next, verifier) = self.next.as_ref()?;
        Some((keys.iter().position(|key| key == next)?, *verifier))
    }
}
