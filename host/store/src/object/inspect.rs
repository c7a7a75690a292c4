//! Reads a whole data object and checks the parts of it that the metadata references.

use super::format::{BLOCK_SIZE, BODY_OFFSET, Index};
use crate::error::failure::FailureKind;
use crate::format::checksum::crc32c;
use crate::format::header::check_version;
use crate::{Store, StoreError, layout};
use bytes::Bytes;
use headwater_node_metadata::{ObjectKey, Piece};
use std::collections::BTreeMap;

/// A data object held in memory for verification.
pub struct Inspection {
    bytes: Bytes,
    /// Why the object could not be read.
    lost: Option<String>,
    /// Errors by block number, or the error in the index.
    bad_blocks: Result<BTreeMap<u64, String>, String>,
}

impl Inspection {
    /// Reads an object of about `size` bytes. Fails if the store is unavailable or the format is unsupported,
    /// but not on damage.
    pub async fn read(store: &Store, key: ObjectKey, size: usize) -> Result<Inspection, StoreError> {
        let path = layout::data(key);
        let failed = |reason| StoreError::Failed { what: format!("read {path}"), reason };
        let (bytes, lost) = match store.retry(|| store.get_with(&path, None, size)).await {
            Ok(Some(bytes)) => (bytes, None),
            Ok(None) => (Bytes::new(), Some("object not found".to_owned())),
            Err(reason) if reason.cause == FailureKind::Unreadable => {
                (Bytes::new(), Some(reason.to_string()))
            }
            Err(reason) => return Err(failed(reason.to_string())),
        };
        check_version(&bytes).and(Index::check_version(&bytes)).map_err(|error| failed(error.to_string()))?;
        Ok(Inspection { bad_blocks: bad_blocks(&bytes), bytes, lost })
    }

    /// Fails if a node could not read `piece`. Damage elsewhere in the object is ignored.
    pub fn check(&self, piece: &Piece) -> Result<(), String> {
        if let Some(reason) = &self.lost {
            return Err(reason.clone());
        }
        let (offset, crc) = match piece {
            Piece::Checkpoint(checkpoint) => (checkpoint.offset, checkpoint.crc),
            Piece::Run(run) => {
                // Range reads need the index and verify whole blocks, which neighbouring runs share.
                let start = run.offset.saturating_sub(BODY_OFFSET);
                let blocks = start / BLOCK_SIZE..(start + run.bytes()).div_ceil(BLOCK_SIZE);
                if let Some((_, reason)) = self.bad_blocks.as_ref()?.range(blocks).next() {
                    return Err(reason.clone());
                }
                (run.offset, run.crc)
            }
        };
        match self.bytes.get(offset as usize..(offset + piece.bytes()) as usize) {
            Some(bytes) if crc32c(bytes) == crc => Ok(()),
            Some(_) => Err(format!("checksum mismatch in the run or checkpoint at offset {offset}")),
            None => Err(format!("truncated to {} bytes", self.bytes.len())),
        }
    }

    /// The object as it is stored.
    pub fn into_bytes(self) -> Bytes {
        self.bytes
    }
}

fn bad_blocks(object: &Bytes) -> Result<BTreeMap<u64, String>, String> {
    let index = Index::decode(object)?;
    let body = object.get(BODY_OFFSET as usize..(BODY_OFFSET + index.data) as usize);
    let blocks = body.ok_or("shorter than the length in its index")?.chunks(BLOCK_SIZE as usize);
    let errors = (0..).zip(blocks).filter_map(|(number, block)| {
        Some((number, index.verify(number * BLOCK_SIZE, object.slice_ref(block)).err()?))
    });
    Ok(errors.collect())
}
