//! Kills a child process when the test process dies, however it dies.

use anyhow::{Context, Result};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};

/// A shell that kills its target when its pipe from the test process closes. Dropping it disarms it.
pub(crate) struct Watchdog(Child);

impl Watchdog {
    pub(crate) fn start(target: &Child) -> Result<Watchdog> {
        Command::new("sh")
            .args(["-c", "read -r _; kill -KILL \"$0\"", &target.id().to_string()])
            // It must survive the SIGTERM that nextest sends to the test's process group on a timeout.
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .map(Watchdog)
            .context("cannot start a watchdog")
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::process::ExitStatusExt;

    #[test]
    fn the_target_is_killed_when_the_pipe_closes() {
        let mut target = Command::new("sleep").arg("60").spawn().unwrap();
        let mut watchdog = Watchdog::start(&target).unwrap();
        drop(watchdog.0.stdin.take());
        assert_eq!(target.wait().unwrap().signal(), Some(9));
    }
}
