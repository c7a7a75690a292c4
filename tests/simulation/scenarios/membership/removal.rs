//! Removing and readmitting nodes.

use crate::harness::{Cluster, NODES, Response, machine, next, sleep_ms, until};
use crate::scenarios::scenario;
use anyhow::{Result, ensure};
use headwater_harness::load::Shape;
use headwater_node_admin_api::Exit;
use headwater_node_metadata::NodeId;
use http::Method;
use std::time::Duration;

impl Cluster {
    /// Like `headwater remove`, and checks that the node exits.
    pub async fn remove_node(&mut self, via: u64, node: u64) -> Result<()> {
        let mut response = post(self, via, node, "remove").await;
        if response.status == 200 && response.json()["state"] == "draining" {
            until(|| self.parts(via).metadata.view().assigned(NodeId(node)).total() == 0).await;
            response = post(self, via, node, "remove").await;
        }
        expect(&response, 200, "removed")?;
        expect_exit(self, node).await
    }
}

async fn post(cluster: &Cluster, via: u64, node: u64, action: &str) -> Response {
    cluster.admin(via, Method::POST, &format!("/admin/nodes/{node}/{action}"), "").await
}

fn expect(response: &Response, status: u16, text: &str) -> Result<()> {
    let matches = response.status == status && String::from_utf8_lossy(&response.body).contains(text);
    ensure!(matches, "expected {status} with `{text}`: {response:?}");
    Ok(())
}

async fn expect_exit(cluster: &mut Cluster, node: u64) -> Result<()> {
    let exit = tokio::time::timeout(Duration::from_secs(15), cluster.wait_for_exit(node)).await??;
    ensure!(exit == Exit::Fenced, "node {node} exited with {exit:?}");
    Ok(())
}

/// The numbers of voters and learners.
fn members(cluster: &Cluster, seen_by: u64) -> (usize, usize) {
    let status = cluster.parts(seen_by).metadata.status();
    (status.voters.len(), status.learners.len())
}

#[test]
fn three_nodes_shrink_to_one_and_grow_again_under_load() {
    scenario(async |cluster| {
        cluster.start_three(5).await?;
        let shape = Shape { streams: 3, writers: 1, pause: Duration::from_millis(200), ..Shape::default() };
        let load = cluster.start_load(shape).await?;
        let mut removed = Vec::new();
        for _ in 0..2 {
            load.progress(10).await?;
            let leader = cluster.wait_for_leader().await;
            cluster.remove_node(leader, leader).await?;
            removed.push(leader);
        }
        let last = cluster.wait_for_leader().await;
        ensure!(members(cluster, last) == (1, 0));
        cluster.create(last, "/alone").await;
        load.progress(10).await?;
        expect(&post(cluster, last, last, "remove?force=true").await, 409, "last running node")?;

        cluster.world.disk(&machine(removed[0])).wipe();
        for node in removed {
            expect(&post(cluster, last, node, "readmit").await, 200, "admitted")?;
            cluster.restart(node).await?;
            ensure!(cluster.api(last).node(node).await?["state"] == "registered");
        }
        until(|| members(cluster, last) == (3, 0)).await;
        cluster.verify_load(load).await
    });
}

#[test]
fn a_removed_node_stays_out_with_any_directory() {
    scenario(async |cluster| {
        cluster.start_three_with(5, |config| config.cluster.no_rejoin = true).await?;
        cluster.remove_node(3, 3).await?;
        expect(&post(cluster, 2, 3, "remove").await, 200, "removed")?;
        let changes = cluster.metric_sum(&[1, 2], "headwater_raft_membership_changes_total").await?;

        cluster.try_start(cluster.config(3)).await?;
        expect_exit(cluster, 3).await?;
        cluster.world.disk(&machine(3)).wipe();
        let error = cluster.try_start(cluster.config(3)).await.unwrap_err();
        ensure!(error.to_string().contains("was removed"), "{error}");

        ensure!(cluster.metric_sum(&[1, 2], "headwater_raft_membership_changes_total").await? == changes);
        ensure!(members(cluster, 1) == (2, 0));
        ensure!(cluster.api(1).node(3).await?["state"] == "removed");
        Ok(())
    });
}

