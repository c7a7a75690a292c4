//! The session loop: register, serve, and shut down or register again.
//!
//! An evicted or sealed session is followed by a new one, unless a later process replaced it or `--no-rejoin`
//! is set. No state carries over: the new session recovers the old one.

use super::addresses::advertise;
use super::session::register;
use super::{Components, NodeError, Phase, archive, labels, policy_sync, raise, store_check, wal_store};
use crate::audit::Audit;
use crate::initial_policy::InitialPolicy;
use crate::metering::Metering;
use crate::raise::Waited;
use crate::retries::Retries;
use crate::start::policy::UnloadedPolicy;
use crate::start::standby::{self, Responder};
use crate::start::{Start, omitted_auth, resume, space};
use crate::store_check::Witness;
use headwater_node_admin_api::Exit;
use headwater_node_archive::Archiver;
use headwater_node_control as control;
use headwater_node_env::Listener;
use headwater_node_env::task::critical;
use headwater_node_metadata::{Command, Epoch, RetiredBy, Session};
use headwater_node_raft::{
    ConsistencyStatus, Fatal, STORE_FAILS, StoreHealth, StoreSample, report_store, wait_for_peers,
};
use headwater_node_restore::standby::{Declaration, highest_epoch};
use headwater_node_store::StoreError;
use headwater_node_store::cache::BlockCache;
use headwater_node_stream::Streams;
use std::collections::BTreeMap;
use std::future::Future;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::task::JoinSet;

/// Timeout of the last steps of a shutdown.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);

/// A stopped node keeps voting this long, so that nodes stopping together can release their streams.
const LINGER: Duration = Duration::from_millis(700);

/// Delay between store probes.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// How long changed labels may hold up the start of a session.
const LABEL_TIMEOUT: Duration = Duration::from_secs(2);

/// Block size of the read cache.
const CACHE_BLOCK: u64 = 256 << 10;

/// The commit trigger for a store that takes thousands of WAL groups per second, and replays them as fast.
const FAST_WAL_COMMIT_OBJECTS: u64 = 4_096;

/// How long a node tries to commit its streams after a store has lost data.
const RESCUE_TIMEOUT: Duration = Duration::from_secs(10);

/// Only warns, because the other node's record may be stale after a restart with new addresses.
fn warn_of_shared_address(parts: &Components, session: Session) {
    let view = parts.metadata.view();
    let same = |node: &&headwater_node_metadata::Node| {
        node.id != session.node && node.live.as_ref().is_some_and(|live| live.info.address == parts.address)
    };
    for other in view.registered_nodes().filter(same) {
        tracing::warn!(
            "node {} advertises the same address {}, which may cause redirect loops; change --advertise \
             on one of them",
            other.id,
            parts.address
        );
    }
}

/// What the startup passes on to the sessions.
pub(crate) struct Started {
    pub start: Start,
    pub archiver: Archiver,
    pub audit: Audit,
    /// Set with `--single`.
    pub responder: Option<Responder>,
    /// Tells `policy_sync` that a compilation has ended.
    pub compiled: Arc<Notify>,
}

/// Why a session ended without a shutdown request.
enum End {
    /// The session is over.
    Over(Option<RetiredBy>),
    /// The local state diverged and must be replaced between sessions.
    Diverged,
    /// The raft member has stopped.
    Fatal(Fatal),
    /// A store has lost what was durable in it.
    Loss(StoreError),
}

/// The result of starting a session.
enum SessionStart {
    /// It may serve.
    Registered(Session),
    /// It has ended before it could serve.
    Ended(Session),
    /// The node has ended it to wait for the cluster version, and needs another now.
    GivenUp(Session),
    /// The node was asked to shut down.
    Stopped,
}

/// The lease of one session.
struct SessionLease {
    lease: headwater_node_raft::Lease,
    session: Session,
}

impl headwater_node_stream::Lease for SessionLease {
    fn holds(&self) -> bool {
        self.lease.holds(self.session)
    }

    fn earliest_ms(&self) -> Option<u64> {
        self.lease.earliest_ms()
    }

