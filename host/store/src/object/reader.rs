//! Checksum-verified reads of data objects.

use super::format::{self, BLOCK_SIZE, BODY_OFFSET, Index};
use crate::Store;
use crate::error::failure::{Failure, FailureKind};
use crate::format::checksum::crc32c;
use crate::format::header;
use crate::format::version::UnsupportedVersion;
use crate::layout;
use crate::metrics::stats::Method;
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::stream::{self, BoxStream, StreamExt};
use headwater_node_env::count;
use headwater_node_metadata::{Checkpoint, ObjectKey, Position, Run};
use object_store::ObjectStoreExt;
use std::ops::Range;
use std::time::Duration;

/// An error reading a data object.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// The object does not exist. The caller's metadata view may be stale and should be refreshed.
    #[error("object {object} not found")]
    Gone {
        /// The object's path.
        object: String,
        /// The object's key.
        key: ObjectKey,
    },
    /// The contents do not match the metadata.
    #[error("object {object} is damaged: {reason}")]
    Damaged {
        /// The object's path.
        object: String,
        /// The cause.
        reason: String,
    },
    /// The store timed out or rejected the request, or the object has an unsupported format version.
    #[error("object {object} cannot be read: {reason}")]
    Unavailable {
        /// The object's path.
        object: String,
        /// The cause.
        reason: String,
    },
}

impl ReadError {
    /// The object's path.
    pub fn object(&self) -> &str {
        let (ReadError::Gone { object, .. }
        | ReadError::Damaged { object, .. }
        | ReadError::Unavailable { object, .. }) = self;
        object
    }

    /// The cause, without the path.
    pub fn reason(&self) -> &str {
        match self {
            ReadError::Gone { .. } => "object not found",
            ReadError::Damaged { reason, .. } | ReadError::Unavailable { reason, .. } => reason,
        }
    }

    /// Whether the store reports the bytes as missing or corrupt.
    pub fn is_loss(&self) -> bool {
        matches!(self, ReadError::Gone { .. } | ReadError::Damaged { .. })
    }
}

/// Bytes per range request.
const CHUNK_SIZE: u64 = 1 << 20;
/// Chunks prefetched per reader.
const READ_AHEAD: usize = 2;
/// Attempts before a read fails.
const MAX_ATTEMPTS: u32 = 6;
/// Timeout for the size of an object that cannot be read.
const HEAD_TIMEOUT: Duration = Duration::from_secs(15);
/// Enough for most indexes.
const INDEX_READ_SIZE: u64 = 64 << 10;

/// Streams the bytes of `run` between `from` and `to` in verified chunks.
pub(crate) fn read_range(
    store: &Store,
    run: &Run,
    from: Position,
    to: Position,
) -> BoxStream<'static, Result<Bytes, ReadError>> {
    let store = store.clone();
    let key = run.object;
    let Some(wanted) = body_range(run, from, to) else { return stream::empty().boxed() };
    let whole = wanted.start / BLOCK_SIZE * BLOCK_SIZE..wanted.end;
    let pieces = async move {
        let index = read_index(&store, key).await?;
        let starts = stream::iter(whole.clone().step_by(CHUNK_SIZE as usize));
        let pieces = starts.map(move |start| {
            let store = store.clone();
            let index = index.clone();
            let end = (start + CHUNK_SIZE).min(whole.end);
            let wanted = wanted.clone();
            async move {
                let bytes =
                    verify_blocks(key, &index, start..end, get_blocks(&store, key, start..end).await?)?;
                Ok(cut(bytes, start, &wanted))
            }
        });
        Ok(pieces.buffered(READ_AHEAD))
    };
    stream::once(pieces).flat_map(|pieces| pieces.map_or_else(failed, StreamExt::boxed)).boxed()
}

fn failed<T: Send + 'static>(error: ReadError) -> BoxStream<'static, Result<T, ReadError>> {
    stream::iter([Err(error)]).boxed()
}

