//! Checks the metadata in a store and everything that it references.
//!
//! A live cluster deletes objects during the check, but only after archiving the change that unlinked them. So
//! damage counts only if metadata loaded afterwards still references the object. Likewise, it counts
//! in a state of a backup only if that has not expired meanwhile.

pub use crate::scan::damage::Damage;

use crate::backup::history::{self, History};
use crate::scan::wal_stores::WalStores;
use crate::scan::{Progress, RECHECK_DELAY, objects, wal};
use anyhow::{Context, Result};
use headwater_node_archive::{self as archive, current_cluster};
use headwater_node_metadata::{ObjectKey, State};
use headwater_node_protocol::time;
use headwater_node_store::{Store, Stores, layout};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The result of a verification.
#[derive(Clone, Debug, Serialize)]
pub struct Report {
    /// When the run of the latest state started, in Unix milliseconds. `None` if the store holds a cluster.
    pub backup_started_ms: Option<u64>,
    /// Log index of the verified metadata.
    pub index: u64,
    /// Streams in that metadata.
    pub streams: u64,
    /// Intact data objects.
    pub objects: u64,
    /// Their total size.
    pub bytes: u64,
    /// WALs checked.
    pub wals: u64,
    /// Missing and corrupt objects.
    pub damaged_objects: Vec<Damage>,
    /// Streams that need those objects, or that have an earlier loss that no operator has accepted.
    pub damaged_streams: BTreeSet<Arc<str>>,
    /// The states of a backup, oldest first. `index` and `streams` are those of the last.
    pub states: Vec<StateReport>,
}

/// The result for one state of a backup.
#[derive(Clone, Debug, Serialize)]
pub struct StateReport {
    /// Its time, in Unix milliseconds.
    pub time_ms: u64,
    /// Streams in it. `None` if its metadata is damaged.
    pub streams: Option<u64>,
    /// Whether all its objects are intact.
    pub is_intact: bool,
}

/// The sizes of the objects that need no further check.
type Intact = BTreeMap<ObjectKey, u64>;

impl Report {
    /// Whether no damage was found.
    pub fn is_intact(&self) -> bool {
        self.damaged_objects.is_empty() && self.damaged_streams.is_empty()
    }

    fn new(state: &State, intact: &Intact, damaged_objects: Vec<Damage>) -> Report {
        let affected = damaged_objects.iter().flat_map(|damage| &damage.streams);
        let flagged = state.damaged().filter_map(|id| Some(&state.stream(id)?.name));
        Report {
            backup_started_ms: None,
            index: state.index(),
            streams: state.totals().total(),
            objects: intact.len() as u64,
            bytes: intact.values().sum(),
            wals: 0,
            damaged_streams: affected.chain(flagged).cloned().collect(),
            damaged_objects,
            states: Vec::new(),
        }
    }
}

/// Verifies a cluster's store or a backup. Fails if the store or its metadata cannot be read.
pub async fn verify(stores: &Stores, progress: Progress<'_>) -> Result<Report> {
    let mut intact = BTreeMap::new();
    let report = check(stores, &mut intact, progress).await?;
    if report.damaged_objects.is_empty() {
        return Ok(report);
    }
    progress("confirming the damage");
    stores.main.env().clock.sleep(RECHECK_DELAY).await;
    check(stores, &mut intact, progress).await
}

/// One pass.
async fn check(stores: &Stores, intact: &mut Intact, progress: Progress<'_>) -> Result<Report> {
    progress("reading the metadata");
    if current_cluster(&stores.main).await?.is_some() {
        return check_cluster(stores, intact, progress).await;
    }
    loop {
        if let Some(report) = check_backup(&stores.main, intact, progress).await? {
            return Ok(report);
        }
    }
}

