//! The part of a restore that checks, seals and commits the WALs.

use super::unarchived::Unarchived;
use crate::backup::TailWriter;
use crate::scan::Progress;
use crate::scan::damage::Damage;
use crate::scan::wal::{self, PendingWal};
use crate::scan::wal_stores::WalStores;
use anyhow::{Context, Result, ensure};
use headwater_node_archive::{Archive, Extended};
use headwater_node_env::Env;
use headwater_node_metadata::version::{V17, V20};
use headwater_node_metadata::{Session, State, WalSeq, WalServer};
use headwater_node_store::{Pairing, Store, StoreError, Stores};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// What a restore gives up with the WALs in separate stores that it cannot read.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Loss {
    /// Why they cannot be read. Empty if nothing is lost.
    pub causes: BTreeSet<String>,
    /// The streams that may have lost their last appends.
    pub streams: BTreeSet<Arc<str>>,
}

/// The WALs of the old cluster.
pub(super) struct Wals {
    env: Env,
    stores: WalStores,
    /// The WAL directories that the shared store must have, but lacks.
    pub missing: Vec<Damage>,
    /// The sessions whose WAL in a separate store is given up, and the cause.
    lost: BTreeMap<Session, String>,
    /// Set if a WAL store belongs to a store elsewhere, of which this one may be a copy.
    paired_elsewhere: Option<StoreError>,
    is_older_copy: bool,
}

impl Wals {
    /// The WALs of `state`, unchecked.
    pub(crate) async fn open(stores: &Stores, state: &State) -> Wals {
        let env = stores.main.env().clone();
        let stores = WalStores::open(stores, state).await;
        Wals {
            env,
            stores,
            missing: Vec::new(),
            lost: BTreeMap::new(),
            paired_elsewhere: None,
            is_older_copy: false,
        }
    }

    /// Fails if a WAL could not be sealed, while the old cluster is still intact. Notes those that are missing.
    pub(crate) async fn check(&mut self, archive: &Archive, state: &State) -> Result<()> {
        for wal in Vec::from_iter(wal::unrecovered(state)) {
            let store = match self.stores.find(&wal) {
                Ok(store) => store,
                Err(cause) => {
                    self.lost.insert(wal.session, cause.to_owned());
                    continue;
                }
            };
            if let Some(location) = &wal.location
                && let Pairing::Elsewhere(refusal) = store.pairing(archive.store(), &location.url).await?
            {
                self.paired_elsewhere = Some(refusal);
                continue;
            }
            if wal.locate(store).await?.is_some() || !wal.must_exist(store) {
                continue;
            }
            if wal.location.is_none() {
                self.missing.push(wal.missing(state));
                continue;
            }
            // A cluster that still runs may have trimmed it.
            let latest = archive.load().await?.state;
            if wal::pending(&latest).contains(&wal) {
                self.lost.insert(wal.session, absence(&wal, state));
            }
        }
        Ok(())
    }

    /// Fails if the restore would seal a WAL of a store elsewhere.
    pub(crate) fn check_pairing(&self) -> Result<(), StoreError> {
        match &self.paired_elsewhere {
            Some(refusal) if !self.is_older_copy => Err(refusal.clone()),
            _ => Ok(()),
        }
    }

    /// The WALs that a restore would seal in separate stores: the URL of each one's store, and where it ends now.
    pub(crate) async fn separate_ends(&self, state: &State) -> Result<Vec<(String, Option<WalSeq>)>> {
        let mut ends = Vec::new();
        for wal in wal::pending(state).into_iter().filter(|wal| !self.lost.contains_key(&wal.session)) {
            if let Some(location) = &wal.location {
                let range = wal.locate(self.stores.get(&wal)?).await?;
                ends.push((location.url.clone(), range.map(|range| range.end)));
            }
        }
        Ok(ends)
    }

    /// Gives up all separate WAL stores. They have moved on, and the original cluster may still use them.
    pub(crate) fn treat_as_older_copy(&mut self, state: &State) {
        self.is_older_copy = true;
        for wal in wal::unrecovered(state).filter(|wal| wal.location.is_some()) {
            self.lost.insert(wal.session, "an older copy is restored without its WAL stores".to_owned());
        }
    }

    /// Whether the store is an older copy.
    pub(crate) fn is_older_copy(&self) -> bool {
        self.is_older_copy
    }

    /// What is known to be lost.
    pub(crate) fn loss(&self, state: &State) -> Loss {
        let lost = wal::pending(state).into_iter().filter(|wal| self.lost.contains_key(&wal.session));
        Loss {
            causes: self.lost.values().cloned().collect(),
            streams: lost.flat_map(|wal| wal.streams(state)).collect(),
        }
    }