/// Maps stream positions to body offsets. Returns `None` for an empty range.
pub(crate) fn body_range(run: &Run, from: Position, to: Position) -> Option<Range<u64>> {
    let from = from.max(run.start);
    let to = to.min(run.end);
    let first = run.offset.checked_sub(BODY_OFFSET)?;
    (from < to).then(|| first + (from.0 - run.start.0)..first + (to.0 - run.start.0))
}

/// Returns the part of `bytes`, which start at offset `at`, that lies in `wanted`.
pub(crate) fn cut(bytes: Bytes, at: u64, wanted: &Range<u64>) -> Bytes {
    let len = bytes.len() as u64;
    let start = wanted.start.saturating_sub(at).min(len);
    let end = wanted.end.saturating_sub(at).min(len);
    bytes.slice(start as usize..end as usize)
}

/// Fetches unverified blocks. `range` must start at a block boundary and is extended to end at one.
pub(crate) async fn get_blocks(store: &Store, key: ObjectKey, range: Range<u64>) -> Result<Bytes, ReadError> {
    get(store, key, Some(BODY_OFFSET + range.start..BODY_OFFSET + range.end.next_multiple_of(BLOCK_SIZE)))
        .await
}

/// Verifies the result of [`get_blocks`].
pub(crate) fn verify_blocks(
    key: ObjectKey,
    index: &Index,
    range: Range<u64>,
    bytes: Bytes,
) -> Result<Bytes, ReadError> {
    let end = range.end.next_multiple_of(BLOCK_SIZE).min(index.data);
    if end <= range.start {
        return Err(damaged(key, "shorter than the length in the metadata".into()));
    }
    if (bytes.len() as u64) < end - range.start {
        return Err(damaged(key, "shorter than the length in its index".into()));
    }
    index.verify(range.start, bytes).map_err(|reason| damaged(key, reason))
}

/// Reads the index of an object.
pub async fn read_index(store: &Store, key: ObjectKey) -> Result<Index, ReadError> {
    read_index_from(store, key, INDEX_READ_SIZE).await
}

/// Reads an index in one request if it is within the last `len` bytes, and otherwise in two.
pub(super) async fn read_index_from(store: &Store, key: ObjectKey, len: u64) -> Result<Index, ReadError> {
    let mut suffix = get_suffix(store, key, len).await?;
    Index::check_version(&suffix).map_err(|error| unsupported(key, error))?;
    // An invalid trailer is reported by `decode`.
    let needed = Index::len_in(&suffix).map_or(0, |len| len + format::TRAILER as u64);
    if needed > suffix.len() as u64 {
        suffix = get_suffix(store, key, needed).await?;
    }
    match Index::decode(&suffix) {
        Ok(index) => Ok(index),
        Err(reason) => Err(diagnose(store, key, reason).await),
    }
}

/// Reads and verifies a checkpoint. Reports loss only if it persists for several seconds.
pub async fn read_checkpoint(store: &Store, checkpoint: &Checkpoint) -> Result<Bytes, ReadError> {
    read_whole(store, checkpoint.object, checkpoint.offset, checkpoint.len.into(), checkpoint.crc).await
}

async fn read_whole(
    store: &Store,
    key: ObjectKey,
    offset: u64,
    len: u64,
    crc: u32,
) -> Result<Bytes, ReadError> {
    if len == 0 {
        return Ok(Bytes::new());
    }
    let attempt = || read_checked(store, key, offset, len, crc);
    let read = store.confirm_loss(attempt, |read| read.as_ref().is_err_and(ReadError::is_loss)).await;
    read.unwrap_or_else(|error| Err(unavailable(key, error.to_string())))
}

/// Reads a range whose checksum is in the metadata.
pub(crate) async fn read_checked(
    store: &Store,
    key: ObjectKey,
    offset: u64,
    len: u64,
    crc: u32,
) -> Result<Bytes, ReadError> {
    let bytes = get(store, key, Some(offset..offset + len)).await?;
    if bytes.len() as u64 != len || crc32c(&bytes) != crc {
        return Err(diagnose(store, key, "checksum mismatch in a run or checkpoint".into()).await);
    }
    Ok(bytes)
}

