//! The log of a job, from the command line: `run`, `append --lines` and the flags of `tail`.

mod following;
mod guide;
mod lines;
mod outages;
mod proxied;
mod proxy;
mod running;
mod stopping;
mod wrappers;

use anyhow::{Context, Result, ensure};
use headwater_harness::wait::WAIT_TIMEOUT;
use headwater_harness::{Cluster, eventually};
use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use std::fs;
use std::os::unix::process::ExitStatusExt;
use std::process::Stdio;
use std::time::Duration;
use tempfile::NamedTempFile;
use tokio::io::AsyncWriteExt;
use tokio::process::{Child, Command};
use tokio::time::timeout;

const BINARY: &str = env!("CARGO_BIN_EXE_headwater");

async fn one_node() -> Result<Cluster> {
    headwater_harness::cluster!().nodes(1).start().await
}

/// A process in its own group, with a pipe as stdin and files as stdout and stderr.
struct Process {
    child: Child,
    pid: Pid,
    stdout: NamedTempFile,
    stderr: NamedTempFile,
}

impl Process {
    /// Starts `headwater` with arguments in the syntax of a shell.
    fn start(cluster: &Cluster, arguments: &str) -> Result<Process> {
        Process::shell(cluster, &format!("exec \"$HW\" {arguments}"))
    }

    /// Starts a script in the cluster's directory, with the binary as `$HW`.
    fn shell(cluster: &Cluster, script: &str) -> Result<Process> {
        let stdout = NamedTempFile::new()?;
        let stderr = NamedTempFile::new()?;
        // The tests themselves may run under `nohup`, or in the background.
        let child = Command::new("env")
            .args(["--default-signal=HUP,INT,QUIT", "sh", "-c", script])
            .current_dir(cluster.dir())
            .env("HW", BINARY)
            .env("HEADWATER_URL", cluster.node(1).base())
            .stdin(Stdio::piped())
            .stdout(stdout.reopen()?)
            .stderr(stderr.reopen()?)
            .process_group(0)
            .spawn()?;
        let pid = child.id().and_then(|id| Pid::from_raw(id as i32)).context("no process id")?;
        Ok(Process { child, pid, stdout, stderr })
    }

    async fn write(&mut self, input: &str) -> Result<()> {
        Ok(self.child.stdin.as_mut().context("no stdin")?.write_all(input.as_bytes()).await?)
    }

    fn stdout(&self) -> String {
        fs::read_to_string(&self.stdout).unwrap_or_default()
    }

    /// Waits until stdout or stderr contains `text`.
    async fn prints(&self, text: &str) -> Result<()> {
        eventually(&format!("the output {text:?}"), || async {
            let stderr = fs::read_to_string(&self.stderr)?;
            ensure!(stderr.contains(text) || self.stdout().contains(text), "stderr has {stderr:?}");
            Ok(())
        })
        .await
    }

    /// Waits for an exit status, or for the negated number of a fatal signal. Leaves stdin open.
    async fn exits(&mut self, expected: i32) -> Result<()> {
        let input = self.child.stdin.take();
        let status = timeout(WAIT_TIMEOUT, self.child.wait()).await;
        self.child.stdin = input;
        let stderr = fs::read_to_string(&self.stderr)?;
        let status = status.with_context(|| format!("no exit: {stderr}"))??;
        let found = status.code().or(status.signal().map(|signal| -signal));
        ensure!(found == Some(expected), "{status} instead of {expected}: {stderr}");
        Ok(())
    }

    /// Sends SIGTERM until the process exits. Signals in quick succession count as one.
    async fn terminate_repeatedly(&mut self) -> Result<()> {
        while self.child.try_wait()?.is_none() {
            kill_process(self.pid, Signal::TERM)?;
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        Ok(())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // Once the process has exited, its id may belong to another.
        if let Ok(None) = self.child.try_wait() {
            let _ = kill_process_group(self.pid, Signal::KILL);
        }
    }
}

/// Runs `headwater`, expects an exit status and returns the process for its output.
async fn headwater(cluster: &Cluster, arguments: &str, status: i32) -> Result<Process> {
    let mut process = Process::start(cluster, arguments)?;
    process.exits(status).await.with_context(|| format!("headwater {arguments}"))?;
    Ok(process)
}

/// Waits until a stream has this content, and is `open`, `completed` or closed for this reason.
async fn expect_log(cluster: &Cluster, name: &str, content: impl AsRef<[u8]>, state: &str) -> Result<()> {
    let url = cluster.running().next().context("no node runs")?.url(name);
    eventually(&format!("{name} to be {state}"), || async {
        let head = cluster.client().head(&url).follow().await?.expect(200)?;
        let without_reason = if head.header("stream-closed").is_some() { "completed" } else { "open" };
        let found = head.header("headwater-close-reason").unwrap_or(without_reason);
        ensure!(found == state, "it is {found}");
        let log = cluster.client().read_all(&url).await?;
        let end = log.slice(log.len().saturating_sub(200)..);
        ensure!(log == content.as_ref(), "it has {} bytes, and ends with {end:?}", log.len());
        Ok(())
    })
    .await
}

/// Waits until the server has closed a new stream with a timer of 4 s, and so any unrenewed one of 3 s.
async fn outlast_timers(cluster: &Cluster) -> Result<()> {
    headwater(cluster, "create /unrenewed --close-after 4", 0).await?;
    headwater(cluster, "tail /unrenewed", 0).await?;
    Ok(())
}
