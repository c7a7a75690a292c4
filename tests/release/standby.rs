//! The current build continues a container that a release ran with `--single`, and either can stand by for the other.

use crate::compare::differences;
use crate::fixtures::{RELEASE_2E83B061, Release, previous_binary, test_releases};
use crate::restore::restore_from_archive;
use crate::sandbox::Sandbox;
use crate::storage::VOLATILE;
use crate::transcript::Replay;
use anyhow::{Result, ensure};
use headwater_harness::tools::release_binary;
use headwater_harness::{Client, eventually, ports, run};
use headwater_node_server::Settings;
use serde_json::Value;
use std::fs;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;
use tokio::process::{Child, Command};

test_releases!(
    [r7075317b, c0fca0aa, r0dd7ace6, r2e83b061, b79ebaf6]: restarts_a_killed_container,
    replaces_a_killed_container,
    restores_a_killed_container_by_hand,
    answers_the_probe_of_a_released_standby,
);

pub const FIXTURE: &str = "wal-standby";
/// Longer than a standby waits for an answer.
const STANDBY_PATIENCE: Duration = Duration::from_secs(40);

/// The container before the killed one may still be a member, which delays the step to version 22 by this time.
fn drop_predecessor_soon(config: &mut Settings) {
    config.cluster.evict_after = Duration::from_secs(5);
}

async fn serve_and_replay(sandbox: &Sandbox) -> Result<()> {
    let server = sandbox.serve(1, drop_predecessor_soon).await?;
    Replay { sandbox, server: Some(&server), volatile: VOLATILE }.run(FIXTURE).await
}

async fn restarts_a_killed_container(release: Release) -> Result<()> {
    serve_and_replay(&Sandbox::restore(release, FIXTURE).await?).await
}

async fn replaces_a_killed_container(release: Release) -> Result<()> {
    let sandbox = Sandbox::restore(release, FIXTURE).await?;
    fs::remove_dir_all(sandbox.root().join("data-1"))?;
    serve_and_replay(&sandbox).await
}

async fn restores_a_killed_container_by_hand(release: Release) -> Result<()> {
    let sandbox = Sandbox::restore(release, FIXTURE).await?;
    restore_from_archive(&sandbox).await?;
    serve_and_replay(&sandbox).await
}

/// A release ignores new keys, so it sees a sign of life only if `count` changes.
async fn answers_the_probe_of_a_released_standby(release: Release) -> Result<()> {
    let sandbox = Sandbox::restore(release, FIXTURE).await?;
    let directory = sandbox.root().join("store/standby");
    let read_answer = || anyhow::Ok(fs::read_to_string(directory.join("answer"))?.parse::<Value>()?);
    let recorded = read_answer()?;
    let withheld = sandbox.root().join("probe");
    fs::rename(directory.join("probe"), &withheld)?;
    let _server = sandbox.serve(1, drop_predecessor_soon).await?;
    let declared = read_answer()?;

    fs::rename(&withheld, directory.join("probe"))?;
    let answer = eventually("an answer", || async {
        let answer = read_answer()?;
        ensure!(answer["count"] != declared["count"] && answer["probe"].is_object(), "{answer}");
        Ok(answer)
    })
    .await?;
    let changes = differences(&recorded, &answer, &["count", "process", "after", "round"]);
    ensure!(changes.is_empty(), "{changes:?}");
    Ok(())
}

/// A real process with `--single` and a disk of its own.
struct Container {
    process: Child,
    url: String,
}

impl Container {
    async fn start(binary: &Path, sandbox: &Sandbox, has_peer_port: bool) -> Result<Container> {
        let port = ports::reserve();
        let mut command = Command::new(binary);
        command.current_dir(sandbox.root()).env_clear().stdin(Stdio::piped()).kill_on_drop(true);
        command.args([
            "serve",
            "--single",
            "--exit-with-stdin",
            "--store=./store",
            "--app-token-file=app-token",
        ]);
        command.args(["--admin=127.0.0.1:0", "--peer=127.0.0.1:0", "--cluster-secret-file=secret"]);
        command.args([format!("--listen=127.0.0.1:{port}"), format!("--data=data-{port}")]);
        if !has_peer_port {
            command.arg(format!("--advertise-peer=127.0.0.1:{}", ports::reserve()));
        }
        let container = Container { process: command.spawn()?, url: format!("http://127.0.0.1:{port}") };
        container.wait_until_ready().await?;
        Ok(container)
    }

    async fn expect_readiness(&self, status: u16) -> Result<()> {
        Client::new().get(format!("{}/__ds/ready", self.url)).send().await?.expect(status).map(drop)
    }

    async fn wait_until_ready(&self) -> Result<()> {
        eventually("readiness", || self.expect_readiness(200)).await
    }
}

async fn stand_by_and_return(standby: &Path, successor: &Path, has_peer_port: bool) -> Result<()> {
    let sandbox = Sandbox::restore(RELEASE_2E83B061, FIXTURE).await?;
    let client = Client::new().with_token(&fs::read_to_string(sandbox.root().join("app-token"))?)?;
    let standby = Container::start(standby, &sandbox, has_peer_port).await?;
    let mut successor = Container::start(successor, &sandbox, has_peer_port).await?;
    tokio::time::sleep(STANDBY_PATIENCE).await;
    standby.expect_readiness(503).await?;
    let append = client.post(format!("{}/s/plain", successor.url)).content_type("text/plain");
    append.body("third;").send().await?.expect(204)?;

    successor.process.kill().await?;
    standby.wait_until_ready().await?;
    let read = client.get(format!("{}/s/plain", standby.url)).send().await?.expect(200)?;
    assert_eq!(read.text(), "first;second;third;");
    Ok(())
}

#[test]
#[ignore = "long"]
fn either_build_stands_by_for_the_other_and_returns() {
    run(async {
        let previous = previous_binary()?;
        let current = release_binary().unwrap_or_else(|| env!("CARGO_BIN_EXE_headwater").into());
        tokio::try_join!(
            stand_by_and_return(&previous, &current, true),
            stand_by_and_return(&previous, &current, false),
            stand_by_and_return(&current, &previous, true),
            stand_by_and_return(&current, &previous, false),
        )?;
        Ok(())
    });
}
