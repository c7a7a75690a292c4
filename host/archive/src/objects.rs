//! Reads the objects of one generation's archive.

use crate::segment::{Head, Segment};
use crate::{ArchiveError, parts};
use headwater_node_metadata::storage::Sink;
use headwater_node_metadata::{LogPoint, State};
use headwater_node_metadata_disk::Engine;
use headwater_node_raft::ClusterId;
use headwater_node_store::{Listing, Store, layout};
use object_store::path::Path;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

/// Directory of the segments, named by consecutive numbers.
pub(crate) const LOG: &str = "log";
/// Directory of the snapshots, named by log index.
pub(crate) const SNAPSHOTS: &str = "snapshots";
/// Directory of the numbers of the segments that are never deleted.
pub(crate) const FENCES: &str = "fences";

/// The archive of one generation.
#[derive(Clone)]
pub struct Archive {
    pub(crate) store: Store,
    pub(crate) prefix: Path,
    /// Where a large state is kept while it is read.
    scratch: Option<PathBuf>,
}

impl Archive {
    /// The archive of `cluster`. `store` must be scoped to that cluster.
    pub fn new(store: &Store, cluster: ClusterId) -> Archive {
        Archive { store: store.clone(), prefix: layout::archive(cluster.0), scratch: None }
    }

    /// Keeps the states that it reads in `directory`, instead of the system's directory for temporary files.
    pub fn with_scratch(self, directory: PathBuf) -> Archive {
        Archive { scratch: Some(directory), ..self }
    }

    pub(crate) fn new_sink(&self) -> Arc<dyn Sink> {
        match &self.scratch {
            Some(directory) => Arc::new(Engine::scratch(self.store.env(), directory.clone())),
            None => parts::scratch(self.store.env()),
        }
    }

    /// The store that holds it.
    pub fn store(&self) -> &Store {
        &self.store
    }

    /// Fails if a database has gone back in time, so that the archive no longer reaches an archived index.
    pub async fn confirm(&self, index: u64) -> Result<(), ArchiveError> {
        if self.store.is_database() && self.last_entry().await?.is_none_or(|last| last.index < index) {
            return Err(ArchiveError::StoreReverted(index));
        }
        Ok(())
    }

    /// The last archived entry.
    pub async fn last_entry(&self) -> Result<Option<LogPoint>, ArchiveError> {
        Ok(self.find_head(0).await?.map(|head| head.last))
    }

    pub(crate) fn path(&self, name: &str) -> Path {
        Path::from(format!("{}/{name}", self.prefix))
    }

    pub(crate) fn key(&self, directory: &str, number: u64) -> Path {
        self.path(&format!("{directory}/{number:020}"))
    }

    /// The numbers in a directory, ascending. The listing may be stale.
    pub(crate) async fn list(&self, directory: &str) -> Result<Vec<u64>, ArchiveError> {
        let keys = self.store.list_objects(&self.path(directory)).await?;
        Ok(self.numbers(directory, &keys).collect())
    }

    pub(crate) fn numbers<'a>(&'a self, directory: &'a str, keys: &'a [Path]) -> impl Iterator<Item = u64> {
        let parse = move |key: &Path| {
            key.filename()?.parse().ok().filter(|number| self.key(directory, *number) == *key)
        };
        keys.iter().filter_map(parse)
    }

    /// Where the consecutive numbers on the first page of a listing begin, or 0. Fences can precede them.
    pub(crate) async fn first_listed(&self) -> Result<u64, ArchiveError> {
        let page = self.store.listing(self.path(LOG), None).next_page().await?.unwrap_or_default();
        let numbers = BTreeSet::from_iter(self.numbers(LOG, &page));
        let mut first = numbers.last().copied().unwrap_or(0);
        while first > 0 && numbers.contains(&(first - 1)) {
            first -= 1;
        }
        Ok(first)
    }

    /// The highest segment number in a listing, or `from` if that is higher.
    async fn last_listed(&self, from: u64) -> Result<u64, ArchiveError> {
        let list_after = |number: u64| {
            let after = (number > 0).then(|| self.key(LOG, number));
            self.store.listing(self.path(LOG), after)
        };
        let mut listing = list_after(from);
        let mut last = from;
        let mut has_skipped = false;
        while let Some(page) = listing.next_page().await? {
            last = self.numbers(LOG, &page).fold(last, u64::max);
            // A new leader acknowledges no change until it has the head, so it must not list a long log.
            if page.len() == Listing::PAGE_KEYS && !has_skipped {
                last = self.skip_segments(last).await?;
                (listing, has_skipped) = (list_after(last), true);
            }
        }
        Ok(last)
    }

    /// Advances from an existing segment to one within a page of the last.
    async fn skip_segments(&self, mut number: u64) -> Result<u64, ArchiveError> {
        let mut step = Listing::PAGE_KEYS as u64;
        let mut is_bounded = false;
        while step >= Listing::PAGE_KEYS as u64 {
            let next = number.saturating_add(step);
            if next > number && self.store.read_object(&self.key(LOG, next)).await?.is_some() {
                number = next;
            } else {
                is_bounded = true;
            }
            step = if is_bounded { step / 2 } else { step.saturating_mul(2) };
        }
        Ok(number)
    }

    /// Like [`Archive::find_last`], without the entries.
    pub(crate) async fn find_head(&self, from: u64) -> Result<Option<Head>, ArchiveError> {
        Ok(self.find_last(from).await?.map(|(head, _)| head))
    }

    /// Finds the last segment with a number of at least `from`. The listing only saves requests.
    pub(crate) async fn find_last(&self, from: u64) -> Result<Option<(Head, Segment)>, ArchiveError> {
        /// Ends the pursuit of an active writer.
        const MAX_PROBES: u64 = 64;
        let first = self.last_listed(from).await?;
        let mut last = None;
        for number in first..first.saturating_add(MAX_PROBES) {
            let Some(found) = self.read_segment(number).await? else { break };
            last = Some(found);
        }
        Ok(last)
    }

    /// The last of these segments that is neither missing nor corrupt.
    pub(crate) async fn last_intact(&self, numbers: &[u64]) -> Result<Option<(Head, Segment)>, ArchiveError> {
        for &number in numbers.iter().rev() {
            match self.read_segment(number).await {
                Ok(None) | Err(ArchiveError::Damaged { .. }) => {}
                result => return result,
            }
        }
        Ok(None)
    }

    pub(crate) async fn read_segment(&self, number: u64) -> Result<Option<(Head, Segment)>, ArchiveError> {
        let key = self.key(LOG, number);
        let Some(bytes) = self.store.read_object(&key).await? else { return Ok(None) };
        let segment = Segment::decode(&key, &bytes)?;
        Ok(Some((segment.head(number, bytes.len()), segment)))
    }

    /// The keys of the segments that are exempt from deletion, and of the objects that say so.
    pub(crate) async fn kept_keys(&self) -> Result<BTreeSet<Path>, ArchiveError> {
        let numbers = self.list(FENCES).await?;
        Ok(numbers.into_iter().flat_map(|number| [self.key(LOG, number), self.key(FENCES, number)]).collect())
    }

    pub(crate) async fn read_snapshot(&self, index: u64, sink: Arc<dyn Sink>) -> Result<State, ArchiveError> {
        let key = self.key(SNAPSHOTS, index);
        let state = parts::read(&self.store, &key, sink).await?;
        if state.index() != index {
            return Err(ArchiveError::damaged(&key, format!("it holds log index {}", state.index())));
        }
        Ok(state)
    }
}
