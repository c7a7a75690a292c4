//! Finds the store's latest generation, and notices if the object that names it is missing or corrupt.
//!
//! A node that missed a generation would start it again, and then delete the data objects of the real one.

use crate::Archive;
use crate::fence::MARKER;
use crate::objects::{LOG, SNAPSHOTS};
use futures_util::future::{try_join, try_join_all};
use futures_util::stream::{self, StreamExt, TryStreamExt};
use headwater_node_raft::ClusterId;
use headwater_node_store::{Generation, Store, StoreError, layout, resembles_id};
use object_store::path::Path;
use std::collections::{BTreeMap, BTreeSet};

/// How many generations are read at a time.
const READ_AHEAD: usize = 16;

/// What a listing shows of one archive.
#[derive(Clone, Copy, Default)]
struct Listed {
    has_snapshot: bool,
    /// A bootstrap or a restore writes only segment 0 before it claims its generation.
    has_later_segment: bool,
    is_superseded: bool,
}

impl Listed {
    /// Whether it holds the state of a cluster that has run.
    fn holds_state(self) -> bool {
        self.has_snapshot && self.has_later_segment
    }

    fn was_claimed(self) -> bool {
        self.has_later_segment || self.is_superseded
    }
}

/// A generation whose object is missing.
struct Missing {
    number: u64,
    /// Its cluster id, if the archives show it.
    cluster: Option<u128>,
}

/// The latest generation, or `None` if the store holds no cluster. Fails if the object that names it is missing
/// or corrupt.
pub async fn latest_generation(store: &Store) -> Result<Option<Generation>, StoreError> {
    let found = store.generation().await;
    if let Err(StoreError::Damaged { object, .. }) = &found {
        check_for_flipped_bit(store, &Path::from(object.as_str())).await?;
    }
    let mut latest = found?;
    loop {
        let missing = match latest {
            Some(latest) => try_join(find_later(store, latest), check_has_archive(store, latest)).await?.0,
            None => find_first(store).await?,
        };
        let Some(missing) = missing else { return Ok(latest) };
        // Another process may have started that generation just now.
        let again = store.generation().await?;
        if again == latest {
            return Err(missing.into_error());
        }
        latest = again;
    }
}

/// A generation without an archive is new or of cluster version 14, unless a bit of its id has flipped.
async fn check_has_archive(store: &Store, generation: Generation) -> Result<(), StoreError> {
    let snapshots = Archive::new(store, ClusterId(generation.cluster)).path(SNAPSHOTS);
    if store.list_objects(&snapshots).await?.is_empty() {
        check_for_flipped_bit(store, &layout::generation(generation.number)).await?;
    }
    Ok(())
}

/// Fails if an object has nearly, but not exactly, the id of an archive.
async fn check_for_flipped_bit(store: &Store, key: &Path) -> Result<(), StoreError> {
    let (text, archives) = try_join(store.read_object(key), list_archives(store)).await?;
    let text = text.unwrap_or_default();
    for cluster in archives.into_keys() {
        let id = format!("{cluster:032x}");
        if resembles_id(&text, cluster) && text.trim_ascii_end() != id.as_bytes() {
            let reason =
                format!("its id is corrupt. Nothing was changed. Create it again with the text {id}");
            return Err(StoreError::Damaged { object: key.to_string(), reason });
        }
    }
    Ok(())
}

/// Looks for a generation that has run after `latest`.
async fn find_later(store: &Store, latest: Generation) -> Result<Option<Missing>, StoreError> {
    if !Archive::new(store, ClusterId(latest.cluster)).is_superseded().await? {
        return Ok(None);
    }
    let mut archives = list_archives(store).await?;
    archives.retain(|cluster, listed| *cluster != latest.cluster && listed.holds_state());
    if archives.is_empty() {
        return Ok(None);
    }
    let named = named_clusters(store).await?;
    archives.retain(|cluster, _| !named.contains(cluster));
    if archives.is_empty() {
        return Ok(None);
    }
    Ok(Some(Missing { number: latest.number + 1, cluster: only_key(&archives) }))
}

