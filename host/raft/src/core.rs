//! State shared by the components of a Raft member. Constructed in `metadata.rs`.

use crate::archive::ArchiveProgress;
use crate::callbacks::Callbacks;
use crate::consistency::Consistency;
use crate::consistency::fetch::Served;
use crate::consistency::rpc::StateClient;
use crate::counters::Counters;
use crate::dir::{Member, Paths};
use crate::error::Behind;
use crate::fatal::FatalCell;
use crate::health::Observations;
use crate::liveness::Leader;
use crate::log_store::LogStore;
use crate::membership::{Members, StopNotices};
use crate::peer::book_file::BookFile;
use crate::peer::client::Client;
use crate::peer::reach::Obstacle;
use crate::peer::receive::Receiver;
use crate::propose::InFlight;
use crate::quorum::{NoQuorum, Quorum};
use crate::settings::Settings;
use crate::single_node::GenerationLease;
use crate::state_machine::publish::Published;
use crate::state_machine::snapshots::Snapshots;
use crate::types::{Config, Raft, Vote, point};
use headwater_node_env::{Env, Histogram};
use headwater_node_transport::{Peer, Transport};
use openraft::async_runtime::WatchReceiver;
use openraft::{Instant, RaftMetrics, ServerState};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::watch;

/// The leader is presumed lost after this many missed heartbeats.
pub(crate) const MAX_MISSED_HEARTBEATS: u32 = 30;
/// A member is unreachable after this many eviction timeouts without a response. Each member gets at least
/// one request per timeout.
const UNREACHABLE_FACTOR: u32 = 3;

/// State shared by the member's tasks.
pub(crate) struct Core {
    pub raft: Raft,
    pub log: LogStore,
    pub published: Arc<Published>,
    pub snapshots: Arc<Snapshots>,
    pub served: Served,
    pub transport: Transport,
    pub client: Arc<Client>,
    pub book_file: BookFile,
    pub receiver: Receiver,
    pub callbacks: Arc<dyn Callbacks>,
    pub placement: Arc<dyn headwater_node_metadata::Placement>,
    pub liveness: Leader,
    pub health: Observations,
    pub peers: Arc<StateClient>,
    pub consistency: Consistency,
    pub archive: ArchiveProgress,
    pub generation_lease: GenerationLease,
    /// A single node has found that it cannot continue with its data directory.
    pub needs_restore: AtomicBool,
    /// Entries that followers have forwarded to this leader.
    pub forwarded: InFlight,
    /// Shared by membership changes and held exclusively while an upgrade is finalized.
    pub membership_lock: tokio::sync::RwLock<()>,
    pub env: Env,
    pub paths: Paths,
    pub settings: Settings,
    pub counters: Arc<Counters>,
    pub proposal_latency: Histogram,
    pub fatal: FatalCell,
    pub quorum: Mutex<Quorum>,
    pub stop_notices: StopNotices,
    /// Why this process does not register yet.
    pub obstacle: Mutex<Option<Obstacle>>,
    /// Monotonic time of the last message from a leader, in milliseconds.
    pub last_leader_contact: AtomicU64,
    /// The local log is behind the watermark seen at startup (`Settings::reached`).
    pub lagging: AtomicBool,
    /// This member is stopping, but its vote is needed until it is replaced.
    pub resigning: AtomicBool,
    /// True once the leader has confirmed that this node was removed and is no longer a member.
    pub removed: watch::Sender<bool>,
    /// True once the member stops.
    pub stop: watch::Sender<bool>,
    pub me: Member,
    /// The advertised `host:port`.
    pub address: String,
}

/// Raft state of the local leader.
pub(crate) struct LeaderState {
    pub term: u64,
    /// Index of the last entry that it knows to be committed.
    pub committed: u64,
    /// Whether that entry is from the leader's own term.
    pub own_term_committed: bool,
    /// Time since a quorum last confirmed the leader.
    pub quorum_acked: Option<Duration>,
    /// Whether the leader is the only voter.
    pub alone: bool,
}