    fn latest_ms(&self) -> Option<u64> {
        self.lease.latest_ms()
    }
}

/// Serves until `stop` resolves or the node may not serve any more.
pub(crate) async fn serve(
    parts: &Arc<Components>,
    started: &Started,
    metering: &Metering,
    client: Arc<dyn Listener>,
    mut epoch: Epoch,
    mut initial_policy: InitialPolicy,
    stop: impl Future<Output = ()>,
) -> Result<Exit, NodeError> {
    let mut stop = pin!(stop);
    let cache = BlockCache::new(&parts.stores.main, parts.stores.main.memory().block_cache(), CACHE_BLOCK);
    let named_addresses = BTreeMap::from_iter(parts.settings.client.advertise_named.clone());
    let mut continues = None;

    // Accept now, so that requests before registration get 503 instead of hanging.
    let mut front = JoinSet::new();
    front.spawn(critical("client-listener", headwater_node_http::listen(client, parts.frontend.clone())));

    loop {
        parts.phase.send_replace(Phase::Registering);
        let start =
            start_session(parts, started, &mut initial_policy, epoch, continues, stop.as_mut()).await?;
        let (session, may_serve) = match start {
            SessionStart::GivenUp(session) => {
                continues = Some(session.epoch);
                epoch = next_epoch(parts, session);
                continue;
            }
            SessionStart::Stopped => return Ok(Exit::Done),
            SessionStart::Ended(session) => (session, false),
            SessionStart::Registered(session) => tokio::select! {
                biased;
                may_serve = prepare(parts, started, &mut initial_policy, session) => (session, may_serve?),
                () = stop.as_mut() => return Ok(Exit::Done),
            },
        };
        if !may_serve {
            let why = *parts.metadata.session_end().borrow();
            if let Some(exit) = exit_code(parts, End::Over(why), session)? {
                return Ok(exit);
            }
            continues = Some(session.epoch);
            epoch = next_epoch(parts, session);
            continue;
        }

        // A node is ready with its new labels, unless the quorum was lost just now.
        let relabelled =
            parts.env.timeout(LABEL_TIMEOUT, labels::apply_changed(parts.clone(), session)).await;
        parts.warn_of_ignored_flags();
        // Before the node is ready, because the operator may then remove the old secret.
        parts.subscriptions.reseal_key().await;
        let (streams, mut tasks) = start_serving(parts, &cache, session, continues).await;
        tasks.spawn(advertise(parts.env.clone(), parts.metadata.under(session), named_addresses.clone()));
        if relabelled.is_none() {
            tasks.spawn(labels::apply_changed(parts.clone(), session));
        }
        tasks.spawn(critical("store-audit", started.audit.clone().run()));
        if let Some(responder) = &started.responder {
            tasks.spawn(responder.clone().complete(parts.clone()));
        }

        let Some(end) = session_ends(parts, &started.archiver, &streams, stop.as_mut()).await else {
            started.audit.before_stop().await;
            let timeout = parts.settings.process.drain_timeout;
            let until = (!timeout.is_zero()).then(|| parts.env.clock.monotonic() + timeout);
            if let Some(until) = until {
                drain(parts, &streams, session, until).await;
            }
            tasks.shutdown().await;
            shut_down(parts, metering, &streams, session, &mut front, until).await;
            archive::flush(parts).await;
            return Ok(Exit::Done);
        };

        tasks.shutdown().await;
        if let End::Loss(error) = &end {
            tracing::error!(%error, "a store has lost data; committing the open streams and exiting");
            let until = parts.env.clock.monotonic() + RESCUE_TIMEOUT;
            shut_down(parts, metering, &streams, session, &mut front, Some(until)).await;
            archive::flush(parts).await;
        }
        parts.phase.send_replace(Phase::Registering);
        abandon_streams(parts).await;

        // A single node has no peer that could have sealed its WAL.
        if parts.settings.mode().restores_itself()
            && matches!(end, End::Over(None))
            && archive::is_superseded(parts).await
        {
            return Ok(Exit::Fenced);
        }
        if let Some(exit) = exit_code(parts, end, session)? {
            return Ok(exit);
        }
        continues = Some(session.epoch);
        epoch = next_epoch(parts, session);
    }
}

