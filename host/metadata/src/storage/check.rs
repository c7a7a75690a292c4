//! Checks the rows of a state against the totals in its head.
//!
//! A disk that loses a write leaves a page with old contents and a valid checksum. The running digests do not show that.

use super::head::catch_failure;
use super::layer::Tally;
use crate::command::Piece;
use crate::contents::RunTotals;
use crate::digest::EntryHash;
use crate::model::{ObjectKey, StreamId};
use crate::objects::References;
use crate::runs::Runs;
use crate::snapshot::DecodeError;
use crate::state::State;
use crate::version::V20;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::atomic::Ordering::Relaxed;

/// Up to this many streams and runs, a check of all rows is cheap enough for each batch of deletions.
const MAX_SMALL_STATE: u64 = if cfg!(test) { 10 } else { 100_000 };

/// Sums that do not depend on the order of their terms, so that an index can be compared with what it indexes.
#[derive(Default, PartialEq)]
struct Fingerprint {
    names: u64,
    references: u64,
}

impl Fingerprint {
    fn add_name(&mut self, name: &str, id: StreamId) {
        self.names = self.names.wrapping_add(hash((name, id)));
    }

    fn add_references(&mut self, object: ObjectKey, References { count, bytes }: References) {
        let terms = [hash((object, 0)).wrapping_mul(count.into()), hash((object, 1)).wrapping_mul(bytes)];
        self.references = terms.into_iter().fold(self.references, u64::wrapping_add);
    }

    fn add_piece(&mut self, piece: Piece) {
        self.add_references(piece.object(), References { count: 1, bytes: piece.bytes() });
    }
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

impl State {
    /// Stops as a failed read does, unless all rows are intact. Call it before this state replaces another copy. Blocks.
    pub fn verify_rows(&self) {
        if self.storage.base.is_some()
            && let Err(error) = self.check_rows()
        {
            self.report_damage(&format!("rows are missing or outdated ({error})"));
        }
    }

    /// Stops as a failed read does if references to objects are missing. Call it before deleting an object that this
    /// state does not [account for](State::accounts_for). Blocks.
    pub fn verify_references(&self) {
        let is_small = self.streams.tally().len + self.derived.runs.count <= MAX_SMALL_STATE;
        // The upgrade computes the sum from the rows, which may be outdated already. A view from before has no sum.
        let has_reliable_sum = self.version >= V20 && self.storage.is_sum_confirmed.load(Relaxed);
        if is_small || !has_reliable_sum {
            self.verify_rows();
        } else if self.sum_referenced() != self.derived.referenced
            || self.unlinked.recount() != self.unlinked.tally()
        {
            self.report_damage("references to objects are missing or outdated");
        }
    }

    /// Does not return, unless the whole state is in memory.
    pub(crate) fn report_damage(&self, cause: &str) {
        if let Some(base) = &self.storage.base {
            base.fail(cause);
        }
    }

    /// Recomputes the digests, and the indexes of names and of references. Garbage collection relies on the latter.
    pub(crate) fn check_rows(&self) -> Result<(), DecodeError> {
        catch_failure(|| {
            let mut streams = Tally::default();
            let mut runs = RunTotals::default();
            let mut expected = Fingerprint::default();
            let mut add_runs = |id: StreamId, all: &Runs, expected: &mut Fingerprint| {
                for run in all.scan() {
                    runs.add(id, &run);
                    expected.add_piece(Piece::Run(run));
                }
            };
            for stream in self.streams.scan() {
                streams.add(stream.hash_entry(&stream.id));
                expected.add_name(&stream.name, stream.id);
                add_runs(stream.id, &stream.runs, &mut expected);
                stream.checkpoint.into_iter().for_each(|it| expected.add_piece(Piece::Checkpoint(it)));
            }
            self.discarded.map().iter().for_each(|(id, all)| add_runs(*id, all, &mut expected));
            for (_, earlier) in self.earlier_checkpoints.iter() {
                earlier.iter().for_each(|it| expected.add_piece(Piece::Checkpoint(*it)));
            }
            let mut indexed = Fingerprint::default();
            self.derived.names.stored.iter().for_each(|(name, id)| indexed.add_name(&name, id.0));
            self.derived.references.iter().for_each(|(object, it)| indexed.add_references(object, it.0));

            let is_intact = (streams, runs) == (self.streams.tally(), self.derived.runs)
                && indexed == expected
                && self.sum_referenced() == self.derived.referenced
                && self.recount_layers() == self.layer_tallies()
                && self.subscriptions().all(|it| it.cursors.table.recount() == it.cursors.table.tally())
                && self.derived.following.unread.values().all(|unread| unread.recount() == unread.tally());
            if !is_intact {
                return Err(DecodeError::Digests);
            }
            if self.version >= V20 {
                self.storage.is_sum_confirmed.store(true, Relaxed);
            }
            Ok(())
        })
    }
}
