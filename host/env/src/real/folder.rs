//! A directory handle. Operations reach the same directory even after it is renamed.

use super::{RealFile, drop_page_cache, modes, platform};
use crate::{DiskFile, FlushFailed, Folder};
use rustix::fs::{AtFlags, CWD, Mode, OFlags, RenameFlags};
use rustix::io::Errno;
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Write};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

/// Local file systems, on which changes to names and inodes are immediately visible: ext, xfs, btrfs, f2fs,
/// bcachefs, zfs, tmpfs.
const LOCAL: [u64; 7] =
    [0xef53, 0x5846_5342, 0x9123_683e, 0xf2f5_2010, 0xca45_1a4e, 0x2fc1_2fc1, 0x0102_1994];

#[derive(Debug)]
pub(super) struct RealFolder(File);

impl RealFolder {
    pub(super) fn open(path: &Path) -> io::Result<RealFolder> {
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC | OFlags::NOFOLLOW;
        Ok(RealFolder(rustix::fs::openat(CWD, path, flags, Mode::empty())?.into()))
    }

    pub(super) fn sync(&self) -> io::Result<()> {
        // Unlike a plain fsync, this also flushes the drive's cache on macOS.
        self.0.sync_all().map_err(FlushFailed::wrap)
    }

    fn file(&self, name: &str, flags: OFlags) -> io::Result<File> {
        let flags = flags | OFlags::CLOEXEC | OFlags::NOFOLLOW;
        Ok(File::from(rustix::fs::openat(&self.0, name, flags, modes::restrict(0o644))?))
    }
}

/// Whether the file system that holds this path is one of [`LOCAL`].
pub(super) fn is_local(path: &Path) -> io::Result<bool> {
    let kind = rustix::fs::statfs(path)?.f_type;
    Ok(LOCAL.contains(&u64::try_from(kind).unwrap_or_default()))
}

/// Renames to a name that must be free, and syncs the directory of the new name.
pub(super) fn rename_new(from: &Path, to: &Path) -> io::Result<()> {
    rename_noreplace(CWD, from, to)?;
    RealFolder::open(super::RealDisk::parent(to))?.sync()
}

fn rename_noreplace(folder: BorrowedFd<'_>, from: &Path, to: &Path) -> io::Result<()> {
    match rustix::fs::renameat_with(folder, from, folder, to, RenameFlags::NOREPLACE) {
        // The file system does not support the flag, as with OpenZFS before 2.2.
        Err(error) if platform::is_unsupported(error) => check_then_rename(folder, from, to),
        renamed => Ok(renamed?),
    }
}

/// Non-atomic fallback for [`rename_noreplace`]. Safe only if all contenders for the new name rename the
/// same source: one succeeds and the others get `NotFound`.
fn check_then_rename(folder: BorrowedFd<'_>, from: &Path, to: &Path) -> io::Result<()> {
    match rustix::fs::statat(folder, to, AtFlags::SYMLINK_NOFOLLOW) {
        Err(Errno::NOENT) => Ok(rustix::fs::renameat(folder, from, folder, to)?),
        Err(error) => Err(error.into()),
        Ok(_) => {
            rustix::fs::statat(folder, from, AtFlags::SYMLINK_NOFOLLOW)?;
            Err(Errno::EXIST.into())
        }
    }
}

impl Folder for RealFolder {
    fn create(&self, name: &str, len: u64) -> io::Result<Box<dyn DiskFile>> {
        let mut file = self.file(name, OFlags::RDWR | OFlags::CREATE | OFlags::EXCL)?;
        // Write the zeros instead of reserving space, so that later overwrites change no file metadata.
        let zeros = vec![0; 1 << 20];
        let mut left = len;
        while left > 0 {
            let piece = left.min(zeros.len() as u64);
            file.write_all(&zeros[..usize::try_from(piece).unwrap_or(zeros.len())])?;
            left -= piece;
        }
        file.sync_all().map_err(FlushFailed::wrap)?;
        self.sync()?;
        Ok(Box::new(RealFile(file)))
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        let file = self.file(name, OFlags::RDWR)?;
        drop_page_cache(&file);
        Ok(Box::new(RealFile(file)))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        rename_noreplace(self.0.as_fd(), from.as_ref(), to.as_ref())?;
        self.sync()
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        match rustix::fs::unlinkat(&self.0, name, AtFlags::empty()) {
            Err(Errno::NOENT) => Ok(()),
            other => Ok(other?),
        }
    }

    fn folder(&self, name: &str) -> io::Result<Box<dyn Folder>> {
        match rustix::fs::mkdirat(&self.0, name, modes::restrict(0o777)) {
            Ok(()) | Err(Errno::EXIST) => {}
            Err(error) => return Err(error.into()),
        }
        self.sync()?;
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        Ok(Box::new(RealFolder(rustix::fs::openat(&self.0, name, flags, Mode::empty())?.into())))
    }

    fn list(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in rustix::fs::Dir::read_from(&self.0)? {
            let name = OsStr::from_bytes(entry?.file_name().to_bytes()).to_owned();
            if let Ok(name) = name.into_string()
                && name != "."
                && name != ".."
            {
                names.push(name);
            }
        }
        names.sort();
        Ok(names)
    }

    fn is_at(&self, path: &Path) -> io::Result<bool> {
        let held = rustix::fs::fstat(&self.0)?;
        match rustix::fs::statat(CWD, path, AtFlags::SYMLINK_NOFOLLOW) {
            Ok(there) => Ok((there.st_dev, there.st_ino) == (held.st_dev, held.st_ino)),
            Err(Errno::NOENT | Errno::NOTDIR) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    fn room(&self) -> io::Result<(u64, u64)> {
        let found = rustix::fs::fstatvfs(&self.0)?;
        let bytes = |blocks: u64| blocks.saturating_mul(found.f_frsize);
        Ok((bytes(found.f_bavail), bytes(found.f_blocks)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn rename_never_replaces_the_target() {
        let path = std::env::temp_dir().join(format!("headwater-rename-{}", std::process::id()));
        fs::create_dir_all(path.join("open")).expect("made");
        let folder = RealFolder::open(&path).expect("a folder");
        for rename in [rename_noreplace, check_then_rename] {
            let seal = || rename(folder.0.as_fd(), "open".as_ref(), "sealed".as_ref());
            seal().expect("renamed");
            assert_eq!(seal().expect_err("the source is already renamed").kind(), io::ErrorKind::NotFound);
            fs::create_dir(path.join("open")).expect("made");
            assert_eq!(seal().expect_err("taken").kind(), io::ErrorKind::AlreadyExists);
            assert_eq!(folder.list().expect("a folder"), ["open", "sealed"]);
            fs::remove_dir(path.join("sealed")).expect("it is empty");
        }
        fs::remove_dir_all(&path).expect("removed");
    }
}
