//! redb storage backend on the `Env` disk. After one failed write or fsync all later ones fail: the kernel
//! marks the affected pages clean, so a second fsync would falsely report success.

use crate::counters::Counters;
use crate::dir::check_disk_full;
use headwater_node_env::{DiskFile, count};
use redb::BackendError;
use std::fmt;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

pub(super) struct Backend {
    file: Box<dyn DiskFile>,
    failed: AtomicBool,
    counters: Arc<Counters>,
}

impl Backend {
    pub(super) fn new(file: Box<dyn DiskFile>, counters: Arc<Counters>) -> Backend {
        Backend { file, failed: AtomicBool::new(false), counters }
    }

    fn guard<T>(&self, work: impl FnOnce() -> io::Result<T>) -> Result<T, BackendError> {
        if self.failed.load(Ordering::Acquire) {
            return Err(io::Error::other("an earlier write or flush of the log failed").into());
        }
        Ok(work().inspect_err(|_| self.failed.store(true, Ordering::Release))?)
    }
}

impl fmt::Debug for Backend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.file.fmt(f)
    }
}

impl redb::StorageBackend for Backend {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.file.len()?)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        Ok(self.file.read_at(offset, out)?)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.guard(|| check_disk_full().and_then(|()| self.file.set_len(len)))
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.guard(|| {
            headwater_node_env::fail_point_blocking!("raft.log.sync", {
                return Err(io::Error::other("fail point raft.log.sync"));
            });
            count(&self.counters.log_flushes);
            self.file.sync()
        })
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.guard(|| check_disk_full().and_then(|()| self.file.write_at(offset, data)))
    }
}
