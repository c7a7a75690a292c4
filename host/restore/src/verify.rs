//! Checks the metadata in a store and everything that it references.
//!
//! A live cluster deletes objects during the check, but only after archiving the change that unlinked them. So
//! damage counts only if metadata loaded afterwards still references the object.

pub use crate::scan::damage::Damage;

use crate::backup;
use crate::scan::wal_stores::WalStores;
use crate::scan::{Progress, RECHECK_DELAY, objects, wal};
use anyhow::{Context, Result};
use headwater_node_archive::{self as archive, current_cluster};
use headwater_node_metadata::{ObjectKey, State};
use headwater_node_store::{Store, Stores};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The result of a verification.
#[derive(Clone, Debug, Serialize)]
pub struct Report {
    /// When the backup started, in Unix milliseconds. `None` if the store holds a cluster.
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
}

impl Report {
    /// Whether no damage was found.
    pub fn is_intact(&self) -> bool {
        self.damaged_objects.is_empty() && self.damaged_streams.is_empty()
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

/// One pass. `intact` has the sizes of the objects that need no further check.
async fn check(
    stores: &Stores,
    intact: &mut BTreeMap<ObjectKey, u64>,
    progress: Progress<'_>,
) -> Result<Report> {
    let store = &stores.main;
    progress("reading the metadata");
    let (state, backup_started_ms) = load(store).await?;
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
        let is_stale = async || Ok(!wal::pending(&load(store).await?.0).contains(wal));
        let source = wal_stores.get(wal)?;
        if let Err(damage) = wal.replay(source, &state.view(), wal.locate(source).await?, is_stale).await? {
            suspect_wals.push((wal, damage));
        }
    }

    let mut suspect_objects = Vec::new();
    let mut checked = Vec::new();
    let read = async |object: &objects::Referenced<'_>| {
        Ok(object.read(store).await?.map(|bytes| bytes.len() as u64))
    };
    let done = |key, result| match result {
        Ok(size) => checked.push((key, size)),
        Err(damage) => suspect_objects.push((key, damage)),
    };
    objects::process(store, &state, |key| !intact.contains_key(&key), ("checked", progress), read, done)
        .await?;
    intact.extend(checked);
    suspect_objects.sort_by_key(|(key, _)| *key);

    if !suspect_wals.is_empty() || !suspect_objects.is_empty() {
        let (latest, _) = load(store).await?;
        suspect_wals.retain(|(wal, _)| wal::unrecovered(&latest).any(|current| current == **wal));
        suspect_objects.retain(|(key, _)| latest.refers_to(*key));
    }
    let mut damaged_objects = Vec::from_iter(suspect_objects.into_iter().map(|(_, damage)| damage));
    damaged_objects.extend(suspect_wals.into_iter().map(|(_, damage)| damage));
    let flagged = state.damaged().filter_map(|id| Some(&state.stream(id)?.name));
    Ok(Report {
        backup_started_ms,
        index: state.index(),
        streams: state.totals().total(),
        objects: intact.len() as u64,
        bytes: intact.values().sum(),
        wals: wals.len() as u64,
        damaged_streams: damaged_objects
            .iter()
            .flat_map(|damage| &damage.streams)
            .chain(flagged)
            .cloned()
            .collect(),
        damaged_objects,
    })
}

/// The store's latest state and, for a backup, its start time.
async fn load(store: &Store) -> Result<(State, Option<u64>)> {
    if let Some(cluster) = current_cluster(store).await? {
        return Ok((archive::load(store, cluster).await?.state, None));
    }
    let backup = backup::read(store).await?;
    let (state, manifest) =
        backup.context("the store holds neither a cluster nor a backup; check --store")?;
    Ok((state, Some(manifest.started_ms)))
}
