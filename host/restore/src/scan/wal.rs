//! Reads the uncommitted part of a WAL. Only sealing disturbs its writer.

use super::damage::Damage;
use anyhow::{Context, Result};
use futures_util::TryStreamExt;
use headwater_node_metadata::{
    NodeId, Session, State, StreamEpoch, StreamId, View, WalFormat, WalSeq, WalStore,
};
use headwater_node_store::object::ReadError;
use headwater_node_store::recover::{self, Replayed};
use headwater_node_store::wal::seal::{SealedLog, Sealer, is_lost};
use headwater_node_store::wal::{peek, reaches};
use headwater_node_store::{Kind, Store, layout};
use headwater_node_stream::recover::offline::{TailReplay, WalTail};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// Timeout for one step of a read, because WAL reads retry indefinitely.
const TIMEOUT: Duration = Duration::from_secs(300);

/// The part of a session's WAL that may hold uncommitted records. Its methods take the store that holds it.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct PendingWal {
    pub session: Session,
    /// Whether the state lacks the end of the session.
    pub is_live: bool,
    /// Whether the session has open streams, or is live and has a separate WAL store.
    pub is_needed: bool,
    /// Its separate WAL store.
    pub location: Option<WalStore>,
    nonce: u128,
    format: WalFormat,
    trim: WalSeq,
}

/// The uncommitted records of a WAL.
pub(crate) struct Replay {
    /// Each ends at its stream's first gap.
    pub tails: Vec<WalTail>,
    /// Set if records are missing.
    pub damage: Option<Damage>,
}

impl From<Damage> for Replay {
    fn from(damage: Damage) -> Replay {
        Replay { tails: Vec::new(), damage: Some(damage) }
    }
}

/// The WALs that must not be missing.
pub(crate) fn pending(state: &State) -> Vec<PendingWal> {
    unrecovered(state).filter(|wal| wal.is_needed).collect()
}

/// The WALs that a restore would seal. It leaves a separate WAL store alone unless it needs it.
pub(crate) fn unrecovered(state: &State) -> impl Iterator<Item = PendingWal> {
    all(state).filter(|wal| wal.is_needed || wal.location.is_none())
}

/// The WALs of one node that are not recovered yet.
pub(crate) fn of_node(state: &State, node: NodeId) -> Vec<PendingWal> {
    all(state).filter(|wal| wal.session.node == node).collect()
}

fn all(state: &State) -> impl Iterator<Item = PendingWal> {
    let wal = move |session, is_live: bool, nonce, format, trim| {
        let location = state.wal_store(session).cloned();
        let is_needed = state.open_count(session) > 0 || (is_live && location.is_some());
        PendingWal { session, is_live, is_needed, location, nonce, format, trim }
    };
    let live = state.sessions().filter_map(move |live| {
        Some(wal(live.session, true, live.nonce, live.info.wal, state.progress(live.session)?.trim))
    });
    let retired = state
        .unrecovered()
        .map(move |ended| wal(ended.session, false, ended.nonce, ended.wal, ended.progress.trim));
    live.chain(retired)
}

/// Whether the state lacks the `Open` that preceded a record of this stream and epoch.
pub(crate) fn lacks_open(state: &State, id: StreamId, epoch: StreamEpoch) -> bool {
    match state.stream(id) {
        Some(stream) => stream.epoch < epoch,
        None => id >= state.next_stream_id(),
    }
}

impl PendingWal {
    /// The streams that are open in its session.
    pub(crate) fn streams(&self, state: &State) -> BTreeSet<Arc<str>> {
        state
            .open_in(self.session)
            .filter_map(|id| state.stream(id))
            .map(|stream| stream.name.clone())
            .collect()
    }

    /// Whether it is damage if `store` lacks it. The directory of a live session can hold creates and first appends
    /// that the archive does not show yet.
    pub(crate) fn must_exist(&self, store: &Store) -> bool {
        self.is_needed || (self.is_live && store.kind() == Kind::File)
    }

    /// The damage if it is missing.
    pub(crate) fn missing(&self, state: &State) -> Damage {
        let reason = match &self.location {
            Some(location) => {
                format!("the WAL store {} has lost it, or the store is an older copy", location.url)
            }
            None => "directory not found".to_owned(),
        };
        Damage { streams: self.streams(state), ..self.damage(&reason) }
    }

