//! Tells a short WAL from a store that has gone back in time.
//!
//! A main store shows its age by its archive and data objects. A separate WAL store has neither, so a WAL there
//! starts with an empty group and always keeps its *anchor*, the last group below its trim point.

use super::{folder, format};
use crate::request::create::Created;
use crate::{Store, StoreError, layout};
use headwater_node_metadata::{Session, WalFormat, WalSeq, WalServer};
use std::ops::Range;

impl Store {
    /// Writes group 0 of an object WAL, if this is a separate WAL store. Must succeed before the session
    /// registers. Retries transient failures indefinitely.
    pub async fn anchor_log(&self, session: Session, nonce: u128, form: WalFormat) -> Result<(), StoreError> {
        if form != WalFormat::Objects || !self.is_separate() {
            return Ok(());
        }
        let path = layout::wal(session, WalSeq(0));
        let parts = format::encode(session, nonce, WalSeq(0), WalSeq(0), None, &[]);
        match self.create(&path, &parts).await {
            Ok(Created::Stored) => Ok(()),
            Ok(Created::Taken(_)) => Err(StoreError::Taken { folder: layout::wal_of(session).to_string() }),
            Err(reason) => Err(StoreError::Failed { what: format!("create {path}"), reason }),
        }
    }

    /// Whether an object WAL here keeps its anchor.
    pub fn keeps_anchors(&self) -> bool {
        self.is_separate() || self.is_database()
    }

    /// The server that a database runs on now. `None` for other stores.
    pub async fn wal_server(&self) -> Result<Option<WalServer>, StoreError> {
        let server = self.database_server().await?;
        Ok(server.map(|it| WalServer::new(it.started, it.timeline.map(|(_, timeline)| timeline))))
    }

    /// Whether a listing of an object WAL has all groups in the range that `wanted` returns afterwards.
    pub async fn has_groups(
        &self,
        session: Session,
        wanted: impl FnOnce() -> Range<u64>,
    ) -> Result<bool, StoreError> {
        let listed = self.list(layout::wal_of(session)).await?;
        let wanted = wanted();
        let found = listed.iter().filter_map(layout::parse_wal).filter(|(_, seq)| wanted.contains(&seq.0));
        Ok(found.count() == wanted.clone().count())
    }

    /// Looks for the last group before `end` in an object WAL.
    pub async fn has_group_before(&self, session: Session, end: WalSeq) -> Result<bool, StoreError> {
        let path = layout::wal(session, WalSeq(end.0.saturating_sub(1)));
        let found = self.retry(|| self.get_once(&path, Some(0..1))).await;
        Ok(found.map_err(|reason| reason.failed(format!("read {path}")))?.is_some())
    }
}

/// Whether a WAL that keeps its anchor goes on until `end`, which is its trim point or a later durable position.
/// Confirming that it does not takes seconds. The caller must rule out a concurrent trim or recovery.
pub async fn reaches(
    store: &Store,
    session: Session,
    nonce: u128,
    form: WalFormat,
    end: WalSeq,
) -> Result<bool, StoreError> {
    let look = || async move {
        match form {
            WalFormat::Objects => store.has_group_before(session, end).await,
            WalFormat::Files => Ok(folder::reaches(store, session, nonce, end.0).await),
        }
    };
    store.confirm_loss(look, |found| matches!(found, Ok(false))).await?
}
