//! Digests of recent log indexes, so that members with different applied indexes can compare at a common one.

use headwater_node_metadata::{Digests, State};
use parking_lot::Mutex;
use std::collections::VecDeque;

/// Number of indexes retained; more than a snapshot lags behind the state.
const CAPACITY: usize = 8_192;

/// Digests by index, in order.
#[derive(Default)]
pub(crate) struct Recent(Mutex<VecDeque<(u64, Digests)>>);

impl Recent {
    /// Records the state's digests, replacing any at the same or a later index.
    pub(super) fn record(&self, state: &State) {
        let mut history = self.0.lock();
        while history.back().is_some_and(|(index, _)| *index >= state.index()) {
            history.pop_back();
        }
        if history.len() == CAPACITY {
            history.pop_front();
        }
        history.push_back((state.index(), state.digests()));
    }

    /// Clears the history when the state is replaced.
    pub(super) fn clear(&self) {
        self.0.lock().clear();
    }

    /// The digests immediately after an entry, unless it is too old or not yet applied.
    pub(crate) fn at(&self, index: u64) -> Option<Digests> {
        let history = self.0.lock();
        let place = history.binary_search_by_key(&index, |(index, _)| *index).ok()?;
        history.get(place).map(|(_, digests)| *digests)
    }

    /// The last entry and the digests after it.
    pub(crate) fn newest(&self) -> Option<(u64, Digests)> {
        self.0.lock().back().copied()
    }
}
