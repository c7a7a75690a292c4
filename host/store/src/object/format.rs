//! The data object format.
//!
//! An object holds a header, the runs, the checkpoints, an index, and a short trailer that locates the index.
//! The index has a checksum per block, so any range read can tell zeroed blocks from data.

use crate::format::checksum::{crc32c, crc32c_append};
use crate::format::header::{self, u32_at};
use crate::format::version::UnsupportedVersion;
use bytes::{BufMut, Bytes, BytesMut};
use headwater_node_metadata::{Checkpoint, ObjectKey, Position, Run, StreamEpoch, StreamId};
use serde::{Deserialize, Serialize};

/// Bytes per checksum, counted from the end of the header.
pub(crate) const BLOCK_SIZE: u64 = 64 << 10;
/// Size of the trailer: index length, checksum and magic number.
pub(crate) const TRAILER: usize = 16;
/// Ends with the format version, because reads do not fetch the header.
const MAGIC: &[u8; 8] = b"HWINDEX1";

/// The table of contents of a data object.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Index {
    /// Entries in storage order.
    pub entries: Vec<Entry>,
    /// Length of runs and checkpoints together.
    pub(crate) data: u64,
    /// CRC-32C of each block of runs and checkpoints.
    pub(crate) blocks: Vec<u32>,
    /// The encoded times of the runs, which follow the other fields. An object from before cluster version 16 has none.
    #[serde(skip)]
    pub(crate) times: Bytes,
}

/// One stream's part of a data object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The stream.
    pub stream: StreamId,
    /// Its epoch when this was written.
    pub epoch: StreamEpoch,
    /// Position after the last byte.
    pub end: Position,
    /// The bytes, if there are any.
    pub run: Option<Run>,
    /// The checkpoint as of their end.
    pub checkpoint: Option<Checkpoint>,
}

impl Index {
    /// Encodes the index and the trailer.
    pub(crate) fn encode(&self) -> Bytes {
        // Serializing to memory cannot fail.
        let mut index = postcard::to_vec(self).unwrap_or_default();
        index.extend_from_slice(&self.times);
        let mut out = BytesMut::from(&index[..]);
        out.put_u32_le(index.len() as u32);
        out.put_u32_le(crc32c(&index));
        out.put_slice(MAGIC);
        out.freeze()
    }

    /// Fails if `suffix` ends with the trailer of another format version.
    pub(crate) fn check_version(suffix: &[u8]) -> Result<(), UnsupportedVersion> {
        let [name @ .., supported] = MAGIC;
        match suffix {
            [rest @ .., found @ b'1'..=b'9'] if rest.ends_with(name) && found != supported => {
                Err(UnsupportedVersion { found: (found - b'0').into(), supported: (supported - b'0').into() })
            }
            _ => Ok(()),
        }
    }

    /// Length of the index that ends with this trailer.
    pub(crate) fn len_in(trailer: &[u8]) -> Result<u64, String> {
        let start = trailer.len().checked_sub(TRAILER).ok_or("too short for a data object")?;
        let trailer = &trailer[start..];
        if trailer.iter().all(|byte| *byte == 0) {
            return Err("trailer is filled with zeros".into());
        }
        if &trailer[8..] != MAGIC {
            return Err("invalid magic number in the trailer".into());
        }
        Ok(u64::from(u32_at(trailer, 0)))
    }

    /// Decodes an index with its trailer at the end of `suffix`.
    pub(crate) fn decode(suffix: &[u8]) -> Result<Index, String> {
        let len = usize::try_from(Self::len_in(suffix)?).unwrap_or(usize::MAX);
        let end = suffix.len() - TRAILER;
        let start = end.checked_sub(len).ok_or("index is truncated")?;
        let index = &suffix[start..end];
        let trailer = &suffix[end..];
        if crc32c(index) != u32_at(trailer, 4) {
            return Err("index checksum mismatch".into());
        }
        let (index, times): (Index, _) =
            postcard::take_from_bytes(index).map_err(|error| format!("cannot decode index: {error}"))?;
        if index.blocks.len() as u64 != index.data.div_ceil(BLOCK_SIZE) {
            return Err("index is inconsistent".into());
        }
        Ok(Index { times: Bytes::copy_from_slice(times), ..index })
    }

    /// Verifies bytes that start at body offset `at`, a multiple of [`BLOCK_SIZE`]. Drops anything past the
    /// data section.
    pub(crate) fn verify(&self, at: u64, mut bytes: Bytes) -> Result<Bytes, String> {
        let have = self.data.saturating_sub(at);
        if (bytes.len() as u64) > have {
            bytes.truncate(have as usize);
        }
        let first = (at / BLOCK_SIZE) as usize;
        for (n, block) in bytes.chunks(BLOCK_SIZE as usize).enumerate() {
            let number = first + n;
            let end = (number as u64 + 1) * BLOCK_SIZE;
            let whole = block.len() as u64 == BLOCK_SIZE.min(self.data - (end - BLOCK_SIZE));
            if !whole || self.blocks.get(number) != Some(&crc32c(block)) {
                let zeros = if block.iter().all(|byte| *byte == 0) { " (zeros)" } else { "" };
                return Err(format!("checksum mismatch in the block at offset {}{zeros}", end - BLOCK_SIZE));
            }
        }
        Ok(bytes)
    }
}

