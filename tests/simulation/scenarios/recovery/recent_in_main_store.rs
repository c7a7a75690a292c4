//! From cluster version 20, a WAL in the main store holds recent segments too.

use crate::harness::{BINARY, Cluster, NODES, Wal, sleep_ms, url};
use crate::scenarios::scenario_on;
use anyhow::{Context, Result, ensure};
use futures_util::future::try_join_all;
use headwater_node_store::testing::Op;
use object_store::ObjectStoreExt;
use object_store::path::Path;
use std::time::Duration;

/// Starts one node on a bucket, with the archived stream `/busy`.
async fn start_on_bucket(cluster: &mut Cluster) -> Result<()> {
    cluster.base_store_latency = Duration::from_millis(30);
    cluster.start(1).await;
    cluster.open_stream("/busy").await?;
    sleep_ms(1_500).await;
    Ok(())
}

/// Creates a stream while the WAL writes an append.
async fn create_beside_append(cluster: &Cluster, name: &str) -> Result<()> {
    let client = cluster.client();
    let create = async {
        sleep_ms(5).await;
        client.create(url(1, name)).await
    };
    tokio::try_join!(client.append_once(url(1, "/busy"), "x"), create).map(drop)
}

#[test]
fn on_a_directory_changes_need_only_the_wal_to_survive_a_restore() {
    scenario_on(Wal::Files, async |cluster| {
        cluster.start_three(5).await?;
        sleep_ms(1_500).await;
        cluster.block_archive();
        for node in NODES {
            let name = format!("/{node}");
            cluster.client().create(url(node, &name)).await?;
            cluster.client().append(url(node, &name), "x").await?;
        }
        cluster.client().delete(url(1, "/3")).follow().await?.expect(204)?;
        cluster.rebuild_from_blocked_archive().await?;
        cluster.expect_content("/1", "x").await?;
        cluster.expect_content("/2", "x").await?;
        cluster.client().get(url(1, "/3")).follow().await?.expect(404).map(drop)
    });
}

#[test]
fn a_stop_archives_what_only_the_wal_has() {
    scenario_on(Wal::Files, async |cluster| {
        cluster.start(1).await;
        sleep_ms(1_500).await;
        cluster.client().create(url(1, "/needle")).await?;
        cluster.stop(1).await;
        ensure!(key_with(cluster, "meta/", "/needle").await.is_some());
        Ok(())
    });
}

#[test]
fn the_creates_of_a_busy_node_add_few_requests_to_a_bucket() {
    scenario_on(Wal::Objects, async |cluster| {
        start_on_bucket(cluster).await?;
        let client = &cluster.client();
        let before = cluster.faults.asked(Op::Put);
        let chat = async |number: u64| {
            sleep_ms(40 * number).await;
            let name = format!("/chat/{number}");
            client.create(url(1, &name)).await?;
            for _ in 0..5 {
                client.append_once(url(1, &name), "token").await?;
            }
            anyhow::Ok(())
        };
        try_join_all((0..100).map(chat)).await?;
        let puts = cluster.faults.asked(Op::Put) - before;
        ensure!(puts <= 110, "{puts} PUTs for four seconds of chats");
        Ok(())
    });
}

/// The first object below `prefix` that contains `text`.
async fn key_with(cluster: &Cluster, prefix: &str, text: &str) -> Option<String> {
    for (key, bytes) in cluster.stored(prefix).await {
        if bytes.windows(text.len()).any(|window| window == text.as_bytes()) {
            return Some(key);
        }
    }
    None
}

#[test]
fn a_restore_needs_no_consent_after_a_lost_segment_and_reuses_no_offset() {
    scenario_on(Wal::Objects, async |cluster| {
        start_on_bucket(cluster).await?;
        let client = cluster.client();
        cluster.block_archive();
        create_beside_append(cluster, "/lost").await?;
        let appended = client.append_once(url(1, "/lost"), "old").await?;
        create_beside_append(cluster, "/later").await?;
        cluster.destroy();
        let key = key_with(cluster, "wal/", "/lost").await.context("no segment")?;
        cluster.objects.delete(&Path::from(key)).await?;

        cluster.rebuild_from_blocked_archive().await?;
        cluster.expect_content("/busy", "first,xx").await?;
        client.put(url(1, "/lost")).content_type(BINARY).send().await?.expect(201)?;
        client.append(url(1, "/lost"), "new").await?;
        let offset = appended.next_offset().context("no offset")?;
        let read = client.get(url(1, &format!("/lost?offset={offset}"))).follow().await?;
        ensure!(read.status.is_client_error(), "{}", read.describe());
        Ok(())
    });
}

#[test]
fn a_copy_whose_wal_is_ahead_of_its_archive_is_restored_as_an_older_one() {
    scenario_on(Wal::Objects, async |cluster| {
        start_on_bucket(cluster).await?;
        let early = cluster.stored("meta/").await;
        cluster.client().create(url(1, "/between")).await?;
        create_beside_append(cluster, "/ahead").await?;
        cluster.destroy();
        for key in cluster.stored("meta/").await.into_keys() {
            if !early.contains_key(&key) {
                cluster.objects.delete(&Path::from(key)).await?;
            }
        }

        let refusal = cluster.restore(1).await.err().context("the gap went unnoticed")?.to_string();
        ensure!(refusal.contains("--older-copy"), "{refusal}");
        let plan = cluster.plan_restore("n1", 1).await?.older_copy();
        cluster.run_restore(plan).await?;
        cluster.restart(1).await?;
        cluster.expect_content("/busy", "first,x").await
    });
}
