//! The aligned buffer through which files are written with direct I/O.

use crate::DiskFile;
use bytes::Bytes;
use std::io;

/// A buffer whose address and length suit direct I/O.
pub struct WriteBuffer {
    memory: Vec<u8>,
    capacity: usize,
}

impl WriteBuffer {
    /// The alignment of addresses, offsets and lengths.
    pub const ALIGN: usize = 4 << 10;

    /// Creates a buffer that writes about `capacity` bytes at a time.
    pub fn new(capacity: usize) -> WriteBuffer {
        let capacity = capacity.next_multiple_of(Self::ALIGN);
        WriteBuffer { memory: vec![0; capacity + Self::ALIGN], capacity }
    }

    /// Writes `parts` at `offset`, padded with zeros to the alignment.
    pub fn write(&mut self, file: &dyn DiskFile, mut offset: u64, parts: &[Bytes]) -> io::Result<()> {
        let capacity = self.capacity;
        let start = self.memory.as_ptr().addr().wrapping_neg() % Self::ALIGN;
        let buffer = &mut self.memory[start..start + capacity];

        let mut filled = 0;
        for part in parts {
            let mut rest = &part[..];
            while !rest.is_empty() {
                if filled == capacity {
                    file.write_at(offset, buffer)?;
                    offset += capacity as u64;
                    filled = 0;
                }
                let len = rest.len().min(capacity - filled);
                buffer[filled..filled + len].copy_from_slice(&rest[..len]);
                filled += len;
                rest = &rest[len..];
            }
        }

        let end = filled.next_multiple_of(Self::ALIGN);
        buffer[filled..end].fill(0);
        file.write_at(offset, &buffer[..end])
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Disk, RealDisk};

    const ALIGN: usize = WriteBuffer::ALIGN;
    const CAPACITY: usize = 128 << 10;

    #[test]
    fn parts_of_any_size_are_padded_with_zeros() {
        let directory = tempfile::tempdir().unwrap();
        let mut buffer = WriteBuffer::new(CAPACITY);
        for len in [2 * CAPACITY + 1, CAPACITY, CAPACITY - 1, ALIGN, 9] {
            let path = directory.path().join(len.to_string());
            let file = RealDisk.open(&path, true).unwrap();
            file.bypass_cache();
            let group: Bytes = (1..=251).cycle().take(len).collect();
            buffer.write(&*file, ALIGN as u64, &[group.slice(..5), group.slice(5..), Bytes::new()]).unwrap();
            let mut expected = [&[0; ALIGN], &group[..]].concat();
            expected.resize(expected.len().next_multiple_of(ALIGN), 0);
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
