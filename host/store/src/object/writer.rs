//! Builds a data object in memory and stores it under a key of its session.

use super::format::{self, BODY_OFFSET, Entry, Index};
use super::times::{self, Times};
use crate::Store;
use crate::format::checksum::{crc32c, crc32c_append};
use crate::format::header::{self, Header, Kind, Version};
use crate::layout;
use crate::request::create::Created;
use bytes::Bytes;
use headwater_node_env::fail_point;
use headwater_node_metadata::{
    Checkpoint, ObjectKey, Position, Run, Session, StreamEpoch, StreamId, StreamRun,
};
use std::sync::atomic::{AtomicU64, Ordering};

/// Allocates the keys of a session's data objects.
pub struct Keys {
    session: Session,
    nonce: u128,
    next: AtomicU64,
}

impl Keys {
    /// Creates the allocator for a session that has no objects yet.
    pub fn new(session: Session, nonce: u128) -> Keys {
        Keys { session, nonce, next: AtomicU64::new(0) }
    }

    /// Allocates an unused key.
    pub fn next(&self) -> ObjectKey {
        ObjectKey { session: self.session, number: self.next.fetch_add(1, Ordering::Relaxed) }
    }

    /// The nonce of the process.
    pub fn nonce(&self) -> u128 {
        self.nonce
    }
}

/// Collects the pieces of a data object.
pub struct Writer {
    /// When the newest added bytes were first stored, in Unix seconds.
    written: u32,
    pieces: Vec<Piece>,
    len: u64,
}

struct Piece {
    stream: StreamId,
    epoch: StreamEpoch,
    start: Position,
    bytes: Vec<Bytes>,
    checkpoint: Option<Bytes>,
    eof: bool,
    written: u32,
    times: Times,
}

/// A data object that is ready to be stored.
pub struct Object {
    /// Its key.
    pub key: ObjectKey,
    /// The runs to put in a `Commit`, in insertion order.
    pub runs: Vec<StreamRun>,
    parts: Vec<Bytes>,
}

/// Why a data object could not be stored.
#[derive(Clone, Debug, thiserror::Error)]
pub enum PutError {
    /// The key exists with different contents.
    #[error("object {object} already exists with different contents")]
    Foreign {
        /// The object's path.
        object: String,
    },
    /// The store failed permanently.
    #[error("object {object} cannot be stored: {reason}")]
    Failed {
        /// The object's path.
        object: String,
        /// The cause.
        reason: String,
    },
}

impl Writer {
    /// Creates an empty writer. All added bytes must have been first stored by `written` (Unix seconds).
    pub fn new(written: u32) -> Writer {
        Writer { written, pieces: Vec::new(), len: 0 }
    }

    /// Adds a stream's bytes (possibly none) starting at `start`, and the checkpoint as of their end.
    pub fn add(
        &mut self,
        stream: StreamId,
        epoch: StreamEpoch,
        start: Position,
        bytes: impl IntoIterator<Item = Bytes>,
        checkpoint: Option<Bytes>,
        eof: bool,
    ) {
        let bytes: Vec<Bytes> = bytes.into_iter().filter(|piece| !piece.is_empty()).collect();
        self.len += total(&bytes) + checkpoint.as_ref().map_or(0, |bytes| bytes.len() as u64);
        let written = self.written;
        let times = Times::new(start);
        self.pieces.push(Piece { stream, epoch, start, bytes, checkpoint, eof, written, times });
    }

    /// Sets the times of the bytes that were added last.
    pub fn set_times(&mut self, times: Times) {
        if let Some(piece) = self.pieces.last_mut() {
            piece.times = times;
        }
    }

    /// Sets the timestamp of the bytes that are added from now on.
    pub fn set_written(&mut self, written: u32) {
        self.written = written;
    }

    /// Bytes so far.
    pub fn len(&self) -> u64 {
        self.len
    }

