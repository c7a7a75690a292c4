//! Draining nodes: with and without capacity elsewhere, all at once, and on SIGTERM.

use crate::harness::operator::{add_latency, placed_stream, start, start_with, start_with_slots};
use crate::harness::{Cluster, url};
use crate::scenarios::scenario;
use anyhow::{Context, Result, ensure};
use headwater_harness::{eventually, scale};
use headwater_node_admin_api::Exit;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use tokio::task::JoinSet;

/// Runs a command that must fail, and returns its stderr.
pub(super) async fn refused(cluster: &Cluster, through: u64, args: &[&str]) -> Result<String> {
    let output = cluster.try_command(through, args).await?;
    ensure!(output.code == 1, "{args:?}: {output:?}");
    Ok(output.stderr)
}

/// Creates `count` streams and appends to each, so that they are placed and open.
pub(super) async fn placed_streams(cluster: &Cluster, prefix: &str, count: usize) -> Result<Vec<String>> {
    let names: Vec<String> = (0..count).map(|number| format!("{prefix}{number}")).collect();
    for part in names.chunks(25) {
        let mut opening = JoinSet::new();
        for name in part {
            let (client, url, first) = (cluster.client(), url(1, name), format!("first of {name}\n"));
            opening.spawn(async move {
                client.create(url.clone()).await?;
                client.append(url, first).await
            });
        }
        for opened in opening.join_all().await {
            opened?;
        }
    }
    Ok(names)
}

/// Appends a line to every stream through one node. The producer headers make retries safe.
async fn append_to_all(cluster: &Cluster, through: u64, names: &[String], line: &str) -> Result<()> {
    for name in names {
        eventually(&format!("an append to {name}"), || async {
            let client = cluster.client();
            let request = client.post(url(through, name)).body(line.to_owned());
            let request = request.content_type("application/octet-stream").header("producer-id", line.trim());
            let request = request.header("producer-epoch", "0").header("producer-seq", "0");
            let response = request.follow().await?;
            ensure!(response.status.is_success(), "{}", response.describe());
            Ok(())
        })
        .await?;
    }
    Ok(())
}

/// The owner and epoch of every stream whose name starts with `prefix`.
pub(super) async fn owners(
    cluster: &Cluster,
    through: u64,
    prefix: &str,
) -> Result<BTreeMap<String, (u64, u64)>> {
    let streams = cluster.api(through).streams(prefix).await?;
    let of = |stream: &Value| {
        let name = stream["name"].as_str()?.to_owned();
        Some((name, (stream["owner"].as_u64().unwrap_or(0), stream["epoch"].as_u64()?)))
    };
    streams.iter().map(|stream| of(stream).with_context(|| format!("{stream}"))).collect()
}

async fn drain_of(cluster: &Cluster, through: u64, id: u64) -> Result<Value> {
    let node = cluster.api(through).get(&format!("/admin/nodes/{id}")).await?;
    Ok(node.expect(200)?.json()?["drain"].clone())
}

#[test]
fn drain_empties_a_node_until_undrained() {
    scenario(async |cluster| {
        add_latency(cluster, 3);
        start(cluster, 3).await?;
        let names = placed_streams(cluster, "/moves/", 9).await?;
        // A stream that is placed but never opened must not block the drain.
        let fresh = "/moves/never-opened";
        cluster.client().create(url(1, fresh)).await?;
        cluster.api(1).transfer(fresh, 2).await?;
        let had = owners(cluster, 1, "/moves/").await?.values().filter(|(owner, _)| *owner == 2).count();
        ensure!(had > 1, "node 2 has too few streams");
        let drained = cluster.command(1, &["drain", "2", "--wait", "--json"]).await?;
        let drained: Value = serde_json::from_str(&drained)?;
        ensure!(drained["drain"]["done"] == true && drained["assigned"] == 0, "{drained}");
        ensure!(drained["drain"]["moved"] == had as u64, "the node had {had} streams: {drained}");
        // The policy sends each stream to the emptiest node. Open and unopened streams move concurrently.
        let now = owners(cluster, 1, "/moves/").await?;
        for id in [1, 3] {
            let count = now.values().filter(|(owner, _)| *owner == id).count();
            ensure!((4..=6).contains(&count), "node {id} has {count} of 10: {now:?}");
        }
        append_to_all(cluster, 2, &names, "second\n").await?;
        for stream in &names {
            ensure!(cluster.agreed_owner(stream).await? != 2, "{stream} is on the draining node");
            cluster.expect_content(stream, &format!("first of {stream}\nsecond\n")).await?;
        }
        eventually("the counters", || async {
            let completed = cluster.api(2).metric("headwater_moves_completed_total").await?;
            let again = cluster.api(2).metric("headwater_moves_placed_again_total").await?;
            ensure!(completed >= (had - 1) as f64 && again >= 1.0, "{completed} moved, {again} placed again");
            Ok(())
        })
        .await?;
        cluster.command(1, &["undrain", "2"]).await?;
        let taken = placed_stream(cluster, 1, "/moves/after").await?;
        ensure!(taken == 2, "the emptiest node is 2, the stream went to {taken}");
        cluster.assert_converged().await;
        Ok(())
    });
}

