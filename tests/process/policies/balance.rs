//! The commands that explain and correct placement. The simulation covers their timing.

use anyhow::{Result, ensure};
use headwater_harness::node::Node;
use headwater_harness::streams::placed_stream;
use headwater_harness::{eventually, run};

/// Runs a command and checks its exit code and output.
async fn expect(node: &Node, command: &str, code: i32, phrases: &[&str]) -> Result<()> {
    let output = node.try_command(&command.split(' ').collect::<Vec<_>>()).await?;
    let text = String::from_utf8([output.stdout, output.stderr].concat())?;
    ensure!(output.status.code() == Some(code), "{command}: {}: {text}", output.status);
    ensure!(phrases.iter().all(|phrase| text.contains(phrase)), "{command}: {text}");
    Ok(())
}

#[test]
fn an_operator_finds_and_fixes_a_misplaced_stream() {
    run(async {
        let cluster =
            headwater_harness::cluster!().nodes(2).arg("--voters", "1").slow_eviction().prepare().await?;
        cluster.start_all().await?;
        let node = cluster.node(2);
        let config = cluster.dir().join("rules.toml");
        std::fs::write(&config, "[[place]]\nprefix = '/gpu/'\nrequire = { kind = 'gpu' }")?;
        node.command(&["label", "2", "kind=gpu"]).await?;
        node.command(&["policy", "push", "builtin:rules", "--name", "rules"]).await?;
        node.command(&["policy", "activate", "rules", "--config", &config.to_string_lossy()]).await?;
        placed_stream(&cluster, node, "/gpu/a%20b").await?;

        expect(node, "explain /gpu/a%20b", 0, &["decided   node 2, by rules", "first-use"]).await?;
        expect(node, "explain http://localhost/x", 2, &["only the path"]).await?;
        expect(node, "explain /missing", 1, &["not found"]).await?;
        expect(node, "transfer /gpu/a%20b --to 1", 1, &["kind=gpu", "--force"]).await?;
        expect(node, "transfer /gpu/a%20b --to 1 --force --wait", 0, &[]).await?;
        expect(node, "explain /gpu/a%20b", 0, &["violation", "an operator (forced)", "now       node 2"])
            .await?;
        eventually("the violation", || expect(node, "cluster", 0, &["violating 1 stream"])).await?;
        let warning = ["policy_violated", "forbids the current node of 1 stream", "`headwater rebalance`"];
        eventually("the warning", || expect(node, "doctor", 0, &warning)).await?;
        expect(node, "rebalance --status", 0, &["rebalance manual", "/gpu/a%20b", "kind=gpu"]).await?;

        expect(node, "rebalance --budget 5", 2, &["--auto"]).await?;
        expect(node, "rebalance --auto on --dry-run", 2, &["--dry-run"]).await?;
        expect(node, "rebalance --auto on --budget 0", 1, &["1 to 60000"]).await?;
        expect(node, "rebalance --auto on --cooldown 2d", 1, &["1s to 1d"]).await?;
        expect(node, "rebalance --auto on --budget 90 --cooldown 20m", 0, &["true"]).await?;
        expect(node, "cluster", 0, &["budget 90 per minute, cool-down 20m"]).await?;
        expect(node, "rebalance", 0, &["1 move\n", "1 of 1 moved"]).await
    });
}
