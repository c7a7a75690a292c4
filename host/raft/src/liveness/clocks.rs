//! Clock skew estimation on the leader. Pure.
//!
//! The true time is bounded by two of the nodes' wall clocks. The bounds coincide when every node has
//! reported.

use headwater_node_metadata::Session;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Skew up to this value is treated as network delay and ignored.
const SKEW_TOLERANCE_MS: u64 = 2_000;

/// How far a wall clock is ahead of cluster time, in milliseconds. Negative if it is behind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ClockSkew {
    /// Relative to the lower bound.
    pub of_earliest_ms: i64,
    /// Relative to the upper bound.
    pub of_latest_ms: i64,
    /// Number of clocks compared. More samples make a better estimate.
    pub samples: usize,
}

/// Each session's latest wall clock offset from the leader's boot clock. The boot clock cannot be set, so the
/// leader's wall clock is just another sample, even if it jumps.
#[derive(Default)]
pub(crate) struct Clocks(BTreeMap<Session, i64>);

impl Clocks {
    /// Records a session's wall clock against the leader's boot clock, `now_ms`.
    pub(crate) fn record(&mut self, session: Session, wall_ms: u64, now_ms: u64) {
        let ahead = i128::from(wall_ms) - i128::from(now_ms);
        self.0.insert(session, i64::try_from(ahead).unwrap_or(if ahead < 0 { i64::MIN } else { i64::MAX }));
    }

    /// Retains only these sessions.
    pub(crate) fn retain(&mut self, registered: &BTreeSet<Session>) {
        self.0.retain(|session, _| registered.contains(session));
    }

    /// A session's skew, once a majority of `nodes` has reported. Assumes that at most half of the clocks are
    /// wrong.
    pub(crate) fn ahead(&self, session: Session, nodes: usize) -> Option<ClockSkew> {
        let samples = self.0.len();
        let wrong = nodes / 2;
        let own = *self.0.get(&session).filter(|_| samples > wrong)?;
        let mut all: Vec<i64> = self.0.values().copied().collect();
        all.sort_unstable();
        // Any `wrong + 1` samples from either end include a correct one. With all samples this is the median.
        let earliest = all.get(samples - 1 - wrong)?;
        let latest = all.get(wrong)?;
        let ahead_of = |time: &i64| {
            let ahead = own.saturating_sub(*time);
            if ahead.unsigned_abs() <= SKEW_TOLERANCE_MS { 0 } else { ahead }
        };
        let of_earliest_ms = ahead_of(earliest);
        let of_latest_ms = ahead_of(latest);
        Some(ClockSkew { of_earliest_ms, of_latest_ms, samples })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use headwater_node_metadata::{Epoch, NodeId};

    const HOUR: i64 = 3_600_000;

    /// Bounds of cluster time relative to node 1's correct clock, given the offsets of the other clocks.
    fn between(others: &[i64], nodes: usize) -> Option<(i64, i64)> {
        let session = |node| Session { node: NodeId(node), epoch: Epoch(1) };
        let mut clocks = Clocks::default();
        clocks.record(session(1), 1000 + HOUR as u64, 1000);
        for (node, off) in (2..).zip(others) {
            clocks.record(session(node), (1000 + HOUR + off) as u64, 1000);
        }
        let ahead = clocks.ahead(session(1), nodes)?;
        assert_eq!(ahead.samples, others.len() + 1);
        Some((-ahead.of_earliest_ms, -ahead.of_latest_ms))
    }

    #[test]
    fn time_bounds_include_a_correct_clock() {
        assert_eq!((between(&[], 1), between(&[], 2), between(&[], 3)), (Some((0, 0)), None, None));
        for off in [HOUR, -HOUR] {
            let either = Some((off.min(0), off.max(0)));
            assert_eq!(between(&[off], 2), either, "the wrong clock cannot be identified");
            assert_eq!(between(&[off], 3), either, "two of three clocks are not enough");
            assert_eq!(between(&[off, 100], 3), Some((0, 0)), "uses the median and ignores small skew");
            assert_eq!(between(&[off, 0], 4), either);
            assert_eq!(between(&[off, 0, 0], 4), Some((0, 0)));
            assert_eq!(between(&[off, off, 0, 0], 5), Some((0, 0)));
        }
        assert_eq!(between(&[HOUR, -HOUR], 3), Some((0, 0)));
    }

    /// The clock that jumps may be the leader's.
    #[test]
    fn only_latest_samples_of_registered_sessions_count() {
        let session = |node| Session { node: NodeId(node), epoch: Epoch(1) };
        let mut clocks = Clocks::default();
        clocks.record(session(1), 0, 1000);
        clocks.record(session(2), 1000, 1000);
        clocks.record(session(1), 5000, 5000);
        assert_eq!(
            clocks.ahead(session(2), 2),
            Some(ClockSkew { of_earliest_ms: 0, of_latest_ms: 0, samples: 2 })
        );
        clocks.retain(&BTreeSet::from([session(2)]));
        assert_eq!((clocks.ahead(session(1), 1), clocks.ahead(session(2), 2)), (None, None));
    }
}
