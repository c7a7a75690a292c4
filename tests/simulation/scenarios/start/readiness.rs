//! `/ready` means that the next node may be restarted.

use crate::harness::{Cluster, NODES, machine, sleep_ms};
use crate::scenarios::scenario;
use anyhow::{Result, ensure};

/// Restarts a node with an empty data directory, without waiting for it.
async fn restart_empty(cluster: &mut Cluster, node: u64, is_graceful: bool) -> Result<()> {
    if is_graceful {
        cluster.stop(node).await;
    }
    cluster.discard(node);
    cluster.erase(&machine(node));
    Ok(cluster.try_start(cluster.config(node)).await?)
}

#[test]
fn a_rolling_restart_with_empty_directories_keeps_the_quorum() {
    for (count, is_graceful) in [(2, true), (3, true), (3, false), (5, false)] {
        scenario(async |cluster| {
            cluster.bootstrap(count).await;
            cluster.create(1, "/a").await;
            cluster.append(1, "/a", "kept").await;
            for node in (1..=count).rev().chain(1..=count) {
                restart_empty(cluster, node, is_graceful).await?;
                cluster.wait_until_ready(node).await;
            }
            cluster.create(1, "/b").await;
            ensure!(cluster.read(2, "/a").await == "kept");
            Ok(())
        });
    }
}

#[test]
fn a_learner_is_ready_even_if_it_expects_more_voters() {
    scenario(async |cluster| {
        cluster.configure(|config| config.cluster.voters = if config.node.node_id == 1 { 1 } else { 3 });
        cluster.bootstrap(2).await;
        cluster.wait_until_ready(2).await;
        ensure!(cluster.parts(1).metadata.status().voters.len() == 1);
        Ok(())
    });
}

#[test]
fn diagnosis_recommends_restore_after_losing_the_quorum() {
    scenario(async |cluster| {
        cluster.start_three(5).await?;
        restart_empty(cluster, 3, true).await?;
        cluster.wait_until_serving(3).await;
        // The operator does not wait for /ready.
        cluster.discard(2);
        cluster.erase(&machine(2));
        let _joining = cluster.launch(&machine(2), cluster.config(2));
        sleep_ms(15_000).await;
        for node in NODES.into_iter().filter(|node| *node != 2) {
            let problems = cluster.api(node).get("/admin/problems").await?.expect(200)?.json()?;
            let (first, all) = (&problems[0], problems.to_string());
            ensure!(first["code"] == "quorum_lost", "{all}");
            ensure!(first["message"].to_string().contains("nodes 2, 3 restarted with an empty"), "{all}");
            ensure!(first["remedy"].to_string().contains("run `headwater restore`"), "{all}");
            ensure!(!all.contains("network"), "{all}");
        }
        Ok(())
    });
}
