//! Takes batches from an index of streams that are due to expire or to be trimmed, and passes over those on hold.
//!
//! A held stream stays in its index, so that it is still due after the release. There may be millions. So a pass
//! reads each one's name only once, and is spread over several batches.

use headwater_node_metadata::{Digest, StreamId, View};
use std::collections::BTreeSet;

/// The held streams that one batch may find, each of which costs the read of a row.
const MAX_FOUND: usize = 5_000;
/// The held streams that one batch may pass over.
const MAX_SKIPPED: usize = 100_000;

/// When a stream is due, and its id.
type Key = (u64, StreamId);

/// The progress through one index.
#[derive(Default)]
pub(super) struct DueScan {
    /// Where the next batch continues.
    cursor: Option<Key>,
    /// The streams that were found to be held.
    held: BTreeSet<StreamId>,
    /// The holds under which they were.
    holds_version: Option<Digest>,
}

impl DueScan {
    /// Up to `size` streams that are not held. `due_after` lists the index after a key. Blocks.
    pub(super) fn next_batch<I: Iterator<Item = Key>>(
        &mut self,
        view: &View,
        size: usize,
        due_after: impl FnOnce(Option<Key>) -> I,
    ) -> Vec<StreamId> {
        let holds_version = Some(view.holds_version());
        if self.holds_version != holds_version {
            *self = DueScan { holds_version, ..DueScan::default() };
        }

        let known = self.held.len();
        let mut batch = Vec::new();
        let mut skipped = 0;
        for (at, id) in due_after(self.cursor.take()) {
            if self.held.contains(&id) || is_held(view, id) {
                self.held.insert(id);
                skipped += 1;
            } else {
                batch.push(id);
            }

            if batch.len() == size || skipped == MAX_SKIPPED || self.held.len() - known == MAX_FOUND {
                // Without held streams, a batch clears the start of the index.
                if !self.held.is_empty() {
                    self.cursor = Some((at, id));
                }
                break;
            }
        }
        batch
    }
}

fn is_held(view: &View, id: StreamId) -> bool {
    view.peek_stream(id).is_some_and(|stream| view.hold_of(&stream.name).is_some())
}