/// Waits until the cluster has a policy, tries to load it, and tells the standbys. Returns false if the session ends.
async fn prepare(
    parts: &Arc<Components>,
    started: &Started,
    initial_policy: &mut InitialPolicy,
    session: Session,
) -> Result<bool, NodeError> {
    let has_policy = initial_policy.establish(parts, session).await?;
    if has_policy {
        policy_sync::load_active(&parts.env, &parts.metadata, &parts.policies, &started.compiled).await;
        if let Some(responder) = &started.responder {
            responder.before_serving(parts, session.epoch).await;
        }
    }
    Ok(has_policy)
}

fn next_epoch(parts: &Components, ended: Session) -> Epoch {
    Epoch(parts.env.now_ms().max(ended.epoch.0 + 1))
}

/// Stops serving the current session's streams without flushing them.
pub(crate) async fn abandon_streams(parts: &Components) {
    parts.frontend.set_streams(None);
    if let Some(streams) = parts.streams.swap(None) {
        streams.shutdown(Duration::ZERO).await;
    }
}

/// Starts serving a session and spawns its background tasks.
async fn start_serving(
    parts: &Arc<Components>,
    cache: &BlockCache,
    session: Session,
    continues: Option<Epoch>,
) -> (Streams, JoinSet<()>) {
    let mut settings = crate::memory::stream_settings(parts.stores.main.memory());
    settings.idle_close = parts.settings.storage.idle_close;
    settings.finished_close = parts.settings.finished_close();
    settings.max_open = parts.settings.storage.max_open;
    settings.traffic_stats = !parts.settings.telemetry.no_traffic_stats;
    let wal_store = parts.stores.wal();
    settings.wal.interval = archive::wal_interval(parts);
    if wal_store.is_database() || parts.stores.separate().is_some() {
        settings.commit_objects = FAST_WAL_COMMIT_OBJECTS;
    }

    let stream_parts = headwater_node_stream::Parts {
        log: Arc::new(parts.metadata.under(session)),
        stores: parts.stores.clone(),
        deleter: parts.deleter.clone(),
        cache: cache.clone(),
        ledger: parts.frontend.ledger().clone(),
        session,
        nonce: parts.nonce,
        env: parts.env.clone(),
        lease: Some(Arc::new(SessionLease { lease: parts.metadata.lease(), session })),
    };
    let streams = Streams::spawn(stream_parts, settings);
    parts.streams.store(Some(Arc::new(streams.clone())));
    parts.frontend.set_streams(Some(streams.clone()));

    let controller = parts.controller();
    control::report_first(&controller).await;
    parts.phase.send_replace(Phase::Serving(session));
    let peer = parts.metadata.listening();
    // With `--single`, a node may advertise none.
    let address = (!parts.address.is_empty()).then(|| tracing::field::display(&parts.address));
    tracing::info!(%session, address, %peer, "serving");
    warn_of_shared_address(parts, session);

    let mut tasks = JoinSet::new();
    tasks.spawn(critical("control", control::run(controller.clone(), streams.clone(), session)));
    tasks.spawn(critical("store-monitor", control::watch_store(controller.clone(), streams.clone())));
    tasks.spawn(critical("file-monitor", store_check::files::monitor(parts.clone(), streams.clone())));
    tasks.spawn(critical("recent-segments", archive::recent_segments(parts, streams.wal())));
    if parts.stores.separate().is_some() {
        let data = parts.settings.node.data.clone();
        let cluster = parts.metadata.status().cluster;
        let position =
            store_check::position::record_wal(parts.env.clone(), data, cluster, streams.wal().clone());
        tasks.spawn(critical("wal-position", position));
    }
    if let Some(epoch) = continues {
        tasks.spawn(control::collect_after(controller, Session { epoch, ..session }));
    }
    tasks.spawn(critical("key-reseal", parts.subscriptions.clone().keep_key_sealed()));
    let metadata = parts.metadata.clone();
    tasks.spawn(critical(
        "subscriptions",
        parts.subscriptions.clone().run(streams.clone(), move || metadata.status().is_leader),
    ));
    (streams, tasks)
}

