//! Reads the data objects that a state references, concurrently and within a memory budget.

use super::Progress;
use super::damage::{Damage, affected};
use anyhow::{Context, Result};
use bytes::Bytes;
use futures_util::stream::{self, StreamExt, TryStreamExt};
use headwater_node_archive::parts;
use headwater_node_metadata::storage::PieceIndex;
use headwater_node_metadata::{ObjectKey, Piece, State, StreamId};
use headwater_node_store::object::Inspection;
use headwater_node_store::{Store, layout};
use std::time::Duration;
use tokio::sync::Semaphore;

const CONCURRENCY: usize = 16;
/// Total size of the objects in flight. A larger object is processed alone.
const MEMORY_BYTES: u32 = 128 << 20;
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

/// A data object and the runs and checkpoints that a state has in it.
pub(crate) struct Referenced<'a> {
    pub key: ObjectKey,
    state: &'a State,
    pieces: Vec<(StreamId, Piece)>,
}

impl Referenced<'_> {
    /// Returns the whole object if all referenced parts are intact.
    pub(crate) async fn read(&self, store: &Store) -> Result<Result<Bytes, Damage>> {
        // The timeout must allow for the concurrent reads that share the link.
        let shared = (self.size() as usize * CONCURRENCY).min(MEMORY_BYTES as usize);
        let inspection = Inspection::read(store, self.key, shared).await?;
        let mut damage = None;
        for (id, piece) in &self.pieces {
            if let Err(reason) = inspection.check(piece) {
                let object = layout::data(self.key).to_string();
                let damage = damage.get_or_insert(Damage { object, reason, streams: [].into() });
                let stream = self.state.peek_stream(*id);
                damage.streams.extend(stream.iter().flat_map(|stream| affected(self.state, stream, piece)));
            }
        }
        Ok(damage.map_or_else(|| Ok(inspection.into_bytes()), Err))
    }

    fn size(&self) -> u64 {
        self.state.object_bytes(self.key)
    }
}

/// Runs `work` on each referenced object that passes `filter`, and passes the results to `done`. Stops at the first
/// error. `verb` starts the progress messages.
pub(crate) async fn process<T>(
    store: &Store,
    state: &State,
    filter: impl Fn(ObjectKey) -> bool,
    (verb, progress): (&str, Progress<'_>),
    work: impl AsyncFn(&Referenced<'_>) -> Result<T>,
    mut done: impl FnMut(ObjectKey, T),
) -> Result<()> {
    let index = PieceIndex::new(state, filter, &*parts::scratch(store.env()));
    let index =
        index.context("cannot sort the metadata; free space there, or set TMPDIR to another directory")?;
    let objects = || index.objects().map(|(key, pieces)| Referenced { key, state, pieces });
    let (count, total) = objects().fold((0, 0), |(count, bytes), object| (count + 1, bytes + object.size()));

    let memory = &Semaphore::new(MEMORY_BYTES as usize);
    let work = &work;
    let clock = &store.env().clock;
    let tasks = stream::iter(objects()).map(|object| async move {
        let _permit = memory.acquire_many(object.size().min(MEMORY_BYTES.into()) as u32).await?;
        let result = work(&object).await?;
        anyhow::Ok((object, result))
    });
    let mut tasks = tasks.buffer_unordered(CONCURRENCY);

    let mut finished = 0u64;
    let mut bytes = 0;
    let mut reported = clock.monotonic();
    while let Some((object, result)) = tasks.try_next().await? {
        done(object.key, result);
        (finished, bytes) = (finished + 1, bytes + object.size());
        if finished == count || clock.monotonic() >= reported + PROGRESS_INTERVAL {
            reported = clock.monotonic();
            progress(&format!(
                "{verb} {finished} of {count} objects ({} of {} MiB)",
                bytes >> 20,
                total >> 20
            ));
        }
    }
    Ok(())
}
