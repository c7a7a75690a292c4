//! `--wal-store`: opens the store at startup, and records it as the location of each session's WAL.

use crate::store_probe::{probe, retry};
use crate::{Components, NodeError, store_check};
use headwater_node_env::Env;
use headwater_node_metadata::{Command, Outcome, Session};
use headwater_node_store::{StoreError, Stores};
use headwater_node_stream::log::settle;

/// Returns `stores` with the WAL store at `url`, which is claimed for the cluster if it is empty.
pub(crate) async fn open(env: &Env, stores: &Stores, url: &str, has_log: bool) -> Result<Stores, NodeError> {
    let opened = async {
        let store = stores.open_wal_store(url)?;
        probe(env, &store, has_log).await?;
        retry(env, || stores.claim_wal_store(url, &store)).await
    };
    opened.await.map_err(|error| {
        let reason = if let StoreError::Url { reason, .. } = error { reason } else { error.to_string() };
        StoreError::Failed { what: format!("open as --wal-store {url}"), reason }.into()
    })
}

/// Fails if this process could not recover the WAL of the running process that it is about to replace.
pub(crate) async fn check_predecessor(parts: &Components) -> Result<(), StoreError> {
    let view = parts.metadata.view();
    let location = view.session_of(parts.node).and_then(|session| view.wal_store(session));
    parts.stores.find_wal(location).await.map(drop)
}

/// Makes the location of a new session's WAL known to any successor and any restore. Until then, the session must
/// not serve. Returns false if it ends first.
pub(crate) async fn record(parts: &Components, session: Session) -> Result<bool, NodeError> {
    let Some((location, _)) = parts.stores.separate() else { return Ok(true) };
    let metadata = parts.metadata.under(session);
    let recorded = async {
        match settle(&metadata, &parts.env, Command::UseWalStore(location.clone())).await {
            Ok(Outcome::Applied(_) | Outcome::Redundant(_)) => {}
            outcome => {
                tracing::warn!(%session, ?outcome, "failed to record the location of the WAL");
                return Ok(false);
            }
        }
        let index = metadata.view().index();
        store_check::wal_store::verify(parts, Some(session)).await?;
        while let Err(why) = metadata.archive(index).await {
            tracing::warn!(%why, "cannot serve yet: waiting for the location of the WAL to be archived");
        }
        Ok::<_, NodeError>(true)
    };
    let mut end = parts.metadata.session_end();
    tokio::select! {
        biased;
        Ok(_) = end.wait_for(Option::is_some) => Ok(false),
        recorded = recorded => recorded,
    }
}
