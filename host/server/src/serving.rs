//! What a node serves, session by session: registers, opens for clients, and says why it ended.
//!
//! A session that was evicted or sealed is followed by another one of the same process, unless a later
//! process of the node exists or `--no-rejoin` says otherwise. Nothing moves from one session to the
//! next: the new one recovers what the old one left.

use super::session::register;
use super::{NodeError, Parts, Phase, routing};
use headwater_env::Listener;
use headwater_metadata::{Command, Epoch, RetiredBy, Session};
use headwater_node_api::Exit;
use headwater_node_control as control;
use headwater_node_stream::{Options, Start, Streams};
use headwater_raft::{Fatal, Standing, StoreSeen};
use headwater_store::StoreError;
use headwater_store::cache::BlockCache;
use std::future::Future;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;

/// How long a stopping node waits for the log to take its farewell.
const FAREWELL: Duration = Duration::from_secs(2);

/// A node that is done goes on voting for so long: when all are told to stop at once, the others close
/// their streams in this time.
const LINGER: Duration = Duration::from_millis(700);

/// Between two tries of a store that takes nothing.
const PAUSE: Duration = Duration::from_secs(1);

/// Memory for committed bytes that readers ask for again, and the size of its blocks.
const CACHE_BYTES: u64 = 128 << 20;
const CACHE_BLOCK: u64 = 256 << 10;

/// Two nodes with one address send clients in circles. Told, not refused: after a restart with other
/// addresses the record of the other node may merely be old.
fn warn_of_shared_address(parts: &Parts, session: Session) {
    let view = parts.metadata.view();
    let same = |node: &&headwater_metadata::Node| {
        node.id != session.node && node.live.as_ref().is_some_and(|live| live.info.address == parts.address)
    };
    for other in view.nodes().filter(same) {
        tracing::warn!(
            "node {} advertises the same address {}: clients may be sent in circles. Give one of the two \
             another --advertise",
            other.id,
            parts.address
        );
    }
}

/// Why a session does not go on, unless somebody wants the node to stop.
enum End {
    /// The session is over.
    Over(Option<RetiredBy>),
    /// The state here is not the cluster's: the session must end before another one takes its place.
    Apart,
    /// The raft member has stopped.
    Fatal(Fatal),
}

