//! The public handle to the replicated metadata, and member startup and shutdown.

use crate::archive::ArchiveProgress;
use crate::barrier::Barrier;
use crate::callbacks::Callbacks;
use crate::consistency::keep::{KeepError, KeepStateAction};
use crate::consistency::rpc::StateClient;
use crate::consistency::{self, Consistency, ConsistencyStatus, DivergenceMarker};
use crate::core::Core;
use crate::counters::Counters;
use crate::dir::{DataDir, Member};
use crate::error::*;
use crate::fatal::FatalCell;
use crate::health;
use crate::liveness::{self, Leader, Lease, UnresponsiveSession};
use crate::log_store::LogStore;
use crate::membership;
use crate::peer::book_file::BookFile;
use crate::peer::client::Client;
use crate::peer::network::Network;
use crate::peer::receive::Receiver;
use crate::peer::{hello, routes};
use crate::propose::{InFlight, Proposer};
use crate::purge;
use crate::quorum;
use crate::removal::{self, NODE_REMOVED, RemovalError};
use crate::settings::Settings;
use crate::single_node;
use crate::state_machine::{StateMachine, cache};
use crate::status::Status;
use crate::timing;
use crate::types::{MemberInfo, Raft, Runtime, point};
use crate::upgrade::{self, finalize::FinalizeError, status::UpgradeStatus};
use headwater_node_env::task::spawn_critical;
use headwater_node_env::{BoxFuture, Env, Listener};
use headwater_node_metadata::{
    Command, LogPoint, NodeId, Outcome, Placement, Register, RetiredBy, Session, View,
};
use headwater_node_transport::{Peer, Transport};
use openraft::SnapshotPolicy;
use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::watch;

/// How often a node that cannot join logs why.
const JOIN_WARNING_INTERVAL: Duration = Duration::from_secs(5);

/// How long a single node tries to join its predecessor before it restores instead.
const TAKEOVER_TIMEOUT: Duration = Duration::from_secs(5);

/// How long shutdown waits for the disk.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The replicated metadata. Cheap to clone.
#[derive(Clone)]
pub struct Metadata {
    pub(crate) core: Arc<Core>,
    proposer: Proposer,
    /// The only session that this handle proposes under.
    only: Option<Session>,
    barrier: Barrier,
    lease: Lease,
    listening: SocketAddr,
    /// Holds the lock of the data directory until the member is shut down.
    dir: Arc<Mutex<Option<DataDir>>>,
}