async fn check_cluster(stores: &Stores, intact: &mut Intact, progress: Progress<'_>) -> Result<Report> {
    let store = &stores.main;
    let state = load(store).await?;
    let wals = wal::pending(&state);
    let mut suspect_wals = Vec::new();
    // A restore seals these too, although the archive shows no open stream in them.
    let others = Vec::from_iter(wal::unrecovered(&state).filter(|wal| !wal.is_needed));
    for wal in &others {
        if wal.locate(store).await?.is_none() && wal.must_exist(store) {
            suspect_wals.push((wal, wal.missing(&state)));
        }
    }
    let wal_stores = WalStores::open(stores, &state).await;
    for (done, wal) in wals.iter().enumerate() {
        progress(&format!("checking write-ahead log {} of {}", done + 1, wals.len()));
        let is_stale = async || Ok(!wal::pending(&load(store).await?).contains(wal));
        let source = wal_stores.get(wal)?;
        let replay = wal.replay(source, &state.view(), wal.locate(source).await?, is_stale).await?;
        if let Some(damage) = replay.damage {
            suspect_wals.push((wal, damage));
        }
    }

    let mut suspect_objects = check_objects(store, &state, intact, progress).await?;
    if !suspect_wals.is_empty() || !suspect_objects.is_empty() {
        let latest = load(store).await?;
        suspect_wals.retain(|(wal, _)| wal::unrecovered(&latest).any(|current| current == **wal));
        suspect_objects.retain(|(key, _)| latest.refers_to(*key));
    }
    let mut damaged_objects = Vec::from_iter(suspect_objects.into_iter().map(|(_, damage)| damage));
    damaged_objects.extend(suspect_wals.into_iter().map(|(_, damage)| damage));
    Ok(Report { wals: wals.len() as u64, ..Report::new(&state, intact, damaged_objects) })
}

/// Checks every state of a backup. Returns `None` if all have expired meanwhile.
async fn check_backup(store: &Store, intact: &mut Intact, progress: Progress<'_>) -> Result<Option<Report>> {
    let history = History::read(store).await?;
    // Whoever looks for a state to restore must not have to wait until all data has been read.
    for manifest in history.states() {
        progress(&format!("found the state of {}", time::format(manifest.time_ms())));
    }

    let latest = match history::read_state(store, &history.latest).await? {
        Ok(state) => state,
        Err(_) if !history::is_kept(store, &history.latest).await? => return Ok(None),
        Err(damage) => return Err(history::unreadable(&history.latest, &damage)),
    };

    let mut states = Vec::new();
    let mut damaged = BTreeMap::<String, Damage>::new();
    // Oldest first, because a later state references no more of an object, and so need not read it again.
    for (done, manifest) in history.states().enumerate() {
        progress(&format!("checking state {} of {}", done + 1, history.earlier.len() + 1));
        let is_latest = manifest.run == history.latest.run;
        let read = if is_latest { Ok(latest.clone()) } else { history::read_state(store, manifest).await? };
        let (streams, found) = match read {
            Ok(state) => {
                let found = check_objects(store, &state, intact, progress).await?;
                (Some(state.totals().total()), Vec::from_iter(found.into_iter().map(|(_, damage)| damage)))
            }
            Err(damage) => (None, vec![damage]),
        };

        if !found.is_empty() && !history::is_kept(store, manifest).await? {
            if is_latest {
                return Ok(None);
            }
            continue;
        }
        states.push(StateReport { time_ms: manifest.time_ms(), streams, is_intact: found.is_empty() });
        for damage in found {
            let streams = damage.streams.clone();
            damaged.entry(damage.object.clone()).or_insert(damage).streams.extend(streams);
        }
    }

    // The damage may be in a part that only an earlier state references.
    intact.retain(|key, _| !damaged.contains_key(layout::data(*key).as_ref()));
    let report = Report::new(&latest, intact, damaged.into_values().collect());
    Ok(Some(Report { backup_started_ms: Some(history.latest.started_ms), states, ..report }))
}

/// Reads the objects of a state that are not `intact` yet, and returns the damaged ones in order.
async fn check_objects(
    store: &Store,
    state: &State,
    intact: &mut Intact,
    progress: Progress<'_>,
) -> Result<Vec<(ObjectKey, Damage)>> {
    let mut damaged = Vec::new();
    let mut checked = Vec::new();
    let read = async |object: &objects::Referenced<'_>| {
        Ok(object.read(store).await?.map(|bytes| bytes.len() as u64))
    };
    let done = |key, result| match result {
        Ok(size) => checked.push((key, size)),
        Err(damage) => damaged.push((key, damage)),
    };
    objects::process(store, state, |key| !intact.contains_key(&key), ("checked", progress), read, done)
        .await?;

    intact.extend(checked);
    damaged.sort_by_key(|(key, _)| *key);
    Ok(damaged)
}

/// The latest state of a cluster.
async fn load(store: &Store) -> Result<State> {
    let cluster = current_cluster(store).await?.context("the store no longer holds a cluster")?;
    Ok(archive::load(store, cluster).await?.state)
}
