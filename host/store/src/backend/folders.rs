//! Creates the directories of a file store on demand, and only inside the real store.
//!
//! The root can be unmounted or moved under a running node, leaving an empty directory in its place. Writes
//! acknowledged there would be lost when the store returns. So file creation never creates parents
//! implicitly, and directories are created only through an open handle to a root that contains the cluster
//! id.

use crate::backend::free_space::check_free_space;
use crate::layout;
use crate::store::PinnedClusterId;
use bytes::Bytes;
use headwater_node_env::{Disk, Folder};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Whether a new file goes through the page cache. An extension of a put's options.
#[derive(Clone, Copy, Default)]
pub(crate) enum Caching {
    #[default]
    Cached,
    Uncached,
}

/// The directories of a file store. I/O is blocking.
pub(crate) struct Folders {
    root: PathBuf,
    disk: Arc<dyn Disk>,
    pinned_cluster: PinnedClusterId,
    /// Directories whose entries are known to be durable. Existence is not enough: the creator may not have
    /// synced yet.
    flushed: Mutex<BTreeSet<PathBuf>>,
}

impl Folders {
    /// `root` must exist.
    pub(crate) fn new(root: PathBuf, disk: Arc<dyn Disk>, pinned_cluster: PinnedClusterId) -> Folders {
        Folders { root, disk, pinned_cluster, flushed: Mutex::default() }
    }

    /// The file system path of a key. The empty key maps to the root.
    pub(crate) fn path(&self, key: &object_store::path::Path) -> PathBuf {
        key.parts().fold(self.root.clone(), |path, part| path.join(part.as_ref()))
    }

    /// Creates a file ([`Disk::create_new`]) after preparing its parents.
    pub(crate) fn create(&self, path: &Path, contents: &[Bytes], caching: Caching) -> io::Result<()> {
        let parent = path.parent().unwrap_or(&self.root);
        if !self.flushed.lock().contains(parent) {
            self.prepare(parent)?;
            self.flushed.lock().insert(parent.to_owned());
        }

        let created = match caching {
            Caching::Cached => self.disk.create_new(path, contents),
            Caching::Uncached => self.disk.create_uncached(path, contents),
        };
        created.inspect_err(|error| {
            if error.kind() == io::ErrorKind::NotFound {
                self.flushed.lock().remove(parent);
            }
        })
    }

    /// Runs [`check_free_space`] on the store's disk.
    pub(crate) fn check_free_space(&self, len: u64) -> io::Result<()> {
        // If the root is missing, creating the file reports it.
        self.disk.open_folder(&self.root).map_or(Ok(()), |root| check_free_space(&*root, len))
    }

    /// Creates a directory ([`Disk::make_folder`]) after preparing its parents.
    pub(crate) fn make(&self, path: &Path) -> io::Result<Box<dyn Folder>> {
        // Something else may have removed the parents together with an earlier directory.
        self.prepare(path.parent().unwrap_or(&self.root))?;
        self.disk.make_folder(path)
    }

    /// Whether the root is missing or holds no store. A store that has only lost its id can be repaired.
    pub(crate) fn is_gone(&self) -> bool {
        match self.disk.list(&self.root) {
            // The mark of a backup lies deeper. A backup in the place of the store does not count.
            Ok(entries) => !layout::marks().iter().any(|mark| entries.contains(&self.path(mark))),
            Err(error) => matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory),
        }
    }

    /// Whether the store is on a local, non-network file system.
    pub(crate) fn is_local(&self) -> io::Result<bool> {
        self.disk.is_local(&self.root)
    }

    /// Ensures that the directory exists and its entry is durable.
    fn prepare(&self, path: &Path) -> io::Result<()> {
        let mut folder = self.disk.open_folder(&self.root)?;
        let id = layout::cluster();
        if self.pinned_cluster.get().is_some() && !folder.list()?.iter().any(|name| name == id.as_ref()) {
            let why = format!("{} no longer contains the cluster id: is it mounted?", self.root.display());
            return Err(io::Error::new(io::ErrorKind::NotFound, why));
        }
        for name in path.strip_prefix(&self.root).map_err(io::Error::other)? {
            let name = name.to_str().ok_or(io::ErrorKind::InvalidInput)?;
            folder = folder.folder(name)?;
        }
        Ok(())
    }
}
