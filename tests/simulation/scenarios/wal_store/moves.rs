//! A successor seals the store that a session recorded, whichever store it uses itself.

use super::{OTHER, WAL, groups, on_both_formats, on_format, restart_with, session_of};
use crate::harness::{BINARY, Cluster, NODES, Wal, sleep_ms, until, url};
use crate::scenarios::operations::diagnosis::{expect_healthy, expect_named};
use anyhow::{Result, ensure};
use headwater_harness::load::Shape;
use headwater_node_metadata::Command;
use headwater_node_store::testing::{Fault, Op};
use serde_json::json;
use std::time::Duration;

/// Starts three nodes, of which only node 3 has the WAL store, and opens `/s` there.
async fn start_mixed(cluster: &mut Cluster) -> Result<()> {
    cluster.wal_store = None;
    cluster.start_three(2).await?;
    restart_with(cluster, 3, Some(WAL)).await?;
    cluster.open_stream_on(3, "/s").await?;
    cluster.append_with_retry(3, "/s", "second,").await
}

#[test]
fn a_cluster_under_load_moves_to_between_and_from_wal_stores() {
    on_format(Wal::Objects, async |cluster, _| {
        cluster.add_wal_store(OTHER, Wal::Files);
        cluster.wal_store = None;
        cluster.start_three(2).await?;
        let load =
            cluster.start_load(Shape { pause: Duration::from_millis(200), ..Shape::default() }).await?;
        for (killed, target) in [(1, Some(WAL)), (2, Some(OTHER)), (3, None)] {
            for node in NODES {
                if node == killed {
                    cluster.kill(node);
                    cluster.wal_store = target;
                    cluster.restart(node).await?;
                } else {
                    restart_with(cluster, node, target).await?;
                }
                load.progress(10).await?;
                ensure!(cluster.api(node).node(node).await?["wal_store"] == json!(target));
            }
            until(|| cluster.parts(3).metadata.view().unrecovered().next().is_none()).await;
            let needed =
                target.map(|url| json!({ "url": url, "nodes": NODES, "recoveries": 0, "retained": 0 }));
            let status = cluster.api(3).cluster().await?;
            ensure!(status["wal_stores"] == json!(Vec::from_iter(needed)), "{status}");
        }
        cluster.verify_load(load).await
    });
}

#[test]
fn a_successor_without_the_flag_fences_a_paused_owner() {
    on_both_formats(async |cluster, store| {
        start_mixed(cluster).await?;
        let session = session_of(cluster, 3)?;
        cluster.pause(3);
        until(|| cluster.parts(1).metadata.view().retired(session).is_some_and(|it| it.recovered)).await;
        cluster.append_with_retry(1, "/s", "third").await?;
        sleep_ms(1_000).await;
        ensure!(groups(&store.objects, session).await?.len() <= 1, "more than the seal is left");
        ensure!(groups(&cluster.objects, session).await?.is_empty(), "the main store was sealed");

        // Only the seal can tell the owner.
        cluster.isolate(3);
        cluster.resume(3);
        let client = cluster.client();
        let response = client.post(url(3, "/s")).content_type(BINARY).body("stale").send().await?;
        ensure!(response.status == 503, "{}", response.describe());
        cluster.rejoin(3);
        cluster.wait_until_placeable(3).await?;
        cluster.expect_content("/s", "first,second,third").await
    });
}

#[test]
fn a_successor_without_credentials_waits_and_is_named() {
    on_format(Wal::Objects, async |cluster, _| {
        start_mixed(cluster).await?;
        let session = session_of(cluster, 3)?;
        for node in [1, 2] {
            cluster.wal_faults_of(node).one_in(1, Op::Get, "", Fault::Denied);
        }
        expect_named(cluster, 1, &["wal_store_unreachable"]).await?;
        cluster.kill(3);
        sleep_ms(35_000).await;
        expect_named(cluster, 1, &["wal_store_unreachable", "recovery_stuck@3"]).await?;
        let problems = cluster.api(1).get("/admin/problems").await?.text();
        ensure!(problems.contains(WAL), "{problems}");
        ensure!(groups(&cluster.objects, session).await?.is_empty(), "the main store was sealed");

        cluster.wal_faults_of(2).clear();
        cluster.append_with_retry(1, "/s", "third").await?;
        cluster.expect_content("/s", "first,second,third").await
    });
}

#[test]
fn a_session_serves_only_once_its_location_is_archived() {
    on_format(Wal::Objects, async |cluster, _| {
        cluster.start_three(2).await?;
        cluster.kill(3);
        cluster.faults.one_in(1, Op::Put, "meta/", Fault::Unavailable);
        cluster.try_start(cluster.config(3)).await?;
        sleep_ms(8_000).await;
        ensure!(cluster.parts(3).metadata.view().wal_store(session_of(cluster, 3)?).is_some());
        ensure!(cluster.api(3).ready().await.is_err());

        // The session that is evicted meanwhile is followed by another.
        let first = session_of(cluster, 3)?;
        cluster.parts(1).metadata.propose(Command::Evict { session: first, silent: false }).await?;
        cluster.faults.clear();
        cluster.wait_until_placeable(3).await?;
        ensure!(session_of(cluster, 3)? != first);
        cluster.open_stream_on(3, "/s").await
    });
}

#[test]
fn a_cluster_leaves_a_dead_wal_store_by_rolling_restart() {
    on_format(Wal::Objects, async |cluster, store| {
        cluster.start_three(2).await?;
        cluster.open_stream_on(1, "/s").await?;
        cluster.append_with_retry(1, "/s", "second,").await?;
        for op in [Op::Put, Op::Get, Op::List, Op::Delete] {
            store.faults.one_in(1, op, "", Fault::Hang);
        }
        let client = cluster.client();
        client.post(url(1, "/s")).content_type(BINARY).body("never durable").send().await?.expect(503)?;
        for node in NODES {
            restart_with(cluster, node, None).await?;
        }
        cluster.append_with_retry(1, "/s", "third").await?;
        cluster.expect_content("/s", "first,second,third").await?;

        sleep_ms(90_000).await;
        until(|| cluster.parts(1).metadata.view().wal_stores().next().is_none()).await;
        expect_healthy(cluster).await
    });
}
