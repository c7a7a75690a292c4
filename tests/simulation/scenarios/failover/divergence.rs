//! A fail point makes one node apply an entry differently from the others. The divergence is detected before
//! any client is served from it. After a wrong placement, the running process replaces its state. After wrong
//! ownership, it exits and installs the cluster's state at its next start.

use crate::harness::operator::{add_latency, placed_stream, start};
use crate::harness::{Cluster, NODES, sleep_ms, until, url};
use crate::scenarios::scenario;
use anyhow::{Context, Result, bail, ensure};
use headwater_harness::load::Shape;
use headwater_harness::wait::WAIT_TIMEOUT;
use headwater_harness::{Client, eventually};
use headwater_node_admin_api::Exit;
use std::time::Duration;
use tokio::time::timeout;

/// The leader or a follower.
async fn victim(cluster: &Cluster, leads: bool) -> u64 {
    let leader = cluster.wait_for_leader().await;
    if leads { leader } else { other_than(leader) }
}

fn other_than(node: u64) -> u64 {
    if node == 1 { 2 } else { 1 }
}

/// Creates a stream, with retries. An attempt that got 503 may have created it.
async fn ensure_stream(client: &Client, url: &str) -> Result<()> {
    eventually(&format!("a create of {url}"), || async {
        let response = client.put(url).content_type("application/octet-stream").follow().await?;
        ensure!(response.status.is_success(), "{}", response.describe());
        Ok(())
    })
    .await
}

async fn states_installed(cluster: &Cluster, node: u64) -> Result<f64> {
    cluster.api(node).metric("headwater_raft_states_taken_total").await
}

/// The number of the node's responses that no peer confirmed in time.
async fn unconfirmed(cluster: &Cluster, node: u64) -> Result<f64> {
    cluster.api(node).metric("headwater_raft_answers_unconfirmed_total").await
}

/// Whether all nodes have the same state, at `index` or later.
fn has_same_state(cluster: &Cluster, index: u64) -> bool {
    let views = NODES.map(|node| cluster.parts(node).metadata.view());
    let first = &views[0];
    first.index() >= index
        && views.iter().all(|view| view.index() == first.index() && view.digests() == first.digests())
}

/// Makes the node place streams differently from the others until it has replaced its state. One attempt may
/// not suffice, because opening a stream fixes its owner and so removes the difference.
async fn diverge(cluster: &Cluster, divergent: u64) -> Result<()> {
    let (client, other) = (cluster.client(), other_than(divergent));
    let point = format!("raft.apply.placement.{divergent}");
    for number in 0..50 {
        cluster.fail_point(divergent, &point, "error*1");
        let stream = url(other, &format!("/divergence/{number}"));
        ensure_stream(&client, &stream).await?;
        eventually("a placement", || async {
            let append = client.post(&stream).content_type("application/octet-stream").body("not followed");
            let response = append.send().await?;
            ensure!(response.status != 503, "{}", response.describe());
            Ok(())
        })
        .await?;
        // One divergence at a time: wait until this one is repaired.
        let placed = cluster.parts(other).metadata.view().index();
        until(|| has_same_state(cluster, placed)).await;
        if states_installed(cluster, divergent).await? > 0.5 {
            // The installed state may already have had the last placement, so the fail point may still be armed.
            cluster.fail_point(divergent, &point, "off");
            return Ok(());
        }
    }
    bail!("the divergence was not detected")
}

/// The node places a stream differently from the others, ends its session and installs their state.
async fn places_differently(cluster: &mut Cluster, leads: bool) -> Result<()> {
    add_latency(cluster, 3);
    start(cluster, 3).await?;
    let divergent = victim(cluster, leads).await;
    let load = cluster
        .start_load(Shape { writers: 1, pause: Duration::from_millis(50), ..Shape::default() })
        .await?;
    load.progress(20).await?;
    let before = cluster.session_epoch(divergent, divergent).await?;
    diverge(cluster, divergent).await?;
    eventually("the state to be replaced", || async {
        ensure!(states_installed(cluster, divergent).await? > 0.5, "no state was installed");
        cluster.api(divergent).ready().await?;
        ensure!(
            cluster.session_epoch(divergent, divergent).await? > before,
            "the node has not registered again"
        );
        Ok(())
    })
    .await?;
    load.progress(20).await?;
    cluster.verify_load(load).await?;
    ensure!(cluster.running().contains(&divergent), "the process exited");
    for other in NODES.into_iter().filter(|node| *node != divergent) {
        ensure!(states_installed(cluster, other).await? < 0.5, "node {other} installed a state");
    }
    Ok(())
}

/// Cases: ATT-01.
#[test]
fn a_follower_repairs_a_divergent_placement() {
    scenario(async |cluster| places_differently(cluster, false).await);
}

/// Cases: ATT-15a.
#[test]
fn a_leader_repairs_a_divergent_placement() {
    scenario(async |cluster| places_differently(cluster, true).await);
}