impl Metadata {
    /// Opens the log, starts the Raft member and starts to serve `transport`, whose identity must come from
    /// [`DataDir::begin_process`]. Bootstraps the cluster after [`DataDir::found`], and joins it if the directory
    /// is new.
    pub fn open(
        dir: DataDir,
        settings: Settings,
        transport: Transport,
        env: Env,
        placement: Arc<dyn Placement>,
        callbacks: Arc<dyn Callbacks>,
    ) -> BoxFuture<'static, Result<Metadata, StartError>> {
        Box::pin(Self::start_member(dir, settings, transport, env, placement, callbacks))
    }

    async fn start_member(
        mut dir: DataDir,
        settings: Settings,
        transport: Transport,
        env: Env,
        placement: Arc<dyn Placement>,
        callbacks: Arc<dyn Callbacks>,
    ) -> Result<Metadata, StartError> {
        let me = Member { member: dir.member(), node: dir.node() };
        let counters = Arc::new(Counters::default());
        let fatal = FatalCell::new();
        let open = {
            let counters = counters.clone();
            let fatal = fatal.clone();
            let transport = transport.clone();
            let placement = placement.clone();
            move || {
                let marker = DivergenceMarker::load(&dir.env, &dir.paths)?;
                let log =
                    LogStore::open(&mut dir, transport.format().clone(), counters.clone(), fatal.clone())?;
                let book_file = BookFile::open(&dir.env, &dir.paths, transport.clone())?;
                let client = Arc::new(Client::new(dir.env.clone(), transport, counters.clone(), fatal));
                let peers = Arc::new(StateClient { me: me.member, client, env: dir.env.clone(), counters });
                let machine = StateMachine::open(&dir, log.clone(), placement, peers.clone())?;
                Ok::<_, DirError>((dir, marker, log, book_file, machine, peers))
            }
        };
        let (dir, marker, log, book_file, mut machine, peers) = env.blocking(open).await?;
        let listener = env.net.bind(settings.listen).await.map_err(StartError::Listen)?;
        let listening = listener.local();
        let address = settings.advertise.clone().unwrap_or_else(|| listening.to_string());

        let published = machine.published();
        let snapshots = machine.snapshots();
        let flushed = machine.flushed();
        // Start this before Raft: replay may call policies, which are compiled when they are announced.
        let stop = watch::Sender::new(false);
        let announcing =
            published.clone().announce_policies(env.clone(), callbacks.clone(), stop.subscribe());
        spawn_critical("policy-announcer", announcing);
        let client = peers.client.clone();
        let epoch = transport.identity().process;
        let peer = Peer { member: me.member, node: me.node, epoch, address: address.clone() };
        hello::check_not_copy(&client, transport.book(), &peer).await?;
        let recovered = Box::pin(machine.recover(dir.archive.clone(), settings.join_deadline)).await;
        recovered.map_err(StartError::Raft)?;
        let network = Network { client: client.clone(), env: env.clone(), counters: counters.clone() };
        // A restored directory starts with a snapshot and no log.
        let pristine = log.is_pristine() && published.applied() == 0;
        let lagging = log.last().map(point) < settings.reached;
        let starting = Raft::new(me.member, config(&settings, !lagging)?, network, log.clone(), machine);
        let raft = Runtime::scope(env.entropy.u64(), starting)
            .await
            .map_err(|error| StartError::Raft(error.to_string()))?;

        let receiver = Receiver::new(snapshots.receiving_path(), peers.clone(), fatal.clone());
        let bootstrapped = dir.is_founder();
        let core = Arc::new(Core {
            raft,
            log,
            published,
            snapshots,
            transport,
            client,
            book_file,
            receiver,
            callbacks,
            placement,
            liveness: Leader::default(),
            health: health::Observations::default(),
            peers,
            consistency: Consistency::new(marker),
            archive: ArchiveProgress::default(),
            generation_lease: Default::default(),
            needs_restore: AtomicBool::new(false),
            served: Default::default(),
            forwarded: InFlight::default(),
            membership_lock: tokio::sync::RwLock::default(),
            env,
            paths: dir.paths.clone(),
            settings,
            counters,
            proposal_latency: Default::default(),
            fatal,
            quorum: Mutex::default(),
            stop_notices: Default::default(),
            obstacle: Mutex::default(),
            last_leader_contact: AtomicU64::new(0),
            lagging: AtomicBool::new(lagging),
            resigning: AtomicBool::new(false),
            removed: watch::Sender::new(false),
            stop,
            me,
            address,
        });
        let metadata = Metadata {
            core: core.clone(),
            proposer: Proposer::start(core.clone()),
            only: None,
            barrier: Barrier::start(core.clone()),
            lease: Lease::new(core.clone()),
            listening,
            dir: Arc::new(Mutex::new(Some(dir))),
        };
        match metadata.bootstrap_or_join(listener, flushed, bootstrapped, pristine).await {
            Ok(()) => Ok(metadata),
            Err(error) => {
                metadata.shutdown().await;
                Err(error)
            }
        }
    }

    /// Bootstraps, joins or resumes, then spawns the background tasks.
    async fn bootstrap_or_join(
        &self,
        listener: Box<dyn Listener>,
        flushed: crate::state_machine::FlushSlot,
        bootstrapped: bool,
        pristine: bool,
    ) -> Result<(), StartError> {
        let core = &self.core;
        core.book_file.learn([core.my_peer()]).await;
        routes::register(core);

        spawn_critical("peer-listener", core.transport.serve(listener, core.stop.subscribe()));
        spawn_critical("raft-monitor", watch_raft(core.clone()));
        spawn_critical("raft-heartbeat", timing::heartbeat_loop(core.clone()));
        spawn_critical("snapshot", keep_replays_short(core.clone()));
        spawn_critical("log-purge", purge::run(core.clone()));
        spawn_critical("stream-cache", cache::run(core.clone(), flushed));
        spawn_critical("catch-up", catch_up(core.clone()));

        let bootstraps = bootstrapped && !core.lagging.load(Ordering::Relaxed);
        if bootstraps && pristine {
            // The first flush stamps the log with this version.
            core.transport.format().raise(upgrade::bootstrap_version(core.transport.format().max()));
            let members = BTreeMap::from([(core.me.member, MemberInfo { node: core.me.node })]);
            core.raft.initialize(members).await.map_err(|error| StartError::Raft(error.to_string()))?;
        }
        if !bootstraps && pristine {
            self.join().await.map_err(|error| match core.behind().filter(|_| bootstrapped) {
                Some(behind) => StartError::Behind(behind),
                None => error,
            })?;
        }

        spawn_critical("address-announcer", hello::announce_loop(core.clone()));
        spawn_critical("membership", membership::reconcile_loop(core.clone()));
        spawn_critical("lease", self.lease.clone().renew_loop(self.proposer.clone()));
        spawn_critical("quorum-monitor", quorum::monitor(core.clone()));
        spawn_critical("liveness", liveness::watch(core.clone()));

        if core.settings.single_node {
            if core.settings.is_restored && core.behind().is_none() {
                // The only voter need not wait for an election timeout.
                core.raft
                    .trigger()
                    .elect(false)
                    .await
                    .map_err(|error| StartError::Raft(error.to_string()))?;
            }
            spawn_critical("single-node", single_node::watch(core.clone()));
        }

        if core.settings.probe {
            spawn_critical("health", health::run(core.clone(), self.proposer.clone()));
        }
        if core.settings.fast_failover {
            spawn_critical("lease-bound", self.lease().bound_loop(self.proposer.clone()));
        }
        spawn_critical("consistency", consistency::watch(core.clone(), self.proposer.clone()));
        Ok(())
    }

    async fn join(&self) -> Result<(), StartError> {
        let core = &self.core;
        if core.settings.join.is_empty() && core.transport.book().all().len() <= 1 {
            return Err(StartError::NothingToJoin);
        }

        let last_error = Mutex::new("no peer responded".to_owned());
        let joining = async {
            let mut rounds = 0;
            let mut next_warning = core.env.clock.monotonic() + JOIN_WARNING_INTERVAL;
            loop {
                rounds += 1;
                let round = hello::round(core, &BTreeSet::new(), rounds).await;
                if *core.removed.borrow() {
                    return Err(StartError::Refused(NODE_REMOVED.to_owned()));
                }
                if let Some(why) = round.rejected_by_all() {
                    return Err(StartError::Refused(why.clone()));
                }
                if let Some(why) = &round.rejected {
                    tracing::warn!(%why, "a peer rejected this node");
                }
                if let Some(why) = round.last_error(&core.address) {
                    *last_error.lock() = why;
                }

                // Any message from a leader proves membership. The membership entry itself arrives after the
                // whole earlier log, which can take long.
                let arrived = async {
                    while !core.has_leader() {
                        core.env.clock.sleep(Duration::from_millis(20)).await;
                    }
                };
                let timeout = if round.member { Duration::from_secs(5) } else { Duration::from_millis(300) };
                if core.env.timeout(timeout, arrived).await.is_some() {
                    return Ok(());
                }

                if core.env.clock.monotonic() >= next_warning {
                    next_warning = core.env.clock.monotonic() + JOIN_WARNING_INTERVAL;
                    tracing::warn!("cannot join the cluster yet: {}", last_error.lock());
                }
            }
        };

        let timeout = if core.settings.single_node { TAKEOVER_TIMEOUT } else { core.settings.join_deadline };
        let mut fatal = core.fatal.subscribe();
        tokio::select! {
            biased;
            Ok(Some(why)) = async { fatal.wait_for(Option::is_some).await.map(|why| why.clone()) } => {
                Err(why.into())
            }
            joined = core.env.timeout(timeout, joining) => {
                joined.unwrap_or_else(|| Err(self.join_timeout(&last_error.lock())))
            }
        }
    }

    fn join_timeout(&self, cause: &str) -> StartError {
        match self.core.settings.single_node {
            true => StartError::Join(cause.to_owned()),
            false => StartError::Join(format!("{cause}. {}", quorum::LAST_RESORT)),
        }
    }

    /// The newest view.
    pub fn view(&self) -> Arc<View> {
        self.core.published.view()
    }

    /// Waits until a view satisfies the condition. Checks each published view, starting with the current one.
    pub async fn wait_for(&self, mut fits: impl FnMut(&View) -> bool) {
        let mut views = self.views();
        loop {
            views.mark_unchanged();
            if fits(&self.view()) {
                return;
            }
            if views.changed().await.is_err() {
                return std::future::pending().await;
            }
        }
    }

    /// The last entry in the published view; `None` while the view is ahead of the local log.
    pub fn reached(&self) -> Option<LogPoint> {
        self.core.published.reached()
    }

    /// Index of the last entry in the published view. Notifies when a view is published.
    pub fn views(&self) -> watch::Receiver<u64> {
        self.core.published.subscribe()
    }

    /// Registers the session for subsequent proposals. Idempotent for the same nonce.
    pub async fn register(&self, register: Register) -> Result<(), RegisterError> {
        self.proposer.register(register).await
    }

    /// Proposes a command exactly once and returns when the local view contains it. Cancelling the call does
    /// not withdraw a command that already has a sequence number.
    pub async fn propose(&self, command: Command) -> Result<Outcome, ProposeError> {
        self.proposer.propose(self.only, command).await
    }

    /// A handle that proposes only under `session`, even if the process registers another. Commands are not
    /// portable between sessions: a trim point, for example, refers to one session's WAL.
    pub fn under(&self, session: Session) -> Metadata {
        Metadata { only: Some(session), ..self.clone() }
    }

    /// Waits until the local view contains everything committed before this call.
    pub async fn barrier(&self) -> Result<(), Unavailable> {
        self.barrier.wait().await
    }

    /// Why the registered session ended, as soon as the local view or the log shows it. The next registration
    /// resets it to `None`.
    pub fn session_end(&self) -> watch::Receiver<Option<RetiredBy>> {
        self.proposer.session_end()
    }

    /// The lease of the registered session.
    pub fn lease(&self) -> Lease {
        self.lease.clone()
    }

    /// Sessions that had missed heartbeats at the last tick. Empty unless this member is the leader.
    pub fn silent_sessions(&self) -> Vec<UnresponsiveSession> {
        self.core.liveness.silent()
    }

    /// The consistency status. A diverged member must have no session until [`Metadata::repair`] returns.
    pub fn standing(&self) -> watch::Receiver<ConsistencyStatus> {
        self.core.consistency.subscribe()
    }

    /// Replaces a diverged state with the cluster's, retrying indefinitely.
    pub fn repair(&self) -> BoxFuture<'_, ()> {
        Box::pin(consistency::repair(&self.core))
    }

    /// Resolves a divergence with no majority in favour of `node`. Returns each node's action, or `None` for
    /// a node that must be notified again.
    pub async fn keep_state(
        &self,
        node: NodeId,
    ) -> Result<Vec<(NodeId, Option<KeepStateAction>)>, KeepError> {
        consistency::keep::keep(&self.core, node).await
    }

    /// Asks every member and live session which cluster versions it supports. Needs no quorum.
    pub fn upgrade_status(&self) -> BoxFuture<'_, UpgradeStatus> {
        Box::pin(upgrade::status::collect(&self.core))
    }

    /// Raises the cluster version to this build's newest, and returns it once the local view has it.
    /// Idempotent. Does not wait for the archive.
    pub fn finalize_upgrade(&self) -> BoxFuture<'_, Result<u32, FinalizeError>> {
        self.raise_version(self.core.transport.format().max())
    }

    /// Like [`Metadata::finalize_upgrade`], but stops at `version`.
    pub fn raise_version(&self, version: u32) -> BoxFuture<'_, Result<u32, FinalizeError>> {
        Box::pin(upgrade::finalize::run(&self.core, version))
    }

    /// If this member leads, lets another voter lead whose process has not left.
    pub async fn transfer_leadership(&self) {
        membership::transfer_leadership(&self.core).await;
    }

    /// Whether this process has a session that is not known to have ended.
    pub fn has_session(&self) -> bool {
        self.proposer.session().borrow().is_some() && self.session_end().borrow().is_none()
    }

    /// The newest peer protocol of this process, to register with.
    pub fn protocol(&self) -> u32 {
        headwater_node_metadata::version::to_protocol(self.core.transport.format().max()).into()
    }

    /// Set when the member has stopped permanently.
    pub fn fatal(&self) -> watch::Receiver<Option<Fatal>> {
        self.core.fatal.subscribe()
    }

    /// Activation index of the active policy; `None` while a restart would still replay an earlier policy.
    pub fn settled_since(&self) -> Option<u64> {
        // Read the view first: an activation is published after the snapshot that it requires is recorded.
        let since = self.view().active_policy().index;
        let due = self.core.published.superseded();
        let covered = self.core.metrics().snapshot.map_or(0, |id| id.index);
        (due <= covered).then_some(since)
    }

    /// The current status of the Raft member.
    pub fn status(&self) -> Status {
        let core = &self.core;
        let metrics = core.metrics();
        let (voters, learners) = membership::list(core);
        let leader = metrics.current_leader.and_then(|leader| {
            voters.iter().chain(&learners).find(|member| member.member == leader).copied()
        });
        Status {
            cluster: core.transport.identity().cluster,
            me: core.me,
            leader,
            is_leader: metrics.current_leader == Some(core.me.member),
            quorum: core.has_quorum(),
            term: metrics.current_term,
            voters,
            learners,
            last_log: metrics.last_log_index.unwrap_or(0),
            applied: core.published.applied(),
            snapshot: metrics.snapshot.map(|id| id.index),
            purged: metrics.purged.map(|id| id.index),
            peers: core.transport.book().all(),
            fatal: core.fatal.get().map(|fatal| fatal.to_string()),
            behind: core.behind(),
            proposal_latency: core.proposal_latency.snapshot(),
            counters: core.counters.snapshot().plus_transport(core.transport.counters()),
        }
    }

    /// This member.
    pub fn me(&self) -> Member {
        self.core.me
    }

    /// The bound address of the peer listener.
    pub fn listening(&self) -> SocketAddr {
        self.listening
    }

    /// The address book. It is published in the store, so that new nodes can find peers to join.
    pub fn peers(&self) -> Vec<Peer> {
        self.core.transport.book().all()
    }

    /// The transport that this member was opened with.
    pub fn transport(&self) -> &Transport {
        &self.core.transport
    }

    /// The epoch of this process: the one it started with, or just above all that its data directory has used.
    pub fn process_epoch(&self) -> u64 {
        self.core.epoch()
    }

    /// Records a later session's epoch in the data directory, so that the next process starts above it.
    pub async fn record_epoch(&self, epoch: u64) -> Result<(), DirError> {
        if epoch <= self.core.epoch() {
            return Ok(());
        }
        let dir = self.dir.clone();
        let record = move || dir.lock().as_mut().map_or(Ok(()), |dir| dir.begin(epoch).map(drop));
        self.core.env.blocking(record).await
    }

    /// Checks that the members that respond now form a quorum without `node`.
    pub fn check_removal(&self, node: NodeId) -> BoxFuture<'_, Result<(), RemovalError>> {
        Box::pin(removal::check(&self.core, node))
    }

    /// Waits until `node` is no longer a Raft member. For this node, waits until the leader confirms its
    /// removal.
    pub fn wait_removed(&self, node: NodeId) -> BoxFuture<'_, ()> {
        Box::pin(removal::wait(&self.core, node))
    }

    /// Transfers leadership if this member is the leader and another voter has caught up. Returns true if
    /// this member is not the leader afterwards.
    pub fn hand_over(&self) -> BoxFuture<'_, bool> {
        Box::pin(membership::transfer_leadership(&self.core))
    }

    /// Tells the other members that this process stops on purpose, and passes its vote to a learner if there is
    /// one. Call it before [`Metadata::shutdown`].
    pub fn announce_stop(&self) -> BoxFuture<'_, ()> {
        let session = *self.proposer.session().borrow();
        Box::pin(membership::announce_stop(&self.core, session))
    }

    /// The nodes that are Raft members, have a session, or have a WAL to recover. All others have departed.
    pub fn present_nodes(&self) -> BTreeSet<NodeId> {
        membership::present_nodes(&self.core)
    }

    /// Transfers leadership, stops the member and its listener, and waits until the log is closed and the
    /// data directory is unlocked. If the disk hangs, the lock is released only when the process exits.
    pub fn shutdown(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.stop_member())
    }

    /// The first step of [`Metadata::shutdown`]: gives up the leadership, and the vote if the others need that.
    pub fn step_down(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            if self.core.fatal.get().is_none() {
                self.hand_over().await;
                let ended = *self.session_end().borrow();
                membership::resign(&self.core, ended).await;
            }
        })
    }

    async fn stop_member(&self) {
        self.step_down().await;
        self.core.stop.send_replace(true);
        let closed = async {
            if let Err(error) = self.core.raft.shutdown().await {
                tracing::warn!(%error, "raft did not shut down cleanly");
            }
            self.core.log.close().await;
            let snapshots = self.core.snapshots.clone();
            self.core.env.blocking(move || snapshots.close()).await;
        };
        let closed = self.core.env.timeout(CLOSE_TIMEOUT, closed).await;
        self.core.transport.disconnect();
        match closed {
            Some(()) => drop(self.dir.lock().take()),
            None => {
                tracing::warn!("timed out closing the raft log; abandoning pending disk writes")
            }
        }
    }
}

