//! Nodes that are set aside, and the lease bounds that allow a fast failover. See `docs/design/liveness.md`.

use crate::digest::{EntryHash, Sums, hash};
use crate::model::{NodeId, Session};
use crate::state::State;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::time::Duration;

const DOUBTFUL_PERIOD: Duration = Duration::from_secs(5);
const UNFIT_PERIOD: Duration = Duration::from_secs(15);
const MAX_DOUBLINGS: u32 = 6;

/// How far a node is trusted with streams.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Grade {
    /// It is not set aside.
    #[default]
    Healthy,
    /// It gets no new streams.
    Doubtful,
    /// It also hands its streams over.
    Unfit,
}

/// Why a node is set aside.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Evidence {
    /// Requests between it and another node fail, in at least one direction.
    BrokenLink {
        /// The other node.
        peer: NodeId,
    },
    /// Several nodes cannot reach it.
    Unreachable,
    /// Its store writes take much longer than those of other nodes.
    SlowStore {
        /// The duration of a small write.
        latency_ms: u64,
        /// The median of the other nodes.
        others_ms: u64,
    },
    /// Its store writes fail, while those of other nodes succeed.
    FailingStore,
    /// It applies the metadata log long after the other nodes.
    LaggingLog,
    /// Its process has crashed several times in a row. From cluster version 18.
    Crashing {
        /// How long the last process ran.
        uptime_ms: u64,
    },
    /// A write to its data directory does not complete. From cluster version 18.
    StalledDisk,
}

impl Evidence {
    /// A stable name for JSON and metric labels.
    pub fn code(self) -> &'static str {
        match self {
            Evidence::BrokenLink { .. } => "broken_link",
            Evidence::Unreachable => "unreachable",
            Evidence::SlowStore { .. } => "slow_store",
            Evidence::FailingStore => "failing_store",
            Evidence::LaggingLog => "lagging_log",
            Evidence::Crashing { .. } => "crashing",
            Evidence::StalledDisk => "stalled_disk",
        }
    }

    /// Whether it concerns the node's access to the store.
    pub fn is_about_store(self) -> bool {
        matches!(self, Evidence::SlowStore { .. } | Evidence::FailingStore)
    }
}

impl fmt::Display for Evidence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Evidence::BrokenLink { peer } => write!(f, "its link to node {peer} is broken"),
            Evidence::Unreachable => f.write_str("other nodes cannot reach it reliably"),
            Evidence::SlowStore { latency_ms, others_ms } => {
                write!(f, "its store writes take {latency_ms} ms, and those of other nodes {others_ms} ms")
            }
            Evidence::FailingStore => f.write_str("its store writes fail, and those of other nodes succeed"),
            Evidence::LaggingLog => f.write_str("it lags behind the metadata log"),
            Evidence::Crashing { .. } => f.write_str("its process keeps crashing"),
            Evidence::StalledDisk => f.write_str("writes to its data directory are stalled"),
        }
    }
}

/// The leader's latest verdict on a node. It outlasts a session, but not the node's process, unless it is
/// about crashes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Health {
    /// The current grade.
    pub grade: Grade,
    /// What led to it.
    pub evidence: Evidence,
    /// When the node was set aside or returned, in Unix milliseconds.
    pub since_ms: u64,
    /// How often in a row it was set aside within an hour of returning.
    pub relapses: u32,
}

impl Health {
    /// How long the node must be free of faults before it returns.
    pub fn steady_period(&self) -> Duration {
        let factor = 1 << self.relapses.min(MAX_DOUBLINGS);
        match self.evidence {
            // Only a process that has clearly outlived the last one is likely to stay.
            Evidence::Crashing { uptime_ms } => {
                (UNFIT_PERIOD * factor).max(Duration::from_millis(uptime_ms) * 2)
            }
            _ if self.grade == Grade::Unfit => UNFIT_PERIOD * factor,
            _ => DOUBTFUL_PERIOD * factor,
        }
    }
}

/// How long a session's lease can outlast its retirement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LeaseBound(pub Duration);

impl EntryHash<NodeId> for Health {
    fn hash_entry(&self, node: &NodeId) -> Sums {
        Sums::fencing(hash("health", &(node, self)))
    }
}

impl EntryHash<Session> for LeaseBound {
    fn hash_entry(&self, session: &Session) -> Sums {
        Sums::fencing(hash("lease bound", &(session, self)))
    }
}

impl State {
    /// The verdict on a node, if it is set aside.
    pub fn set_aside(&self, node: NodeId) -> Option<Health> {
        self.health.get(&node).copied().filter(|health| health.grade != Grade::Healthy)
    }

    /// How long a session's lease can outlast its retirement. Only a session that has declared this may be evicted
    /// before its eviction timeout.
    pub fn lease_bound(&self, session: Session) -> Option<Duration> {
        self.lease_bounds.get(&session).map(|bound| bound.0)
    }
}