/// The lease of one session, as its streams ask for it.
struct SessionLease {
    lease: headwater_raft::Lease,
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
pub async fn serve(
    parts: &Arc<Parts>,
    client: Arc<dyn Listener>,
    mut epoch: Epoch,
    founder: bool,
    stop: impl Future<Output = ()>,
) -> Result<Exit, NodeError> {
    let mut stop = pin!(stop);
    let cache = BlockCache::new(&parts.store, CACHE_BYTES, CACHE_BLOCK);
    let mut continues = None;
    // Accepted from now on: what comes before there is a session is answered 503, not left hanging.
    let mut front = JoinSet::new();
    front.spawn(headwater_node_http::listen(client, parts.frontend.clone()));
    loop {
        parts.phase.send_replace(Phase::Registering);
        let session = start_session(parts, epoch, continues, stop.as_mut()).await?;
        let Some(session) = session else { return Ok(Exit::Done) };
        parts.tell_differences();
        if founder {
            parts.embed_policy().await;
        }
        let (streams, mut tasks) = open_up(parts, &cache, session, continues).await;
        let Some(end) = session_ends(parts, &streams, stop.as_mut()).await else {
            let until = parts.env.clock.monotonic() + parts.config.drain_timeout;
            if !parts.config.drain_timeout.is_zero() {
                give_away(parts, &streams, session, until).await;
            }
            tasks.shutdown().await;
            close_down(parts, &streams, session, &mut front, until).await;
            return Ok(Exit::Done);
        };
        tasks.shutdown().await;
        parts.frontend.set_streams(None);
        parts.streams.store(None);
        parts.phase.send_replace(Phase::Registering);
        streams.shutdown(Duration::ZERO).await;
        if let Some(exit) = verdict(end, session, parts.config.no_rejoin)? {
            return Ok(exit);
        }
        continues = Some(session.epoch);
        epoch = Epoch(parts.env.now_ms().max(session.epoch.0 + 1));
    }
}

/// Opens the streams of a session for clients, with the tasks that go on until it ends.
async fn open_up(
    parts: &Arc<Parts>,
    cache: &BlockCache,
    session: Session,
    continues: Option<Epoch>,
) -> (Streams, JoinSet<()>) {
    let (idle_close, max_open) = (parts.config.idle_close, parts.config.max_open);
    let streams = Streams::start(Start {
        log: Arc::new(parts.metadata.under(session)),
        store: parts.store.clone(),
        cache: cache.clone(),
        session,
        nonce: parts.nonce,
        env: parts.env.clone(),
        lease: Some(Arc::new(SessionLease { lease: parts.metadata.lease(), session })),
        options: Options { idle_close, max_open, ..Options::default() },
    });
    parts.streams.store(Some(Arc::new(streams.clone())));
    parts.frontend.set_streams(Some(streams.clone()));
    let controller = crate::controller(parts);
    control::report_first(&controller).await;
    parts.phase.send_replace(Phase::Serving(session));
    let peer = parts.metadata.listening();
    tracing::info!(%session, address = %parts.address, %peer, "serves");
    warn_of_shared_address(parts, session);
    let mut tasks = JoinSet::new();
    tasks.spawn(control::run(controller.clone(), streams.clone(), session));
    tasks.spawn(control::watch_store(controller.clone(), streams.clone()));
    if let Some(epoch) = continues {
        tasks.spawn(control::collect_after(controller, Session { epoch, ..session }));
    }
    let metadata = parts.metadata.clone();
    tasks.spawn(parts.subscriptions.clone().run(streams.clone(), move || metadata.status().is_leader));
    (streams, tasks)
}

/// What the end of a session means for its process; `None`: it registers anew.
fn verdict(end: End, session: Session, no_rejoin: bool) -> Result<Option<Exit>, NodeError> {
    let why = match end {
        End::Fatal(why) => return Err(NodeError::Fatal(why)),
        End::Over(Some(RetiredBy::Replaced)) => {
            tracing::error!(%session, "a later process of this node has registered: this one ends");
            return Ok(Some(Exit::Replaced));
        }
        End::Over(_) if no_rejoin => {
            tracing::error!(%session, "the session was evicted or sealed, and --no-rejoin is given");
            return Ok(Some(Exit::Fenced));
        }
        End::Over(why) => why,
        End::Apart => None,
    };
    tracing::warn!(%session, ?why, "the session is over: this process registers anew");
    Ok(None)
}

/// The next session, in a state that is the cluster's; `None` when the node shall stop before it has one.
async fn start_session(
    parts: &Parts,
    epoch: Epoch,
    continues: Option<Epoch>,
    stop: Pin<&mut impl Future<Output = ()>>,
) -> Result<Option<Session>, NodeError> {
    let applicant = parts.applicant();
    let mut fatal = parts.metadata.fatal();
    let registered = async {
        parts.metadata.repair().await;
        if continues.is_some() {
            store_works(parts).await;
        }
        catches_up(parts).await;
        register(&parts.env, &parts.metadata, &parts.store, &applicant, epoch, continues).await
    };
    tokio::select! {
        biased;
        why = fatal.wait_for(Option::is_some) => Err(NodeError::Fatal(reason(why.ok().as_deref()))),
        () = stop => Ok(None),
        session = registered => Ok(Some(session?)),
    }
}

/// Waits until this node has everything that is in the metadata log and runs the policy that places. Before, it
/// would not hear of its own registration until it is evicted for silence.
async fn catches_up(parts: &Parts) {
    let mut told = false;
    while let Err(why) = parts.metadata.barrier().await {
        if !std::mem::replace(&mut told, true) {
            tracing::warn!(%why, "cannot register yet: waits for the metadata log");
        }
        parts.env.clock.sleep(PAUSE / 2).await;
    }
    let view = parts.metadata.view();
    if let Some(active) = view.policy(view.active_policy().policy) {
        routing::compile_first(parts.policies.clone(), active.digest, active.component.clone()).await;
    }
}

/// Waits until the shared store takes something from this node. It may be cut off from the store alone: a session
/// without that would be given streams, serve none of them and be evicted, again and again.
async fn store_works(parts: &Parts) {
    parts.phase.send_replace(Phase::Probing);
    let mut told = false;
    while let Err(why) = parts.store.probe().await {
        // It takes nothing from the others either, and has to be emptied.
        if matches!(why, StoreError::Full(_)) {
            break;
        }
        if !std::mem::replace(&mut told, true) {
            tracing::warn!(%why, "does not register yet: waits until the shared store takes what this node writes");
            // The session before may be registered still, and its streams are to go elsewhere.
            parts.metadata.lease().store_seen(StoreSeen::Fails);
        }
        parts.env.clock.sleep(PAUSE).await;
    }
    // The next session is not to blame for what the store did before.
    parts.metadata.lease().store_seen(StoreSeen::Nothing);
    parts.phase.send_replace(Phase::Registering);
}

fn reason(why: Option<&Option<Fatal>>) -> Fatal {
    why.cloned().flatten().unwrap_or_else(|| Fatal::Raft("the metadata log is gone".to_owned()))
}

/// Waits for the end of the session; `None` when the node shall stop before.
async fn session_ends(
    parts: &Parts,
    streams: &Streams,
    stop: Pin<&mut impl Future<Output = ()>>,
) -> Option<End> {
    let (mut end, mut over, mut fatal) =
        (parts.metadata.session_end(), streams.over(), parts.metadata.fatal());
    let mut standing = parts.metadata.standing();
    Some(tokio::select! {
        biased;
        Ok(why) = fatal.wait_for(Option::is_some) => End::Fatal(reason(Some(&why))),
        Ok(_) = standing.wait_for(|standing| *standing == Standing::Apart) => End::Apart,
        Ok(why) = end.wait_for(Option::is_some) => End::Over(*why),
        // The write-ahead log was sealed, or failed. Which later process did it, if any, is what the
        // next registration learns.
        Ok(_) = over.wait_for(|over| *over) => End::Over(None),
        () = stop => return None,
    })
}

/// Tells the cluster that this session is about to end and waits until its streams are with other nodes,
/// up to the deadline. It goes on serving meanwhile; `control` does the moving.
async fn give_away(parts: &Parts, streams: &Streams, session: Session, until: Duration) {
    parts.phase.send_replace(Phase::Draining);
    let clock = &parts.env.clock;
    let gone = async {
        if let Err(why) = parts.metadata.propose(Command::Leave).await {
            tracing::debug!(%why, "the cluster does not hear that this node is about to stop");
            return;
        }
        tracing::info!(%session, open = streams.open_count(), "stops: gives its streams to other nodes");
        let mut views = parts.metadata.views();
        loop {
            views.borrow_and_update();
            let view = parts.metadata.view();
            let left = view.assigned(session.node).total();
            if left == 0 || !view.gives_away(session.node) || view.session_of(session.node) != Some(session) {
                break;
            }
            if views.changed().await.is_err() {
                break;
            }
        }
    };
    // A part of the time is for closing what is left.
    let limit = until.saturating_sub(clock.monotonic()) / 4 * 3;
    tokio::select! {
        biased;
        done = parts.env.timeout(limit, gone) => if done.is_none() {
            let left = control::assignment::left(&parts.metadata.view(), session.node);
            tracing::warn!(?left, "not every stream found another node in time: the rest is closed");
        },
        () = quorum_lost(parts) => {}
    }
}

/// Lets requests end, flushes and closes within the deadline, then says farewell: a session that ends in
/// order leaves nothing to wait for. Without time for that (`--drain-timeout 0s`) it keeps its streams: the
/// node's next session has them, and what was acknowledged is in the log.
async fn close_down(
    parts: &Parts,
    streams: &Streams,
    session: Session,
    front: &mut JoinSet<()>,
    until: Duration,
) {
    parts.phase.send_replace(Phase::Draining);
    parts.frontend.stop();
    let answered = async { tokio::join!(front.join_next(), parts.frontend.relayed_end()) };
    if parts.config.drain_timeout.is_zero() {
        tracing::info!(%session, open = streams.open_count(), "stops and keeps its streams for its next start");
        parts.env.timeout(FAREWELL, answered).await;
        streams.shutdown(Duration::ZERO).await;
        return;
    }
    let left = || until.saturating_sub(parts.env.clock.monotonic());
    tracing::info!(%session, open = streams.open_count(), "stops: flushes and closes its streams");
    parts.env.timeout(left() / 2, answered).await;
    let closed = tokio::select! {
        biased;
        closed = streams.shutdown(left()) => closed,
        () = quorum_lost(parts) => false,
    };
    if !closed {
        tracing::warn!("some streams could not be closed in time: the next session recovers them");
        return;
    }
    let farewell = parts.metadata.propose(Command::Evict { session, silent: false });
    if !matches!(parts.env.timeout(FAREWELL, farewell).await, Some(Ok(_))) {
        tracing::debug!("the farewell was not heard");
    }
    if parts.metadata.view().sessions().next().is_some() {
        parts.env.clock.sleep(LINGER).await;
    }
}

/// Resolves when nothing can be closed any more, as when all nodes stop at once.
async fn quorum_lost(parts: &Parts) {
    while parts.metadata.barrier().await.is_ok() {
        parts.env.clock.sleep(Duration::from_millis(500)).await;
    }
}
