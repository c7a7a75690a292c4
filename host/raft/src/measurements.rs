//! Measurements for metrics, beyond those in [`Status`](crate::Status).

use crate::core::MAX_MISSED_HEARTBEATS;
use crate::{Metadata, membership};
use headwater_env::HistogramSnapshot;
use headwater_metadata::NodeId;
use std::collections::BTreeMap;

impl Metadata {
    /// The time from queuing a command until its outcome or its timeout.
    pub fn proposal_latency(&self) -> HistogramSnapshot {
        self.core.proposal_latency.snapshot()
    }

    /// Whether each peer that this member is in regular contact with responds. Sends nothing.
    ///
    /// The leader knows this for all members. A follower knows it for the leader, and for the voters whose
    /// absence prevents a quorum.
    pub fn peer_reachability(&self) -> BTreeMap<NodeId, bool> {
        let core = &self.core;
        let (voters, learners) = membership::list(core);
        let leader = core.leader();
        let window = core.settings.raft_heartbeat * MAX_MISSED_HEARTBEATS;
        let missing = self.no_quorum().into_iter().flat_map(|missing| missing.0);
        let mut peers: BTreeMap<_, _> = missing.map(|node| (node, false)).collect();
        for peer in voters.iter().chain(&learners).filter(|peer| peer.node != core.me.node) {
            let is_reachable = match leader {
                Some(leader) if leader == core.me.member => core.client.responded_within(peer.member, window),
                Some(leader) if leader == peer.member => core.has_leader(),
                _ => continue,
            };
            // A node has two members while the one with its lost data directory is being replaced.
            *peers.entry(peer.node).or_default() |= is_reachable;
        }
        peers
    }
}
