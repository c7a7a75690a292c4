//! One attempt to erase everything that is deleted when it begins.
//!
//! A step that fails adds a blocker, and the later steps still run: one kept WAL must not keep all deleted data.

use crate::orphans::delete_orphans;
use crate::{Controller, gc};
use futures_util::future::join_all;
use futures_util::stream::{StreamExt, iter};
use headwater_node_admin_api::purge::PurgeStep;
use headwater_node_metadata::erasure::{Erased, ErasureCommand};
use headwater_node_metadata::{Command, Retired, Session, View};
use headwater_node_store::collect;
use headwater_node_stream::Streams;
use headwater_node_stream::erase::Progress;
use std::time::Duration;

/// How long a failover may delay an attempt.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(10);
/// Replaces the grace period of garbage collection if the erasure is urgent or requested. A slower read looks its
/// bytes up again.
const SHORT_GRACE_PERIOD: Duration = Duration::from_secs(1);
/// Each node that the cluster has ever had leaves a session to check.
const CONCURRENT_SESSIONS: usize = 16;
const PINNED: &str = "a backup has suspended deletion; wait until it ends, or stop it and wait a minute";

/// Returns the log index up to which deleted data is gone, or what holds that up.
pub(super) async fn run(
    controller: &Controller,
    streams: &Streams,
    is_urgent: bool,
) -> Result<u64, Vec<String>> {
    let metadata = &controller.metadata;
    let erasures = &controller.erasures;
    let enter = |step| erasures.update(|it| (it.step, it.blockers) = (step, Vec::new()));
    if metadata.view().is_pinned() {
        erasures.update(|it| (it.step, it.blockers) = (PurgeStep::Blocked, vec![PINNED.to_owned()]));
        metadata.wait_for(|view| !view.is_pinned()).await;
    }
    enter(PurgeStep::Starting);
    let started_ms = controller.env.now_ms();
    metadata.barrier().await.map_err(|error| vec![format!("cannot read the metadata: {error}")])?;
    let view = metadata.view();
    let earlier = erasures.state.lock().current.clone();
    let erased = Erased { index: view.index(), started_ms };
    let report = |progress: Progress| {
        erasures.update(|it| {
            it.unchecked_objects = progress.unchecked;
            it.found_objects = earlier.rewritten_objects + progress.found;
            it.rewritten_objects = earlier.rewritten_objects + progress.rewritten;
            it.copied_bytes = earlier.copied_bytes + progress.copied_bytes;
        });
    };
    let mut eraser = streams.eraser(view, &report);

    enter(PurgeStep::Objects);
    let first = eraser.rewrite().await;
    enter(PurgeStep::Wals);
    let mut blockers = erase_live_sessions(controller).await;
    blockers.extend(erase_ended_sessions(controller).await);
    // Commands that were in flight may have added objects with deleted data. No later one can.
    enter(PurgeStep::Objects);
    metadata.barrier().await.map_err(|error| vec![format!("cannot read the metadata: {error}")])?;
    let second = eraser.rewrite().await;
    blockers.extend(second.and(first).err().map(|error| error.to_string()));
    drop(eraser);
    enter(PurgeStep::Deleting);
    if !delete_unlinked(controller, is_urgent).await {
        blockers.push("cannot delete unused objects; check the store with `headwater doctor`".to_owned());
    }
    if !blockers.is_empty() {
        return Err(if metadata.view().is_pinned() { vec![PINNED.to_owned()] } else { blockers });
    }

    let recorded = metadata.propose(Command::Erasure(ErasureCommand::Finish(erased))).await;
    recorded.map_err(|error| vec![format!("cannot record the erasure in the metadata: {error}")])?;
    Ok(erased.index)
}

