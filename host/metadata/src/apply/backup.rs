//! Turns a copy of a cluster's state into a backup, and a backup into the state of a new cluster.
//!
//! Both run offline and never through the log.

use super::sessions;
use crate::command::StreamRun;
use crate::digest::Table;
use crate::model::*;
use crate::state::State;

/// More ids than the source of a backup can be expected to use afterwards.
const MIN_ID_GAP: u64 = 1 << 40;

#[doc(hidden)]
impl State {
    /// Commits `tails` and removes all sessions, so that the state depends on no WAL. Each run must start at
    /// the end of its stream.
    pub fn detach(&mut self, tails: &[StreamRun], now_ms: u64) {
        tails.iter().for_each(|tail| self.add_run(tail));
        // A backup copies only the objects of existing streams.
        for id in Vec::from_iter(self.discarded.map().keys().copied()) {
            self.drop_discarded(id, usize::MAX);
        }
        for session in Vec::from_iter(self.live.map().keys().copied()) {
            // Evicting a registered session cannot fail.
            let _ = sessions::evict(self, self.index, session, RetiredBy::Evicted);
        }
        for (session, streams) in self.derived.open.clone() {
            for id in streams {
                self.change_stream(id, |stream| {
                    stream.ownership = Ownership::Closed(session.node);
                    stream.transfer = None;
                    stream.touched_ms = stream.touched_ms.max(now_ms);
                });
            }
        }
        for id in Vec::from_iter(self.subscriptions.map().keys().copied()) {
            self.change_subscription(id, &[], |subscription| subscription.wake = None);
        }
        self.retired = Table::new();
        self.wal_stores = Table::new();
        self.wal_servers = Table::new();
        self.lease_bounds = Table::new();
        self.health = Table::new();
        self.derived.unrecovered.clear();
        self.unlinked = Table::new();
        // The destination of a backup is not erased.
        self.erasure.last = None;
        self.clear_pins();
    }

    /// Invalidates the offsets and worker tokens that the source issued after this state. Earlier offsets stay
    /// valid. `random` separates clusters that are restored from backups of the same source.
    pub fn branch(&mut self, random: u64) {
        let gap = MIN_ID_GAP + random % MIN_ID_GAP;
        self.next_stream.0 += gap;
        self.next_subscription.0 += gap;
        let appendable = self.streams.scan().filter(|stream| !stream.eof && !stream.deleted);
        for id in Vec::from_iter(appendable.map(|stream| stream.id)) {
            self.start_lineage(id);
            // Workers may have acknowledged records that were only in a lost WAL.
            self.rewind_followers(id);
        }
        for id in Vec::from_iter(self.subscriptions.map().keys().copied()) {
            self.change_subscription(id, &[], |subscription| subscription.generation += gap);
        }
    }
}
