//! Log compaction by entry count and size, since startup reads the whole log. openraft snapshots by count
//! only.
//!
//! Purges entries covered by a snapshot, except the most recent and those that a live member or the archive needs.
//! openraft's own rule ignores members: a busy cluster would purge past a snapshot in transit and send
//! snapshots indefinitely.

use crate::core::Core;
use crate::state_machine::snapshot::{Snapshot, Source};
use crate::types::{Config, LogId};
use headwater_node_metadata::version::V15;
use openraft::RaftMetrics;
use openraft::async_runtime::WatchReceiver;
use std::sync::Arc;

/// Entries are retained for a lagging member for at most this many snapshots, unless the snapshot is large.
const MAX_LAG_SNAPSHOTS: u64 = 10;
const LARGE_SNAPSHOT_BYTES: u64 = 64 << 20;

/// Compacts the log until shutdown.
pub(crate) async fn run(core: Arc<Core>) {
    let mut archived = core.archive.watch_archived();
    let mut metrics = core.raft.metrics();
    let mut stop = core.stop.subscribe();
    let mut deleted = 0;
    let mut requested = 0;

    loop {
        let covered = index(metrics.borrow_watched().snapshot);
        let applied = core.published.applied();
        let replay_limit = replay_limit(core.snapshots.current()).min(core.settings.snapshot_bytes);
        if core.log.bytes_between(covered.max(requested), applied) > replay_limit {
            requested = applied;
            if let Err(error) = core.raft.trigger().snapshot().await {
                tracing::debug!(%error, "failed to trigger a snapshot for log compaction");
            }
        }

        let mut upto = purge_point(&metrics.borrow_watched(), &core);
        let is_held =
            core.settings.has_archive && upto > *archived.borrow_and_update() && keeps_unarchived(&core);
        if is_held {
            // The limit keeps a long outage of the store from filling the disk.
            let overdue = core.log.beyond(covered, core.settings.snapshot_bytes);
            upto = limit(Some(*archived.borrow()), upto, overdue);
        }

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
            _ = archived.changed(), if is_held => {}
        }
    }
}

/// Whether the log must reach back to the archive, so that the two can replace a damaged engine. A follower does not
/// learn how far the archive is, and can fetch the leader's state instead.
fn keeps_unarchived(core: &Core) -> bool {
    core.published.view().version() >= V15 && core.leader().is_none_or(|leader| leader == core.me.member)
}

/// The log growth that triggers a snapshot. Where a snapshot rewrites everything, this keeps its writes proportional
/// to those of the log.
fn replay_limit(snapshot: Option<Snapshot>) -> u64 {
    let rewritten = snapshot.filter(|it| matches!(it.source, Source::File(_))).map_or(0, |it| it.len);
    (rewritten / 4).max(8 << 20)
}

fn index(id: Option<LogId>) -> u64 {
    id.map_or(0, |id| id.index)
}

/// The last index that can be purged.
fn purge_point(metrics: &RaftMetrics<Config>, core: &Core) -> u64 {
    // Only the leader tracks replication, and only it sends entries.
    let members = metrics.replication.iter().flatten().filter(|(member, _)| core.is_reachable(**member));
    let needed = members.map(|(_, has)| index(*has)).min();
    let covered = index(metrics.snapshot);
    let settings = &core.settings;
    let retaining = |entries, bytes| covered.saturating_sub(entries).max(core.log.beyond(covered, bytes));
    let overdue = retaining(
        settings.snapshot_every.saturating_mul(MAX_LAG_SNAPSHOTS),
        settings.snapshot_bytes.saturating_mul(MAX_LAG_SNAPSHOTS),
    );
    // A large snapshot takes long to install. Until the log is as large, it is also the cheaper one to send.
    let large = core.snapshots.current().map(|it| it.len).filter(|len| *len > LARGE_SNAPSHOT_BYTES);
    let overdue = large.map_or(overdue, |len| overdue.min(core.log.beyond(covered, len)));
    limit(needed, retaining(settings.keep_entries, settings.snapshot_bytes / 4), overdue)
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
