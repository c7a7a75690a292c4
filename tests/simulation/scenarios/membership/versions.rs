//! Raising the cluster version under load and while the store fails.

use crate::harness::{Cluster, NODES, next, run, until};
use crate::scenarios::scenario;
use anyhow::{Result, ensure};
use headwater_harness::load::{Load, Shape};
use headwater_node_metadata::NodeId;
use headwater_node_metadata::version::{LATEST, V22};
use headwater_node_store::testing::{Fault, Op};
use http::{Method, StatusCode};
use std::time::Duration;

const OLD_BUILD: &str = "raft.build.v22";

async fn start_at_version_22(cluster: &mut Cluster) -> Result<Load> {
    cluster.start_three_with(5, |config| config.cluster.snapshot_every = 20).await?;
    ensure!(cluster.parts(1).metadata.view().version() == V22);
    cluster.set_peer_latency(5);
    let shape = Shape { streams: 3, pause: Duration::from_millis(200), ..Shape::default() };
    let load = cluster.start_load(shape).await?;
    load.progress(10).await?;
    Ok(load)
}

async fn finalize_and_verify(cluster: &Cluster, load: Load) -> Result<()> {
    ensure!(cluster.parts(2).metadata.finalize_upgrade().await? == LATEST);
    cluster.open_stream("/after").await?;
    load.progress(10).await?;
    cluster.verify_load(load).await
}

#[test]
fn rolling_upgrade_with_a_rollback_loses_nothing() {
    scenario(async |cluster| {
        for node in NODES {
            cluster.fail_point(node, OLD_BUILD, "error");
        }
        let load = start_at_version_22(cluster).await?;
        for (node, old) in [(1, false), (2, false), (2, true), (3, false)] {
            cluster.power_cut(node);
            if old {
                cluster.fail_point(node, OLD_BUILD, "error");
            }
            cluster.restart(node).await?;
            load.progress(10).await?;
        }
        let error = cluster.parts(1).metadata.finalize_upgrade().await.unwrap_err();
        ensure!(error.to_string().contains("node 2 supports only"), "{error}");
        cluster.kill(2);
        cluster.restart(2).await?;
        finalize_and_verify(cluster, load).await
    });
}

#[test]
fn leader_crash_at_each_step_of_finalizing_loses_nothing() {
    for point in ["raft.upgrade.checked", "raft.upgrade.committed", "raft.upgrade.stamped"] {
        scenario(async |cluster| {
            cluster.fail_point(1, "raft.bootstrap.v21", "error");
            let load = start_at_version_22(cluster).await?;
            let leader = cluster.wait_for_leader().await;
            cluster.fail_point(leader, point, "exit");
            // Whether this succeeds depends on how far the entry got.
            let _ = cluster.parts(next(leader)).metadata.finalize_upgrade().await;
            cluster.wait_for_crash(leader).await;
            cluster.restart(leader).await?;
            let version = cluster.parts(leader).metadata.view().version();
            ensure!(
                version == if point.ends_with("checked") { V22 } else { LATEST },
                "{version} after {point}"
            );
            finalize_and_verify(cluster, load).await
        });
    }
}

#[test]
fn named_addresses_are_published_by_each_session() {
    scenario(async |cluster| {
        let address = |cluster: &Cluster| {
            cluster.parts(1).metadata.view().addresses(NodeId(2)).map(|all| all["internal"].clone())
        };
        cluster.flags = vec!["--advertise-named", "internal=http://old"];
        cluster.start_three(5).await?;
        until(|| address(cluster).as_deref() == Some("http://old")).await;
        cluster.flags = vec!["--advertise-named", "internal=http://new"];
        cluster.kill(2);
        cluster.restart(2).await?;
        until(|| address(cluster).as_deref() == Some("http://new")).await;
        Ok(())
    });
}

#[test]
fn member_that_missed_the_upgrade_catches_up() {
    scenario(async |cluster| {
        cluster.fail_point(1, "raft.bootstrap.v21", "error");
        let load = start_at_version_22(cluster).await?;
        let leader = cluster.wait_for_leader().await;
        let (lagging, point) = (next(leader), "raft.upgrade.checked");
        let earlier_hits = cluster.hits(leader, point);
        cluster.fail_point(leader, point, "pause");
        let (finalized, ()) = tokio::join!(cluster.parts(next(lagging)).metadata.finalize_upgrade(), async {
            until(|| cluster.hits(leader, point) > earlier_hits).await;
            cluster.isolate(lagging);
            cluster.fail_point(leader, point, "off");
        });
        ensure!(finalized? == LATEST && cluster.parts(lagging).metadata.view().version() == V22);
        // The next leader needs the vote of the lagging member.
        cluster.power_cut(leader);
        cluster.rejoin(lagging);
        until(|| cluster.parts(lagging).metadata.view().version() == LATEST).await;
        cluster.restart(leader).await?;
        finalize_and_verify(cluster, load).await
    });
}

#[test]
fn finalize_succeeds_only_once_the_switch_is_archived() {
    run(async {
        let mut cluster = Cluster::new(61);
        cluster.fail_point(1, "raft.bootstrap.v21", "error");
        cluster.bootstrap(1).await;
        let view = || cluster.parts(1).metadata.view();
        let finalize = || cluster.admin(1, Method::POST, "/admin/upgrade/finalize", "");
        assert_eq!(view().version(), V22);

        cluster.faults.one_in(1, Op::Put, "meta/", Fault::Unavailable);
        let response = finalize().await;
        assert_eq!(response.status, StatusCode::SERVICE_UNAVAILABLE, "{response:?}");
        assert!(response.json()["detail"].as_str().unwrap().contains("finalize` again"), "{response:?}");
        assert_eq!(view().version(), LATEST);

        let index = view().index();
        let (response, ()) = tokio::join!(finalize(), async {
            // Longer than a single wait for the archive.
            tokio::time::sleep(Duration::from_secs(12)).await;
            cluster.faults.clear();
        });
        assert_eq!(response.status, StatusCode::OK, "{response:?}");
        assert!(response.json()["archived_index"].as_u64() >= Some(index), "{response:?}");
    });
}
