//! The directory of `headwater dev --temporary`.

use anyhow::{Context, Result, bail};
use std::fs::DirBuilder;
use std::io::ErrorKind;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

/// A directory that this process created, and deletes when the value is dropped.
pub(crate) struct TemporaryDir(PathBuf);

impl TemporaryDir {
    /// Refuses an existing directory, so that only this run's data is ever deleted.
    pub(crate) fn create(path: &Path) -> Result<TemporaryDir> {
        let failed = format!("cannot create the temporary directory {}", path.display());
        match DirBuilder::new().mode(0o700).create(path) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {
                bail!(
                    "{failed}: it already exists. Choose another --dir, or omit --temporary to use and keep it"
                )
            }
            created => created.context(failed)?,
        }
        Ok(TemporaryDir(path.to_owned()))
    }
}

impl Drop for TemporaryDir {
    #[allow(clippy::disallowed_methods, reason = "`Disk` cannot delete a tree, and `dev` is never simulated")]
    fn drop(&mut self) {
        if let Err(error) = std::fs::remove_dir_all(&self.0)
            && error.kind() != ErrorKind::NotFound
        {
            note!("cannot delete the temporary directory {}: {error}", self.0.display());
        }
    }
}
