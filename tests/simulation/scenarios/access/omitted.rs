//! A node without `--auth` stays out of a cluster that requires tokens.

use crate::harness::{Cluster, Wal, machine, sleep_ms, until};
use crate::scenarios::{scenario, scenario_on};
use anyhow::{Context, Result, ensure};
use headwater_node_metadata::NodeId;
use std::fmt::Display;

fn set_auth(cluster: &mut Cluster, mode: Option<&'static str>) {
    cluster.omits_auth = true;
    cluster.flags = mode.map_or(Vec::new(), |mode| vec!["--auth", mode]);
}

fn expect_refusal<T>(result: Result<T, impl Display>) -> Result<()> {
    let error = result.err().context("the node was not refused")?.to_string();
    ensure!(error.contains("--auth required") && error.contains("--auth none"), "{error}");
    Ok(())
}

async fn expect_no_start(cluster: &mut Cluster, node: u64) -> Result<()> {
    set_auth(cluster, None);
    expect_refusal(cluster.try_start(cluster.config(node)).await)?;
    cluster.discard(node);
    Ok(())
}

#[test]
fn a_new_node_becomes_a_member_only_with_an_explicit_choice() {
    scenario(async |cluster| {
        set_auth(cluster, Some("required"));
        cluster.bootstrap(1).await;

        for (node, mode) in [(2, "required"), (3, "none")] {
            expect_no_start(cluster, node).await?;
            sleep_ms(3_000).await;
            let status = cluster.parts(1).metadata.status();
            ensure!(status.voters.iter().chain(&status.learners).all(|member| member.node != NodeId(node)));

            set_auth(cluster, Some(mode));
            cluster.start(node).await;
        }
        Ok(())
    });
}

#[test]
fn a_rolling_restart_secures_a_local_cluster() {
    scenario(async |cluster| {
        set_auth(cluster, None);
        cluster.bootstrap(3).await;

        cluster.stop(1).await;
        set_auth(cluster, Some("required"));
        cluster.start(1).await;

        // A node that has not been restarted yet registers again after an eviction.
        let session = |cluster: &Cluster| cluster.parts(1).metadata.view().session_of(NodeId(3));
        cluster.pause(3);
        until(|| session(cluster).is_none()).await;
        cluster.resume(3);
        until(|| session(cluster).is_some()).await;

        for node in [2, 3] {
            cluster.kill(node);
            expect_no_start(cluster, node).await?;
            set_auth(cluster, Some("required"));
            cluster.start(node).await;
        }

        for node in 1..=3 {
            cluster.call(node, "", "PUT", "/a", "").await?.expect(401)?;
        }
        Ok(())
    });
}

#[test]
fn a_node_that_starts_before_the_secured_ones_never_serves() {
    scenario(async |cluster| {
        set_auth(cluster, Some("required"));
        cluster.bootstrap(3).await;
        let session = cluster.parts(1).metadata.view().session_of(NodeId(3));
        for node in 1..=3 {
            cluster.kill(node);
        }

        set_auth(cluster, None);
        cluster.try_start(cluster.config(3)).await?;
        sleep_ms(5_000).await;
        set_auth(cluster, Some("required"));
        for node in [1, 2] {
            cluster.try_start(cluster.config(node)).await?;
        }

        expect_refusal(cluster.wait_for_exit(3).await)?;
        cluster.wait_until_serving(1).await;
        let latest = cluster.parts(1).metadata.view().session_of(NodeId(3));
        ensure!(latest.is_none() || latest == session, "{latest:?}");
        Ok(())
    });
}

#[test]
fn a_restored_cluster_may_be_local() {
    scenario(async |cluster| {
        set_auth(cluster, Some("required"));
        cluster.bootstrap(3).await;
        cluster.token("/", &["read"]).await?;
        cluster.destroy();

        set_auth(cluster, None);
        cluster.restore(1).await?;
        cluster.bootstrap(3).await;
        Ok(())
    });
}

#[test]
fn a_successor_without_auth_does_not_take_over() {
    scenario_on(Wal::Objects, async |cluster| {
        cluster.is_single = true;
        set_auth(cluster, Some("required"));
        let first = cluster.deploy(1).await?;

        cluster.is_single = false;
        set_auth(cluster, None);
        expect_refusal(cluster.new_container(2).wait().await)?;
        cluster.erase(&machine(2));

        sleep_ms(15_000).await;
        ensure!(first.responds(cluster, "/ready").await, "the predecessor no longer serves");
        cluster.call(1, "", "PUT", "/a", "").await?.expect(401).map(drop)
    });
}
