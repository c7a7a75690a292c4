//! The local disk interface: atomically replaced files, random-access files, directory handles and locks.

use bytes::Bytes;
use std::fmt::Debug;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// A local disk. All calls block, so use them at startup or on a blocking thread.
pub trait Disk: Send + Sync {
    /// Whether calls never block, as with an in-memory disk, so that async code may make them inline.
    fn instant(&self) -> bool {
        false
    }
    /// Returns and resets the simulated latency of recent calls. An [`instant`](Disk::instant) disk leaves
    /// the waiting to [`Env::blocking`](crate::Env::blocking).
    fn owed(&self) -> Duration {
        Duration::ZERO
    }
    /// Durably creates a directory and its parents.
    fn create_dir_all(&self, path: &Path) -> io::Result<()>;
    /// Lists a directory in sorted order.
    fn list(&self, path: &Path) -> io::Result<Vec<PathBuf>>;
    /// Reads a whole file.
    fn read(&self, path: &Path) -> io::Result<Vec<u8>>;
    /// Reads a whole file, or returns `None` as soon as it turns out to have more than `limit` bytes.
    fn read_up_to(&self, path: &Path, limit: usize) -> io::Result<Option<Vec<u8>>> {
        let contents = self.read(path)?;
        Ok(if contents.len() <= limit { Some(contents) } else { None })
    }
    /// Replaces a file atomically and durably: writes and syncs a temporary file, renames it, and syncs
    /// the directory.
    fn write_atomic(&self, path: &Path, contents: &[u8]) -> io::Result<()>;
    /// Like [`Disk::write_atomic`], but the file is never readable by anyone except its owner.
    fn write_secret(&self, path: &Path, contents: &[u8]) -> io::Result<()>;
    /// Reads a file of [`Disk::write_secret`]. Fails if another user could have read or written it.
    fn read_secret(&self, path: &Path) -> io::Result<Vec<u8>> {
        self.read(path)
    }
    /// Opens a file for random reads and writes. With `create`, creates it if it does not exist.
    fn open(&self, path: &Path, create: bool) -> io::Result<Box<dyn DiskFile>>;
    /// Renames a file, replacing any existing one, and syncs the directory.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Deletes a file. Succeeds if it does not exist.
    fn remove(&self, path: &Path) -> io::Result<()>;
    /// Creates a file atomically and durably. It is either absent or complete at all times, even after a
    /// power failure, and on success both its contents and its name are synced. The directory must exist.
    /// Fails with `AlreadyExists` if the name is taken. After an error for which [`is_flush_failure`] is
    /// true, the state on disk is unknown.
    fn create_new(&self, path: &Path, contents: &[Bytes]) -> io::Result<()> {
        let _ = (path, contents);
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Like [`Disk::create_new`], but bypasses the page cache. That saves most of the CPU time of a large file.
    fn create_uncached(&self, path: &Path, contents: &[Bytes]) -> io::Result<()> {
        self.create_new(path, contents)
    }
    /// Syncs an existing file or directory, and the directory that contains it.
    fn flush(&self, path: &Path) -> io::Result<()> {
        let _ = path;
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Durably creates a directory and opens it. Its parent must exist and its name must be free.
    fn make_folder(&self, path: &Path) -> io::Result<Box<dyn Folder>> {
        let _ = path;
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Opens an existing directory.
    fn open_folder(&self, path: &Path) -> io::Result<Box<dyn Folder>> {
        let _ = path;
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Durably renames a file or directory. The new name must be free.
    fn rename_new(&self, from: &Path, to: &Path) -> io::Result<()> {
        let _ = (from, to);
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Whether the path is on a local file system, where a rename is immediately visible to all processes.
    fn is_local(&self, path: &Path) -> io::Result<bool> {
        let _ = path;
        Ok(false)
    }
    /// Locks a data directory. Fails immediately if another process holds the lock.
    fn lock(&self, path: &Path) -> io::Result<Box<dyn Lock>>;
}

/// An open file.
pub trait DiskFile: Send + Sync + Debug {
    /// Length in bytes.
    fn len(&self) -> io::Result<u64>;
    /// Length in bytes, or `None` unless `path` currently resolves to this very file.
    fn len_at(&self, path: &Path) -> io::Result<Option<u64>>;
    /// Reads exactly the buffer's length at `offset`.
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()>;
    /// Like [`DiskFile::read_at`], but async code may call it: while it waits for the disk, the thread's other
    /// tasks move to another thread.
    fn read_in_place(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.read_at(offset, buffer)
    }
    /// Writes all of `bytes` at `offset`.
    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()>;
    /// Truncates the file or extends it with zeros.
    fn set_len(&self, len: u64) -> io::Result<()>;
    /// Syncs the data and length to disk.
    fn sync(&self) -> io::Result<()>;
    /// Requests that aligned writes bypass the page cache. They still need [`DiskFile::sync`]. Do not read
    /// through this handle afterwards.
    fn bypass_cache(&self) {}
    /// Whether the file is empty.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }
}

/// An open directory. Operations are relative to the handle, not to the directory's path.
pub trait Folder: Send + Sync + Debug {
    /// Creates a file of `len` zero bytes, and syncs its contents and name.
    fn create(&self, name: &str, len: u64) -> io::Result<Box<dyn DiskFile>>;
    /// Opens an existing file.
    fn open(&self, name: &str) -> io::Result<Box<dyn DiskFile>>;
    /// Durably renames a file. The new name must be free.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    /// Deletes a file. Succeeds if it does not exist.
    fn remove(&self, name: &str) -> io::Result<()>;
    /// Opens a subdirectory, creating it if necessary. Its name is synced in either case.
    fn folder(&self, name: &str) -> io::Result<Box<dyn Folder>> {
        let _ = name;
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Lists the directory in sorted order.
    fn list(&self) -> io::Result<Vec<String>>;
    /// Whether `path` currently resolves to this directory.
    fn is_at(&self, path: &Path) -> io::Result<bool>;
    /// The free and total bytes of the file system.
    fn room(&self) -> io::Result<(u64, u64)> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

/// A held lock; released when dropped and when the process ends.
pub trait Lock: Send + Sync {
    /// The kernel's boot id, the device and the inode of the lock file.
    fn identity(&self) -> (String, u64, u64);
}

/// A failed sync. The kernel may have dropped the unwritten data, and a later sync would not report that.
#[derive(Debug, thiserror::Error)]
#[error("flush failed: {0}")]
pub struct FlushFailed(pub io::Error);

impl FlushFailed {
    /// Marks an I/O error as a failed sync.
    pub fn wrap(error: io::Error) -> io::Error {
        io::Error::new(error.kind(), FlushFailed(error))
    }
}

/// Whether an I/O error is a failed sync.
pub fn is_flush_failure(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|inner| inner.is::<FlushFailed>())
}
