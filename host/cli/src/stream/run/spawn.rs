//! Starts a command as `env` would, without the settings that this process has made for itself.

use std::io;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command};

/// Consumes `command`, whose end of the pipe must be closed for the output to end.
#[allow(unsafe_code, reason = "the hook makes one system call, which is safe after a fork")]
pub(crate) fn spawn(mut command: Command) -> io::Result<Child> {
    let allows_huge_pages = parent_allows_huge_pages();
    let hook = move || {
        if allows_huge_pages {
            allow_huge_pages();
        }
        Ok(())
    };

    // Any hook also selects `execvp`, which has `/bin/sh` run a script without a `#!` line. glibc's `posix_spawn`
    // does not, and leaves two signals of its own ignored.
    unsafe { command.pre_exec(hook) }.spawn()
}

/// The allocator turns transparent huge pages off before `main`, so only the parent still has the original setting.
#[allow(clippy::disallowed_methods, reason = "/proc is not on the disk")]
fn parent_allows_huge_pages() -> bool {
    let parent = std::os::unix::process::parent_id();
    let status = std::fs::read(format!("/proc/{parent}/status")).unwrap_or_default();
    !String::from_utf8_lossy(&status).contains("\nTHP_enabled:\t0")
}

#[cfg(target_os = "linux")]
#[allow(unsafe_code, reason = "this `prctl` takes only numbers")]
fn allow_huge_pages() {
    use std::ffi::{c_int, c_ulong};

    const PR_SET_THP_DISABLE: c_int = 41;
    const ZERO: c_ulong = 0;
    unsafe extern "C" {
        fn prctl(option: c_int, ...) -> c_int;
    }

    // Where this fails, so did the allocator's call.
    unsafe { prctl(PR_SET_THP_DISABLE, ZERO, ZERO, ZERO, ZERO) };
}

#[cfg(not(target_os = "linux"))]
fn allow_huge_pages() {}
