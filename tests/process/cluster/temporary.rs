//! `headwater dev` for programs: free ports, JSON output and a directory that is deleted on exit.

use anyhow::{Context, ensure};
use headwater_harness::wait::WAIT_TIMEOUT;
use headwater_harness::{Client, run};
use serde_json::Value;
use std::fs;
use std::path::Path;
use std::process::Stdio;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Command;
use tokio::time::timeout;

fn dev(dir: &Path, nodes: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_headwater"));
    command.args(["dev", "--port", "0", "--temporary", "--exit-with-stdin", "--json", "--nodes", nodes]);
    command.arg("--dir").arg(dir).stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
    command
}

#[test]
fn dev_reports_free_ports_and_cleans_up_when_stdin_closes() {
    run(async {
        let parent = tempfile::tempdir()?;
        let dir = parent.path().join("data");
        let mut child = dev(&dir, "2").spawn()?;
        let mut lines = BufReader::new(child.stdout.take().context("no stdout")?).lines();
        let line = timeout(WAIT_TIMEOUT, lines.next_line()).await??.context("dev printed nothing")?;
        let printed: Value = serde_json::from_str(&line)?;
        ensure!(printed["dir"].as_str() == dir.to_str() && dir.join("store").is_dir(), "{line}");
        let nodes = printed["nodes"].as_array().context("no nodes")?;
        ensure!(nodes.len() == 2, "{line}");

        let client = Client::new();
        for (node, status) in nodes.iter().zip([201, 200]) {
            let (url, admin) = node["url"].as_str().zip(node["admin_url"].as_str()).context("no URLs")?;
            client.get(format!("{admin}/ready")).send().await?.expect(200)?;
            client.put(format!("{url}/shared")).follow().await?.expect(status)?;
        }

        drop(child.stdin.take());
        ensure!(timeout(WAIT_TIMEOUT, child.wait()).await??.success());
        ensure!(lines.next_line().await?.is_none(), "dev printed more than one line");
        ensure!(!dir.exists(), "the directory remains");
        for node in nodes {
            let pid = node["pid"].as_u64().context("no process id")?;
            ensure!(!Path::new(&format!("/proc/{pid}")).exists(), "process {pid} still runs");
        }
        Ok(())
    });
}

#[test]
fn dev_runs_beside_a_kubernetes_service_named_headwater() {
    run(async {
        let parent = tempfile::tempdir()?;
        let mut command = Command::new(env!("CARGO_BIN_EXE_headwater"));
        // It has no --port, so it must stop before it listens on the default one.
        command.args(["dev", "--temporary", "--dir"]).arg(parent.path());
        let variables = [
            ("HEADWATER_PORT", "tcp://10.96.0.7:4437"),
            ("HEADWATER_PORT_4437_TCP", "tcp://10.96.0.7:4437"),
            ("HEADWATER_PORT_4437_TCP_ADDR", "10.96.0.7"),
            ("HEADWATER_SERVICE_HOST", "10.96.0.7"),
            ("HEADWATER_SERVICE_PORT", "4437"),
        ];
        let output = command.envs(variables).output().await?;
        ensure!(output.status.code() == Some(1), "{output:?}");
        ensure!(String::from_utf8(output.stderr)?.contains("exists"));

        let output = command.env("HEADWATER_PORT", "44e7").output().await?;
        ensure!(String::from_utf8(output.stderr)?.contains("cannot use the variable HEADWATER_PORT"));

        let mut child = dev(&parent.path().join("data"), "1").envs(variables).spawn()?;
        let mut lines = BufReader::new(child.stdout.take().context("no stdout")?).lines();
        timeout(WAIT_TIMEOUT, lines.next_line()).await??.context("dev printed nothing")?;
        drop(child.stdin.take());
        ensure!(timeout(WAIT_TIMEOUT, child.wait()).await??.success());
        Ok(())
    });
}

#[test]
fn dev_cleans_up_when_nobody_reads_its_output() {
    run(async {
        let parent = tempfile::tempdir()?;
        let dir = parent.path().join("data");
        let mut child = dev(&dir, "1").spawn()?;
        // `wait` would close it.
        let _stdin = child.stdin.take();
        drop(child.stdout.take());
        let status = timeout(WAIT_TIMEOUT, child.wait()).await??;
        ensure!(status.code() == Some(1) && !dir.exists(), "{status}");
        Ok(())
    });
}

#[test]
fn dev_never_deletes_an_existing_directory() {
    run(async {
        let dir = tempfile::tempdir()?;
        fs::write(dir.path().join("kept"), "data")?;
        let output = dev(dir.path(), "1").output().await?;
        let error = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.code() == Some(1) && error.contains("it already exists"), "{error}");
        ensure!(fs::read_dir(dir.path())?.count() == 1, "the directory has changed");
        Ok(())
    });
}