/// The exit code after a session ends, or `None` to register again.
fn exit_code(parts: &Components, end: End, session: Session) -> Result<Option<Exit>, NodeError> {
    let why = match end {
        End::Fatal(why) => return Err(NodeError::Fatal(why)),
        End::Loss(error) => return Err(error.into()),
        End::Over(Some(RetiredBy::Replaced)) => {
            let cause = format!("session {session} was replaced by a later process of this node");
            standby::log_replacement(&parts.settings, cause);
            return Ok(Some(Exit::Replaced));
        }
        End::Over(_) if parts.settings.cluster.no_rejoin => {
            tracing::error!(%session, "session was evicted or sealed and --no-rejoin is set; exiting");
            return Ok(Some(Exit::Fenced));
        }
        End::Over(_) if parts.metadata.view().is_removed(session.node) => {
            tracing::info!(%session, "this node is being removed; waiting to leave the Raft membership");
            return Ok(None);
        }
        End::Over(why) => why,
        End::Diverged => None,
    };
    tracing::warn!(%session, ?why, "session ended; registering again");
    Ok(None)
}

/// Repairs the local state if needed, verifies the stores, registers, and waits for a version that is served.
async fn start_session(
    parts: &Components,
    started: &Started,
    initial_policy: &mut InitialPolicy,
    epoch: Epoch,
    continues: Option<Epoch>,
    stop: Pin<&mut impl Future<Output = ()>>,
) -> Result<SessionStart, NodeError> {
    let registration = parts.registration();
    let mut fatal = parts.metadata.fatal();

    let registered = async {
        parts.metadata.repair().await;
        if continues.is_some() {
            wait_for_store(parts).await;
        }
        let unloaded = catch_up(parts).await;
        initial_policy.adopt_older_cluster(&parts.metadata.view());
        let mut unpaired = Vec::new();
        if continues.is_none() {
            Box::pin(wait_for_peers(&parts.metadata)).await;
            Box::pin(omitted_auth::check_members(parts)).await?;
            unpaired = Box::pin(store_check::pairing::check(parts)).await?;
        }

        let witness = store_check::verify(parts).await?;
        store_check::wal_store::verify(parts, None).await?;
        if continues.is_none() {
            Box::pin(store_check::pairing::record(parts, &unpaired)).await;
            Box::pin(check_predecessor(parts, started, epoch, unloaded)).await?;
            Box::pin(raise::before_registering(parts)).await;
        }

        let store = parts.stores.wal();
        let may_have_gone_back = continues.is_none() && witness == Witness::Metadata;
        let session =
            register(&parts.env, &parts.metadata, store, &registration, epoch, continues, may_have_gone_back)
                .await?;
        parts.frontend.process_routes().started.set();
        headwater_node_env::fail_point!("start.registered");

        match Box::pin(raise::wait(parts, session)).await {
            Waited::Raised => {}
            Waited::SessionEnded => return Ok(SessionStart::Ended(session)),
            Waited::NeedsSession => return Ok(SessionStart::GivenUp(session)),
        }
        if !wal_store::record(parts, session).await? {
            return Ok(SessionStart::Ended(session));
        }
        if parts.settings.mode().restores_itself() {
            archive::announce_session(parts).await;
        }
        Ok(SessionStart::Registered(session))
    };

    tokio::select! {
        biased;
        why = fatal.wait_for(Option::is_some) => Err(NodeError::Fatal(reason(why.ok().as_deref()))),
        () = stop => Ok(SessionStart::Stopped),
        result = registered => result,
        // The registration would wait for the archive for ever.
        error = Box::pin(store_check::watch::main_store_loss(parts, &started.archiver)) => Err(error.into()),
    }
}

