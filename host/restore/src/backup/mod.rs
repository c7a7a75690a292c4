//! Incremental backups of a live cluster in another store. The contract is in `docs/design/archive.md`.
//!
//! - `run`: the steps of one backup
//! - `tails`: turns uncommitted WAL records into data objects
//! - `journal`, `inventory`: the destination's commit protocol and garbage collection

mod inventory;
mod journal;
mod run;
mod tails;

pub use run::{Pin, Summary, create};
pub(crate) use tails::TailWriter;

use anyhow::{Context, Result, bail, ensure};
use headwater_node_archive::{ArchiveError, parts};
use headwater_node_metadata::State;
use headwater_node_store::{Pinned, Store, layout};
use inventory::Inventory;
use journal::{Entry, Event, Manifest};

/// Reads the last complete backup. Returns `None` if no backup was ever written to the store.
pub(crate) async fn read(store: &Store) -> Result<Option<(State, Manifest)>> {
    let mut missing = None;
    loop {
        let Some(last) = journal::last(store).await? else { return Ok(None) };
        let manifest = last
            .manifest
            .context("the first backup to this store has not finished; rerun `headwater backup`")?;
        let path = layout::backup_state(manifest.run);
        let state = match parts::read(store, &path, parts::scratch(store.env())).await {
            // A concurrent run may have replaced it.
            Err(ArchiveError::Missing(_)) if missing.replace(manifest.run) != Some(manifest.run) => continue,
            Err(ArchiveError::Missing(key)) => bail!("the backup is incomplete: {key} is missing"),
            Err(ArchiveError::Damaged { reason, .. } | ArchiveError::UnsupportedVersion { reason, .. }) => {
                bail!("cannot read {path}: {reason}")
            }
            read => read?,
        };
        ensure!(state.index() == manifest.index, "{path} is damaged: it does not match the backup's journal");
        return Ok(Some((state, manifest)));
    }
}

/// Returns the initial state of a cluster restored from the store's backup. Changes nothing.
pub(crate) async fn load(store: &Store) -> Result<Option<State>> {
    let Some((mut state, _)) = read(store).await? else { return Ok(None) };
    state.branch(store.env().entropy.u64())?;
    Ok(Some(state))
}

/// Stops running and future backups from changing the store. Fails unless `state`, as returned by [`load`], is
/// still the latest backup. Idempotent.
pub(crate) async fn seal(store: &Pinned, state: &State) -> Result<()> {
    const CHANGED: &str = "the backup changed during the restore; rerun the restore";
    let last = journal::last(store).await?.context(CHANGED)?;
    ensure!(last.manifest.is_some_and(|manifest| manifest.index == state.index()), CHANGED);
    if last.event == Event::Sealed {
        return Ok(());
    }
    let inventory = Inventory::list(store).await?;
    let sealed = Entry { nonce: store.env().entropy.u64(), ..last.next(Event::Sealed) };
    ensure!(journal::append(store, &sealed).await?, CHANGED);
    // The new cluster would never find what interrupted runs left. Failing to delete it only wastes space.
    let _ = inventory.prune(store, state, &sealed).await;
    Ok(())
}
