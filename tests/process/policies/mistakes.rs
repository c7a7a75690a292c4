//! `policy activate` on a node whose threads are slow. The simulation has the mistakes that the command catches.

use anyhow::{Context, Result, ensure};
use headwater_harness::{Cluster, run};
use serde_json::json;
use tokio::io::{AsyncBufReadExt, BufReader};

const PROBE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/guest/prebuilt/probe.wasm");

/// Runs a command and checks its exit code and output.
async fn expect(cluster: &Cluster, args: &[&str], code: i32, texts: &[&str]) -> Result<()> {
    let output = cluster.node(1).try_command(args).await?;
    let text = String::from_utf8([output.stdout, output.stderr].concat())?;
    ensure!(
        output.status.code() == Some(code) && texts.iter().all(|it| text.contains(it)),
        "{args:?}: {text}"
    );
    Ok(())
}

async fn activate(cluster: &Cluster, args: &str, config: &str, code: i32, texts: &[&str]) -> Result<()> {
    let file = cluster.dir().join("config").display().to_string();
    std::fs::write(&file, config)?;
    let args = Vec::from_iter(["policy", "activate", "--config", &file].into_iter().chain(args.split(' ')));
    expect(cluster, &args, code, texts).await
}

#[test]
fn a_check_finishes_its_sample_on_a_slow_node() {
    run(async {
        let cluster = headwater_harness::cluster!().nodes(1).slow_eviction().start().await?;
        let node = cluster.node(1);
        node.command(&["policy", "push", PROBE, "--name", "probe"]).await?;
        for name in ["a", "b", "c"] {
            cluster.client().create(node.url(&format!("/{name}"))).await?;
        }
        // Each step has time for two streams at most.
        node.admin().arm("rehearsal.item", "sleep:1001").await?;
        let finished = ["rehearsing: ", "rehearsal passed", "a sample of 3 streams"];
        activate(&cluster, "probe --check --dry-run", "", 0, &finished).await?;
        let response = node.admin().post("/admin/policies/probe/rehearse", &json!({})).await?;
        let verdict = response.expect(200)?.json()?;
        ensure!(verdict["passed"] == true && verdict["streams"] == 3, "{verdict}");
        activate(&cluster, "probe --force", "", 0, &["rehearsal cut short"]).await
    });
}

#[test]
fn activation_waits_for_compilation() {
    run(async {
        let cluster = headwater_harness::cluster!().nodes(2).slow_eviction().start().await?;
        let (node, busy) = (cluster.node(1), cluster.node(2).admin());
        busy.arm("policy.compile", "pause").await?;
        node.command(&["policy", "push", "builtin:highest-id", "--name", "highest"]).await?;
        let mut command = tokio::process::Command::new(env!("CARGO_BIN_EXE_headwater"));
        command.args(["policy", "activate", "highest", "--admin", node.admin().base()]).kill_on_drop(true);
        let mut child = command.stderr(std::process::Stdio::piped()).spawn()?;
        let mut lines = BufReader::new(child.stderr.take().context("no stderr")?).lines();
        let waiting = "waiting for node 2 to compile";
        while !lines.next_line().await?.context("no progress")?.starts_with(waiting) {}
        busy.arm("policy.compile", "off").await?;
        ensure!(child.wait().await?.success());
        Ok(())
    });
}
