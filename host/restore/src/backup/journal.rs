//! A destination's journal: densely numbered JSON objects, created only if absent and never deleted.
//!
//! A run starts at the first free number and commits at the next, so any later run or restore fences it.

use anyhow::{Context, Result, ensure};
use headwater_node_metadata::BackupRun;
use headwater_node_store::{Store, layout};
use serde::{Deserialize, Serialize};

/// Version 1 has a single state. Its builds would delete the others, but stop at another version.
const VERSION: u32 = 2;

/// What an entry records.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Event {
    Started,
    Committed,
    /// A restore has taken over the store. Always the last entry.
    Sealed,
}

/// Describes a state, which is the result of a complete run. Version 1 lacks the optional fields.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Manifest {
    /// The number of the run's first entry, which names its metadata snapshot.
    pub run: u64,
    /// Log index of the snapshot.
    pub index: u64,
    pub started_ms: u64,
    /// When the run had read the WALs. The state has no later change.
    pub taken_ms: Option<u64>,
    pub committed_ms: Option<u64>,
    /// The id of the destination under which the source has recorded the run, from cluster version 23.
    pub destination: Option<u64>,
}

impl Manifest {
    /// The time by which operators know the state.
    pub(crate) fn time_ms(&self) -> u64 {
        self.taken_ms.unwrap_or(self.started_ms)
    }

    pub(crate) fn commit_ms(&self) -> u64 {
        self.committed_ms.unwrap_or(self.started_ms)
    }

    pub(crate) fn record(&self) -> Option<BackupRun> {
        self.destination.map(|destination| BackupRun { destination, number: self.run })
    }
}

/// A journal entry. The last one says which states the destination has.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Entry {
    pub version: u32,
    pub number: u64,
    pub event: Event,
    /// Id of the source cluster.
    pub cluster: String,
    /// Distinguishes the entries of concurrent writers. A run uses its pin's id, by which others see that it is alive.
    pub nonce: u64,
    /// The latest state.
    pub manifest: Option<Manifest>,
    /// The run of the oldest state. Version 1 has only the latest.
    pub oldest: Option<u64>,
    /// The `--keep` of the latest state's run.
    pub keep_ms: Option<u64>,
}

impl Entry {
    pub(crate) fn first(cluster: String) -> Entry {
        Entry {
            version: VERSION,
            number: 0,
            event: Event::Started,
            cluster,
            nonce: 0,
            manifest: None,
            oldest: None,
            keep_ms: None,
        }
    }

    pub(crate) fn next(&self, event: Event) -> Entry {
        Entry { version: VERSION, number: self.number + 1, event, ..self.clone() }
    }

    /// Whether the state of a run is kept, provided that the run was committed.
    pub(crate) fn keeps(&self, run: u64) -> bool {
        self.manifest.is_some_and(|latest| (self.oldest.unwrap_or(latest.run)..=latest.run).contains(&run))
    }
}

/// Reads the last entry.
pub(crate) async fn last(store: &Store) -> Result<Option<Entry>> {
    // The listing may be stale, so it only says where to start.
    let listed = store.list_objects(&layout::backup_journal()).await?;
    let mut number = listed.iter().filter_map(|path| path.filename()?.parse().ok()).max().unwrap_or(0);
    let Some(mut bytes) = store.read_object(&layout::backup_entry(number)).await? else { return Ok(None) };
    while let Some(next) = store.read_object(&layout::backup_entry(number + 1)).await? {
        (number, bytes) = (number + 1, next);
    }
    decode(number, &bytes).map(Some)
}

/// Reads an entry before the last. One that is damaged counts as missing, because its neighbours repeat it.
pub(crate) async fn read(store: &Store, number: u64) -> Result<Option<Entry>> {
    let bytes = store.read_object(&layout::backup_entry(number)).await?;
    Ok(bytes.and_then(|bytes| decode(number, &bytes).ok()))
}

fn decode(number: u64, bytes: &[u8]) -> Result<Entry> {
    #[derive(Deserialize)]
    struct Header {
        version: u32,
    }

    let path = layout::backup_entry(number);
    let damaged = || format!("{path} is damaged");
    let Header { version } = serde_json::from_slice(bytes).with_context(damaged)?;
    ensure!(
        (1..=VERSION).contains(&version),
        "{path} has unsupported format version {version}, this build reads up to {VERSION}; use the build that wrote it"
    );

    let entry: Entry = serde_json::from_slice(bytes).with_context(damaged)?;
    ensure!(entry.number == number, "{path} is damaged: it contains entry {}", entry.number);
    Ok(entry)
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
