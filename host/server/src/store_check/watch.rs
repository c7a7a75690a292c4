//! Detects that a store goes back in time while the node runs, as a database does in a failover to an
//! asynchronous replica.
//!
//! In a WAL, each round looks for what was newest one round earlier. Later writes succeed on the older state, so the
//! newest group proves nothing. The archive is never continued after a loss, so its end does.

use super::position::{self, ArchiveEnd};
use crate::Components;
use headwater_node_archive::{Archive, Archiver};
use headwater_node_metadata::{Command, Session, WalFormat, WalSeq, WalServer};
use headwater_node_store::{StoreError, wal};
use headwater_node_stream::Streams;
use std::collections::BTreeSet;
use std::future::pending;
use std::pin::pin;
use std::time::Duration;

const WAL_INTERVAL: Duration = Duration::from_secs(1);
/// A store that takes longer may be failing over.
const PROMPT_RESPONSE: Duration = Duration::from_millis(100);
const ARCHIVE_INTERVAL: Duration = Duration::from_secs(2);

/// Resolves once a store is confirmed to have lost what was durable in it.
pub(crate) async fn loss(parts: &Components, archiver: &Archiver, streams: &Streams) -> StoreError {
    tokio::select! {
        biased;
        error = wal_loss(parts, streams) => error,
        error = main_store_loss(parts, archiver) => error,
    }
}

/// The part of [`loss`] that needs no session.
pub(crate) async fn main_store_loss(parts: &Components, archiver: &Archiver) -> StoreError {
    tokio::select! {
        biased;
        evidence = archiver.loss() => super::outdated(&evidence),
        error = archive_loss(parts) => error,
    }
}

/// The database server that holds the WAL, if the metadata has another.
async fn new_server(parts: &Components, session: Session) -> Result<Option<WalServer>, StoreError> {
    if !parts.stores.wal().is_database() {
        return Ok(None);
    }
    let server = parts.stores.wal().wal_server().await?;
    Ok(server.filter(|server| parts.metadata.view().wal_server(session).as_ref() != Some(server)))
}

/// Records a server once it has everything of the WAL that is not committed, so that a successor notices a change.
async fn record_server(parts: &Components, streams: &Streams, server: WalServer) -> anyhow::Result<()> {
    let store = parts.stores.wal();
    let session = streams.session();
    // Afterwards, every group that went to the former server is below `end`.
    streams.wal().prove().await?;
    let end = streams.wal().durable();
    let uncommitted = || parts.metadata.view().progress(session).map_or(0, |it| it.trim.0)..end.0;
    if store.has_groups(session, uncommitted).await? {
        parts.metadata.under(session).propose(Command::SeeWalServer { session, server }).await?;
        tracing::info!(%session, ?server, "recorded the server that holds the WAL");
    } else {
        streams.request_commit();
    }
    Ok(())
}

async fn wal_loss(parts: &Components, streams: &Streams) -> StoreError {
    let store = parts.stores.wal();
    let session = streams.session();
    // `files` looks after a file WAL.
    let has_objects =
        parts.metadata.view().sessions().any(|it| it.session == session && it.info.wal == WalFormat::Objects);
    if !has_objects || !store.keeps_anchors() {
        return pending().await;
    }
    let mut former = WalSeq(0);
    let mut newest = streams.wal().durable();
    while !check_round(parts, streams, former, newest).await {
        parts.env.clock.sleep(WAL_INTERVAL).await;
        (former, newest) = (newest, streams.wal().durable());
    }
    let evidence = format!("it has lost acknowledged groups of the WAL of session {session}");
    let Some((location, _)) = parts.stores.separate() else { return super::outdated(&evidence) };
    let reason = format!(
        "{evidence}, so it was emptied or has gone back in time. This node has tried to commit them to --store. \
         Start it again; if it then refuses the WAL store, run `headwater restore --allow-missing-wals`"
    );
    StoreError::Failed { what: format!("keep the WAL in --wal-store {}", location.url), reason }
}

/// Returns true if the WAL has lost groups. It was durable up to `former` a round ago, and is up to `newest` now.
async fn check_round(parts: &Components, streams: &Streams, former: WalSeq, newest: WalSeq) -> bool {
    let store = parts.stores.wal();
    let session = streams.session();
    let trim = || parts.metadata.view().progress(session).map_or(WalSeq(0), |progress| progress.trim);
    let end = former.max(trim());
    let mut is_intact = pin!(async {
        matches!(new_server(parts, session).await, Ok(None))
            && (end == WalSeq(0) || matches!(store.has_group_before(session, end).await, Ok(true)))
    });
    let early = parts.env.timeout(PROMPT_RESPONSE, is_intact.as_mut()).await;
    if early == Some(true) {
        return false;
    }
    // After an outage, a commit may come before the check. Its trim would make a lost group look deleted.
    let _suspended = streams.wal().suspend_deletion().await;
    let kept = trim();
    if early.is_none() && is_intact.await {
        return false;
    }
    let ends = BTreeSet::from([end, newest, streams.wal().durable()].map(|end| end.max(kept)));
    loop {
        match check_all(parts, streams, &ends).await {
            Ok(is_lost) => return is_lost,
            Err(why) => tracing::debug!(%why, "failed to look for a durable WAL group"),
        }
        parts.env.clock.sleep(WAL_INTERVAL).await;
    }
}

/// Returns true if the WAL ends before one of `ends`. Otherwise records a new server. Deletion must be suspended.
async fn check_all(parts: &Components, streams: &Streams, ends: &BTreeSet<WalSeq>) -> anyhow::Result<bool> {
    let server = new_server(parts, streams.session()).await?;
    for &end in ends {
        if has_lost(parts, streams, end).await? {
            return Ok(true);
        }
    }
    if let Some(server) = server
        && let Err(why) = record_server(parts, streams, server).await
    {
        tracing::debug!(%why, "failed to record the server that holds the WAL");
    }
    Ok(false)
}

/// Whether the session's WAL, which was durable up to `end`, is confirmed to end earlier.
async fn has_lost(parts: &Components, streams: &Streams, end: WalSeq) -> anyhow::Result<bool> {
    let store = parts.stores.wal();
    let session = streams.session();
    let is_registered = || parts.metadata.view().progress(session).is_some();
    if end == WalSeq(0) || store.has_group_before(session, end).await? || !is_registered() {
        return Ok(false);
    }
    // Before the confirmation, because other nodes may find the loss sooner and take the quorum with them.
    streams.request_commit();
    let is_lost = match wal::reaches(store, session, parts.nonce, WalFormat::Objects, end).await {
        Ok(reaches) => !reaches,
        Err(_) if store.is_replaced().await? => true,
        Err(error) => return Err(error.into()),
    };
    // A successor deletes the WAL of an evicted session.
    parts.metadata.barrier().await?;
    Ok(is_lost && is_registered())
}

async fn archive_loss(parts: &Components) -> StoreError {
    // Buckets bill listings, and do not go back in time under a running node.
    if !parts.stores.main.is_database() {
        return pending().await;
    }
    let archive = Archive::new(&parts.stores.main, parts.metadata.status().cluster);
    loop {
        parts.env.clock.sleep(ARCHIVE_INTERVAL).await;
        let archived = parts.metadata.archived();
        match position::find_end(&parts.env, &archive, archived).await {
            Ok(ArchiveEnd::Early(found)) => {
                return super::outdated(&format!(
                    "its archive ends at log entry {found}, but had reached entry {archived}"
                ));
            }
            Ok(ArchiveEnd::Expected(_)) => {}
            Err(why) => tracing::debug!(%why, "failed to look for the end of the archive"),
        }
    }
}
