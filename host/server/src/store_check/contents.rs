//! Checks that the store has the newest objects that the metadata refers to.

use crate::Components;
use futures_util::future::try_join_all;
use headwater_node_archive::{Archive, ArchiveError};
use headwater_node_metadata::{ObjectKey, Session, SessionState, State, WalFormat};
use headwater_node_store::{Store, StoreError, layout};

/// Something that the metadata needs in the store.
#[derive(Clone, Copy, PartialEq)]
enum Required {
    Data(ObjectKey),
    WalDirectory(Session),
}

impl Required {
    /// Each node's newest data object, and the file WALs that may hold uncommitted records.
    fn all(state: &State) -> Vec<Required> {
        let live = state.sessions().map(|live| (live.session, live.info.wal));
        let wals = live.chain(state.unrecovered().map(|ended| (ended.session, ended.wal)));
        let wals =
            wals.filter(|(session, format)| *format == WalFormat::Files && state.open_count(*session) > 0);
        let wals = wals.map(|(session, _)| session).filter(|session| state.wal_store(*session).is_none());
        let wals = wals.map(Required::WalDirectory);
        state.newest_objects().map(Required::Data).chain(wals).collect()
    }

    async fn if_missing(self, store: &Store) -> Result<Option<Required>, StoreError> {
        let exists = match self {
            Required::Data(key) => store.has_data(key).await?,
            Required::WalDirectory(session) => store.has_wal_directory(session).await,
        };
        Ok((!exists).then_some(self))
    }

    fn is_known_to(self, state: &State) -> bool {
        match self {
            Required::Data(key) => state.accounts_for(key),
            Required::WalDirectory(session) => state.session_state(session) != SessionState::Unknown,
        }
    }

    fn path(self) -> String {
        match self {
            Required::Data(key) => layout::data(key).to_string(),
            Required::WalDirectory(session) => layout::log_folder(session).to_string(),
        }
    }
}

/// The key of an object whose absence shows that the store is older than the metadata.
pub(crate) async fn find_missing(parts: &Components) -> Result<Option<String>, StoreError> {
    let required = Required::all(&parts.metadata.view());
    let missing = try_join_all(required.into_iter().map(|it| it.if_missing(&parts.stores.main))).await?;
    let mut missing: Vec<Required> = missing.into_iter().flatten().collect();
    if missing.is_empty() {
        return Ok(None);
    }
    // If the store's own archive knows an object, the store is damaged and not old. The other streams can be served.
    let archive = Archive::new(&parts.stores.main, parts.metadata.status().cluster);
    match archive.with_scratch(parts.settings.node.data.clone()).load().await {
        Ok(archived) => missing.retain(|it| !it.is_known_to(&archived.state)),
        Err(ArchiveError::Store(error)) => return Err(error),
        Err(_) => {}
    }
    // Another node may have started meanwhile and deleted it.
    let required = Required::all(&parts.metadata.view());
    Ok(missing.into_iter().find(|it| required.contains(it)).map(Required::path))
}