/// Drains node 1 when no other node can take its streams. It reports this at once and keeps serving them.
async fn drain_without_targets(cluster: &Cluster) -> Result<()> {
    let stream = "/moves/stays";
    let owner = placed_stream(cluster, 1, stream).await?;
    ensure!(owner == 1, "the only node with slots is 1, the stream went to {owner}");
    let response = cluster.api(1).set_node(1, &json!({ "draining": true })).await?;
    let held = &response["drain"]["cannot_move"][0];
    ensure!(
        held["streams"] == 1 && held["reason"].as_str().is_some_and(|it| it.contains("slots")),
        "{response}"
    );
    let printed = refused(cluster, 1, &["drain", "1", "--wait"]).await?;
    for words in ["1 cannot move", "no other node accepts streams", "undrain"] {
        ensure!(printed.contains(words), "{words:?} is missing in {printed:?}");
    }
    for turn in 0..20 {
        cluster.client().append_once(url(1, stream), format!("{turn}\n")).await?;
    }
    let info = cluster.api(1).stream(stream).await?;
    ensure!(info["transfer"].is_null() && info["owner"] == 1, "{info}");
    ensure!(info["epoch"] == 1, "the stream was reopened: {info}");
    let read = cluster.client().read_all(&url(1, stream)).await?;
    ensure!(read.ends_with(b"\n19\n"), "{read:?}");
    let draining = cluster.api(1).set_node(1, &json!({ "draining": false })).await?;
    ensure!(draining["state"] == "registered" && draining["drain"].is_null(), "{draining}");
    ensure!(
        placed_stream(cluster, 1, "/moves/after").await? == 1,
        "the node gets no streams after the undrain"
    );
    Ok(())
}

/// Cases: OWN-09.
#[test]
fn a_single_draining_node_keeps_serving() {
    scenario(async |cluster| {
        start(cluster, 1).await?;
        drain_without_targets(cluster).await
    });
}

/// Cases: OWN-09.
#[test]
fn a_drain_without_targets_keeps_serving() {
    scenario(async |cluster| {
        start_with_slots(cluster, &[1, 0, 0]).await?;
        drain_without_targets(cluster).await
    });
}

/// Cases: OWN-09.
#[test]
fn a_drain_survives_a_small_target_and_sigterm() {
    scenario(async |cluster| {
        add_latency(cluster, 3);
        start_with(cluster, 3, |config| {
            config.node.slots = u32::from(config.node.node_id == 1);
            config.storage.max_open = if config.node.node_id == 2 { 10 } else { 1000 };
        })
        .await?;
        let names = placed_streams(cluster, "/moves/", scale("HEADWATER_STREAMS", 20, 100) as usize).await?;
        let one = cluster.api(1);
        one.set_node(2, &json!({ "slots": 1 })).await?;
        one.set_node(1, &json!({ "draining": true })).await?;
        // All streams stay available while they move, although the target can open only ten at a time.
        append_to_all(cluster, 3, &names, "during\n").await?;
        let node = cluster.command(3, &["drain", "1", "--wait", "--json"]).await?;
        let node: Value = serde_json::from_str(&node)?;
        ensure!(node["drain"]["done"] == true, "{node}");
        append_to_all(cluster, 3, &names, "after\n").await?;
        let open = cluster.api(2).metric("headwater_open_streams").await?;
        ensure!(open <= 10.0, "{open} streams are open at once");
        for name in names.iter().step_by(9) {
            let expected = format!("first of {name}\nduring\nafter\n");
            cluster.expect_content(name, &expected).await?;
        }

        // Move everything back to node 1, and then stop it in the middle of another drain.
        one.set_node(1, &json!({ "draining": false })).await?;
        cluster.command(3, &["drain", "2", "--wait"]).await?;
        one.set_node(2, &json!({ "draining": false })).await?;
        append_to_all(cluster, 3, &names, "back\n").await?;
        one.set_node(1, &json!({ "draining": true })).await?;
        ensure!(cluster.stop(1).await == Exit::Done, "the node did not exit cleanly");
        append_to_all(cluster, 3, &names, "last\n").await?;
        for name in names.iter().step_by(9) {
            let expected = format!("first of {name}\nduring\nafter\nback\nlast\n");
            cluster.expect_content(name, &expected).await?;
        }
        cluster.assert_converged().await;
        Ok(())
    });
}

/// Cases: OWN-09.
#[test]
fn draining_all_nodes_keeps_streams_available() {
    scenario(async |cluster| {
        add_latency(cluster, 3);
        start(cluster, 3).await?;
        let names = placed_streams(cluster, "/moves/", 30).await?;
        for id in cluster.running() {
            cluster.api(id).set_node(id, &json!({ "draining": true })).await?;
        }
        append_to_all(cluster, 2, &names, "during\n").await?;
        // Transfers to a node that has started draining are cancelled.
        eventually("all transfers to end", || async {
            let transfers = cluster.api(1).cluster().await?["transfers"].clone();
            ensure!(transfers == 0, "{transfers} moves");
            Ok(())
        })
        .await?;
        let mut left = 0;
        for id in cluster.running() {
            let drain = drain_of(cluster, 1, id).await?;
            let own = drain["left"].as_u64().context("no count")?;
            let held = drain["cannot_move"].as_array().context("no list")?;
            ensure!(own == 0 || held.iter().any(|it| it["streams"] == own), "node {id}: {drain}");
            left += own;
        }
        ensure!(left == 30, "{left} streams are left on their nodes");
        for id in cluster.running() {
            cluster.command(1, &["undrain", &id.to_string()]).await?;
        }
        append_to_all(cluster, 3, &names, "after\n").await?;
        for name in names.iter().step_by(7) {
            cluster.expect_content(name, &format!("first of {name}\nduring\nafter\n")).await?;
        }
        placed_stream(cluster, 1, "/moves/after").await?;
        cluster.assert_converged().await;
        Ok(())
    });
}
