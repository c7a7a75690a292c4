//! `/__ds/started`, as seen by a platform that has only this check.

use super::auto_restore::{deploy_first, with_first};
use crate::harness::{Cluster, Container, Wal, machine, sleep_ms, url};
use crate::scenarios::scenario_on;
use anyhow::{Result, ensure};
use headwater_node_store::testing::{Fault, Faults, Op};
use std::time::Duration;
use tokio::time::Instant;

const WAL_STORE: &str = "s3://wal";
const PATIENCE: Duration = Duration::from_secs(300);

async fn status(cluster: &Cluster, host: u64, probe: &str) -> Option<u16> {
    let response = cluster.client().get(url(host, &format!("/__ds/{probe}"))).send().await;
    response.ok().map(|response| response.status.as_u16())
}

/// Checks that the probe fails until the container exits with an error.
async fn expect_no_start(cluster: &Cluster, mut container: Container) -> Result<()> {
    let start = Instant::now();
    let mut has_failed = false;
    while !container.has_exited() {
        let status = status(cluster, container.host, "started").await;
        ensure!(status != Some(200) && start.elapsed() < PATIENCE, "{status:?} after {:?}", start.elapsed());
        has_failed |= status == Some(503);
        // The checks of a start are close together only at its beginning.
        sleep_ms(if start.elapsed().as_secs() < 5 { 10 } else { 250 }).await;
    }
    ensure!(has_failed && container.wait().await.is_err());
    Ok(())
}

/// Checks that the probe passes until `/__ds/ready` has this status.
async fn expect_started_until(cluster: &Cluster, host: u64, readiness: u16) -> Result<()> {
    let start = Instant::now();
    loop {
        ensure!(status(cluster, host, "started").await == Some(200) && start.elapsed() < PATIENCE);
        if status(cluster, host, "ready").await == Some(readiness) {
            return Ok(());
        }
        sleep_ms(50).await;
    }
}

fn deny_writes(faults: &Faults) {
    faults.add(Op::Put, "", Fault::Denied, u64::MAX);
}

fn with_wal_store(test: impl AsyncFn(&mut Cluster) -> Result<()>) {
    scenario_on(Wal::Objects, async |cluster| {
        cluster.base_store_latency = Duration::from_millis(30);
        cluster.is_single = true;
        cluster.add_wal_store(WAL_STORE, Wal::Objects);
        cluster.wal_store = Some(WAL_STORE);
        test(cluster).await
    });
}

#[test]
fn it_fails_with_a_wrong_key_for_either_store() {
    for is_cut in [false, true] {
        with_wal_store(async |cluster| {
            let _first = deploy_first(cluster).await?;
            deny_writes(cluster.node_faults.entry(2).or_default());
            deny_writes(&cluster.wal_faults_of(3));
            for host in [2, 3] {
                if is_cut {
                    cluster.world.cut(&machine(1), &machine(host));
                }
                let container = cluster.new_container(host);
                sleep_ms(100).await;
                ensure!(status(cluster, host, "health").await == Some(200));
                expect_no_start(cluster, container).await?;
            }
            ensure!(cluster.read(1, "/a").await == "1");
            Ok(())
        });
    }
}

#[test]
fn it_fails_for_a_new_cluster_whose_wal_store_does_not_work() {
    with_wal_store(async |cluster| {
        deny_writes(&cluster.wal_faults_of(1));
        let container = cluster.new_container(1);
        expect_no_start(cluster, container).await
    });
}

#[test]
fn it_fails_for_a_start_that_is_refused() {
    with_wal_store(async |cluster| {
        let _first = deploy_first(cluster).await?;
        let with_other_id = cluster.container(2, 7, true);
        expect_no_start(cluster, with_other_id).await?;

        // A takeover finds out only after it has joined that it cannot recover its predecessor's WAL.
        cluster.wal_store = None;
        cluster.remove_wal_store(WAL_STORE);
        let without_wal_store = cluster.new_container(3);
        expect_no_start(cluster, without_wal_store).await
    });
}

#[test]
fn it_passes_during_a_long_restore() {
    with_first(async |cluster, first| {
        first.kill(cluster);
        let _second = cluster.new_container(2);
        while !cluster.stored("").await.keys().any(|key| key.contains("superseded")) {
            sleep_ms(10).await;
        }
        cluster.store_links[&2].send_modify(|link| link.delay = Duration::from_millis(700));
        ensure!(status(cluster, 2, "ready").await == Some(503));
        expect_started_until(cluster, 2, 200).await
    });
}

#[test]
fn it_keeps_passing_while_a_container_stands_by_and_returns() {
    with_wal_store(async |cluster| {
        let _first = deploy_first(cluster).await?;
        let mut second = cluster.new_container(2);
        expect_started_until(cluster, 1, 503).await?;
        second.ready(cluster).await?;
        second.kill(cluster);
        expect_started_until(cluster, 1, 200).await?;
        cluster.set_store_cut(1, true);
        expect_started_until(cluster, 1, 503).await
    });
}
