//! Merges small adjacent runs of a stream into one new object.

use crate::Store;
use crate::object::reader::damaged;
use crate::object::{Keys, Object, ReadError, Writer, read_run};
use bytes::Bytes;
use futures_util::stream::{self, StreamExt, TryStreamExt};
use headwater_node_metadata::{Run, StreamEpoch, StreamId};
use tokio::sync::Semaphore;

/// Maximum concurrent run reads across all streams. Each run costs a request, and busy streams keep adding
/// runs.
pub const AT_ONCE: usize = 32;

/// Reads and verifies `runs` (adjacent, in order) and builds an object with one run that replaces them. Each
/// read takes one of `permits`.
///
/// The caller bounds the total size, uploads the object and proposes `Replace`. Only objects that the command
/// unlinks may be deleted.
pub async fn concatenate(
    store: &Store,
    permits: &Semaphore,
    keys: &Keys,
    stream: StreamId,
    epoch: StreamEpoch,
    runs: &[Run],
) -> Result<Object, ReadError> {
    if let Some(pair) = runs.windows(2).find(|pair| pair[0].end != pair[1].start) {
        return Err(damaged(pair[1].object, "run is not adjacent to the previous run".into()));
    }
    let reads: Vec<_> = runs
        .iter()
        .map(|run| async move {
            // The semaphore is never closed.
            let _permit = permits.acquire().await;
            read_run(store, run).await
        })
        .collect();
    let pieces: Vec<Bytes> = stream::iter(reads).buffered(AT_ONCE).try_collect().await?;
    let mut writer = Writer::new(runs.iter().map(|run| run.written).max().unwrap_or_default());
    if let Some(first) = runs.first() {
        writer.add(stream, epoch, first.start, pieces, None, false);
    }
    Ok(writer.finish(keys))
}