    /// Seals the WALs of the archive's final state, and returns it with the changes that only they hold.
    pub(crate) async fn seal(
        &mut self,
        archive: &Archive,
        state: State,
        by: Session,
        progress: Progress<'_>,
    ) -> Result<State> {
        self.lost.clear();
        match self.is_older_copy {
            true => self.treat_as_older_copy(&state),
            false => self.stores.add(&state).await,
        }

        let wals = Vec::from_iter(wal::unrecovered(&state));
        let mut unarchived = Unarchived::default();
        for (done, wal) in wals.iter().enumerate() {
            progress(&format!("sealing write-ahead log {} of {}", done + 1, wals.len()));
            if self.lost.contains_key(&wal.session) {
                continue;
            }
            let Some(cause) = self.seal_one(wal, &state, by, &mut unarchived).await? else { continue };
            if wal.location.is_some() {
                self.lost.insert(wal.session, cause);
            } else if wal.is_live && state.version() >= V20 {
                // A missing directory was accepted earlier, and nothing can bring back a lost group.
                progress(&format!(
                    "{cause}. Continuing, perhaps without the creates and deletes of the last 3 s. Once a node \
                     serves, `headwater doctor` names any damaged streams"
                ));
                unarchived.note_incomplete(wal.session);
            }
        }

        // Planted bug: see tests/simulation/workloads/planted.rs.
        headwater_node_env::fail_point!("bug.skip_recent_segment", {
            unarchived.segments.clear();
        });
        let extended = archive.extend(state, std::mem::take(&mut unarchived.segments)).await;
        let Extended { mut state, has_gap } =
            extended.context("cannot read the metadata in a WAL; pass --older-copy to restore without it")?;

        let has_unexplained_gap = has_gap && !unarchived.is_incomplete();
        let is_ahead = has_unexplained_gap || unarchived.shows_lost_entries(&state);
        ensure!(
            !is_ahead || !self.lost.is_empty() || self.is_older_copy,
            "a WAL depends on changes to the metadata that the archive lacks, so the archive has lost its last \
             segments, or the store is a copy. Run `headwater restore --older-copy` to continue without the changes \
             after log entry {}",
            state.index()
        );

        // Earlier versions record no server, so each of their restores would look like a failover.
        let server = archive.store().wal_server().await?.filter(|_| state.version() >= V17);
        let is_doubted = !self.is_older_copy && server.is_some_and(|server| state.may_be_outdated_on(server));
        if unarchived.is_incomplete() || is_doubted {
            state.skip_ids(self.env.entropy.u64());
        }
        unarchived.adopt(&mut state)?;
        if is_doubted {
            progress(
                "the database may have failed over since the cluster last used it. If it has lost commits, the last \
                 changes are gone and their offsets are rejected",
            );
            state.branch_idle()?;
        }

        Ok(state)
    }

    /// Returns the cause if the WAL may have lost changes to the metadata.
    async fn seal_one(
        &self,
        wal: &PendingWal,
        state: &State,
        by: Session,
        unarchived: &mut Unarchived,
    ) -> Result<Option<String>> {
        let store = match self.stores.find(wal) {
            Ok(store) => store,
            Err(cause) => return Ok(Some(cause.to_owned())),
        };
        let ends_at_gap = self.may_have_gone_back(wal, store, state).await?;
        let Some(log) = wal.seal(store, by, ends_at_gap).await? else {
            if wal.is_live {
                unarchived.note_unknown_loss();
            }
            return Ok(Some(absence(wal, state)));
        };
        let mut is_intact = true;
        // All that a session has logged or opened precedes its end in the metadata log.
        if wal.is_live {
            wal.scan(store, &log, |group| is_intact &= unarchived.push(wal.session, group)).await?;
        }
        Ok((!is_intact).then(|| wal.damage("changes to the metadata may be lost").to_string()))
    }

    /// Whether a WAL is in a main store that a failover may have shortened. The session's retries have then landed
    /// after a gap, which must not pass for damage to the records before it.
    async fn may_have_gone_back(&self, wal: &PendingWal, store: &Store, state: &State) -> Result<bool> {
        if wal.location.is_some() {
            return Ok(false);
        }
        let Some(server) = store.wal_server().await? else { return Ok(false) };

        // The same timeline rules out a promotion. Earlier versions record no server, and start no new lineages.
        let is_same_history = |written: WalServer| {
            written == server || (written.timeline.is_some() && written.timeline == server.timeline)
        };
        let is_vouched_for =
            state.version() < V17 || state.wal_server(wal.session).is_some_and(is_same_history);
        Ok(self.is_older_copy || !is_vouched_for)
    }

    /// Commits the WALs that are not lost, and starts new offset lineages at the resulting ends. Returns the
    /// streams that end at a gap.
    pub(crate) async fn branch(
        &self,
        store: &Store,
        state: &mut State,
        progress: Progress<'_>,
    ) -> Result<BTreeSet<Arc<str>>> {
        progress("committing the write-ahead logs");
        let mut writer = TailWriter::new(store, store);
        let mut shortened = BTreeSet::new();
        for wal in wal::pending(state) {
            if self.lost.contains_key(&wal.session) || state.open_count(wal.session) == 0 {
                continue;
            }
            let source = self.stores.get(&wal)?;
            let range = wal.locate(source).await?;
            let replay = wal.replay(source, &state.view(), range, async || Ok(false)).await?;
            writer.write(replay.tails).await?;

            // A copy of a running store is not atomic. Its streams end earlier, which the new lineage covers.
            if let Some(damage) = replay.damage {
                progress(&format!(
                    "ending streams before the records in {}: {}",
                    damage.object, damage.reason
                ));
                shortened.extend(damage.streams);
            }
        }
        state.detach(&writer.runs, store.env().now_ms());
        state.record_close_reasons(&writer.reasons);
        state.branch(store.env().entropy.u64())?;
        Ok(shortened)
    }
}

fn absence(wal: &PendingWal, state: &State) -> String {
    Damage { streams: BTreeSet::new(), ..wal.missing(state) }.to_string()
}
