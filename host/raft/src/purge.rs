//! Log compaction by entry count and size, since startup reads the whole log. openraft snapshots by count
//! only.
//!
//! Purges entries covered by a snapshot, except the most recent and those that a live member needs.
//! openraft's own rule ignores members: a busy cluster would purge past a snapshot in transit and send
//! snapshots indefinitely.

use crate::core::Core;
use crate::types::{Config, LogId};
use openraft::RaftMetrics;
use openraft::async_runtime::WatchReceiver;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// Entries are retained for a lagging member for at most this many snapshots.
const MAX_LAG_SNAPSHOTS: u64 = 10;

impl crate::Metadata {
    /// The size of this member's latest snapshot, or 0 if it has none.
    #[doc(hidden)]
    pub fn snapshot_bytes(&self) -> u64 {
        self.core.snapshot_len.load(Relaxed)
    }
}

/// Compacts the log until shutdown.
pub(crate) async fn run(core: Arc<Core>) {
    let mut metrics = core.raft.metrics();
    let mut stop = core.stop.subscribe();
    let (mut deleted, mut requested) = (0, 0);
    loop {
        let (covered, applied) = (index(metrics.borrow_watched().snapshot), core.published.applied());
        // The builder holds the lock during disk I/O, which this task must not wait for.
        if let Some(current) = core.snapshots.try_lock() {
            core.snapshot_len.store(current.as_ref().map_or(0, |file| file.len), Relaxed);
        }
        let replay_limit = replay_limit(core.snapshot_len.load(Relaxed)).min(core.settings.snapshot_bytes);
        if core.log.bytes_between(covered.max(requested), applied) > replay_limit {
            requested = applied;
            if let Err(error) = core.raft.trigger().snapshot().await {
                tracing::debug!(%error, "failed to trigger a snapshot for log compaction");
            }
        }
        let upto = purge_point(&metrics.borrow_watched(), &core);
        if upto > deleted {
            if let Err(error) = core.raft.trigger().purge_log(upto).await {
                tracing::debug!(%error, "log compaction stopped");
                return;
            }
            deleted = upto;
        }
        tokio::select! {
            biased;
            _ = stop.wait_for(|stop| *stop) => return,
            changed = metrics.changed() => if changed.is_err() { return },
        }
    }
}

/// The log growth that triggers a snapshot. Keeps replay shorter than loading a large snapshot, and snapshot
/// writes proportional to log writes.
fn replay_limit(snapshot_len: u64) -> u64 {
    (snapshot_len / 4).max(8 << 20)
}

fn index(id: Option<LogId>) -> u64 {
    id.map_or(0, |id| id.index)
}

/// The last index that can be purged.
fn purge_point(metrics: &RaftMetrics<Config>, core: &Core) -> u64 {
    // Only the leader tracks replication, and only it sends entries.
    let members = metrics.replication.iter().flatten().filter(|(member, _)| core.is_reachable(**member));
    let needed = members.map(|(_, has)| index(*has)).min();
    let (covered, settings) = (index(metrics.snapshot), &core.settings);
    let retaining = |entries, bytes| covered.saturating_sub(entries).max(core.log.beyond(covered, bytes));
    limit(
        needed,
        retaining(settings.keep_entries, settings.snapshot_bytes / 4),
        retaining(
            settings.snapshot_every.saturating_mul(MAX_LAG_SNAPSHOTS),
            settings.snapshot_bytes.saturating_mul(MAX_LAG_SNAPSHOTS),
        ),
    )
}

/// `needed` is the lowest index replicated to all reachable members. Entries up to `upto` are purged unless
/// needed, and those up to `overdue` regardless.
fn limit(needed: Option<u64>, upto: u64, overdue: u64) -> u64 {
    needed.map_or(upto, |needed| upto.min(needed.max(overdue)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_are_retained_for_lagging_members_until_overdue() {
        assert_eq!(limit(None, 900, 0), 900);
        assert_eq!(limit(Some(990), 900, 0), 900);
        assert_eq!(limit(Some(300), 900, 0), 300);
        assert_eq!(limit(Some(0), 900, 0), 0);
        assert_eq!(limit(Some(300), 8_900, 4_000), 4_000);
    }
}
