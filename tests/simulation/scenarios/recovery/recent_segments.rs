//! With a separate WAL store, responses wait for it instead of the archive, and a restore reads both.

use crate::harness::{BINARY, Cluster, NODES, Wal, sleep_ms, url};
use crate::scenarios::scenario_on;
use anyhow::{Context, Result, ensure};
use headwater_node_restore::Loss;
use headwater_node_store::testing::{Fault, Faults, Op};
use std::time::Duration;
use tokio::time::Instant;

const WAL_STORE: &str = "s3://wal";

/// Runs a scenario on three nodes with a WAL store. The second argument has the faults of that store.
fn scenario(test: impl AsyncFn(&mut Cluster, &Faults) -> Result<()>) {
    scenario_on(Wal::Objects, async |cluster| {
        let faults = cluster.add_wal_store(WAL_STORE, Wal::Objects).faults.clone();
        cluster.wal_store = Some(WAL_STORE);
        cluster.flags = vec!["--wal-interval", "0s"];
        cluster.base_store_latency = Duration::from_millis(30);
        cluster.start_three(5).await?;
        sleep_ms(1_500).await;
        test(cluster, &faults).await
    });
}

impl Cluster {
    fn lose_wal_store(&mut self) {
        self.destroy();
        self.faults.clear();
        self.remove_wal_store(WAL_STORE);
        self.wal_store = None;
    }

    async fn rebuild_with_loss(&mut self) -> Result<Loss> {
        let plan = self.plan_restore("n1", 1).await?.allow_missing_wals();
        let loss = self.run_restore_with_loss(plan).await?;
        self.restart(1).await.map(|()| loss)
    }
}

#[test]
fn a_create_costs_one_write_to_the_wal_store_and_survives_a_restore() {
    scenario(async |cluster, wal_faults| {
        cluster.block_archive();
        for node in NODES {
            let (name, writes, started) = (format!("/{node}"), wal_faults.asked(Op::Put), Instant::now());
            cluster.client().create(url(node, &name)).await?;
            ensure!(wal_faults.asked(Op::Put) == writes + 1, "the create through node {node}");
            cluster.client().append(url(node, &name), "x").await?;
            let elapsed = started.elapsed();
            ensure!(elapsed < cluster.base_store_latency, "took {elapsed:?} through node {node}");
        }
        cluster.client().delete(url(1, "/3")).follow().await?.expect(204)?;
        cluster.rebuild_from_blocked_archive().await?;
        cluster.expect_content("/1", "x").await?;
        cluster.expect_content("/2", "x").await?;
        cluster.client().get(url(1, "/3")).follow().await?.expect(404).map(drop)
    });
}

#[test]
fn changes_stop_when_the_archive_lags_by_three_seconds() {
    scenario(async |cluster, _| {
        let client = cluster.client();
        cluster.open_stream("/open").await?;
        sleep_ms(1_500).await;
        cluster.block_archive();
        client.create(url(1, "/early")).await?;
        sleep_ms(3_100).await;
        client.append(url(1, "/open"), "second").await?;
        client.post(url(1, "/early")).content_type(BINARY).body("x").follow().await?.expect(503)?;
        client.put(url(2, "/late")).content_type(BINARY).follow().await?.expect(503)?;
        cluster.faults.clear();
        cluster.append_with_retry(1, "/early", "x").await
    });
}

#[test]
fn creates_wait_for_the_archive_while_the_wal_store_fails() {
    scenario(async |cluster, wal_faults| {
        wal_faults.one_in(1, Op::Put, "", Fault::Unavailable);
        cluster.client().put(url(2, "/a")).content_type(BINARY).follow().await?.expect(201)?;
        cluster.lose_wal_store();
        cluster.rebuild_with_loss().await?;
        cluster.expect_content("/a", "").await
    });
}

#[test]
fn a_restore_without_the_wal_store_needs_consent_and_names_the_open_streams() {
    scenario(async |cluster, _| {
        let client = cluster.client();
        client.create(url(1, "/unused")).await?;
        client.create(url(1, "/open")).await?;
        let lost = client.append(url(1, "/open"), "lost").await?;
        sleep_ms(1_500).await;
        cluster.lose_wal_store();
        let refusal = cluster.failed_restore().await?;
        for expected in [WAL_STORE, "--wal-store", "--allow-missing-wals"] {
            ensure!(refusal.contains(expected), "{refusal}");
        }

        let loss = cluster.rebuild_with_loss().await?;
        ensure!(loss.streams.iter().map(|name| &**name).eq(["/open"]), "{loss:?}");
        client.append(url(1, "/open"), "something else").await?;
        let offset = lost.next_offset().context("no offset")?;
        client.get(url(1, &format!("/open?offset={offset}"))).follow().await?.expect(410)?;
        cluster.expect_content("/open", "something else").await
    });
}

#[test]
fn nodes_that_were_stopped_lose_nothing_with_their_wal_store() {
    scenario(async |cluster, _| {
        cluster.open_stream("/a").await?;
        for node in NODES {
            cluster.signal_stop(node);
        }
        for node in NODES {
            cluster.wait_for_exit(node).await?;
            cluster.erase(&format!("n{node}"));
        }
        cluster.lose_wal_store();
        let loss = cluster.rebuild_with_loss().await?;
        ensure!(loss.streams.is_empty(), "{loss:?}");
        cluster.expect_content("/a", "first,").await
    });
}

#[test]
fn restoring_an_older_copy_leaves_the_wal_store_alone() {
    scenario(async |cluster, wal_faults| {
        cluster.open_stream("/a").await?;
        sleep_ms(1_500).await;
        let copy = cluster.copy_store();
        cluster.destroy();
        cluster.set_store(1, Some(&copy));
        cluster.wal_store = None;
        sleep_ms(100).await;
        let changes = || wal_faults.asked(Op::Put) + wal_faults.asked(Op::Delete);
        let before = changes();

        let plan = cluster.plan_restore("n1", 1).await?.older_copy();
        let loss = cluster.run_restore_with_loss(plan).await?;
        cluster.restart(1).await?;
        cluster.client().append(url(1, "/a"), "later").await?;
        sleep_ms(20_000).await;
        ensure!(loss.streams.contains("/a") && changes() == before, "{loss:?}");
        Ok(())
    });
}