/// The node misses the creation of a stream. It exits without ever telling a client that the stream is absent.
async fn misses_a_stream(cluster: &mut Cluster, leads: bool) -> Result<()> {
    add_latency(cluster, 3);
    start(cluster, 3).await?;
    let divergent = victim(cluster, leads).await;
    let load = cluster
        .start_load(Shape { writers: 1, pause: Duration::from_millis(50), ..Shape::default() })
        .await?;
    load.progress(20).await?;
    cluster.fail_point(divergent, &format!("raft.apply.fencing.{divergent}"), "error*1");
    let (client, stream) = (cluster.client(), "/divergence/missed");
    let other = other_than(divergent);
    let through_other = url(other, stream);
    let created = ensure_stream(&client, &through_other);
    let reads = async {
        // Until it exits, the node may respond 503. It may respond 404 only before the stream exists.
        let mut exists = false;
        while cluster.running().contains(&divergent) {
            let knows = client.head(url(other, stream)).follow().await;
            let response = client.get(url(divergent, &format!("{stream}?offset=-1"))).send().await;
            if let Ok(response) = response {
                ensure!(!exists || response.status != 404, "the node returned 404 for an existing stream");
            }
            exists |= knows.is_ok_and(|response| response.status.is_success());
            sleep_ms(2).await;
        }
        Ok(())
    };
    let (created, read) = tokio::join!(created, timeout(WAIT_TIMEOUT, reads));
    created?;
    read.context("the node does not exit")??;
    let ended = cluster.wait_for_exit(divergent).await?;
    ensure!(ended == Exit::Differs, "exited with {ended:?}");
    eventually("an append", || async { client.append(url(other, stream), "appended\n").await }).await?;
    load.progress(20).await?;
    cluster.restart(divergent).await?;
    ensure!(states_installed(cluster, divergent).await? > 0.5, "the node started with its old state");
    load.progress(20).await?;
    cluster.verify_load(load).await?;
    cluster.expect_content(stream, "appended\n").await
}

/// Cases: ATT-23b.
#[test]
fn a_follower_missing_a_stream_exits_and_recovers() {
    scenario(async |cluster| misses_a_stream(cluster, false).await);
}

/// Cases: ATT-23b.
#[test]
fn a_leader_missing_a_stream_exits_and_recovers() {
    scenario(async |cluster| misses_a_stream(cluster, true).await);
}

/// Cases: ATT-15b.
#[test]
fn two_divergent_nodes_wait_for_an_operator() {
    scenario(async |cluster| {
        start(cluster, 2).await?;
        let client = cluster.client();
        let mut open = Vec::new();
        for number in 0..4 {
            let stream = format!("/divergence/open/{number}");
            open.push((placed_stream(cluster, 1, &stream).await?, stream));
        }
        cluster.fail_point(2, "raft.apply.fencing.2", "error*1");
        let missed = "/divergence/missed";
        let create = || client.put(url(1, missed)).content_type("text/plain");
        let before = unconfirmed(cluster, 1).await?;
        let first = create().send().await?;
        // Node 2 reports a different digest, unless it was too slow to respond.
        let is_unconfirmed = first.status == 201 && unconfirmed(cluster, 1).await? > before;
        ensure!(first.status == 503 || is_unconfirmed, "{}", first.describe());
        for node in [1, 2] {
            eventually("both nodes to be unsettled", || async {
                let standing = cluster.api(node).cluster().await?["standing"].clone();
                ensure!(standing == "unsettled", "node {node} is {standing}");
                Ok(())
            })
            .await?;
        }
        create().send().await?.expect(503)?;
        let refused = cluster.try_command(1, &["slots", "2", "3"]).await?;
        ensure!(refused.code != 0 && refused.stderr.contains("keep-state"), "{refused:?}");
        // Open streams are still served.
        for (owner, stream) in &open {
            client.append(url(*owner, stream), "goes on\n").await?;
        }
        let stdout = cluster.command(1, &["keep-state", "1"]).await?;
        ensure!(stdout.contains("node 1 goes on") && stdout.contains("node 2 stops"), "{stdout}");
        let ended = timeout(WAIT_TIMEOUT, cluster.wait_for_exit(2)).await??;
        ensure!(ended == Exit::Differs, "exited with {ended:?}");
        cluster.restart(2).await?;
        ensure!(states_installed(cluster, 2).await? > 0.5, "the node started with its old state");
        eventually("the stream", || async { cluster.expect_content(missed, "").await }).await?;
        for (_, stream) in &open {
            cluster.expect_content(stream, &format!("first of {stream}\ngoes on\n")).await?;
        }
        cluster.assert_converged().await;
        let again = cluster.try_command(1, &["keep-state", "1"]).await?;
        ensure!(again.code != 0, "keep-state succeeded without a divergence");
        Ok(())
    });
}
