//! Writes large files without monopolizing the disk.

use super::RealFile;
use crate::{DiskFile, FlushFailed, WriteBuffer};
use bytes::Bytes;
use std::fs::File;
use std::io::{self, IoSlice, Write};

/// Bytes between syncs. A WAL flush on the same disk can queue behind this much.
const SYNC_BYTES: usize = 2 << 20;

/// Like [`write_cached`], with direct I/O.
pub(super) fn write_direct(file: File, parts: &[Bytes]) -> io::Result<()> {
    let len: usize = parts.iter().map(Bytes::len).sum();
    let file = RealFile(file);
    file.bypass_cache();
    WriteBuffer::new(len.min(SYNC_BYTES)).write(&file, 0, parts)?;

    // Removes the padding.
    file.set_len(len as u64)?;
    file.sync().map_err(FlushFailed::wrap)
}

/// Writes `parts` in order and makes them durable.
pub(super) fn write_cached(file: File, parts: &[Bytes]) -> io::Result<()> {
    let mut slices = Vec::new();
    let mut len = 0;
    for chunk in parts.iter().flat_map(|part| part.chunks(SYNC_BYTES / 8)) {
        if len >= SYNC_BYTES {
            flush(&file, &mut slices)?;
            slices.clear();
            len = 0;
        }
        slices.push(IoSlice::new(chunk));
        len += chunk.len();
    }
    flush(&file, &mut slices)
}

fn flush(mut file: &File, mut slices: &mut [IoSlice<'_>]) -> io::Result<()> {
    while !slices.is_empty() {
        match file.write_vectored(slices) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(written) => IoSlice::advance_slices(&mut slices, written),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    file.sync_data().map_err(FlushFailed::wrap)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{Read, Seek};

    #[test]
    fn writes_more_parts_than_the_iovec_limit() {
        let mut parts: Vec<Bytes> = (0..3_000).map(|n| vec![n as u8; n % 7].into()).collect();
        parts.insert(2_000, vec![9; SYNC_BYTES + 1].into());
        let mut file = tempfile::tempfile().unwrap();
        let mut written = Vec::new();
        write_cached(file.try_clone().unwrap(), &parts).unwrap();
        file.rewind().unwrap();
        file.read_to_end(&mut written).unwrap();
        assert!(written == parts.concat());
    }

    #[test]
    fn a_direct_write_leaves_no_padding() {
        for len in [512 << 10, (512 << 10) + 1, 2 * SYNC_BYTES + 7] {
            let contents: Bytes = (1..=251).cycle().take(len).collect();
            let file = tempfile::NamedTempFile::new().unwrap();
            write_direct(file.reopen().unwrap(), &[contents.slice(..128), contents.slice(128..)]).unwrap();
            assert!(std::fs::read(file.path()).unwrap() == contents, "{len} bytes");
        }
    }
}
