//! The step to cluster version 22, which a node takes before it serves.

use crate::harness::{BINARY, Cluster, NODES, machine, operator, sleep_ms, until, url};
use crate::scenarios::scenario;
use anyhow::{Result, ensure};
use headwater_harness::eventually;
use headwater_node_metadata::NodeId;
use http::Method;
use std::time::Duration;

fn version(cluster: &Cluster, node: u64) -> u32 {
    cluster.parts(node).metadata.view().version()
}

/// Starts nodes of release 0.2.0 on a cluster that was never finalized.
async fn start_unfinalized(cluster: &mut Cluster, count: u64) -> Result<()> {
    for node in 1..=count {
        cluster.act_as_release(node, 22);
    }
    operator::start_with(cluster, count, |config| config.cluster.evict_after = Duration::from_secs(5))
        .await?;
    ensure!(version(cluster, 1) == 21);
    Ok(())
}

/// Starts this build, without waiting for it to serve.
async fn upgrade(cluster: &mut Cluster, node: u64) -> Result<()> {
    cluster.discard(node);
    Ok(cluster.try_start(cluster.config(node)).await?)
}

/// Waits until `/ready` and the diagnosis of a node contain all of `texts`.
async fn expect_blocked(cluster: &Cluster, node: u64, texts: &[&str]) -> Result<()> {
    eventually("the cause and the remedy", || async {
        let ready = cluster.api(node).get("/ready").await?.expect(503)?.text();
        let (codes, diagnosis) = cluster.diagnose(node).await?;
        ensure!(codes.iter().any(|code| code == "upgrade_blocked"), "{diagnosis}");
        for text in texts {
            ensure!(ready.contains(text) && diagnosis.contains(text), "{ready} {diagnosis}");
        }
        Ok(())
    })
    .await
}

#[test]
fn the_first_upgraded_node_raises_the_cluster_and_fails_no_append() {
    scenario(async |cluster| {
        start_unfinalized(cluster, 3).await?;
        cluster.set_peer_latency(5);
        cluster.open_stream("/s").await?;
        cluster.stop(1).await;

        let client = cluster.client();
        let appends = tokio::spawn(async move {
            for number in 0..300 {
                client.post(url(2, "/s")).content_type(BINARY).body("x").follow().await?.expect(204)?;
                if number % 10 == 0 {
                    let name = format!("/new/{number}");
                    client.put(url(3, &name)).content_type(BINARY).body("x").follow().await?.expect(201)?;
                }
                sleep_ms(10).await;
            }
            anyhow::Ok(())
        });
        upgrade(cluster, 1).await?;
        cluster.wait_until_ready(1).await;
        ensure!(!appends.is_finished(), "the step did not overlap with the appends");
        appends.await??;

        for node in [2, 3] {
            cluster.stop(node).await;
            upgrade(cluster, node).await?;
            cluster.wait_until_ready(node).await;
        }
        sleep_ms(30_000).await;
        ensure!(NODES.map(|node| version(cluster, node)) == [22; 3], "version 23 needs a request");

        // A rollback to release 0.2.0.
        cluster.stop(1).await;
        cluster.discard(1);
        cluster.act_as_release(1, 22);
        cluster.restart(1).await?;
        cluster.expect_content("/s", &format!("first,{}", "x".repeat(300))).await
    });
}

