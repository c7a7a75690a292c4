//! Simulated directory handles. A handle follows its directory through renames, which is how the owner
//! of a file WAL detects a seal.

use super::SimDisk;
use crate::{Disk, DiskFile, FlushFailed, Folder};
use parking_lot::Mutex;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fmt, io};

pub(super) struct SimFolder {
    pub(super) disk: SimDisk,
    pub(super) path: Arc<Mutex<PathBuf>>,
}

impl fmt::Debug for SimFolder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("SimFolder").field(&self.path()).finish()
    }
}

impl SimFolder {
    fn path(&self) -> PathBuf {
        self.path.lock().clone()
    }
}

impl Folder for SimFolder {
    fn create(&self, name: &str, len: u64) -> io::Result<Box<dyn DiskFile>> {
        self.disk.create_new(&self.path().join(name), &[])?;
        let file = self.open(name)?;
        file.set_len(len)?;
        file.sync().map_err(FlushFailed::wrap)?;
        Ok(file)
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        self.disk.open(&self.path().join(name), false)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.disk.rename_new(&self.path().join(from), &self.path().join(to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.disk.remove(&self.path().join(name))
    }

    fn folder(&self, name: &str) -> io::Result<Box<dyn Folder>> {
        let path = self.path().join(name);
        self.disk.create_dir_all(&path)?;
        self.disk.open_folder(&path)
    }

    fn list(&self) -> io::Result<Vec<String>> {
        let paths = self.disk.list(&self.path())?;
        Ok(paths.iter().filter_map(|path| Some(path.file_name()?.to_str()?.to_owned())).collect())
    }

    fn is_at(&self, path: &Path) -> io::Result<bool> {
        self.disk.access(path, |volume| Ok(self.path() == path && volume.dirs.contains(path)))
    }
}

#[cfg(test)]
mod tests {
    use crate::sim::{SHARED_MOUNT, World};
    use std::io::ErrorKind;
    use std::path::Path;

    #[test]
    fn handle_follows_a_rename() {
        let world = World::new(1);
        let owner = world.env("a").disk;
        let successor = world.env("b").disk;
        let [open, sealed] = ["open", "sealed"].map(|name| Path::new(SHARED_MOUNT).join(name));
        let folder = owner.make_folder(&open).unwrap();
        folder.create("before", 4).unwrap().write_at(1, b"x").unwrap();
        assert!(folder.is_at(&open).unwrap());

        successor.rename_new(&open, &sealed).unwrap();
        assert!(!folder.is_at(&open).unwrap());
        folder.create("after", 0).unwrap();
        assert_eq!(successor.open_folder(&sealed).unwrap().list().unwrap(), ["after", "before"]);
        assert_eq!(successor.read(&sealed.join("before")).unwrap(), b"\0x\0\0");
        assert_eq!(successor.rename_new(&open, &sealed).unwrap_err().kind(), ErrorKind::NotFound);
        assert_eq!(folder.rename("after", "before").unwrap_err().kind(), ErrorKind::AlreadyExists);
    }
}
