//! The metadata archive's part in a node's startup and exit.

use crate::start::standby;
use crate::store_check::position;
use crate::store_probe::retry;
use crate::{Components, NodeError};
use headwater_node_archive::{Archive, ArchiveError, Archiver, WalPlace, log_recent};
use headwater_node_env::{BoxFuture, Env};
use headwater_node_metadata::LogPoint;
use headwater_node_raft::{ClusterId, Metadata, StartError};
use headwater_node_restore::auto;
use headwater_node_store::{Store, Wal};
use headwater_node_stream::Deleter;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// How long a node looks for another before it suggests a restore.
const HINT_DELAY: Duration = Duration::from_secs(5);
/// A node whose WAL was sealed registers again after this, if the store does not respond.
const SUPERSEDED_TIMEOUT: Duration = Duration::from_secs(1);
const CLEANUP_RETRY_DELAY: Duration = Duration::from_secs(60);

/// The last entry that the store knows to be committed. Fails if a restore has replaced the cluster, or if the
/// store is older than the data directory.
pub(crate) async fn committed(
    env: &Env,
    store: &Store,
    data: &Path,
    cluster: ClusterId,
) -> Result<Option<LogPoint>, NodeError> {
    let archive = Archive::new(store, cluster);
    if retry(env, || archive.is_superseded()).await? {
        return Err(StartError::Refused(ArchiveError::Superseded.to_string()).into());
    }
    let archived = position::check(env, data, cluster, &archive).await?;
    Ok(archived.max(retry(env, || store.reached()).await?))
}

/// Writes the archive, from the time when the store is known to be the cluster's.
pub(crate) async fn run(parts: Arc<Components>, archiver: Archiver) {
    parts.registered().await;
    let record =
        position::record(parts.env.clone(), parts.settings.node.data.clone(), parts.metadata.clone());
    tokio::join!(biased; archiver.run(wal_interval(&parts)), record);
}

/// Deletes the archives that restores have left, once the store is known to be the cluster's.
pub(crate) async fn clean_up(parts: Arc<Components>) {
    parts.registered().await;
    while let Err(error) = auto::delete_leftovers(&parts.stores.main).await {
        tracing::warn!(
            "failed to delete the metadata archives from before the restore; will retry: {error:#}"
        );
        parts.env.clock.sleep(CLEANUP_RETRY_DELAY).await;
    }
}

/// The guard of the node's deletions, which checks this archive.
pub(crate) fn deleter(metadata: &Metadata, archive: &Archive) -> Deleter {
    let store = archive.store().clone();
    let archive = archive.clone();

    Deleter::new(Arc::new(metadata.clone()), store, move |index| {
        let archive = archive.clone();
        Box::pin(async move { Ok(archive.confirm(index).await?) })
    })
}

/// `--wal-interval`, or the default of the WAL's store.
pub(crate) fn wal_interval(parts: &Components) -> Duration {
    parts.settings.storage.wal_interval.unwrap_or(parts.stores.wal().default_wal_interval())
}

/// The task that logs recent segments in a session's WAL.
pub(crate) fn recent_segments(parts: &Components, wal: &Wal) -> BoxFuture<'static, ()> {
    let place = if parts.stores.separate().is_some() {
        WalPlace::Separate
    } else if parts.stores.main.is_database() {
        // It can go back in time, which only the archive's writer notices before a change is acknowledged.
        return Box::pin(async {});
    } else if wal_interval(parts).is_zero() && parts.stores.main.default_wal_interval().is_zero() {
        WalPlace::Main
    } else {
        WalPlace::MainPaced
    };
    let archive = Archive::new(&parts.stores.main, parts.metadata.status().cluster);
    log_recent(&archive, parts.metadata.clone(), wal.clone(), place)
}

/// Waits until the archive has this node's session. An automatic restore waits for no session that it lacks.
pub(crate) async fn announce_session(parts: &Components) {
    let index = parts.metadata.view().index();
    while let Err(why) = parts.metadata.archive(index).await {
        tracing::warn!(%why, "cannot serve yet: waiting for the session to be archived");
    }
}

/// Archives before the node exits, so that its WAL holds nothing that a restore needs. With the end of the session, a
/// restore also needs no access to a separate WAL store, and an automatic one finds no session to wait for.
pub(crate) async fn flush(parts: &Components) {
    let archived = if parts.stores.separate().is_some() || parts.settings.mode().restores_itself() {
        parts.metadata.archive(parts.metadata.view().index()).await
    } else {
        parts.metadata.archive_recent().await
    };
    if let Err(error) = archived {
        tracing::warn!(%error, "exiting before the latest changes are archived; a restore needs the WAL");
    }
}

/// Waits for the address of another node, and names `headwater restore` if it takes long.
pub(crate) async fn with_restore_hint<T>(env: &Env, step: impl Future<Output = T>) -> T {
    let mut step = Box::pin(step);
    if let Some(done) = env.timeout(HINT_DELAY, &mut step).await {
        return done;
    }
    tracing::warn!(
        "the store holds a cluster, but lists no other node of it. Pass --join, or start this node with its \
         original data directory. If it was the only node and that is lost, run `headwater restore` or pass \
         --auto-restore"
    );
    step.await
}

/// Resolves when a restore has replaced this node's cluster.
pub(crate) async fn superseded(parts: &Components, archiver: &Archiver) {
    archiver.superseded().await;
    log_superseded(parts);
}

/// Like [`superseded`], but asks once, without waiting for the next poll.
pub(crate) async fn is_superseded(parts: &Components) -> bool {
    let archive = Archive::new(&parts.stores.main, parts.metadata.status().cluster);
    let is_superseded =
        matches!(parts.env.timeout(SUPERSEDED_TIMEOUT, archive.is_superseded()).await, Some(Ok(true)));
    if is_superseded {
        log_superseded(parts);
    }
    is_superseded
}

fn log_superseded(parts: &Components) {
    if parts.settings.mode().restores_itself() {
        let cause = "another process has fenced this one to restore the cluster from the store";
        standby::log_replacement(&parts.settings, cause);
    } else {
        tracing::error!("exiting: {}", ArchiveError::Superseded);
    }
}
