//! Writes large files without monopolizing the disk.

use crate::FlushFailed;
use bytes::Bytes;
use std::fs::File;
use std::io::{self, IoSlice, Write};

/// Bytes between syncs. A WAL flush on the same disk can queue behind this much.
const SYNC_BYTES: usize = 2 << 20;

/// Writes `parts` in order and makes them durable.
pub(super) fn write_and_sync(file: &mut File, parts: &[Bytes]) -> io::Result<()> {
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

fn flush(file: &mut File, mut slices: &mut [IoSlice<'_>]) -> io::Result<()> {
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
        write_and_sync(&mut file, &parts).unwrap();
        file.rewind().unwrap();
        file.read_to_end(&mut written).unwrap();
        assert!(written == parts.concat());
    }
}
