//! Raft status for operators and metrics.

use crate::counters::CounterSnapshot;
use crate::dir::Member;
use crate::error::Behind;
use headwater_node_env::HistogramSnapshot;
use headwater_node_transport::{ClusterId, Peer};

/// The status of a Raft member.
#[derive(Clone, Debug)]
pub struct Status {
    /// The cluster.
    pub cluster: ClusterId,
    /// This member.
    pub me: Member,
    /// The last known leader.
    pub leader: Option<Member>,
    /// Whether this member is the leader.
    pub is_leader: bool,
    /// Whether a quorum is believed to be available.
    pub quorum: bool,
    /// The current term.
    pub term: u64,
    /// Voters, ordered by member id.
    pub voters: Vec<Member>,
    /// Learners, ordered by member id.
    pub learners: Vec<Member>,
    /// Last entry in the log.
    pub last_log: u64,
    /// Last entry applied to the local state.
    pub applied: u64,
    /// Last entry in the snapshot.
    pub snapshot: Option<u64>,
    /// Last entry purged from the log.
    pub purged: Option<u64>,
    /// Known peer addresses.
    pub peers: Vec<Peer>,
    /// Why the member has stopped.
    pub fatal: Option<String>,
    /// Why the member is waiting for a peer with a longer log.
    pub behind: Option<Behind>,
    /// The time from queuing a command until its outcome or its timeout.
    pub proposal_latency: HistogramSnapshot,
    /// The member's counters.
    pub counters: CounterSnapshot,
}
