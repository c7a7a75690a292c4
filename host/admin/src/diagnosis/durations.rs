//! Tracks conditions that are normal for a moment and a problem if they last.

use headwater_node_metadata::{NodeId, Session, StreamEpoch, StreamId};
use std::collections::BTreeMap;
use std::time::Duration;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Condition {
    /// The process has not had a session yet.
    Starting,
    /// Its session has ended, and it has no new one.
    Rejoining,
    NoLeader,
    /// The store has newer metadata than this node.
    Behind,
    PolicyInactive,
    /// Changes wait for the archive, which ends at this index.
    Unarchived(u64),
    Unreachable(NodeId),
    /// A transfer from this node is pending.
    Transfer(StreamId, StreamEpoch),
    /// Transfers from this node have failed, or the policy refuses them.
    TransfersBlocked,
    Recovery(Session),
}

/// How long each current condition has lasted.
pub(crate) type Durations = BTreeMap<Condition, Duration>;

/// The monotonic time at which each current condition was first seen.
#[derive(Default)]
pub(crate) struct Onsets(BTreeMap<Condition, Duration>);

impl Onsets {
    /// Replaces the set of current conditions.
    pub(crate) fn update(&mut self, current: Vec<Condition>, now: Duration) -> Durations {
        self.0 = current.into_iter().map(|it| (it, self.0.get(&it).copied().unwrap_or(now))).collect();
        self.0.iter().map(|(condition, onset)| (*condition, now.saturating_sub(*onset))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::Condition::*;
    use super::*;

    #[test]
    fn an_interruption_restarts_the_duration() {
        let mut onsets = Onsets::default();
        let seconds = Duration::from_secs;
        onsets.update(vec![NoLeader, Behind], seconds(10));
        assert_eq!(onsets.update(vec![NoLeader], seconds(11)), [(NoLeader, seconds(1))].into());
        let durations = onsets.update(vec![NoLeader, Behind], seconds(15));
        assert_eq!(durations, [(NoLeader, seconds(5)), (Behind, seconds(0))].into());
    }
}