/// Has every registered session delete its own copies. One that ends meanwhile is left to the next step.
async fn erase_live_sessions(controller: &Controller) -> Vec<String> {
    let Controller { env, metadata, peers, .. } = controller;
    let sessions: Vec<Session> = metadata.view().sessions().map(|live| live.session).collect();
    let calls = sessions.into_iter().map(|session| async move {
        let node = session.node;
        let has_ended = |view: &View| view.session_of(node) != Some(session);
        let blocker = tokio::select! {
            biased;
            () = metadata.wait_for(has_ended) => return None,
            result = peers.erase_session(node) => match result {
                Ok(Ok(erased)) if erased == session => return None,
                Ok(Ok(_)) => format!("node {node} has restarted"),
                Ok(Err(cause)) => format!("node {node} cannot delete its old WAL: {cause}"),
                Err(cause) => format!("node {node} is unreachable ({cause}); start it, or run `headwater evict {node}`"),
            },
        };
        env.timeout(RECOVERY_TIMEOUT, metadata.wait_for(has_ended)).await.is_none().then_some(blocker)
    });
    join_all(calls).await.into_iter().flatten().collect()
}

/// Deletes the WALs and orphans of the sessions that have ended.
async fn erase_ended_sessions(controller: &Controller) -> Vec<String> {
    let Controller { env, metadata, stores, .. } = controller;
    env.timeout(RECOVERY_TIMEOUT, metadata.wait_for(|view| view.unrecovered().next().is_none())).await;
    let view = metadata.view();
    let mut blockers: Vec<String> = view.all_retired().filter_map(|ended| kept_wal(&view, ended)).collect();
    let mut sessions: Vec<Session> =
        view.all_retired().filter(|ended| ended.recovered).map(|ended| ended.session).collect();
    let nodes = Vec::from_iter(view.nodes().map(|node| node.id));
    let mut listings =
        iter(nodes).map(|node| collect::sessions(&stores.main, node)).buffered(CONCURRENT_SESSIONS);
    while let Some(listed) = listings.next().await {
        match listed {
            Ok(listed) => sessions.extend(listed.into_iter().filter(|session| view.is_pruned(*session))),
            Err(error) => blockers.push(error.to_string()),
        }
    }
    let clean = |session| async move { (session, clean_session(controller, session).await) };
    let mut results = iter(sessions).map(clean).buffered(CONCURRENT_SESSIONS);
    while let Some((session, is_clean)) = results.next().await {
        // `kept_wal` has already reported a WAL that must stay.
        if is_clean || view.retired(session).is_some_and(|ended| view.keeps_log(ended)) {
            continue;
        }
        blockers.push(format!(
            "cannot delete the WAL and unused objects of session {session}; check the stores with `headwater doctor`"
        ));
    }
    blockers
}

/// Deletes the WAL and the orphans of an ended session. Returns whether nothing is left.
async fn clean_session(controller: &Controller, session: Session) -> bool {
    let is_clean = delete_orphans(controller, session).await;
    if is_clean {
        return true;
    }
    // A pass that deletes orphans returns false. Only another listing shows that they are gone.
    delete_orphans(controller, session).await
}

/// Why the WAL of an ended session must stay.
fn kept_wal(view: &View, ended: &Retired) -> Option<String> {
    let session = ended.session;
    if !ended.recovered {
        return Some(format!(
            "the WAL of session {session} is not recovered yet; `headwater doctor` says why"
        ));
    }
    if ended.unexplained {
        return Some(format!(
            "the WAL of session {session} is kept permanently, because it has records that the metadata does not know"
        ));
    }
    let mut lost = ended.lost.iter().filter_map(|id| view.stream(*id));
    let name = &lost.find(|stream| stream.damaged && !stream.deleted)?.name;
    Some(format!(
        "the WAL of session {session} is kept for the damaged stream {name}; delete that, or run `headwater stream \
         {name} --accept-loss`"
    ))
}

/// Deletes the objects that are unlinked now. Returns false if some remain.
async fn delete_unlinked(controller: &Controller, is_urgent: bool) -> bool {
    let Controller { env, metadata, erasures, .. } = controller;
    let mut objects: Vec<_> = metadata.view().unlinked().collect();
    if objects.is_empty() {
        return true;
    }
    let grace_period = if is_urgent { SHORT_GRACE_PERIOD } else { gc::GRACE_PERIOD };
    let mut waited = Duration::ZERO;
    while waited.is_zero() || waited < grace_period && !erasures.is_requested() {
        env.clock.sleep(SHORT_GRACE_PERIOD).await;
        waited += SHORT_GRACE_PERIOD;
    }
    let view = metadata.view();
    objects.retain(|object| view.accounts_for(*object));
    gc::delete_unlinked(controller, &objects).await
}
