//! Tracks whether there is a quorum. If not, finds out which voters are unreachable, so that errors can name them.

use crate::core::{Core, MAX_MISSED_HEARTBEATS};
use crate::dir::Member;
use crate::{Metadata, barrier, membership, upgrade};
use futures_util::future::join_all;
use headwater_node_metadata::NodeId;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// Allows for connecting and one request at the longest supported round trip.
const PROBE_TIMEOUT: Duration = Duration::from_millis(1500);
/// Voters that all respond elect a leader within this time, if they can.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a quorum must be lost before [`LAST_RESORT`] is suggested.
pub const LAST_RESORT_DELAY: Duration = Duration::from_secs(60);
/// The remedy for a quorum that cannot return.
pub const LAST_RESORT: &str = "If half or more of the voters are gone for good with their data directories, stop the \
    remaining nodes and run `headwater restore`, which loses nothing acknowledged (with Helm, see \
    docs/kubernetes.md#restore)";

/// What this member knows about the quorum. All times are monotonic.
#[derive(Default)]
pub(crate) struct Quorum {
    /// When a quorum is last known to have confirmed a leader.
    proven_at: Option<Duration>,
    /// The result of the latest probe of the voters.
    pub missing: Option<NoQuorum>,
    /// Since when all voters respond without forming a quorum.
    stuck_since: Option<Duration>,
}

impl Core {
    /// Records that a quorum confirmed a leader at this monotonic time or later.
    pub(crate) fn record_quorum(&self, at: Duration) {
        let mut quorum = self.quorum.lock();
        quorum.proven_at = quorum.proven_at.max(Some(at));
    }

    /// Whether there is recent proof of a quorum. Messages from a leader are none, because a leader without a quorum
    /// goes on sending them.
    pub(crate) fn has_quorum(&self) -> bool {
        self.has_leader() && self.proof_age() < self.proof_lifetime()
    }

    fn proof_lifetime(&self) -> Duration {
        self.settings.raft_heartbeat * MAX_MISSED_HEARTBEATS
    }

    fn proof_age(&self) -> Duration {
        let now = self.env.clock.monotonic();
        let own =
            self.leader_state().and_then(|it| if it.alone { Some(Duration::ZERO) } else { it.quorum_acked });
        if let Some(age) = own {
            self.record_quorum(now.saturating_sub(age));
        }
        self.quorum.lock().proven_at.map_or(Duration::MAX, |at| now.saturating_sub(at))
    }
}

/// This node reaches neither a working leader nor a majority of voters.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "no quorum (unreachable: {}); start those nodes, or run `headwater doctor` if they are running",
    .0.iter().map(|node| format!("node {node}")).collect::<Vec<_>>().join(", ")
)]
pub struct NoQuorum(pub BTreeSet<NodeId>);

impl Metadata {
    /// The unreachable voters, if they prevent a quorum. `None` during an ordinary election.
    pub fn no_quorum(&self) -> Option<NoQuorum> {
        let missing = self.core.quorum.lock().missing.clone();
        missing.filter(|_| !self.core.has_quorum())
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

    /// Whether all voters run and still elect no leader, so that starting another node cannot help.
    pub fn is_stuck(&self) -> bool {
        let since = self.core.quorum.lock().stuck_since;
        since.is_some_and(|since| self.core.env.clock.monotonic() >= since + ELECTION_TIMEOUT)
    }
}

/// Keeps the proof of a quorum fresh, and probes the voters while there is none.
pub(crate) async fn monitor(core: Arc<Core>) {
    let mut stop = core.stop.subscribe();
    let renew = async {
        loop {
            core.env.clock.sleep(CHECK_INTERVAL).await;
            // Leases usually bring a proof, but not without a session or with a long eviction timeout.
            if core.proof_age() > core.proof_lifetime() / 3 && core.has_leader() {
                core.env.timeout(core.proof_lifetime() / 2, barrier::read_index(&core)).await;
            }
        }
    };

    let watch = async {
        let mut warn_at = core.env.clock.monotonic() + LAST_RESORT_DELAY;
        loop {
            core.env.clock.sleep(CHECK_INTERVAL).await;
            check(&core).await;
            let now = core.env.clock.monotonic();
            match &core.quorum.lock().missing {
                Some(_) if now < warn_at => continue,
                Some(missing) => tracing::error!("{missing}. {LAST_RESORT}"),
                None => {}
            }
            warn_at = now + LAST_RESORT_DELAY;
        }
    };

    tokio::select! {
        biased;
        _ = stop.wait_for(|stop| *stop) => {}
        () = renew => {}
        () = watch => {}
    }
}

async fn check(core: &Core) {
    if core.has_quorum() {
        let mut quorum = core.quorum.lock();
        (quorum.missing, quorum.stuck_since) = (None, None);
        return;
    }
    let (voters, _) = membership::list(core);
    let probes = join_all(voters.iter().map(|voter| if_unreachable(core, *voter))).await;
    let down: Vec<NodeId> = probes.into_iter().flatten().collect();
    let mut quorum = core.quorum.lock();
    // A joining member knows no voters yet.
    let all_respond = !voters.is_empty() && down.is_empty();
    quorum.stuck_since = all_respond.then(|| quorum.stuck_since.unwrap_or(core.env.clock.monotonic()));
    let prevents_quorum = !down.is_empty() && down.len() * 2 >= voters.len();
    quorum.missing = prevents_quorum.then(|| NoQuorum(down.into_iter().collect()));
}

pub(crate) async fn if_unreachable(core: &Core, voter: Member) -> Option<NodeId> {
    // Unlike a hello, the version request has no side effects.
    let response = core.env.timeout(PROBE_TIMEOUT, upgrade::status::request(core, Some(voter.member))).await;
    (!matches!(response, Some(Ok(_)))).then_some(voter.node)
}
