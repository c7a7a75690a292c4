//! Background work that reclaims space in the store and the metadata.

mod compact;
mod deleted;
mod due;
pub mod erase;
mod live;
pub(crate) mod orphans;
pub(crate) mod planner;
pub mod relocate;
mod rewrite;
pub(crate) mod surplus;
mod sweep;
mod tiers;
mod trim;

use crate::Inner;
use due::DueScan;
use parking_lot::Mutex;
use std::sync::Arc;
use trim::TrimPass;

/// Runs the jobs of this module for one session. It uses the session's streams, which cannot call it in turn.
pub(crate) struct Maintenance {
    inner: Arc<Inner>,
    /// Held for each batch of compaction or relocation, because they share a memory budget.
    rewrite_lock: tokio::sync::Mutex<()>,
    /// Held during a collection of orphans, so that another one does not mistake the emptied set for success.
    orphan_lock: tokio::sync::Mutex<()>,
    trim_pass: Mutex<TrimPass>,
    expired: Mutex<DueScan>,
}

impl Maintenance {
    pub(crate) fn new(inner: Arc<Inner>) -> Maintenance {
        Maintenance {
            inner,
            rewrite_lock: Default::default(),
            orphan_lock: Default::default(),
            trim_pass: Mutex::default(),
            expired: Mutex::default(),
        }
    }

    /// Whether a batch of compaction or relocation is running.
    #[cfg(test)]
    pub(crate) fn is_rewriting(&self) -> bool {
        self.rewrite_lock.try_lock().is_err()
    }
}
