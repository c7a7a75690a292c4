//! Reads the data objects that a state references, concurrently and within a memory budget.

use super::Progress;
use super::damage::{Damage, affected};
use anyhow::Result;
use bytes::Bytes;
use futures_util::stream::{self, StreamExt, TryStreamExt};
use headwater_metadata::{ObjectKey, Piece, State, Stream};
use headwater_store::object::Inspection;
use headwater_store::{Store, layout};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;

const CONCURRENCY: usize = 16;
/// Total size of the objects in flight. A larger object is processed alone.
const MEMORY_BYTES: u32 = 128 << 20;
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

/// A data object and the runs and checkpoints that a state has in it.
pub struct Referenced<'a> {
    pub key: ObjectKey,
    state: &'a State,
    pieces: Vec<(&'a Arc<Stream>, Piece)>,
}

/// The referenced objects that pass `filter`, in key order.
pub fn referenced(state: &State, filter: impl Fn(ObjectKey) -> bool) -> Vec<Referenced<'_>> {
    let mut objects: BTreeMap<ObjectKey, Vec<_>> = BTreeMap::new();
    for (stream, piece) in state.pieces_in(filter) {
        objects.entry(piece.object()).or_default().push((stream, piece));
    }
    objects.into_iter().map(|(key, pieces)| Referenced { key, state, pieces }).collect()
}

impl Referenced<'_> {
    /// Returns the whole object if all referenced parts are intact.
    pub async fn read(&self, store: &Store) -> Result<Result<Bytes, Damage>> {
        // The timeout must allow for the concurrent reads that share the link.
        let shared = (self.size() as usize * CONCURRENCY).min(MEMORY_BYTES as usize);
        let inspection = Inspection::read(store, self.key, shared).await?;
        let mut damage = None;
        for (stream, piece) in &self.pieces {
            if let Err(reason) = inspection.check(piece) {
                let object = layout::data(self.key).to_string();
                let damage = damage.get_or_insert(Damage { object, reason, streams: [].into() });
                damage.streams.extend(affected(self.state, stream, piece));
            }
        }
        Ok(damage.map_or_else(|| Ok(inspection.into_bytes()), Err))
    }

    fn size(&self) -> u64 {
        self.state.object_bytes(self.key)
    }
}

/// Runs `work` on each object and stops at the first error. `verb` starts the progress messages.
pub async fn process<T>(
    store: &Store,
    objects: &[Referenced<'_>],
    verb: &str,
    progress: Progress<'_>,
    work: impl AsyncFn(&Referenced<'_>) -> Result<T>,
) -> Result<BTreeMap<ObjectKey, T>> {
    let (memory, work, clock) = (&Semaphore::new(MEMORY_BYTES as usize), &work, &store.env().clock);
    let tasks = stream::iter(objects).map(|object| async move {
        let _permit = memory.acquire_many(object.size().min(MEMORY_BYTES.into()) as u32).await?;
        anyhow::Ok((object, work(object).await?))
    });
    let mut tasks = tasks.buffer_unordered(CONCURRENCY);
    let (count, total_mib) = (objects.len(), objects.iter().map(Referenced::size).sum::<u64>() >> 20);
    let (mut results, mut bytes, mut reported) = (BTreeMap::new(), 0, clock.monotonic());
    while let Some((object, result)) = tasks.try_next().await? {
        results.insert(object.key, result);
        bytes += object.size();
        if results.len() == count || clock.monotonic() >= reported + PROGRESS_INTERVAL {
            reported = clock.monotonic();
            progress(&format!(
                "{verb} {} of {count} objects ({} of {total_mib} MiB)",
                results.len(),
                bytes >> 20
            ));
        }
    }
    Ok(results)
}
