//! Simulated files: durable contents plus the writes that have not been synced.

use super::SimDisk;
use crate::DiskFile;
use crate::sim::mix;
use parking_lot::Mutex;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fmt, io};

#[derive(Default)]
pub(super) struct File {
    durable: Contents,
    current: Contents,
    pending: Vec<Op>,
}

/// `data` followed by zeros up to `len`, so that preallocated files cost no memory.
#[derive(Clone, Default)]
struct Contents {
    data: Vec<u8>,
    len: usize,
}

enum Op {
    Write(usize, Vec<u8>),
    SetLen(usize),
}

fn index(offset: u64) -> usize {
    usize::try_from(offset).unwrap_or(usize::MAX)
}

impl Contents {
    fn apply(&mut self, op: &Op) {
        match op {
            Op::SetLen(len) => {
                self.data.truncate(*len);
                self.len = *len;
            }
            Op::Write(start, data) => {
                let end = start + data.len();
                // `resize` and `fill` go byte by byte in unoptimized builds.
                self.data.append(&mut vec![0; end.saturating_sub(self.data.len())]);
                self.data[*start..end].copy_from_slice(data);
                self.len = self.len.max(end);
            }
        }
    }

    fn read(&self, start: usize, buffer: &mut [u8]) {
        static ZEROS: [u8; 4096] = [0; 4096];
        let data = self.data.get(start..).unwrap_or_default();
        let (written, hole) = buffer.split_at_mut(data.len().min(buffer.len()));
        written.copy_from_slice(&data[..written.len()]);
        hole.chunks_mut(ZEROS.len()).for_each(|chunk| chunk.copy_from_slice(&ZEROS[..chunk.len()]));
    }
}

impl File {
    /// A file whose contents are durable.
    pub(super) fn new(data: Vec<u8>) -> File {
        let contents = Contents { len: data.len(), data };
        File { durable: contents.clone(), current: contents, pending: Vec::new() }
    }

    pub(super) fn used(&self) -> usize {
        self.current.data.len()
    }

    pub(super) fn to_vec(&self) -> Vec<u8> {
        let mut bytes = vec![0; self.current.len];
        self.current.read(0, &mut bytes);
        bytes
    }

    /// Resolves the pending writes: a power cut drops, tears or keeps each one.
    pub(super) fn crash(&mut self, power_cut: bool, seed: &mut u64) {
        for op in std::mem::take(&mut self.pending) {
            *seed = mix(*seed);
            let op = match (power_cut, *seed % 3, op) {
                (true, 0, _) => continue,
                (true, 1, Op::Write(offset, mut data)) => {
                    data.truncate(data.len() / 2);
                    Op::Write(offset, data)
                }
                (_, _, op) => op,
            };
            self.durable.apply(&op);
        }
        self.current = self.durable.clone();
    }
}

pub(super) struct SimFile {
    pub(super) disk: SimDisk,
    pub(super) path: PathBuf,
    pub(super) file: Arc<Mutex<File>>,
}

impl fmt::Debug for SimFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("SimFile").field(&self.path).finish()
    }
}

impl SimFile {
    fn modify(&self, op: Op) -> io::Result<()> {
        self.disk.access(&self.path, |volume| {
            volume.check_space()?;
            match &op {
                Op::Write(offset, data) => self.disk.record(format_args!("write@{offset}"), &self.path, data),
                Op::SetLen(len) => self.disk.record(format_args!("set_len={len}"), &self.path, &[]),
            }
            if matches!(op, Op::Write(..)) && volume.loses_write(&self.file) {
                return Ok(());
            }
            let mut file = self.file.lock();
            file.current.apply(&op);
            file.pending.push(op);
            Ok(())
        })
    }
}

impl DiskFile for SimFile {
    fn len(&self) -> io::Result<u64> {
        self.disk.access(&self.path, |_| Ok(self.file.lock().current.len as u64))
    }

    fn len_at(&self, path: &Path) -> io::Result<Option<u64>> {
        self.disk.access(path, |volume| {
            let is_same = volume.files.get(path).is_some_and(|found| Arc::ptr_eq(found, &self.file));
            Ok(if is_same { Some(self.file.lock().current.len as u64) } else { None })
        })
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.disk.access(&self.path, |volume| {
            if volume.unreadable.as_ref().is_some_and(|name| self.path.to_string_lossy().contains(name)) {
                return Err(io::Error::other("input/output error"));
            }
            self.disk.record(format_args!("read@{offset}+{}", buffer.len()), &self.path, &[]);
            let file = self.file.lock();
            if index(offset).saturating_add(buffer.len()) > file.current.len {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            file.current.read(index(offset), buffer);
            Ok(())
        })
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.modify(Op::Write(index(offset), bytes.to_vec()))
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.modify(Op::SetLen(index(len)))
    }

    fn sync(&self) -> io::Result<()> {
        self.disk.access(&self.path, |volume| {
            self.disk.record("sync", &self.path, &[]);
            if let Some(left) = &mut volume.syncs_left {
                *left = left.checked_sub(1).ok_or_else(|| io::Error::other("the disk has stopped"))?;
            }
            // As on Linux, a failed sync marks the pages clean: later syncs succeed, and the next power
            // cut loses the data.
            let result = volume.flush(&self.path);
            let file = &mut *self.file.lock();
            for op in std::mem::take(&mut file.pending) {
                if result.is_ok() {
                    file.durable.apply(&op);
                }
            }
            result
        })
    }
}
