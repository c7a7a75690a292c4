//! Checks that the only voter may continue with its data directory. No peer can tell it that the directory is a
//! copy, or a little behind. See "A single node is copied" in `docs/design/fencing.md`.

use crate::retries::Retries;
use crate::{Components, NodeError};
use headwater_node_archive::{ArchiveError, Archiver};
use headwater_node_env::BoxFuture;
use headwater_node_metadata::version::V15;
use headwater_node_metadata::{Epoch, RetiredBy, Session, View};
use headwater_node_raft::StartError;
use headwater_node_restore::{SURVIVOR_GRACE, find_unknown_changes};
use headwater_node_store::{Store, StoreError};
use std::time::Duration;

const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Fences an earlier process that may still run, and fails if the store has a change that the directory lacks. Must
/// precede the first registration, after which the archive would continue from the directory.
pub(crate) async fn check(parts: &Components, archiver: &Archiver, epoch: Epoch) -> Result<(), NodeError> {
    let view = parts.metadata.view();
    // Version 14 has no archive to compare with.
    if !parts.metadata.is_sole_voter() || view.version() < V15 {
        return Ok(());
    }
    let is_fenced = check_archive(parts, archiver, may_still_run(parts, &view)).await?;
    let leases_end = parts.env.clock.monotonic() + SURVIVOR_GRACE;
    let sealer = is_fenced.then_some(Session { node: parts.node, epoch });
    if let Some(session) = check_wals(parts, archiver, &view, sealer).await {
        return Err(outdated(parts, &format!("the WAL of session {session} has changes that it lacks")));
    }
    if is_fenced && parts.settings.mode().restores_itself() {
        tracing::info!("waiting until the previous process can no longer serve reads");
        parts.env.clock.sleep(leases_end.saturating_sub(parts.env.clock.monotonic())).await;
    }
    Ok(())
}

/// Whether an earlier process of this node may still run. Holding the lock that a session had proves that its
/// process is gone.
pub(crate) fn may_still_run(parts: &Components, view: &View) -> bool {
    let live = view.sessions().map(|live| (live.session, &live.info.lock));
    // A clean stop evicts its own session, which the next process still has to recover.
    let ended = view.unrecovered().filter(|ended| ended.why != RetiredBy::Evicted);
    let ended = ended.map(|ended| (ended.session, &ended.lock));
    live.chain(ended).any(|(session, lock)| session.node == parts.node && *lock != parts.lock)
}

/// Returns an earlier session whose WAL is ahead of the directory. Waits for a store that fails.
async fn check_wals(
    parts: &Components,
    archiver: &Archiver,
    view: &View,
    sealer: Option<Session>,
) -> Option<Session> {
    let mut retries =
        Retries::new(&parts.env, "comparing the data directory with the previous WAL", RETRY_INTERVAL);
    loop {
        let found: BoxFuture<'_, _> =
            Box::pin(find_unknown_changes(&parts.stores, archiver, view, parts.node, sealer));
        let error = match found.await {
            Ok(session) => return session,
            Err(error) => error,
        };
        if retries.has_failed() && !parts.stores.all().any(Store::is_failing) {
            // The WAL is lost or elsewhere. Its recovery reports that, and every remedy needs a running node.
            tracing::warn!("starting without comparing the data directory with the previous WAL: {error:#}");
            return None;
        }
        retries.wait(format!("{error:#}")).await;
    }
}

/// Compares the end of the archive with the log. Returns whether it has fenced the archive.
async fn check_archive(
    parts: &Components,
    archiver: &Archiver,
    mut must_fence: bool,
) -> Result<bool, NodeError> {
    let mut retries =
        Retries::new(&parts.env, "comparing the data directory with the archive", RETRY_INTERVAL);
    loop {
        let checked = if must_fence { archiver.fence().await } else { archiver.compare().await };
        let error = match checked {
            Ok(()) => return Ok(must_fence),
            Err(ArchiveError::Rival) => return Err(outdated(parts, "the archive has changes that it lacks")),
            Err(ArchiveError::Store(error)) => error,
            // The archiver stops at the same object, and reports it.
            Err(_) => return Ok(false),
        };
        // Only a running node can free space, and no other process can write either.
        if must_fence && matches!(parts.stores.main.probe().await, Err(StoreError::Full(_))) {
            must_fence = false;
            parts.env.clock.sleep(RETRY_INTERVAL).await;
        } else {
            retries.wait(error).await;
        }
    }
}

fn outdated(parts: &Components, evidence: &str) -> NodeError {
    let cause = format!("the data directory is an older copy: {evidence}");
    if parts.settings.mode().restores_itself() {
        parts.metadata.require_restore();
        return StartError::Refused(cause).into();
    }
    let remedy = "Start the node with its newest directory, or run `headwater restore` with an empty one";
    StartError::Refused(format!("{cause}. {remedy}")).into()
}
