//! The commands that explain and correct placement under a `require` rule.

use super::GPU_RULE;
use crate::harness::operator::{expect_on, placed_stream, start, start_with, start_with_slots};
use crate::harness::{Cluster, url};
use crate::scenarios::scenario;
use anyhow::{Result, ensure};
use headwater_harness::eventually;
use serde_json::json;

/// Labels a node `kind=gpu`, and activates a rule that requires this label below `/gpu/`.
async fn require_gpu(cluster: &Cluster, node: &str) -> Result<()> {
    cluster.write_operator_file("rules.toml", GPU_RULE)?;
    cluster.command(1, &["label", node, "kind=gpu"]).await?;
    cluster.command(1, &["policy", "push", "builtin:rules", "--name", "rules"]).await?;
    cluster.command(1, &["policy", "activate", "rules", "--config", "rules.toml"]).await?;
    Ok(())
}

/// Runs a command against node 2, and checks its exit code and output.
async fn expect(cluster: &Cluster, line: &str, code: u8, texts: &[&str]) -> Result<()> {
    expect_on(cluster, 2, line, code, texts).await.map(drop)
}

#[test]
fn a_rebalance_runs_the_plan_of_a_dry_run_or_nothing() {
    scenario(async |cluster| {
        start_with_slots(cluster, &[1, 0]).await?;
        for number in 0..8 {
            placed_stream(cluster, 1, &format!("/s/{number}")).await?;
        }
        cluster.command(1, &["slots", "2", "1"]).await?;
        let rebalance = async |node, body| cluster.api(node).post("/admin/rebalance", &body).await;
        let dry_run = async || rebalance(1, json!({ "dry_run": true })).await?.expect(200)?.json();

        let before_slots = dry_run().await?;
        cluster.command(1, &["slots", "2", "3"]).await?;
        rebalance(1, json!({ "plan": before_slots["id"] })).await?.expect(409)?;

        let before_transfer = dry_run().await?;
        let stream = before_transfer["moves"][0]["stream"].as_str().unwrap();
        cluster.command(1, &["transfer", stream, "--to", "2", "--wait"]).await?;
        rebalance(1, json!({ "plan": before_transfer["id"] })).await?.expect(409)?;

        // A load balancer may send the confirmation to another node.
        let shown = dry_run().await?;
        let started = rebalance(2, json!({ "plan": shown["id"] })).await?.expect(202)?.json()?;
        ensure!(started["moves"] == shown["moves"] && started["planned"] == 5, "{started}");
        Ok(())
    });
}

#[test]
fn an_operator_finds_and_fixes_a_misplaced_stream() {
    scenario(async |cluster| {
        start_with(cluster, 2, |config| config.cluster.voters = 1).await?;
        require_gpu(cluster, "2").await?;
        placed_stream(cluster, 2, "/gpu/a%20b").await?;

        expect(cluster, "explain /gpu/a%20b", 0, &["decided   node 2, by rules", "first-use"]).await?;
        expect(cluster, "explain http://localhost/x", 2, &["only the path"]).await?;
        expect(cluster, "explain /missing", 1, &["not found"]).await?;
        expect(cluster, "transfer /gpu/a%20b --to 1", 1, &["kind=gpu", "--force"]).await?;
        expect(cluster, "transfer /gpu/a%20b --to 1 --force --wait", 0, &[]).await?;
        expect(cluster, "explain /gpu/a%20b", 0, &["violation", "an operator (forced)", "now       node 2"])
            .await?;
        eventually("the violation", || expect(cluster, "cluster", 0, &["violating 1 stream"])).await?;
        let warning = ["policy_violated", "forbids the current node of 1 stream", "`headwater rebalance`"];
        eventually("the warning", || expect(cluster, "doctor", 0, &warning)).await?;
        expect(cluster, "rebalance --status", 0, &["rebalance manual", "/gpu/a%20b", "kind=gpu"]).await?;

        expect(cluster, "rebalance --budget 5", 2, &["--auto"]).await?;
        expect(cluster, "rebalance --auto on --dry-run", 2, &["--dry-run"]).await?;
        expect(cluster, "rebalance --auto on --budget 0", 1, &["1 to 60000"]).await?;
        expect(cluster, "rebalance --auto on --cooldown 2d", 1, &["1s to 1d"]).await?;
        expect(cluster, "rebalance --auto on --budget 90 --cooldown 20m", 0, &["true"]).await?;
        expect(cluster, "cluster", 0, &["budget 90 per minute, cool-down 20m"]).await?;
        expect(cluster, "rebalance", 0, &["1 move\n", "1 of 1 moved"]).await
    });
}

#[test]
fn a_stream_is_refused_until_a_permitted_node_exists() {
    scenario(async |cluster| {
        start(cluster, 3).await?;
        require_gpu(cluster, "3").await?;
        let (client, url) = (cluster.client(), url(1, "/gpu/a"));
        ensure!(placed_stream(cluster, 1, "/gpu/a").await? == 3);
        cluster.kill(3);
        cluster.api(1).evict(3).await?;
        eventually("a refusal", || async {
            let response = client.post(&url).content_type("text/plain").body("no\n").follow().await?;
            let refused = response.status == 503 && response.header("retry-after").is_some();
            ensure!(refused && response.text().contains("requires kind=gpu"), "{}", response.describe());
            Ok(())
        })
        .await?;
        placed_stream(cluster, 1, "/other").await?;
        cluster.command(1, &["label", "2", "kind=gpu"]).await?;
        client.append(&url, "yes\n").await?;
        ensure!(cluster.agreed_owner("/gpu/a").await? == 2);
        ensure!(client.read_all(&url).await? == "first of /gpu/a\nyes\n");
        Ok(())
    });
}