/// Block checksums of the concatenation of `parts`.
pub(crate) fn checksums(parts: &[Bytes]) -> Vec<u32> {
    let mut blocks = Vec::new();
    let mut crc = 0;
    let mut left = BLOCK_SIZE as usize;
    for part in parts {
        let mut rest = &part[..];
        while !rest.is_empty() {
            let (piece, next) = rest.split_at(rest.len().min(left));
            crc = crc32c_append(crc, piece);
            left -= piece.len();
            if left == 0 {
                blocks.push(std::mem::take(&mut crc));
                left = BLOCK_SIZE as usize;
            }
            rest = next;
        }
    }
    if left < BLOCK_SIZE as usize {
        blocks.push(crc);
    }
    blocks
}

/// Offset of the first byte after the header.
pub(crate) const BODY_OFFSET: u64 = header::LEN as u64;

/// Name of an object in messages.
pub(crate) fn name(key: ObjectKey) -> String {
    crate::layout::data(key).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use headwater_node_metadata::{Epoch, NodeId, Session};
    use proptest::prelude::*;

    fn parts() -> impl Strategy<Value = Vec<Bytes>> {
        let part = proptest::collection::vec(any::<u8>(), 0..50_000).prop_map(Bytes::from);
        proptest::collection::vec(part, 0..8)
    }

    fn entry() -> impl Strategy<Value = Entry> {
        any::<(u64, u64, u64, u64, u64)>().prop_map(|(stream, epoch, end, number, offset)| {
            let session = Session { node: NodeId(1), epoch: Epoch(2) };
            let object = ObjectKey { session, number };
            let run = Run { start: Position(0), end: Position(end), object, offset, crc: 5, written: 3 };
            let checkpoint = Checkpoint { object, offset, len: 7, crc: 9 };
            Entry {
                stream: StreamId(stream),
                epoch: StreamEpoch(epoch),
                end: Position(end),
                run: (end % 2 == 0).then_some(run),
                checkpoint: (end % 3 == 0).then_some(checkpoint),
            }
        })
    }

    /// Generating several blocks per case is slow without optimisation.
    fn config() -> ProptestConfig {
        let long = std::env::var_os("HEADWATER_TEST_LONG").is_some();
        if long { ProptestConfig::default() } else { ProptestConfig::with_cases(16) }
    }

    proptest! {
        #![proptest_config(config())]

        #[test]
        fn round_trip(entries in proptest::collection::vec(entry(), 0..20), parts in parts()) {
            let data = parts.iter().map(|part| part.len() as u64).sum();
            let index = Index { entries, data, blocks: checksums(&parts), times: "times".into() };
            prop_assert_eq!(Index::decode(&index.encode()), Ok(index.clone()));
            let all: Bytes = parts.concat().into();
            for at in (0..data).step_by(BLOCK_SIZE as usize) {
                // One block, and the rest of the object from there, including the index.
                let block = all.slice(at as usize..(at + BLOCK_SIZE).min(data) as usize);
                prop_assert_eq!(index.verify(at, block.clone()), Ok(block));
                let more: Bytes = [&all[at as usize..], b"index"].concat().into();
                prop_assert_eq!(index.verify(at, more), Ok(all.slice(at as usize..)));
            }
        }

        #[test]
        fn altered_block_is_detected(parts in parts(), bit: proptest::sample::Index) {
            let mut all = parts.concat();
            prop_assume!(!all.is_empty());
            let index = Index { data: all.len() as u64, blocks: checksums(&parts), ..Index::default() };
            let bit = bit.index(all.len() * 8);
            all[bit / 8] ^= 1 << (bit % 8);
            prop_assert!(index.verify(0, all.into()).is_err());
        }
    }

    proptest! {
        #[test]
        fn garbage_never_panics(bytes in proptest::collection::vec(any::<u8>(), 0..200), marked: bool) {
            let mut bytes = bytes;
            if marked {
                bytes.extend_from_slice(&(bytes.len() as u32).to_le_bytes());
                let crc = crc32c(&bytes[..bytes.len() - 4]);
                bytes.extend_from_slice(&crc.to_le_bytes());
                bytes.extend_from_slice(MAGIC);
            }
            if let Ok(index) = Index::decode(&bytes) {
                let _ = index.verify(0, Bytes::from(bytes));
            }
        }
    }
}
