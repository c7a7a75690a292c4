//! `--survive`, `--export`, `drain --dry-run` and the warning about a probation, on the command line.

use anyhow::{Result, ensure};
use headwater_harness::{Cluster, placed_stream, run};
use serde_json::Value;
use std::path::Path;

pub(super) const REQUIRE: &str = "[[place]]\nprefix = '/de/'\nrequire.land = 'de'\n";
const PREFER: &str = "[[place]]\nprefix = '/de/'\nprefer.land = 'de'\n";

/// Runs a command in `dir`, checks its exit code and output, and returns its stdout.
pub(super) async fn expect(dir: &Path, line: &str, code: i32, texts: &[&str]) -> Result<String> {
    let mut command = tokio::process::Command::new(env!("CARGO_BIN_EXE_headwater"));
    let output = command.args(line.split(' ')).current_dir(dir).output().await?;
    let stdout = String::from_utf8(output.stdout)?;
    let all = format!("{stdout}{}", String::from_utf8(output.stderr)?);
    ensure!(
        output.status.code() == Some(code) && texts.iter().all(|text| all.contains(text)),
        "{line}: {all}"
    );
    Ok(stdout)
}

async fn expect_on(cluster: &Cluster, line: &str, code: i32, texts: &[&str]) -> Result<String> {
    let line = format!("{line} --admin {}", cluster.node(1).admin().base());
    expect(cluster.dir(), &line, code, texts).await
}

#[test]
fn an_outage_is_reported_exported_and_drained_dry() {
    run(async {
        let cluster = headwater_harness::cluster!().nodes(2).slow_eviction().start().await?;
        let node = cluster.node(1);
        std::fs::write(cluster.dir().join("require.toml"), REQUIRE)?;
        std::fs::write(cluster.dir().join("prefer.toml"), PREFER)?;
        node.command(&["label", "2", "land=de"]).await?;
        node.command(&["policy", "push", "builtin:rules", "--name", "rules"]).await?;
        for stream in ["/de/1", "/de/2", "/free"] {
            placed_stream(&cluster, node, stream).await?;
        }

        let log = node.command(&["policy", "log", "--json"]).await?;
        let activate = "policy activate rules --config require.toml";
        let failure =
            ["outage strand 2 of 3 streams", "/de/1 (after the loss of node 2): rule", "still active"];
        expect_on(&cluster, &format!("{activate} --survive node --export lost.toml"), 1, &failure).await?;
        expect_on(&cluster, &format!("{activate} --dry-run --export lost.toml"), 0, &["wrote lost.toml"])
            .await?;
        expect_on(&cluster, &format!("{activate} --export require.toml"), 1, &["not an earlier export"])
            .await?;
        expect_on(&cluster, &format!("{activate} --survive zone"), 1, &["no node has a zone"]).await?;
        ensure!(node.command(&["policy", "log", "--json"]).await? == log);
        let test = "policy test builtin:rules lost.toml";
        expect(cluster.dir(), test, 1, &["trigger failover", "requires land=de"]).await?;
        expect(cluster.dir(), &format!("{test} --config prefer.toml"), 0, &["1 of 1 case"]).await?;

        let warnings = [
            "rehearsal passed",
            "warning: the loss of node 2 would leave 2 of 3 streams without a node",
            "warning: the loss or restart of node 2 would end the probation",
        ];
        expect_on(&cluster, &format!("{activate} --check --probation 5m"), 0, &warnings).await?;
        node.command(&["rebalance"]).await?;

        let blocked = ["would leave 2 of 3 sampled streams", "requires land=de", "node 1 with 100.0 %"];
        expect_on(&cluster, "drain 2 --dry-run", 0, &blocked).await?;
        expect_on(&cluster, "drain 1 --dry-run", 0, &["would leave 0 of 3", "node 2 with 100.0 %"]).await?;
        expect_on(&cluster, "drain 9 --dry-run", 1, &["node 9 not found"]).await?;

        // Each step has time for two streams at most, so the result adds up several.
        node.admin().arm("rehearsal.item", "sleep:1001").await?;
        let outage = expect_on(&cluster, "drain 2 --dry-run --json", 0, &["rehearsing: "]).await?;
        let outage: Value = serde_json::from_str(&outage)?;
        ensure!(
            outage["streams"] == 3 && outage["stranded"] == 2 && outage["busiest"]["node"] == 1,
            "{outage}"
        );
        ensure!(node.admin().nodes().await?.iter().all(|node| node["draining"] == false));
        Ok(())
    });
}

const SCENARIO: &str = r#"
config = """
place = [{ prefix = "/a/", require = { zone = "a" } }, { prefix = "/none/", require = { zone = "x" } }]
"""
nodes = [{ id = 1, labels.zone = "a" }, { id = 2, labels.zone = "a" }, { id = 3, labels.zone = "b" }]
place = [
    { name = "pinned", stream = "/a/{n}", count = 4, expect = [1, 2] },
    { name = "free", stream = "/free", expect = 1 },
    { name = "refused anyway", stream = "/none/1", expect = "refused" },
]
"#;

#[test]
fn placement_cases_are_repeated_under_each_loss() {
    run(async {
        let dir = tempfile::tempdir()?;
        let dir = dir.path();
        std::fs::write(dir.join("zones.toml"), SCENARIO)?;
        std::fs::write(dir.join("racks.toml"), SCENARIO.replace("zone", "rack"))?;
        let failure = ["12 of 13 cases", "pinned, after the loss of zone a", "none for 4 of 4; /a/1: rule"];
        expect(dir, "policy test builtin:rules zones.toml --survive", 1, &failure).await?;
        expect(dir, "policy test builtin:rules zones.toml --survive node", 0, &["9 of 9 cases"]).await?;
        expect(dir, "policy test builtin:rules racks.toml --survive zone", 1, &["has the label `zone`"])
            .await?;
        Ok(())
    });
}

#[test]
fn a_simulation_does_not_present_its_reassignment_as_a_rebalance() {
    run(async {
        let dir = tempfile::tempdir()?;
        let line = "policy simulate builtin:tenant-shuffle --streams 300 --event join:4";
        let texts =
            ["reassigning all streams would move 135 of 300", "may move fewer", "rebalance --dry-run"];
        let report = expect(dir.path(), line, 0, &texts).await?;
        ensure!(!report.contains("rebalance"), "{report}");
        ensure!(!include_str!("../../../docs/policies.md").contains("streams a rebalance would move"));
        Ok(())
    });
}
