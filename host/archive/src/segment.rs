//! The format of a log segment: magic, checksum, version, body.
//!
//! The checksum covers the key, so a misplaced object is damaged, and the version, so a corrupt version is not
//! mistaken for a later one.

use crate::ArchiveError;
use bytes::Bytes;
use headwater_node_metadata::{Digest, Entry, LogPoint, codec};
use headwater_node_raft::{ArchiveSource, CommittedEntries};
use object_store::path::Path;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

const MAGIC: &[u8; 8] = b"hwarchiv";
const VERSION: u32 = 1;
/// Weight of one object in addition to its size, so that many small segments also lead to a snapshot.
const OBJECT_WEIGHT: u64 = 16 << 10;

/// The committed log entries in `(after, index]`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Segment {
    /// Earlier entries are in earlier segments or in a snapshot.
    pub after: u64,
    pub index: u64,
    /// The term of the entry at `index`.
    pub term: u64,
    /// The fencing digest at `index`, if the writer still had it.
    pub digest: Option<Digest>,
    /// Total weight of all earlier segments.
    pub weight_before: u64,
    /// No segment may follow.
    pub is_seal: bool,
    pub entries: Vec<(u64, Arc<Entry>)>,
}

/// What a writer needs to know about the last segment.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Head {
    pub number: u64,
    pub last: LogPoint,
    /// Total weight of the segments up to this one.
    pub weight: u64,
    pub is_seal: bool,
}

impl Segment {
    /// A segment of the entries that follow `after`.
    pub(crate) fn new(after: u64, read: CommittedEntries, source: &ArchiveSource) -> Segment {
        let digest = source.digest_at(read.last.index);
        Segment { after, digest, entries: read.entries, ..Segment::empty(read.last) }
    }

    /// A segment without entries that ends at `last`.
    pub(crate) fn empty(last: LogPoint) -> Segment {
        Segment { after: last.index, index: last.index, term: last.term, ..Segment::default() }
    }

    pub(crate) fn head(&self, number: u64, encoded_len: usize) -> Head {
        Head {
            number,
            last: LogPoint { term: self.term, index: self.index },
            weight: self.weight_before.saturating_add(OBJECT_WEIGHT + encoded_len as u64),
            is_seal: self.is_seal,
        }
    }

    pub(crate) fn encode(&self, key: &Path) -> Bytes {
        frame(key, VERSION, &codec::encode(self))
    }

    pub(crate) fn decode(key: &Path, bytes: &[u8]) -> Result<Segment, ArchiveError> {
        let damaged = |reason| ArchiveError::damaged(key, reason);
        let rest = bytes.strip_prefix(MAGIC).ok_or_else(|| damaged("invalid magic number"))?;
        let (crc, rest) = rest.split_first_chunk().ok_or_else(|| damaged("truncated"))?;
        let (version, body) = rest.split_first_chunk().ok_or_else(|| damaged("truncated"))?;
        let version = u32::from_le_bytes(*version);
        if u32::from_le_bytes(*crc) != checksum(key, version, body) {
            return Err(damaged("checksum mismatch"));
        }
        if version != VERSION {
            return Err(ArchiveError::unsupported(key, format!("found {version}, expected {VERSION}")));
        }
        codec::decode(body).map_err(|error| ArchiveError::unsupported(key, error))
    }
}

pub(crate) fn frame(key: &Path, version: u32, body: &[u8]) -> Bytes {
    [MAGIC.as_slice(), &checksum(key, version, body).to_le_bytes(), &version.to_le_bytes(), body]
        .concat()
        .into()
}

fn checksum(key: &Path, version: u32, body: &[u8]) -> u32 {
    let mut digest = crc_fast::Digest::new(crc_fast::CrcAlgorithm::Crc32Iscsi);
    digest.update(key.as_ref().as_bytes());
    digest.update(&version.to_le_bytes());
    digest.update(body);
    digest.finalize() as u32
}
