//! Writes large files without monopolizing the disk.

use super::RealFile;
use crate::{DiskFile, FlushFailed, WriteBuffer};
use bytes::Bytes;
use std::fs::File;
use std::io::{self, IoSlice, Write};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// Bytes between syncs. A WAL flush on the same disk can queue behind this much.
const SYNC_BYTES: usize = 2 << 20;
/// Smaller files always go through the page cache.
const LARGE_FILE: usize = 512 << 10;

/// The large files that this process is writing.
static LARGE_WRITES: AtomicUsize = AtomicUsize::new(0);

/// Writes `parts` in order and makes them durable.
///
/// A large file bypasses the page cache if another is being written. Under such a load, filling the cache takes most
/// of the CPU time. Otherwise the file stays cached for its readers.
pub(super) fn write_and_sync(file: File, parts: &[Bytes]) -> io::Result<()> {
    let len = parts.iter().map(Bytes::len).sum();
    if len < LARGE_FILE {
        return write_cached(&file, parts);
    }

    let others = LARGE_WRITES.fetch_add(1, Relaxed);
    let written = if others == 0 { write_cached(&file, parts) } else { write_direct(file, parts, len) };
    LARGE_WRITES.fetch_sub(1, Relaxed);
    written
}

fn write_direct(file: File, parts: &[Bytes], len: usize) -> io::Result<()> {
    let file = RealFile(file);
    file.bypass_cache();
    WriteBuffer::new(len.min(SYNC_BYTES)).write(&file, 0, parts)?;
    // Removes the padding.
    file.set_len(len as u64)?;
    file.sync().map_err(FlushFailed::wrap)
}

fn write_cached(file: &File, parts: &[Bytes]) -> io::Result<()> {
    let mut slices = Vec::new();
    let mut len = 0;
    for chunk in parts.iter().flat_map(|part| part.chunks(SYNC_BYTES / 8)) {
        if len >= SYNC_BYTES {
            flush(file, &mut slices)?;
            slices.clear();
            len = 0;
        }
        slices.push(IoSlice::new(chunk));
        len += chunk.len();
    }
    flush(file, &mut slices)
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
        write_cached(&file, &parts).unwrap();
        file.rewind().unwrap();
        file.read_to_end(&mut written).unwrap();
        assert!(written == parts.concat());
    }

    #[test]
    fn a_direct_write_leaves_no_padding() {
        for len in [LARGE_FILE, LARGE_FILE + 1, 2 * SYNC_BYTES + 7] {
            let contents: Bytes = (1..=251).cycle().take(len).collect();
            let file = tempfile::NamedTempFile::new().unwrap();
            write_direct(file.reopen().unwrap(), &[contents.slice(..128), contents.slice(128..)], len)
                .unwrap();
            assert!(std::fs::read(file.path()).unwrap() == contents, "{len} bytes");
        }
    }
}