#[test]
fn a_waiting_node_gets_no_streams_and_can_remove_the_dead_member() {
    scenario(async |cluster| {
        start_unfinalized(cluster, 3).await?;
        for number in 0..6 {
            cluster.open_stream(&format!("/old/{number}")).await?;
        }
        cluster.kill(3);
        cluster.kill(2);
        upgrade(cluster, 2).await?;
        expect_blocked(cluster, 2, &["node 3 is unreachable", "`headwater remove 3`"]).await?;

        until(|| cluster.parts(1).metadata.view().sessions().count() == 1).await;
        for number in 0..6 {
            let old = format!("/old/{number}");
            cluster.append_with_retry(1, &old, "x").await?;
            ensure!(cluster.read(1, &old).await == "first,x");

            let new = format!("/new/{number}");
            cluster.create(1, &new).await;
            cluster.append(1, &new, "x").await;
            ensure!(cluster.owner(1, &new) == Some(1));
        }
        ensure!(cluster.leader() == Some(1), "only a node that serves runs the maintenance of streams");

        for method in [Method::GET, Method::PUT, Method::POST, Method::DELETE] {
            let response = cluster.request(2, method, "/old/0", "").await;
            ensure!(response.status == 503, "{response:?}");
        }
        let refused = cluster.admin(2, Method::POST, "/admin/quotas", r#"{"prefix":"/","bytes":1}"#).await;
        ensure!(refused.status == 503 && refused.json().to_string().contains("node 3"), "{refused:?}");

        cluster.command(2, &["remove", "3"]).await?;
        cluster.wait_until_ready(2).await;
        ensure!(version(cluster, 1) == 22);
        cluster.move_stream("/old/0", 2).await?;
        cluster.expect_content("/old/0", "first,x").await
    });
}

#[test]
fn a_waiting_leader_evicts_and_archives() {
    scenario(async |cluster| {
        cluster.flags = vec!["--voters=1", "--no-rejoin"];
        start_unfinalized(cluster, 4).await?;
        for number in 0..8 {
            cluster.open_stream(&format!("/{number}")).await?;
        }
        cluster.kill(4);
        cluster.kill(1);
        upgrade(cluster, 1).await?;
        expect_blocked(cluster, 1, &["node 4 is unreachable"]).await?;

        cluster.kill(3);
        until(|| cluster.parts(2).metadata.view().session_of(NodeId(3)).is_none()).await;
        for number in 0..8 {
            cluster.append_with_retry(2, &format!("/{number}"), "x").await?;
        }
        let metadata = &cluster.parts(2).metadata;
        metadata.archive(metadata.view().index()).await?;
        ensure!(cluster.leader() == Some(1) && version(cluster, 1) == 21);

        // The leader drops dead learners in the end.
        sleep_ms(60_000).await;
        cluster.wait_until_ready(1).await;
        cluster.expect_content("/0", "first,x").await
    });
}

#[test]
fn replacing_a_dead_voter_unblocks_the_step_from_version_14() {
    for replacement in [3, 4] {
        scenario(async |cluster| {
            cluster.configure(|config| config.cluster.evict_after = Duration::from_secs(2));
            cluster.hold_at_version(14, 3).await;
            cluster.create_while_held("/s", BINARY).await?;
            NODES.into_iter().for_each(|node| cluster.kill(node));
            cluster.erase(&machine(3));
            for node in [1, 2] {
                upgrade(cluster, node).await?;
            }

            expect_blocked(cluster, 1, &["node 3 is unreachable", "`headwater serve --node-id 3`"]).await?;
            let (_, diagnosis) = cluster.diagnose(1).await?;
            ensure!(
                !diagnosis.contains("headwater remove") && !diagnosis.contains("finalize"),
                "{diagnosis}"
            );
            operator::expect_on(cluster, 1, "remove 3", 1, &["an empty data directory"]).await?;

            cluster.restart(replacement).await?;
            cluster.wait_until_ready(1).await;
            ensure!(version(cluster, 1) == 22);
            cluster.append_with_retry(1, "/s", "x").await
        });
    }
}

#[test]
fn a_cluster_that_never_had_a_policy_needs_no_founder() {
    scenario(async |cluster| {
        cluster.hold_at_version(15, 3).await;
        NODES.into_iter().for_each(|node| cluster.kill(node));
        for node in [2, 3] {
            upgrade(cluster, node).await?;
        }

        expect_blocked(cluster, 2, &["`headwater remove 1`"]).await?;
        until(|| cluster.parts(2).metadata.view().session_of(NodeId(1)).is_none()).await;
        cluster.command(2, &["remove", "1"]).await?;
        for node in [2, 3] {
            cluster.wait_until_ready(node).await;
        }
        Ok(())
    });
}

#[test]
fn a_member_of_a_release_before_0_2_is_named() {
    scenario(async |cluster| {
        for node in NODES {
            cluster.act_as_release(node, 21);
        }
        cluster.start_three(5).await?;
        cluster.open_stream("/s").await?;

        for node in NODES {
            cluster.stop(node).await;
            upgrade(cluster, node).await?;
            if node != 3 {
                expect_blocked(cluster, node, &["node 3 runs a release before 0.2.0"]).await?;
                cluster.append_with_retry(3, "/s", "x").await?;
            }
        }
        for node in NODES {
            cluster.wait_until_ready(node).await;
        }
        cluster.expect_content("/s", "first,xx").await
    });
}

#[test]
fn a_restore_raises_what_it_restored() {
    scenario(async |cluster| {
        start_unfinalized(cluster, 1).await?;
        cluster.open_stream("/s").await?;
        cluster.destroy();
        cluster.restore(1).await?;

        // This process would leave the version as it is.
        cluster.act_as_release(1, 22);
        cluster.restart(1).await?;
        ensure!(version(cluster, 1) == 22);
        cluster.expect_content("/s", "first,").await
    });
}

#[test]
fn a_container_takes_over_from_0_2_and_leaves_an_older_one_serving() {
    for max_version in [22, 21] {
        scenario(async |cluster| {
            // A container would begin at the newest version.
            cluster.act_as_release(1, max_version);
            cluster.start(1).await;
            cluster.stop(1).await;
            cluster.discard(1);

            cluster.is_single = true;
            let mut old = cluster.restart_container(1);
            old.act_as_release(max_version);
            old.ready(cluster).await?;
            cluster.create(1, "/s").await;
            cluster.append(1, "/s", "a").await;

            let mut new = cluster.new_container(2);
            if max_version == 22 {
                new.ready(cluster).await?;
                cluster.append(2, "/s", "b").await;
            } else {
                let refusal = new.wait().await.unwrap_err().to_string();
                ensure!(refusal.contains("older than 0.2.0"), "{refusal}");
                sleep_ms(10_000).await;
                cluster.append(1, "/s", "b").await;

                old.stop().await?;
                new = cluster.deploy(3).await?;
            }

            ensure!(cluster.read(new.host, "/s").await == "ab");
            let status = cluster.api(new.host).get("/admin/upgrade").await?.json()?;
            ensure!(status["cluster_version"] == 22, "{status}");
            Ok(())
        });
    }
}