/// The last checks before the first registration replaces the node's previous session.
async fn check_predecessor(
    parts: &Components,
    started: &Started,
    epoch: Epoch,
    unloaded: Option<UnloadedPolicy>,
) -> Result<(), NodeError> {
    // A restore has checked the policy before its fence.
    if let Some(unloaded) = unloaded
        && parts.settings.mode().restores_itself()
        && !started.start.is_restored()
    {
        if !parts.metadata.is_sole_voter() {
            return Err(unloaded.refusal());
        }
        if resume::may_still_run(parts, &parts.metadata.view()) {
            unloaded.check_alone(&parts.stores.main).await?;
        }
    }

    // A restart can resume a takeover.
    if parts.settings.mode().restores_itself() && !parts.metadata.is_sole_voter() {
        raise::check_predecessor(parts)?;
        wal_store::check_predecessor(parts).await?;
        space::check_reserve(&parts.env, &parts.settings.node.data).await?;
    }
    // A restore has declared this process before it fenced the previous one.
    if let Some(responder) = &started.responder
        && started.start != Start::Restore
    {
        let view = parts.metadata.view();
        let declaration = Declaration {
            process: parts.nonce,
            cluster: parts.metadata.status().cluster.0,
            replaces: None,
            after: highest_epoch(&view, parts.node),
        };
        responder.declare(declaration, resume::may_still_run(parts, &view), view.totals().total()).await?;
    }
    if started.start == (Start::Resume { is_restored: false }) {
        resume::check(parts, &started.archiver, epoch).await?;
    }
    Ok(())
}

/// Catches up with the log and compiles the active policy. A node that registered earlier could be evicted
/// for missed heartbeats before it applied its own registration.
async fn catch_up(parts: &Components) -> Option<UnloadedPolicy> {
    let mut retries =
        Retries::new(&parts.env, "waiting for the metadata log; see `headwater doctor`", RETRY_INTERVAL / 2);
    while let Err(why) = parts.metadata.barrier().await {
        retries.wait(why).await;
    }

    let view = parts.metadata.view();
    let compiled = policy_sync::compile_active(&parts.env, &parts.policies, &view).await;
    UnloadedPolicy::find(compiled, &parts.policies, &view)
}

async fn probe_stores(parts: &Components) -> Result<(), StoreError> {
    for store in parts.stores.all() {
        store.probe().await?;
    }
    Ok(())
}

/// Waits until the stores accept writes. Otherwise the node would be assigned streams and evicted repeatedly.
async fn wait_for_store(parts: &Components) {
    parts.phase.send_replace(Phase::Probing);
    let mut retries = Retries::new(&parts.env, "waiting for the store to accept writes", RETRY_INTERVAL);
    while let Err(why) = probe_stores(parts).await {
        // A full store affects all nodes, and only running nodes can free space.
        if matches!(why, StoreError::Full(_)) {
            break;
        }
        if !retries.has_failed() {
            // The previous session may still be registered. Let the leader evict it.
            let sample = StoreSample { latency: None, stalled: STORE_FAILS };
            report_store(&parts.metadata, Some(sample), StoreHealth::Fails);
        }
        retries.wait(why).await;
    }
    // Earlier failures do not count against the next session.
    report_store(&parts.metadata, None, StoreHealth::Nothing);
    parts.phase.send_replace(Phase::Registering);
}

fn reason(why: Option<&Option<Fatal>>) -> Fatal {
    why.cloned().flatten().unwrap_or_else(|| Fatal::Raft("the metadata log has shut down".to_owned()))
}

/// Waits for the session to end. Returns `None` on shutdown.
async fn session_ends(
    parts: &Components,
    archiver: &Archiver,
    streams: &Streams,
    stop: Pin<&mut impl Future<Output = ()>>,
) -> Option<End> {
    let mut end = parts.metadata.session_end();
    let mut over = streams.over();
    let mut fatal = parts.metadata.fatal();
    let mut standing = parts.metadata.standing();
    Some(tokio::select! {
        biased;
        Ok(why) = fatal.wait_for(Option::is_some) => End::Fatal(reason(Some(&why))),
        Ok(_) = standing.wait_for(|standing| *standing == ConsistencyStatus::Apart) => End::Diverged,
        Ok(why) = end.wait_for(Option::is_some) => End::Over(*why),
        // The WAL was sealed or failed. The next registration detects a replacement.
        Ok(_) = over.wait_for(|over| *over) => End::Over(None),
        () = stop => return None,
        error = store_check::watch::loss(parts, archiver, streams) => End::Loss(error),
        rescued = Box::pin(store_check::files::rescue(parts, streams)) => match rescued {
            Ok(()) => End::Over(None),
            Err(error) => End::Loss(error),
        },
    })
}

