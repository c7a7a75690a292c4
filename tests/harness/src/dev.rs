//! Runs `headwater dev`.

use crate::{eventually, ports};
use anyhow::{Context, Result, bail, ensure};
use rustix::process::{Pid, Signal, kill_process};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

/// `headwater dev` with its output in a file. Dropping it interrupts the process, and prints that output.
pub struct Dev {
    /// The process.
    pub child: Child,
    output: PathBuf,
    /// The client port of the first node.
    pub port: u16,
}

impl Dev {
    /// Starts it, with its data in `directory/dev`.
    pub fn start(binary: &Path, directory: &Path, port: u16, flags: &[&str]) -> Result<Dev> {
        fs::create_dir_all(directory)?;
        let output = directory.join("dev.log");
        let log = fs::File::create(&output)?;
        let child = Command::new(binary)
            .args(["dev", "--port", &port.to_string(), "--dir"])
            .arg(directory.join("dev"))
            .args(flags)
            .stdin(Stdio::null())
            .stdout(Stdio::from(log.try_clone()?))
            .stderr(Stdio::from(log))
            .spawn()?;
        Ok(Dev { child, output, port })
    }

    /// Its output so far.
    pub fn printed(&self) -> String {
        fs::read_to_string(&self.output).unwrap_or_default()
    }

    /// Waits for the last line of the banner, and returns the output so far.
    pub async fn banner(&self) -> Result<String> {
        eventually("the banner", || async {
            let printed = self.printed();
            ensure!(printed.contains("Ctrl-C"), "{printed}");
            Ok(printed)
        })
        .await
    }

    /// The URL of a stream on a node.
    pub fn url(&self, node: u16, stream: &str) -> String {
        format!("http://127.0.0.1:{}{stream}", self.port + node - 1)
    }

    /// Sends SIGINT.
    pub fn interrupt(&self) -> Result<()> {
        let pid = i32::try_from(self.child.id()).ok().and_then(Pid::from_raw).context("no process id")?;
        Ok(kill_process(pid, Signal::INT)?)
    }

    /// Waits for its exit code.
    pub async fn ended(&mut self) -> Result<Option<i32>> {
        let child = std::sync::Mutex::new(&mut self.child);
        eventually("dev to exit", || {
            let status = child.lock().map(|mut child| child.try_wait());
            async move {
                match status {
                    Ok(Ok(Some(status))) => Ok(status.code()),
                    other => bail!("{other:?}"),
                }
            }
        })
        .await
    }
}

impl Drop for Dev {
    fn drop(&mut self) {
        let _ = self.interrupt();
        let _ = self.child.wait();
        println!("--- {}\n{}", self.output.display(), self.printed());
    }
}

/// A temporary directory for one test, which is not created yet.
pub fn directory(name: &str) -> PathBuf {
    std::env::temp_dir().join(format!("headwater-{name}-{}", std::process::id()))
}

/// Reserves the client, admin and peer ports of three nodes and returns the first.
pub fn reserve_ports() -> u16 {
    ports::reserve_with_offsets(&[1, 2, 100, 101, 102, 200, 201, 202])
}