#[test]
fn force_removes_a_partitioned_node_and_keeps_its_appends() {
    scenario(async |cluster| {
        // An evicted node could be removed without `--force`.
        cluster.fast_failover = false;
        cluster.start_three(20).await?;
        cluster.open_stream_on(3, "/s").await?;
        cluster.isolate(3);
        expect(&post(cluster, 1, 2, "remove?force=true").await, 409, "unreachable: node 3")?;
        expect(&post(cluster, 1, 3, "remove").await, 409, "--force")?;
        ensure!(cluster.parts(1).metadata.view().nodes().all(|node| node.takes_streams()));

        expect(&post(cluster, 2, 3, "remove?force=true").await, 200, "removed")?;
        // Its WAL is not sealed until its lease has expired.
        cluster.append_with_retry(3, "/s", "second,").await?;
        cluster.append_with_retry(1, "/s", "third,").await?;
        cluster.rejoin(3);
        expect_exit(cluster, 3).await?;
        cluster.expect_content("/s", "first,second,third,").await
    });
}

#[test]
fn the_only_voter_hands_over_to_a_learner() {
    scenario(async |cluster| {
        cluster.start_three_with(5, |config| config.cluster.voters = 1).await?;
        cluster.open_stream_on(1, "/s").await?;
        cluster.remove_node(3, 3).await?;
        cluster.admin(1, Method::POST, "/admin/nodes/2", r#"{"slots":0}"#).await;
        expect(&post(cluster, 2, 1, "remove").await, 409, "no other node accepts")?;
        expect(&post(cluster, 2, 1, "remove?force=true").await, 200, "removed")?;
        expect_exit(cluster, 1).await?;
        ensure!(members(cluster, 2) == (1, 0));
        cluster.append_with_retry(2, "/s", "second,").await?;
        cluster.expect_content("/s", "first,second,").await
    });
}

#[test]
fn concurrent_removals_of_all_nodes_leave_a_working_cluster() {
    scenario(async |cluster| {
        cluster.start_three(5).await?;
        cluster.open_stream("/s").await?;
        cluster.set_peer_latency(5);
        let requests = NODES.map(|node| post(cluster, node, node, "remove?force=true"));
        let responses = futures_util::future::join_all(requests).await;
        sleep_ms(10_000).await;
        let running = cluster.running();
        ensure!(running.len() == 1, "{running:?}: {responses:?}");
        ensure!(members(cluster, running[0]) == (1, 0));
        cluster.append_with_retry(running[0], "/s", "second,").await?;
        cluster.expect_content("/s", "first,second,").await
    });
}

#[test]
fn a_removed_node_votes_until_the_others_have_a_quorum() {
    scenario(async |cluster| {
        cluster.start_three(5).await?;
        let leader = cluster.wait_for_leader().await;
        let (target, dead) = (next(leader), next(next(leader)));
        // As if the voter had died after the admin API's check.
        cluster.kill(dead);
        sleep_ms(2_000).await;
        let command = headwater_node_metadata::Command::RemoveNode { node: NodeId(target) };
        cluster.parts(leader).metadata.propose(command).await?;
        expect(&post(cluster, leader, target, "remove").await, 503, "still a Raft member")?;
        cluster.create(leader, "/quorum").await;

        cluster.restart(dead).await?;
        expect_exit(cluster, target).await?;
        ensure!(members(cluster, leader) == (2, 0));
        Ok(())
    });
}

#[test]
fn nodes_left_over_from_a_restore_can_be_removed() {
    scenario(async |cluster| {
        cluster.start_three(5).await?;
        cluster.open_stream_on(2, "/s").await?;
        cluster.remove_node(1, 1).await?;
        cluster.destroy();
        cluster.erase(&machine(1));
        // A restore readmits its own node.
        cluster.restore(1).await?;
        cluster.restart(1).await?;
        for node in [2, 3] {
            expect(&post(cluster, 1, node, "remove").await, 200, "removed")?;
        }
        let error = cluster.try_start(cluster.config(2)).await.unwrap_err();
        ensure!(error.to_string().contains("was removed"), "{error}");
        ensure!(cluster.read(1, "/s").await == "first,");
        Ok(())
    });
}