/// Announces the shutdown and keeps serving until the control loop has transferred all streams, or the
/// deadline.
async fn drain(parts: &Components, streams: &Streams, session: Session, until: Duration) {
    parts.phase.send_replace(Phase::Draining);
    let clock = &parts.env.clock;
    let gone = async {
        if let Err(why) = parts.metadata.propose(Command::Leave).await {
            tracing::debug!(%why, "failed to announce shutdown to the cluster");
            return;
        }
        if !parts.metadata.is_single_node() {
            tracing::info!(%session, open = streams.open_count(), "shutting down: transferring streams to other nodes");
        }

        let mut views = parts.metadata.views();
        let mut refusals = parts.movement.watch_refusals();
        loop {
            views.borrow_and_update();
            let view = parts.metadata.view();
            let left = view.assigned(session.node).total();
            if left == 0 || !view.gives_away(session.node) || view.session_of(session.node) != Some(session) {
                break;
            }
            if refusals.borrow_and_update().cover(&view, session) {
                tracing::warn!(
                    left,
                    "the policy permits no other node for the remaining streams; releasing them"
                );
                break;
            }
            tokio::select! {
                biased;
                changed = views.changed() => if changed.is_err() {
                    break;
                },
                _ = refusals.changed() => {}
            }
        }
    };

    // Leave time to release the remaining streams.
    let limit = until.saturating_sub(clock.monotonic()) / 4 * 3;
    tokio::select! {
        biased;
        done = parts.env.timeout(limit, gone) => if done.is_none() {
            let left = control::assignment::left(&parts.metadata.view(), session.node);
            tracing::warn!(?left, "timed out transferring streams; releasing the rest");
        },
        () = quorum_lost(parts) => {}
    }
}

/// Finishes requests, releases streams and retires the session, so that no recovery is needed. Without a
/// deadline, the streams stay assigned and the next session recovers them from the WAL.
async fn shut_down(
    parts: &Components,
    metering: &Metering,
    streams: &Streams,
    session: Session,
    front: &mut JoinSet<()>,
    until: Option<Duration>,
) {
    parts.phase.send_replace(Phase::Draining);
    parts.frontend.stop();
    let finished = async { tokio::join!(front.join_next(), parts.frontend.relayed_end()) };

    let Some(until) = until else {
        tracing::info!(%session, open = streams.open_count(), "shutting down: keeping streams for the next start");
        parts.env.timeout(SHUTDOWN_TIMEOUT, finished).await;
        streams.shutdown(Duration::ZERO).await;
        parts.env.timeout(SHUTDOWN_TIMEOUT, metering.report()).await;
        return;
    };

    let left = || until.saturating_sub(parts.env.clock.monotonic());
    tracing::info!(%session, open = streams.open_count(), "shutting down: flushing and releasing streams");
    parts.env.timeout(left() / 2, finished).await;
    let closed = tokio::select! {
        biased;
        closed = streams.shutdown(left()) => closed,
        () = quorum_lost(parts) => false,
    };
    if !closed {
        tracing::warn!("timed out releasing streams; the next session will recover them");
        return;
    }

    parts.env.timeout(SHUTDOWN_TIMEOUT, metering.report()).await;
    let retire = parts.metadata.propose(Command::Evict { session, silent: false });
    if !matches!(parts.env.timeout(SHUTDOWN_TIMEOUT, retire).await, Some(Ok(_))) {
        tracing::debug!("failed to retire the session");
    }
    if parts.metadata.view().sessions().next().is_some() {
        parts.env.clock.sleep(LINGER).await;
    }
}

/// Resolves when the quorum is lost, for example because all nodes are stopping.
async fn quorum_lost(parts: &Components) {
    while parts.metadata.barrier().await.is_ok() {
        parts.env.clock.sleep(Duration::from_millis(500)).await;
    }
}