    /// Determines the range to replay. Returns `None` if the WAL is missing.
    pub(crate) async fn locate(&self, store: &Store) -> Result<Option<SealedLog>> {
        if self.is_absent(store).await? {
            return Ok(None);
        }
        Ok(self.timeout(store, peek(store, self.session, self.nonce, self.format, self.trim)).await??)
    }

    /// Seals the WAL. Returns `None` if it is missing. The loss of a directory fences its writer too.
    pub(crate) async fn seal(
        &self,
        store: &Store,
        by: Session,
        ends_at_gap: bool,
    ) -> Result<Option<SealedLog>> {
        if self.is_absent(store).await? || is_lost(store, self.session, self.format).await? {
            return Ok(None);
        }
        let sealer = Sealer::new(store, self.session, self.nonce, self.format, self.trim);
        let sealing = sealer.ending_at_gap(ends_at_gap).seal(by);
        let sealed = store.env().timeout(TIMEOUT, sealing).await;
        let timed_out =
            || format!("timed out sealing the WAL of session {}; rerun the restore", self.session);
        Ok(Some(sealed.with_context(timed_out)??))
    }

    async fn is_absent(&self, store: &Store) -> Result<bool> {
        if self.location.is_none() {
            // The session may have ended before it recorded the WAL store that has its directory.
            return Ok(!self.is_needed && self.format == WalFormat::Files && store.kind() != Kind::File);
        }
        Ok(!self.timeout(store, reaches(store, self.session, self.nonce, self.format, self.trim)).await??)
    }

    /// Passes each group of a range to `visit`.
    pub(crate) async fn scan(
        &self,
        store: &Store,
        range: &SealedLog,
        mut visit: impl FnMut(&Replayed),
    ) -> Result<()> {
        let mut groups = recover::replay(store, range);
        while let Some(group) = self.timeout(store, groups.try_next()).await?? {
            visit(&group);
        }
        Ok(())
    }

    /// Replays a located range. Confirming each lost group takes seconds, so replay ends at the first one if
    /// `is_stale` says that the cluster may have trimmed the range.
    pub(crate) async fn replay(
        &self,
        store: &Store,
        view: &View,
        range: Option<SealedLog>,
        is_stale: impl AsyncFn() -> Result<bool>,
    ) -> Result<Replay> {
        let Some(range) = range else { return Ok(self.missing(view).into()) };

        let mut replay = TailReplay::new(view, self.session);
        let mut groups = recover::replay(store, &range);
        let mut first_loss = None;
        while let Some(group) = self.timeout(store, groups.try_next()).await?? {
            let lost_append = self.timeout(store, replay.push(store, &group)).await??;
            if first_loss.is_none()
                && let Some(damage) = self.damage_in(group, lost_append)
            {
                if is_stale().await? {
                    return Ok(damage.into());
                }
                first_loss = Some(damage);
            }
        }

        let tails = replay.finish();
        let streams = BTreeSet::from_iter(
            tails.iter().filter(|tail| tail.damaged).map(|tail| tail.stream.name.clone()),
        );
        if streams.is_empty() {
            return Ok(Replay { tails, damage: None });
        }
        let damage = Damage { streams, ..first_loss.unwrap_or_else(|| self.damage("records are missing")) };
        Ok(Replay { tails, damage: Some(damage) })
    }

    /// The damage to a group, or else to the object of a large append that it points to.
    fn damage_in(&self, group: Replayed, lost_append: Option<ReadError>) -> Option<Damage> {
        let Replayed::Damaged { seq, object, reason, .. } = group else {
            let loss = lost_append?;
            return Some(Damage { object: loss.object().to_owned(), ..self.damage(loss.reason()) });
        };
        Some(match self.format {
            WalFormat::Objects => Damage { object, ..self.damage(&reason) },
            WalFormat::Files => self.damage(&format!("group {seq}: {reason}")),
        })
    }

    /// Damage that affects no known stream.
    pub(crate) fn damage(&self, reason: &str) -> Damage {
        let path = match self.format {
            WalFormat::Objects => layout::wal_of(self.session),
            WalFormat::Files => layout::log_folder(self.session),
        };
        Damage { object: path.to_string(), reason: reason.to_owned(), streams: BTreeSet::new() }
    }

    async fn timeout<T>(&self, store: &Store, step: impl Future<Output = T>) -> Result<T> {
        store.env().timeout(TIMEOUT, step).await.with_context(|| {
            format!(
                "timed out reading the WAL of session {}; check the store and its permissions",
                self.session
            )
        })
    }
}
