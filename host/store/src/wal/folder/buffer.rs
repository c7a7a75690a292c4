//! The aligned buffer through which groups are written, as direct I/O requires.

use super::segment::aligned;
use super::{ALIGN, SEGMENT};
use bytes::Bytes;
use headwater_node_env::DiskFile;
use std::io;

/// Larger groups take several writes.
const CAPACITY: usize = SEGMENT as usize / 8;

pub(super) struct WriteBuffer(Vec<u8>);

impl Default for WriteBuffer {
    fn default() -> WriteBuffer {
        WriteBuffer(vec![0; CAPACITY + ALIGN as usize])
    }
}

impl WriteBuffer {
    /// Writes `parts` at `offset`, padded with zeros to the alignment.
    pub(super) fn write(&mut self, file: &dyn DiskFile, mut offset: u64, parts: &[Bytes]) -> io::Result<()> {
        let start = self.0.as_ptr().addr().wrapping_neg() % ALIGN as usize;
        let buffer = &mut self.0[start..start + CAPACITY];

        let mut filled = 0;
        for part in parts {
            let mut rest = &part[..];
            while !rest.is_empty() {
                if filled == CAPACITY {
                    file.write_at(offset, buffer)?;
                    offset += CAPACITY as u64;
                    filled = 0;
                }
                let len = rest.len().min(CAPACITY - filled);
                buffer[filled..filled + len].copy_from_slice(&rest[..len]);
                filled += len;
                rest = &rest[len..];
            }
        }

        let end = aligned(filled as u64) as usize;
        buffer[filled..end].fill(0);
        file.write_at(offset, &buffer[..end])
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use headwater_node_env::{Disk, RealDisk};

    #[test]
    fn groups_of_any_size_are_padded_with_zeros() {
        let directory = tempfile::tempdir().unwrap();
        let mut buffer = WriteBuffer::default();
        for len in [2 * CAPACITY + 1, CAPACITY, CAPACITY - 1, ALIGN as usize, 9] {
            let path = directory.path().join(len.to_string());
            let file = RealDisk.open(&path, true).unwrap();
            file.bypass_cache();
            let group: Bytes = (1..=251).cycle().take(len).collect();
            buffer.write(&*file, ALIGN, &[group.slice(..5), group.slice(5..), Bytes::new()]).unwrap();
            let mut expected = [&[0; ALIGN as usize], &group[..]].concat();
            expected.resize(aligned(expected.len() as u64) as usize, 0);
            assert!(RealDisk.read(&path).unwrap() == expected, "{len} bytes");
        }
    }

    #[test]
    fn a_rejected_direct_write_goes_through_the_cache() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        let file = RealDisk.open(&path, true).unwrap();
        file.bypass_cache();
        file.write_at(1, b"unaligned").unwrap();
        assert_eq!(RealDisk.read(&path).unwrap(), b"\0unaligned");
    }
}
