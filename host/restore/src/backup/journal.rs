//! A destination's journal: densely numbered JSON objects, created only if absent and never deleted.
//!
//! A run starts at the first free number and commits at the next, so any later run or restore fences it.

use anyhow::{Context, Result, ensure};
use headwater_node_store::{Store, layout};
use serde::{Deserialize, Serialize};

const VERSION: u32 = 1;

/// What an entry records.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Event {
    Started,
    Committed,
    /// A restore has taken over the store. Always the last entry.
    Sealed,
}

/// Describes a complete backup.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Manifest {
    /// The number of the run's first entry, which names its metadata snapshot.
    pub run: u64,
    /// Log index of the snapshot.
    pub index: u64,
    pub started_ms: u64,
}

/// A journal entry. The last one fully describes the destination.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Entry {
    pub version: u32,
    pub number: u64,
    pub event: Event,
    /// Id of the source cluster.
    pub cluster: String,
    /// Distinguishes the entries of concurrent writers. A run uses its pin's id, by which others see that it is alive.
    pub nonce: u64,
    /// The last complete backup.
    pub manifest: Option<Manifest>,
}

impl Entry {
    pub(crate) fn first(cluster: String) -> Entry {
        Entry { version: VERSION, number: 0, event: Event::Started, cluster, nonce: 0, manifest: None }
    }

    pub(crate) fn next(&self, event: Event) -> Entry {
        Entry { number: self.number + 1, event, ..self.clone() }
    }
}

/// Reads the last entry.
pub(crate) async fn last(store: &Store) -> Result<Option<Entry>> {
    #[derive(Deserialize)]
    struct Header {
        version: u32,
    }

    // The listing may be stale, so it only says where to start.
    let listed = store.list_objects(&layout::backup_journal()).await?;
    let mut number = listed.iter().filter_map(|path| path.filename()?.parse().ok()).max().unwrap_or(0);
    let Some(mut bytes) = store.read_object(&layout::backup_entry(number)).await? else { return Ok(None) };
    while let Some(next) = store.read_object(&layout::backup_entry(number + 1)).await? {
        (number, bytes) = (number + 1, next);
    }
    let path = layout::backup_entry(number);
    let damaged = || format!("{path} is damaged");
    let Header { version } = serde_json::from_slice(&bytes).with_context(damaged)?;
    ensure!(
        version == VERSION,
        "{path} has unsupported format version {version}, this build reads {VERSION}; use the build that wrote it"
    );
    let entry: Entry = serde_json::from_slice(&bytes).with_context(damaged)?;
    ensure!(entry.number == number, "{path} is damaged: it contains entry {}", entry.number);
    Ok(Some(entry))
}

/// Writes an entry. Returns false if another writer has taken its number.
pub(crate) async fn append(store: &Store, entry: &Entry) -> Result<bool> {
    let bytes = serde_json::to_vec_pretty(entry)?;
    Ok(store.create_object(&layout::backup_entry(entry.number), bytes.into()).await?.is_none())
}

/// Whether an entry is known to have a successor.
pub(crate) async fn is_superseded(store: &Store, entry: &Entry) -> bool {
    matches!(store.poll_object(&layout::backup_entry(entry.number + 1)).await, Ok(Some(_)))
}