/// Looks for the objects of a cluster in a store without a cluster id.
async fn find_first(store: &Store) -> Result<Option<Missing>, StoreError> {
    let (mut archives, has_objects) = try_join(list_archives(store), has_cluster_objects(store)).await?;
    if !has_objects && !archives.values().any(|listed| listed.was_claimed()) {
        return Ok(None);
    }
    let named = named_clusters(store).await?;
    archives.retain(|cluster, _| !named.contains(cluster));
    if archives.len() > 1 || !named.is_empty() {
        archives.retain(|_, listed| listed.was_claimed());
    }
    Ok(Some(Missing { number: 0, cluster: only_key(&archives) }))
}

/// Whether the store has an object that only a running cluster writes, apart from its archive.
async fn has_cluster_objects(store: &Store) -> Result<bool, StoreError> {
    let prefixes = [
        layout::generations(),
        layout::peers(),
        layout::all_reached(),
        layout::all_wals(),
        layout::all_data(),
    ];
    let pages = prefixes.map(|prefix| async move { store.listing(prefix, None).next_page().await });
    let mut has_data = false;
    for key in try_join_all(pages).await?.into_iter().flatten().flatten() {
        if layout::parse_generation(&key).is_some()
            || layout::parse_peer(&key).is_some()
            || layout::parse_reached(&key).is_some()
            || layout::parse_wal(&key).is_some()
        {
            return Ok(true);
        }
        has_data |= layout::parse_data(&key).is_some();
    }
    // A backup has data objects too.
    Ok(has_data && store.read_object(&layout::backup_entry(0)).await?.is_none())
}

async fn list_archives(store: &Store) -> Result<BTreeMap<u128, Listed>, StoreError> {
    let mut archives = BTreeMap::<u128, Listed>::new();
    let mut listing = store.listing(layout::archives(), None);
    while let Some(page) = listing.next_page().await? {
        for key in &page {
            let Some((cluster, name)) = split_key(key) else { continue };
            let listed = archives.entry(cluster).or_default();
            match name.split_once('/') {
                Some((SNAPSHOTS, _)) => listed.has_snapshot = true,
                Some((LOG, number)) => listed.has_later_segment |= number.parse().is_ok_and(|n: u64| n > 0),
                _ => listed.is_superseded |= name == MARKER,
            }
        }
    }
    Ok(archives)
}

/// The cluster id in the key of an archive's object, and the rest of the key.
fn split_key(key: &Path) -> Option<(u128, &str)> {
    let mut parts = key.as_ref().splitn(3, '/').skip(1);
    let cluster = u128::from_str_radix(parts.next()?, 16).ok()?;
    let name = parts.next()?;
    key.prefix_matches(&layout::archive(cluster)).then_some((cluster, name))
}

/// The cluster ids of all generations whose objects exist.
async fn named_clusters(store: &Store) -> Result<BTreeSet<u128>, StoreError> {
    let keys = store.list_objects(&layout::generations()).await?;
    let mut numbers = vec![0];
    numbers.extend(keys.iter().filter_map(layout::parse_generation));
    let reads = stream::iter(numbers).map(|number| store.generation_at(number)).buffered(READ_AHEAD);
    let generations: Vec<Option<Generation>> = reads.boxed().try_collect().await?;
    Ok(generations.into_iter().flatten().map(|generation| generation.cluster).collect())
}

fn only_key(archives: &BTreeMap<u128, Listed>) -> Option<u128> {
    if archives.len() == 1 { archives.keys().next().copied() } else { None }
}

impl Missing {
    fn into_error(self) -> StoreError {
        let remedy = match self.cluster {
            Some(cluster) => format!("Create it again with the text {cluster:032x}"),
            None => "Put it back from a copy or an earlier version, or restore a backup".to_owned(),
        };
        StoreError::Damaged {
            object: layout::generation(self.number).to_string(),
            reason: format!(
                "it is missing, although the store holds the other objects of that cluster. Nothing was changed. \
                 {remedy}, and make sure that nothing else deletes from the store. A new cluster needs an empty store"
            ),
        }
    }
}