    /// Whether no stream was added.
    pub fn is_empty(&self) -> bool {
        self.pieces.is_empty()
    }

    /// Completes the object under the next key.
    pub fn finish(self, keys: &Keys) -> Object {
        self.finish_as(keys.next(), keys.nonce())
    }

    /// Completes the object under a key that the process with this nonce has allocated.
    pub fn finish_as(self, key: ObjectKey, nonce: u128) -> Object {
        let mut parts = Vec::with_capacity(self.pieces.len() * 2 + 2);
        let mut offset = BODY_OFFSET;
        let mut runs = Vec::with_capacity(self.pieces.len());
        for piece in &self.pieces {
            let len = total(&piece.bytes);
            let crc = piece.bytes.iter().fold(0, |crc, bytes| crc32c_append(crc, bytes));
            let end = Position(piece.start.0 + len);
            let run = Run { start: piece.start, end, object: key, offset, crc, written: piece.written };
            runs.push(StreamRun {
                stream: piece.stream,
                epoch: piece.epoch,
                run: (len > 0).then_some(run),
                checkpoint: None,
                eof: piece.eof,
            });
            parts.extend(piece.bytes.iter().cloned());
            offset += len;
        }

        for (piece, run) in self.pieces.iter().zip(&mut runs) {
            let Some(bytes) = &piece.checkpoint else { continue };
            // The caller's checkpoints are far below 4 GiB.
            let len = bytes.len() as u32;
            run.checkpoint = Some(Checkpoint { object: key, offset, len, crc: crc32c(bytes) });
            parts.push(bytes.clone());
            offset += bytes.len() as u64;
        }

        let entries = self.pieces.iter().zip(&runs).map(|(piece, run)| Entry {
            stream: run.stream,
            epoch: run.epoch,
            end: run.run.map_or(piece.start, |run| run.end),
            run: run.run,
            checkpoint: run.checkpoint,
        });
        let timed =
            self.pieces.iter().zip(&runs).filter_map(|(piece, it)| Some((it.run?.offset, &piece.times)));
        let index = Index {
            entries: entries.collect(),
            data: offset - BODY_OFFSET,
            blocks: format::checksums(&parts),
            times: times::encode(timed),
        };
        parts.push(index.encode());

        let header = Header {
            kind: Kind::Data,
            session: key.session,
            nonce,
            seq: key.number,
            durable: 0,
            count: runs.len() as u32,
            body: total(&parts),
            digest: header::digest(&parts[parts.len() - 1..]),
        };
        parts.insert(0, Bytes::copy_from_slice(&header.encode(Version::V1)));
        Object { key, runs, parts }
    }
}

fn total(parts: &[Bytes]) -> u64 {
    parts.iter().map(|part| part.len() as u64).sum()
}

impl Object {
    /// Length of the stored object.
    pub fn len(&self) -> u64 {
        total(&self.parts)
    }

    /// Always false, because every object has a header.
    pub fn is_empty(&self) -> bool {
        false
    }
}

/// Durably stores the object. Idempotent. Retries transient failures indefinitely; the caller sets the
/// timeout.
pub async fn put(store: &Store, object: &Object) -> Result<(), PutError> {
    let path = layout::data(object.key);
    fail_point!("store.data.before_put");
    let created = store.create(&path, &object.parts).await;
    fail_point!("store.data.after_put");
    let object = path.to_string();
    match created {
        Ok(Created::Stored) => Ok(()),
        Ok(Created::Taken(_)) => Err(PutError::Foreign { object }),
        Err(reason) => Err(PutError::Failed { object, reason }),
    }
}

/// Like [`put`], with a single request and past the page cache. Returns whether the object is known to be stored.
/// The caller sets the timeout.
pub async fn try_put_uncached(store: &Store, object: &Object) -> bool {
    let created = store.create_uncached(&layout::data(object.key), &object.parts).await;
    matches!(created, Ok(Created::Stored))
}
