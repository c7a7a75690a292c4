//! Differences between Linux and macOS.

use super::RealEntropy;
use crate::Entropy;
use rustix::io::Errno;
use rustix::time::{ClockId, clock_gettime};
use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

fn read(id: ClockId) -> Duration {
    let time = clock_gettime(id);
    Duration::new(time.tv_sec.unsigned_abs(), u32::try_from(time.tv_nsec).unwrap_or(0))
}

/// Time since the Unix epoch.
pub(super) fn wall_time() -> Duration {
    read(ClockId::Realtime)
}

/// Monotonic time that includes suspend.
pub(super) fn boot_time() -> Duration {
    #[cfg(target_os = "linux")]
    return read(ClockId::Boottime);
    #[cfg(not(target_os = "linux"))]
    return read(ClockId::Monotonic);
}

/// Monotonic time that excludes suspend, as timers do.
#[cfg(target_os = "linux")]
pub(super) fn monotonic_time() -> Duration {
    read(ClockId::Monotonic)
}

/// On macOS, `CLOCK_MONOTONIC` includes suspend and `Instant` does not.
#[cfg(not(target_os = "linux"))]
pub(super) fn monotonic_time() -> Duration {
    use std::{sync::LazyLock, time::Instant};
    static START: LazyLock<(Duration, Instant)> = LazyLock::new(|| (boot_time(), Instant::now()));
    START.0 + START.1.elapsed()
}

/// The CPU time of the calling thread.
pub(super) fn thread_time() -> Duration {
    read(ClockId::ThreadCPUTime)
}

/// Identifies the running kernel.
pub(super) fn boot_id() -> String {
    id_or_random(std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default().trim())
}

/// Equal lock identities let a node skip its predecessor's lease, so an unknown id must match no other.
fn id_or_random(id: &str) -> String {
    if !id.is_empty() {
        return id.to_owned();
    }
    let mut random = [0; 16];
    RealEntropy.fill(&mut random);
    format!("{:032x}", u128::from_le_bytes(random))
}

/// Turns direct I/O on or off. Does nothing where it is unsupported.
pub(super) fn set_direct_io(file: &File, enabled: bool) {
    #[cfg(target_os = "linux")]
    if let Ok(mut flags) = rustix::fs::fcntl_getfl(file) {
        flags.set(rustix::fs::OFlags::DIRECT, enabled);
        let _ = rustix::fs::fcntl_setfl(file, flags);
    }
    #[cfg(not(target_os = "linux"))]
    let _ = (file, enabled);
}

/// The length of `file`, if `path` resolves to it.
pub(super) fn len_at(file: &File, path: &Path) -> io::Result<Option<u64>> {
    #[cfg(target_os = "linux")]
    if let Ok(len) = len_at_without_times(file, path) {
        return Ok(len);
    }

    let held = file.metadata()?;
    let found = match std::fs::symlink_metadata(path) {
        Ok(found) => found,
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
            return Ok(None);
        }
        Err(error) => return Err(error),
    };
    let is_same = (found.dev(), found.ino()) == (held.dev(), held.ino());
    Ok(if is_same { Some(held.len()) } else { None })
}

/// Once its times were queried, Linux 6.13 and later update a file's inode at the next write, which slows that.
#[cfg(target_os = "linux")]
fn len_at_without_times(file: &File, path: &Path) -> Result<Option<u64>, Errno> {
    use rustix::fs::{AtFlags, CWD, Statx, StatxFlags, statx};

    let identity = |status: &Statx| (status.stx_dev_major, status.stx_dev_minor, status.stx_ino);
    let held = statx(file, c"", AtFlags::EMPTY_PATH, StatxFlags::INO | StatxFlags::SIZE)?;
    let found = statx(CWD, path, AtFlags::SYMLINK_NOFOLLOW, StatxFlags::INO)?;
    Ok(if identity(&found) == identity(&held) { Some(held.stx_size) } else { None })
}

/// Sets `TCP_NOTSENT_LOWAT`, which accepted sockets inherit. Does nothing on macOS.
pub(super) fn limit_unsent(socket: &impl std::os::fd::AsFd, bytes: u32) -> io::Result<()> {
    #[cfg(target_os = "linux")]
    socket2::SockRef::from(socket).set_tcp_notsent_lowat(bytes)?;
    #[cfg(not(target_os = "linux"))]
    let _ = (socket, bytes);
    Ok(())
}

/// Whether the file system rejected a rename flag. The last two codes are equal on Linux only.
pub(super) fn is_unsupported(error: Errno) -> bool {
    [Errno::INVAL, Errno::NOSYS, Errno::OPNOTSUPP, Errno::NOTSUP].contains(&error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_boot_ids_never_match() {
        assert_eq!(id_or_random("known"), "known");
        assert_ne!(id_or_random(""), id_or_random(""));
    }
}