/// Reads the header of an object that failed verification, to tell another format version from damage.
pub(crate) async fn diagnose(store: &Store, key: ObjectKey, reason: String) -> ReadError {
    match get(store, key, Some(0..BODY_OFFSET)).await.map(|bytes| header::check_version(&bytes)) {
        Ok(Ok(())) => damaged(key, reason),
        Ok(Err(error)) => unsupported(key, error),
        Err(error) => error,
    }
}

fn unsupported(key: ObjectKey, error: UnsupportedVersion) -> ReadError {
    tracing::error!(object = format::name(key), %error, "cannot read a data object");
    unavailable(key, error.to_string())
}

pub(crate) fn damaged(key: ObjectKey, reason: String) -> ReadError {
    let object = format::name(key);
    tracing::error!(object, reason, "a data object is damaged");
    ReadError::Damaged { object, reason }
}

pub(crate) async fn get(
    store: &Store,
    key: ObjectKey,
    range: Option<Range<u64>>,
) -> Result<Bytes, ReadError> {
    let path = layout::data(key);
    let start = range.as_ref().map_or(0, |range| range.start).max(BODY_OFFSET);
    retry(store, key, start, || store.get_once(&path, range.clone())).await
}

async fn get_suffix(store: &Store, key: ObjectKey, len: u64) -> Result<Bytes, ReadError> {
    let path = layout::data(key);
    retry(store, key, BODY_OFFSET, || store.get_suffix(&path, len)).await
}

/// `start` is an offset that precedes the trailer in an intact object.
async fn retry<F>(
    store: &Store,
    key: ObjectKey,
    start: u64,
    request: impl Fn() -> F,
) -> Result<Bytes, ReadError>
where
    F: Future<Output = Result<Bytes, Failure>>,
{
    let mut backoff = store.backoff();
    loop {
        let reason = match request().await {
            Ok(bytes) => return Ok(bytes),
            Err(Failure::NotFound) => return Err(ReadError::Gone { object: format::name(key), key }),
            Err(Failure::Permanent(reason)) => return Err(unavailable(key, reason.to_string())),
            Err(Failure::Transient(reason)) => reason,
        };

        let is_last = backoff.attempts() + 1 >= MAX_ATTEMPTS;
        // A range that starts past the end fails as an invalid request, so check for truncation. Doing so early
        // saves the retries: confirming a loss must fit into the deadline of a request.
        if (is_last || reason.cause == FailureKind::InvalidRange)
            && let Some(size) = truncated_size(store, key, start + format::TRAILER as u64).boxed().await
        {
            return Err(damaged(key, format!("truncated to {size} bytes")));
        }
        if is_last {
            // A persistent I/O error on an otherwise working disk is a bad sector, which will not recover.
            let lost = reason.cause == FailureKind::Unreadable && store.probe().await.is_ok();
            let reason = reason.to_string();
            return Err(if lost { damaged(key, reason) } else { unavailable(key, reason) });
        }
        backoff.wait(&reason).await;
    }
}

/// Returns the size of an object that is shorter than `min_size`. An intact object is not downloaded.
async fn truncated_size(store: &Store, key: ObjectKey, min_size: u64) -> Option<u64> {
    let path = layout::data(key);
    store.wait_for_throttle(Method::Get).await;
    count(&store.counters().gets);
    if store.env().timeout(HEAD_TIMEOUT, store.objects().head(&path)).await?.ok()?.size >= min_size {
        return None;
    }
    // A header alone is not proof of loss, because a proxy may have changed it.
    let size = store.get_once(&path, None).await.ok()?.len() as u64;
    (size < min_size).then_some(size)
}

pub(crate) fn unavailable(key: ObjectKey, reason: String) -> ReadError {
    ReadError::Unavailable { object: format::name(key), reason }
}