/// `elect` enables elections from the start.
fn config(settings: &Settings, elect: bool) -> Result<Arc<openraft::Config>, StartError> {
    let config = openraft::Config {
        cluster_name: "headwater".to_owned(),
        snapshot_policy: SnapshotPolicy::LogsSinceLast(settings.snapshot_every),
        // Entries are deleted by `purge.rs`.
        max_in_snapshot_log_to_keep: u64::MAX,
        replication_lag_threshold: settings.snapshot_every + settings.keep_entries + 1,
        max_payload_entries: 256,
        backoff: Some("50ms 100ms 200ms ...500ms".to_owned()),
        enable_elect: elect,
        enable_pre_vote: Some(true),
        enable_leader_restore: Some(false),
        // Resend entries to a member that was restored from an old copy or lost its last flush. Otherwise the
        // leader would retry the same append indefinitely.
        allow_log_reversion: Some(true),
        ..timing::config(settings)
    };
    config.validate().map(Arc::new).map_err(|error| StartError::Raft(error.to_string()))
}

/// Triggers a snapshot whenever replay would be slow, regardless of the number of entries.
async fn keep_replays_short(core: Arc<Core>) {
    let mut snapshot_due = core.published.snapshot_due.subscribe();
    let mut stop = core.stop.subscribe();
    let work = async {
        loop {
            let covered = core.metrics().snapshot.map_or(0, |id| id.index);
            if snapshot_due.wait_for(|snapshot_due| *snapshot_due > covered).await.is_err() {
                return;
            }
            if let Err(error) = core.raft.trigger().snapshot().await {
                tracing::debug!(%error, "failed to trigger a snapshot after placements");
            }
            // Raft builds one snapshot at a time, and the one in progress may not cover the index.
            core.env.clock.sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::select! {
        biased;
        _ = stop.wait_for(|stop| *stop) => {}
        () = work => {}
    }
}

/// Enables elections once a lagging log reaches the watermark. Only an up-to-date leader can get it there, so
/// a cluster restored from old copies stays idle and its log cannot grow to look current.
async fn catch_up(core: Arc<Core>) {
    let mut views = core.published.subscribe();
    let mut stop = core.stop.subscribe();
    while core.lagging.load(Ordering::Relaxed) {
        core.update_election_eligibility();
        tokio::select! {
            biased;
            _ = stop.wait_for(|stop| *stop) => return,
            changed = views.changed() => if changed.is_err() { return },
            // Logged entries count even before they are applied, so views cannot signal this.
            () = core.env.clock.sleep(Duration::from_secs(1)) => {}
        }
    }
}

/// Reports a fatal error if Raft stops unexpectedly.
async fn watch_raft(core: Arc<Core>) {
    let mut metrics = core.raft.metrics();
    let mut stop = core.stop.subscribe();
    loop {
        let state = metrics.borrow_watched().running_state.clone();
        if let Err(error) = state {
            if !*core.stop.borrow() {
                tracing::error!(%error, "raft stopped");
                core.fatal.report(Fatal::Raft(error.to_string()));
            }
            return;
        }
        tokio::select! {
            biased;
            _ = stop.wait_for(|stop| *stop) => return,
            // A panic in openraft closes the channel without publishing an error.
            changed = metrics.changed() => if changed.is_err() {
                return core.fatal.report(Fatal::Raft("its main task ended unexpectedly".to_owned()));
            },
        }
    }
}
