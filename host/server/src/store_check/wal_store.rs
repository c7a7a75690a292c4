//! Checks that `--wal-store` is the store that other sessions have recorded, in a state no older than the metadata.

use super::verdict::{self, Verdict};
use super::{Round, peers, position, until_decided};
use crate::{Components, NodeError};
use futures_util::future::try_join_all;
use headwater_node_metadata::{NodeId, Session, WalFormat, WalSeq, WalStore};
use headwater_node_raft::StartError;
use headwater_node_store::{Store, StoreError, wal};
use std::collections::BTreeSet;

/// A WAL that the metadata needs in this node's WAL store.
#[derive(Clone, Copy, PartialEq)]
struct RequiredWal {
    session: Session,
    nonce: u128,
    format: WalFormat,
    /// The id of its store.
    store: u128,
    /// It was durable up to here.
    end: WalSeq,
}

/// Waits until the WAL store is known to be right, and fails if it is known not to be.
///
/// Runs before registering, and again once `recorded` has its location in the metadata. Of two nodes that start
/// together, the later one then finds the other's session.
pub(crate) async fn verify(parts: &Components, recorded: Option<Session>) -> Result<(), NodeError> {
    let Some((own, store)) = parts.stores.separate() else { return Ok(()) };
    let check = Check { parts, own, store, recorded };
    let waiting = "cannot serve yet: verifying that --wal-store is the cluster's WAL store";
    until_decided(&parts.env, waiting, || check.round()).await
}

struct Check<'a> {
    parts: &'a Components,
    own: &'a WalStore,
    store: &'a Store,
    recorded: Option<Session>,
}

impl Check<'_> {
    async fn round(&self) -> Round<()> {
        let is_in_use = match self.compare().await {
            Verdict::InUse => true,
            Verdict::Agreed => false,
            Verdict::Different(nodes) => return Round::Different(self.different(&nodes)),
            Verdict::Undecided(cause) => return Round::Undecided(cause),
        };
        match self.find_missing(is_in_use).await {
            Ok(None) => Round::Passed(()),
            Ok(Some(wal)) => Round::Outdated(self.outdated(wal).into()),
            Err(cause) => Round::Undecided(cause),
        }
    }

    /// Whether this node would look for a WAL at `location` in its own store.
    fn is_local(&self, location: &WalStore) -> bool {
        location.id == self.own.id || location.url == self.own.url
    }

    async fn compare(&self) -> Verdict {
        if let Err(error) = self.parts.metadata.barrier().await {
            return Verdict::Undecided(error.to_string());
        }
        let view = self.parts.metadata.view();
        let others = view.sessions().map(|live| live.session).filter(|it| it.node != self.parts.node);
        let users = others.filter(|it| view.wal_store(*it).is_some_and(|location| self.is_local(location)));
        let users: BTreeSet<NodeId> = users.map(|session| session.node).collect();
        peers::compare_wal_stores(self.parts, self.store, &users).await
    }

    /// If a serving node uses the store, only what this data directory knows is left to check.
    fn required(&self, is_in_use: bool, position: Option<(Session, WalSeq)>) -> Vec<RequiredWal> {
        let view = self.parts.metadata.view();
        let live = view.sessions().filter_map(|live| {
            let trim = view.progress(live.session)?.trim;
            Some((live.session, live.nonce, live.info.wal, trim, self.recorded.is_some()))
        });
        let ended = view.unrecovered().map(|it| (it.session, it.nonce, it.wal, it.progress.trim, false));
        let wals = live.chain(ended).filter_map(|(session, nonce, format, trim, may_open)| {
            let store = view.wal_store(session).filter(|location| self.is_local(location))?.id;
            let reached = position.filter(|(it, _)| *it == session).map(|(_, end)| end);
            let is_needed = (may_open || view.open_count(session) > 0) && (!is_in_use || reached.is_some());
            let end = reached.map_or(trim, |end| end.max(trim));
            is_needed.then_some(RequiredWal { session, nonce, format, store, end })
        });
        wals.collect()
    }

    /// A WAL whose absence shows that the store is older than the metadata. An error calls for another round.
    async fn find_missing(&self, is_in_use: bool) -> Result<Option<RequiredWal>, String> {
        let Components { env, settings, metadata, .. } = self.parts;
        let position = position::read_wal(env, &settings.node.data, metadata.status().cluster);
        let checks: Vec<_> =
            self.required(is_in_use, position).into_iter().map(|wal| self.if_missing(wal)).collect();
        let missing = try_join_all(checks).await.map_err(|error| error.to_string())?;
        if missing.iter().all(Option::is_none) {
            return Ok(None);
        }
        // Another node may have trimmed or recovered it meanwhile.
        metadata.barrier().await.map_err(|error| error.to_string())?;
        let confirmed =
            self.required(is_in_use, position).into_iter().find(|it| missing.contains(&Some(*it)));
        confirmed.map(Some).ok_or_else(|| "a WAL changed while it was checked".to_owned())
    }

    async fn if_missing(&self, it: RequiredWal) -> Result<Option<RequiredWal>, StoreError> {
        let exists = it.store == self.own.id
            && wal::reaches(self.store, it.session, it.nonce, it.format, it.end).await?;
        Ok((!exists).then_some(it))
    }

    fn different(&self, nodes: &BTreeSet<NodeId>) -> StartError {
        StartError::Refused(format!(
            "--wal-store {} is a copy or a namesake of the WAL store of {}. Serving from it would lose \
             acknowledged appends. Set --wal-store and its endpoint variables as on the other nodes; a directory \
             must be shared between them. To move the WALs, choose an empty store with another URL",
            self.own.url,
            verdict::list(nodes)
        ))
    }

    fn outdated(&self, wal: RequiredWal) -> StartError {
        let cause = match wal.store == self.own.id {
            true => "it is a copy or an older state of the cluster's WAL store",
            false => "it was emptied or replaced, or is not shared between the nodes",
        };
        StartError::Refused(format!(
            "--wal-store {} lacks the newest part of the WAL of session {}: {cause}. Set --wal-store to the \
             current store on all nodes. If that is lost, run `headwater restore --allow-missing-wals`",
            self.own.url, wal.session
        ))
    }
}
