//! Deletes the archives that automatic restores leave behind.
//!
//! Each attempt first records the generation that it will claim. Once that number is taken, one archive is garbage:
//! the attempt's own if it lost, and otherwise the one that it replaced.

use super::pinned_archive_of;
use anyhow::Result;
use headwater_node_store::layout::RESTORES;
use headwater_node_store::{Generation, Store, StoreError};
use object_store::path::Path;

fn key(attempt: Generation) -> Path {
    Path::from(format!("{RESTORES}/{}-{:032x}", attempt.number, attempt.cluster))
}

fn parse(path: &Path) -> Option<Generation> {
    let (number, cluster) = path.filename()?.split_once('-')?;
    let attempt =
        Generation { number: number.parse().ok()?, cluster: u128::from_str_radix(cluster, 16).ok()? };
    (key(attempt) == *path).then_some(attempt)
}

pub(super) async fn record(store: &Store, attempt: Generation) -> Result<(), StoreError> {
    let text =
        "An automatic restore has begun. A node deletes this object with the archive that it leaves.\n";
    store.create_object(&key(attempt), text.into()).await.map(drop)
}

/// Cleans up after every attempt whose outcome is known. Any process may do so at any time.
pub async fn delete_leftovers(store: &Store) -> Result<()> {
    let keys = store.list_objects(&Path::from(RESTORES)).await?;
    let mut result = Ok(());
    for attempt in keys.iter().filter_map(parse) {
        result = result.and(delete(store, attempt).await);
    }
    result
}

pub(super) async fn delete(store: &Store, attempt: Generation) -> Result<()> {
    // A promoted replica may lack the claim, and then still needs the archive that it has replaced.
    let store = &store.pinned().await?;
    let Some(winner) = store.generation_at(attempt.number).await? else { return Ok(()) };
    if winner != attempt {
        pinned_archive_of(store, attempt).clear_unused().await?;
    } else if let Some(number) = attempt.number.checked_sub(1)
        && let Some(replaced) = store.generation_at(number).await?
    {
        // An operator may have deleted that directory.
        let archive = pinned_archive_of(store, replaced);
        if archive.is_superseded().await? {
            archive.clear_replaced().await?;
        }
    }
    Ok(store.delete_objects(&[key(attempt)]).await?)
}
