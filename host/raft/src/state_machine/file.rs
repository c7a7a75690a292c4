//! The format of `snapshots/{index}-{term}.snap`: a header (log id and membership) and a body, each with a checksum.
//! Members send each other the same bytes. All functions block.

use crate::dir::check_disk_full;
use crate::error::DecodeError;
use crate::types::SnapshotMeta;
use crate::{stored, wire};
use crc_fast::{CrcAlgorithm, Digest};
use headwater_node_env::DiskFile;
use serde::{Deserialize, Serialize};
use std::io;
use std::sync::Arc;

const MAGIC: &[u8; 8] = b"hwsnap01";
/// Size of the magic number, header length and header checksum.
const FIXED: usize = 16;
const CHUNK_BYTES: usize = 1 << 20;

#[derive(Serialize, Deserialize)]
struct Header {
    meta: stored::SnapshotMeta,
    body_len: u64,
    body_crc: u32,
}

/// A snapshot file, open for reading.
#[derive(Clone, Debug)]
pub(crate) struct SnapshotFile {
    /// The header, if it was known only after the body had been written. It precedes the file.
    front: Arc<[u8]>,
    file: Arc<dyn DiskFile>,
    body_start: u64,
    pub len: u64,
    pub meta: SnapshotMeta,
}

fn encode_header(meta: &SnapshotMeta, body_len: u64, body_crc: u32) -> Vec<u8> {
    let header = wire::encode(&Header { meta: meta.into(), body_len, body_crc });
    let len = u32::try_from(header.len()).unwrap_or(u32::MAX);
    [&MAGIC[..], &len.to_le_bytes(), &crc_fast::crc32_iscsi(&header).to_le_bytes(), &header].concat()
}

impl SnapshotFile {
    /// Fills an empty file and syncs it.
    pub(crate) fn write(
        file: Arc<dyn DiskFile>,
        meta: SnapshotMeta,
        body: &[u8],
    ) -> io::Result<SnapshotFile> {
        let header = encode_header(&meta, body.len() as u64, crc_fast::crc32_iscsi(body));
        let mut len = 0;
        check_disk_full()?;
        for piece in [&header[..]].into_iter().chain(body.chunks(CHUNK_BYTES)) {
            file.write_at(len, piece)?;
            len += piece.len() as u64;
        }
        file.sync()?;
        Ok(SnapshotFile { front: Arc::default(), file, body_start: header.len() as u64, len, meta })
    }

    /// Writes a body of any size to an empty file, only to read it back.
    pub(crate) fn spool(
        file: Arc<dyn DiskFile>,
        meta: SnapshotMeta,
        body: impl Iterator<Item = Vec<u8>>,
    ) -> io::Result<SnapshotFile> {
        let mut crc = Digest::new(CrcAlgorithm::Crc32Iscsi);
        let mut body_len = 0;
        for chunk in body {
            file.write_at(body_len, &chunk)?;
            crc.update(&chunk);
            body_len += chunk.len() as u64;
        }
        let front: Arc<[u8]> = encode_header(&meta, body_len, crc.finalize() as u32).into();
        let body_start = front.len() as u64;
        Ok(SnapshotFile { front, file, body_start, len: body_start + body_len, meta })
    }

    /// Reads the header and verifies both checksums.
    pub(crate) fn open(file: Arc<dyn DiskFile>) -> Result<SnapshotFile, DecodeError> {
        let len = file.len().map_err(|error| error.to_string())?;
        let mut opened =
            SnapshotFile { front: Arc::default(), file, body_start: 0, len, meta: SnapshotMeta::default() };
        let (header, body_start) = opened.read_header()?;
        (opened.meta, opened.body_start) = (header.meta.load()?, body_start);
        if header.body_len != len - body_start {
            return Err(format!(
                "the snapshot has {} bytes instead of {}",
                len - body_start,
                header.body_len
            )
            .into());
        }
        let mut crc = Digest::new(CrcAlgorithm::Crc32Iscsi);
        for chunk in opened.body() {
            crc.update(&chunk.map_err(|error| error.to_string())?);
        }
        if crc.finalize() as u32 != header.body_crc {
            return Err("snapshot checksum mismatch".into());
        }
        Ok(opened)
    }

    /// Also returns where the body starts.
    fn read_header(&self) -> Result<(Header, u64), DecodeError> {
        let cut = "snapshot is truncated";
        let fixed = self.read(0, FIXED).map_err(|error| error.to_string())?;
        let [len, crc] = wire::strip_magic(MAGIC, &fixed)?.as_chunks().0 else { return Err(cut.into()) };
        let len = u32::from_le_bytes(*len) as usize;
        if (FIXED + len) as u64 > self.len {
            return Err(cut.into());
        }
        let header = self.read(FIXED as u64, len).map_err(|error| error.to_string())?;
        if crc_fast::crc32_iscsi(&header) != u32::from_le_bytes(*crc) {
            return Err("snapshot header checksum mismatch".into());
        }
        Ok((wire::decode(&header)?, (FIXED + len) as u64))
    }

    /// Reads `limit` bytes, or as many as there are.
    pub(crate) fn read(&self, offset: u64, limit: usize) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; self.len.saturating_sub(offset).min(limit as u64) as usize];
        let front =
            usize::try_from(offset).ok().and_then(|offset| self.front.get(offset..)).unwrap_or_default();
        let in_front = front.len().min(bytes.len());
        bytes[..in_front].copy_from_slice(&front[..in_front]);
        self.file.read_at(offset.saturating_sub(self.front.len() as u64), &mut bytes[in_front..])?;
        Ok(bytes)
    }

    /// The first bytes of the body.
    pub(crate) fn body_start(&self, limit: usize) -> io::Result<Vec<u8>> {
        self.read(self.body_start, limit)
    }

    pub(crate) fn body(&self) -> impl Iterator<Item = io::Result<Vec<u8>>> {
        (self.body_start..self.len).step_by(CHUNK_BYTES).map(|offset| self.read(offset, CHUNK_BYTES))
    }

    pub(crate) fn sync(&self) -> io::Result<()> {
        self.file.sync()
    }
}