impl Core {
    /// Returns `None` unless this member is the leader.
    pub(crate) fn leader_state(&self) -> Option<LeaderState> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        if metrics.state != ServerState::Leader || metrics.current_leader != Some(self.me.member) {
            return None;
        }
        let committed = metrics.cluster_committed;
        Some(LeaderState {
            term: metrics.current_term,
            committed: committed.map_or(0, |id| id.index),
            own_term_committed: committed.is_some_and(|id| id.leader_id.term == metrics.current_term),
            quorum_acked: metrics.last_quorum_acked.as_ref().map(|acked| acked.elapsed()),
            alone: metrics.membership_config.voter_ids().all(|voter| voter == self.me.member),
        })
    }

    pub(crate) fn metrics(&self) -> RaftMetrics<Config> {
        self.raft.metrics().borrow_watched().clone()
    }

    /// The last vote that this member has stored.
    pub(crate) fn vote(&self) -> Vote {
        self.raft.metrics().borrow_watched().vote
    }

    /// The last known leader.
    pub(crate) fn leader(&self) -> Option<u64> {
        self.raft.metrics().borrow_watched().current_leader
    }

    pub(crate) fn is_leader(&self) -> bool {
        self.leader() == Some(self.me.member)
    }

    /// The last known membership.
    pub(crate) fn members(&self) -> Members {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        Members::of(&metrics.membership_config)
    }

    fn now_ms(&self) -> u64 {
        u64::try_from(self.env.clock.monotonic().as_millis()).unwrap_or(u64::MAX)
    }

    /// Records a message from a leader.
    pub(crate) fn record_leader_contact(&self) {
        self.last_leader_contact.store(self.now_ms(), Ordering::Relaxed);
    }

    /// Whether this member is the leader or had recent contact with one. Raft itself keeps reporting the last
    /// leader that it followed.
    pub(crate) fn has_leader(&self) -> bool {
        let elapsed = Duration::from_millis(
            self.now_ms().saturating_sub(self.last_leader_contact.load(Ordering::Relaxed)),
        );
        self.is_leader()
            || (self.leader().is_some() && elapsed < self.settings.raft_heartbeat * MAX_MISSED_HEARTBEATS)
    }

    /// Set if the local log is behind the watermark and there is no leader to catch up from.
    pub(crate) fn behind(&self) -> Option<Behind> {
        let reached =
            self.settings.reached.filter(|_| self.lagging.load(Ordering::Relaxed) && !self.has_leader())?;
        Some(Behind { own: self.log.last().map_or(0, |id| id.index), reached: reached.index })
    }

    /// Describes a lagging log, a divergence or a lost quorum if there is one; otherwise returns `other`.
    pub(crate) fn root_cause_or(&self, other: String) -> String {
        let other = self.quorum.lock().missing.as_ref().map_or(other, NoQuorum::to_string);
        match self.behind() {
            Some(behind) => behind.to_string(),
            None => self.consistency.root_cause_or(other),
        }
    }

    /// Enables elections unless the log is behind the watermark or the state has diverged.
    pub(crate) fn update_election_eligibility(&self) {
        let lagging = self.log.last().map(point) < self.settings.reached;
        self.lagging.store(lagging, Ordering::Relaxed);
        self.raft.runtime_config().elect(!lagging && !self.consistency.is_diverged());
    }

    /// Whether a member is in the last known membership.
    pub(crate) fn has_member(&self, member: u64) -> bool {
        let metrics = self.raft.metrics();
        let config = metrics.borrow_watched().membership_config.clone();
        config.membership().get_node(&member).is_some()
    }

    /// Whether a member responds to requests, even if its disk is stalled.
    pub(crate) fn is_reachable(&self, member: u64) -> bool {
        self.client.responded_within(member, self.settings.evict_after * UNREACHABLE_FACTOR)
    }

    /// Epoch of this process in the address book.
    pub(crate) fn epoch(&self) -> u64 {
        self.transport.identity().process
    }

    /// This member's address book entry.
    pub(crate) fn my_peer(&self) -> Peer {
        Peer {
            member: self.me.member,
            node: self.me.node,
            epoch: self.epoch(),
            address: self.address.clone(),
        }
    }

    /// Waits for a request to `leader`, unless another member leads first.
    pub(crate) async fn while_leading<T>(&self, leader: u64, request: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            response = request => Some(response),
            () = self.leader_changes(Some(leader)) => None,
        }
    }

    /// Resolves when the known leader is no longer `old`.
    pub(crate) async fn leader_changes(&self, old: Option<u64>) {
        let mut metrics = self.raft.metrics();
        loop {
            if metrics.borrow_watched().current_leader != old {
                return;
            }
            if metrics.changed().await.is_err() {
                // Raft has stopped. Callers have their own deadlines.
                return std::future::pending().await;
            }
        }
    }
}
