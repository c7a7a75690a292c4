//! Reads the uncommitted part of a WAL. Only sealing disturbs its writer.

use super::damage::Damage;
use anyhow::{Context, Result};
use futures_util::TryStreamExt;
use headwater_metadata::{Session, State, View, WalFormat, WalSeq};
use headwater_node_stream::recover::offline::{TailReplay, WalTail};
use headwater_store::recover::{Replayed, try_replay};
use headwater_store::wal::peek;
use headwater_store::wal::seal::{SealedLog, is_lost, seal};
use headwater_store::{Store, layout};
use std::collections::BTreeSet;
use std::time::Duration;

/// Timeout for one step of a read, because WAL reads retry indefinitely.
const TIMEOUT: Duration = Duration::from_secs(300);

/// The part of a session's WAL that may hold uncommitted records.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct PendingWal {
    pub session: Session,
    /// Whether the state lacks the end of the session.
    pub is_live: bool,
    nonce: u128,
    format: WalFormat,
    trim: WalSeq,
}

/// The WALs of the live and unrecovered sessions that have open streams.
pub fn pending(state: &State) -> Vec<PendingWal> {
    unrecovered(state).filter(|wal| wal.is_needed(state)).collect()
}

/// The WALs that a restore would seal.
pub fn unrecovered(state: &State) -> impl Iterator<Item = PendingWal> {
    let live = state.sessions().filter_map(|live| {
        let trim = state.progress(live.session)?.trim;
        Some(PendingWal {
            session: live.session,
            is_live: true,
            nonce: live.nonce,
            format: live.info.wal,
            trim,
        })
    });
    let retired = state.unrecovered().map(|retired| PendingWal {
        session: retired.session,
        is_live: false,
        nonce: retired.nonce,
        format: retired.wal,
        trim: retired.progress.trim,
    });
    live.chain(retired)
}

impl PendingWal {
    /// Whether its session has open streams. Otherwise all its records are committed.
    pub fn is_needed(&self, state: &State) -> bool {
        state.open_count(self.session) > 0
    }

    /// The damage if its directory is missing.
    pub fn missing(&self, view: &View) -> Damage {
        let open = view.open_in(self.session).filter_map(|id| view.stream(id));
        Damage {
            streams: open.map(|stream| stream.name.clone()).collect(),
            ..self.damage("directory not found")
        }
    }

    /// Determines the range to replay. Returns `None` if the WAL's directory is missing.
    pub async fn locate(&self, store: &Store) -> Result<Option<SealedLog>> {
        Ok(self.timeout(store, peek(store, self.session, self.nonce, self.format, self.trim)).await??)
    }

    /// Seals the WAL. Returns `None` if its directory is lost, which fences its writer too.
    pub async fn seal(&self, store: &Store, by: Session) -> Result<Option<SealedLog>> {
        if is_lost(store, self.session, self.format).await? {
            return Ok(None);
        }
        let sealing = seal(store, self.session, self.nonce, self.format, self.trim, by);
        let sealed = store.env().timeout(TIMEOUT, sealing).await;
        let timed_out =
            || format!("timed out sealing the WAL of session {}; rerun the restore", self.session);
        Ok(Some(sealed.with_context(timed_out)??))
    }

    /// Passes each group of a range to `visit`.
    pub async fn scan(
        &self,
        store: &Store,
        range: &SealedLog,
        mut visit: impl FnMut(&Replayed),
    ) -> Result<()> {
        let mut groups = try_replay(store, range);
        while let Some(group) = self.timeout(store, groups.try_next()).await?? {
            visit(&group);
        }
        Ok(())
    }

    /// Replays a located range. Confirming each lost group takes seconds, so replay ends at the first one if
    /// `is_stale` says that the cluster may have trimmed the range.
    pub async fn replay(
        &self,
        store: &Store,
        view: &View,
        range: Option<SealedLog>,
        is_stale: impl AsyncFn() -> Result<bool>,
    ) -> Result<Result<Vec<WalTail>, Damage>> {
        let Some(range) = range else { return Ok(Err(self.missing(view))) };
        let (mut replay, mut groups) = (TailReplay::new(view, self.session), try_replay(store, &range));
        let mut first_loss = None;
        while let Some(group) = self.timeout(store, groups.try_next()).await?? {
            replay.push(&group)?;
            if let (Replayed::Damaged { seq, object, reason, .. }, None) = (group, &first_loss) {
                let damage = match self.format {
                    WalFormat::Objects => Damage { object, ..self.damage(&reason) },
                    WalFormat::Files => self.damage(&format!("group {seq}: {reason}")),
                };
                if is_stale().await? {
                    return Ok(Err(damage));
                }
                first_loss = Some(damage);
            }
        }
        let tails = replay.finish();
        let streams = BTreeSet::from_iter(
            tails.iter().filter(|tail| tail.damaged).map(|tail| tail.stream.name.clone()),
        );
        if streams.is_empty() {
            return Ok(Ok(tails));
        }
        Ok(Err(Damage { streams, ..first_loss.unwrap_or_else(|| self.damage("records are missing")) }))
    }

    fn damage(&self, reason: &str) -> Damage {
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
