//! The permissions of new files and directories.
//!
//! A default ACL on the parent directory replaces the umask, but still cannot grant more than the mode that the creator
//! asks for.

use rustix::fs::{Mode, RawMode};
use std::fs::{DirBuilder, OpenOptions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

static IS_PRIVATE: AtomicBool = AtomicBool::new(false);

/// Keeps other users out of all that this process creates from now on. The group keeps what the umask gives it, as
/// Kubernetes' `fsGroup` needs.
pub fn make_new_files_private() {
    let inherited = rustix::process::umask(Mode::RWXO);
    rustix::process::umask(inherited | Mode::RWXO);
    IS_PRIVATE.store(true, Relaxed);
}

/// The mode to ask for instead of `usual`.
pub(super) fn restrict(usual: RawMode) -> Mode {
    let usual = Mode::from_raw_mode(usual);
    if IS_PRIVATE.load(Relaxed) { usual - Mode::RWXO } else { usual }
}

/// The options for writing a file that may have to be created.
pub(super) fn writing() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.write(true).mode(restrict_for_std(0o666));
    options
}

pub(super) fn create_dir(path: &Path) -> io::Result<()> {
    DirBuilder::new().mode(restrict_for_std(0o777)).create(path)
}

#[allow(clippy::useless_conversion, reason = "a mode has 16 bits on macOS")]
fn restrict_for_std(usual: RawMode) -> u32 {
    restrict(usual).as_raw_mode().into()
}
