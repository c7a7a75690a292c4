//! On a directory with a busy WAL, a large append is written once: into a data object to which the WAL points.

use crate::harness::{BINARY, Cluster, Wal, next, retry, sleep_ms, until, url};
use crate::scenarios::scenario_on;
use crate::scenarios::tenants::erasure::purge;
use anyhow::{Context, Result, ensure};
use headwater_node_store::layout;
use headwater_node_store::testing::{Fault, Gate, Op};
use object_store::ObjectStoreExt;
use serde_json::json;
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::timeout;

const BUSY_WAL: &str = "stream.append.busy_wal";
const LARGE: usize = 512 << 10;
/// Milliseconds until an append is committed.
const COMMIT_MS: u64 = 12_000;

fn large(letter: &str) -> String {
    letter.repeat(LARGE)
}

/// Starts node 1 with the stream `/s`, as if other large appends kept its WAL busy.
async fn start_busy(cluster: &mut Cluster) -> Result<()> {
    cluster.fail_point(1, BUSY_WAL, "error");
    cluster.start(1).await;
    cluster.open_stream("/s").await.map(drop)
}

/// The bytes that node 1 has written to its WAL.
fn wal_bytes(cluster: &Cluster) -> u64 {
    cluster.parts(1).streams.load_full().unwrap().wal().counters().bytes
}

/// The keys of the data objects that can hold a large append.
async fn large_objects(cluster: &Cluster) -> Vec<String> {
    let objects = cluster.stored("data/").await.into_iter();
    objects.filter(|(_, bytes)| bytes.len() >= LARGE).map(|(key, _)| key).collect()
}

/// Starts a large append, and holds its upload until the gate opens.
async fn hold_append(cluster: &Cluster, node: u64, stream: &str) -> (Gate, JoinHandle<Result<u16>>) {
    let gate = Gate::default();
    cluster.faults.add(Op::Put, "data/", Fault::Late(gate.clone()), 1);
    let (client, target) = (cluster.client(), url(node, stream));
    let append = tokio::spawn(async move {
        let response = client.post(target).content_type(BINARY).body(large("h")).send().await?;
        Ok(response.status.as_u16())
    });
    until(|| cluster.faults.failed() > 0).await;
    (gate, append)
}

/// Appends as one producer, and returns the status.
async fn produce(cluster: &Cluster, seq: u64, body: &str, closes: bool) -> Result<u16> {
    let client = cluster.client();
    let request = client.post(url(1, "/s")).content_type(BINARY).body(body.to_owned());
    let request = request.header("producer-id", "p").header("producer-epoch", "0");
    let request =
        request.header("producer-seq", &seq.to_string()).header("stream-closed", &closes.to_string());
    Ok(retry(request).await?.status.as_u16())
}

#[test]
fn only_concurrent_writers_get_objects() {
    scenario_on(Wal::Files, async |cluster| {
        cluster.start(1).await;
        cluster.open_stream("/s").await?;
        cluster.world.shared_disk().set_slow(Duration::from_millis(5));
        let client = &cluster.client();
        let write_three = async || {
            for _ in 0..3 {
                client.append_once(url(1, "/s"), large("a")).await?;
            }
            anyhow::Ok(())
        };

        write_three().await?;
        ensure!(large_objects(cluster).await.is_empty());

        tokio::try_join!(write_three(), write_three())?;
        ensure!(large_objects(cluster).await.len() == 5, "only the first has met no other");

        sleep_ms(1_100).await;
        write_three().await?;
        ensure!(large_objects(cluster).await.len() == 5);
        ensure!(cluster.read(1, "/s").await == format!("first,{}", large("a").repeat(12)));
        Ok(())
    });
}

#[test]
fn a_commit_links_the_objects_between_the_small_appends() {
    scenario_on(Wal::Files, async |cluster| {
        start_busy(cluster).await?;
        let bodies = [large("a"), large("b"), "small,".to_owned(), large("c")];
        for (seq, body) in (0..).zip(&bodies) {
            ensure!(produce(cluster, seq, body, seq == 3).await? == 200);
        }
        let objects = large_objects(cluster).await;
        ensure!(objects.len() == 3 && wal_bytes(cluster) < LARGE as u64 / 10, "{objects:?}");

        sleep_ms(COMMIT_MS).await;
        ensure!(large_objects(cluster).await == objects, "the commit has written them again");
        let stream = cluster.parts(1).metadata.view().stream_by_name("/s").context("the stream")?.clone();
        let linked = stream.runs.iter().filter(|run| run.bytes() == LARGE as u64);
        ensure!(Vec::from_iter(linked.map(|run| layout::data(run.object).to_string())) == objects);
        ensure!(stream.eof);

        cluster.power_cut(1);
        cluster.start(1).await;
        ensure!(cluster.read(1, "/s").await == format!("first,{}", bodies.concat()));
        ensure!(produce(cluster, 3, &bodies[3], true).await? == 204, "the producer is forgotten");
        Ok(())
    });
}

#[test]
fn recovery_copies_the_objects_and_deletes_them() {
    scenario_on(Wal::Files, async |cluster| {
        start_busy(cluster).await?;
        ensure!(produce(cluster, 0, &large("a"), false).await? == 200);
        ensure!(produce(cluster, 1, "small", false).await? == 200);

        cluster.power_cut(1);
        cluster.world.crash_shared_disk();
        cluster.start(1).await;
        ensure!(produce(cluster, 0, &large("a"), false).await? == 204);
        cluster.expect_no_leak().await?;
        ensure!(cluster.read(1, "/s").await == format!("first,{}small", large("a")));
        Ok(())
    });
}

#[test]
fn the_wal_has_the_bytes_on_a_bucket_with_a_wal_store_and_before_version_23() {
    let expect_in_wal = async |cluster: &mut Cluster| {
        start_busy(cluster).await?;
        cluster.client().append_once(url(1, "/s"), large("a")).await?;
        ensure!(wal_bytes(cluster) > LARGE as u64 && large_objects(cluster).await.is_empty());
        Ok(())
    };

    scenario_on(Wal::Objects, expect_in_wal);
    scenario_on(Wal::Files, async |cluster| {
        cluster.add_wal_store("s3://wal", Wal::Files);
        cluster.wal_store = Some("s3://wal");
        expect_in_wal(cluster).await
    });
    scenario_on(Wal::Files, async |cluster| {
        cluster.act_as_release(1, 22);
        expect_in_wal(cluster).await
    });
}

#[test]
fn the_wal_takes_the_bytes_if_the_upload_fails() {
    for fault in [Fault::Full, Fault::Denied, Fault::AnswerLost] {
        scenario_on(Wal::Files, async |cluster| {
            start_busy(cluster).await?;
            cluster.faults.add(Op::Put, "data/", fault.clone(), 1);
            cluster.client().append_once(url(1, "/s"), large("a")).await?;
            ensure!(wal_bytes(cluster) > LARGE as u64, "{fault:?}");

            cluster.expect_no_leak().await?;
            cluster.kill(1);
            cluster.start(1).await;
            ensure!(cluster.read(1, "/s").await == format!("first,{}", large("a")), "{fault:?}");
            Ok(())
        });
    }
}

#[test]
fn an_upload_that_lands_long_after_its_timeout_is_deleted() {
    scenario_on(Wal::Files, async |cluster| {
        start_busy(cluster).await?;
        let (gate, _append) = hold_append(cluster, 1, "/s").await;
        sleep_ms(90_000).await;
        ensure!(cluster.read(1, "/s").await == format!("first,{}", large("h")));

        gate.open();
        sleep_ms(10).await;
        ensure!(cluster.unknown_objects().await.len() == 1);
        cluster.expect_no_leak().await
    });
}

#[test]
fn an_upload_delays_only_its_own_stream() {
    scenario_on(Wal::Files, async |cluster| {
        start_busy(cluster).await?;
        cluster.open_stream("/other").await?;
        let (gate, append) = hold_append(cluster, 1, "/s").await;
        let client = cluster.client();
        let follower = tokio::spawn(async move { client.append_once(url(1, "/s"), "after").await });

        timeout(Duration::from_millis(10), cluster.client().append_once(url(1, "/other"), "x")).await??;
        sleep_ms(1_000).await;
        ensure!(!append.is_finished() && !follower.is_finished());
        ensure!(cluster.read(1, "/s").await == "first,");

        gate.open();
        ensure!(append.await?? == 204);
        follower.await??;
        ensure!(cluster.read(1, "/s").await == format!("first,{}after", large("h")));
        Ok(())
    });
}

#[test]
fn a_fenced_session_acknowledges_no_upload_and_leaves_no_object() {
    scenario_on(Wal::Files, async |cluster| {
        cluster.start_three(2).await?;
        let owner = next(cluster.wait_for_leader().await);
        cluster.open_stream_on(owner, "/s").await?;
        cluster.fail_point(owner, BUSY_WAL, "error");
        let (gate, append) = hold_append(cluster, owner, "/s").await;

        cluster.isolate(owner);
        cluster.append_with_retry(next(owner), "/s", "second").await?;
        gate.open();
        ensure!(append.await?? == 503);

        cluster.rejoin(owner);
        cluster.wait_until_placeable(owner).await?;
        cluster.expect_no_leak().await?;
        cluster.expect_content("/s", "first,second").await
    });
}

#[test]
fn a_lost_object_is_a_gap_and_the_later_ones_are_kept_until_that_is_accepted() {
    scenario_on(Wal::Files, async |cluster| {
        start_busy(cluster).await?;
        cluster.open_stream("/other").await?;
        for (stream, letter) in [("/s", "a"), ("/s", "b"), ("/s", "c"), ("/other", "d")] {
            cluster.client().append_once(url(1, stream), large(letter)).await?;
        }
        let objects = large_objects(cluster).await;

        cluster.kill(1);
        cluster.objects.delete(&objects[1].as_str().into()).await?;
        cluster.start(1).await;
        let stream = |name| cluster.parts(1).metadata.view().stream_by_name(name).unwrap().clone();
        until(|| stream("/s").damaged).await;
        ensure!(stream("/s").end.0 == ("first,".len() + LARGE) as u64);
        ensure!(cluster.read(1, "/other").await == format!("first,{}", large("d")));

        sleep_ms(60_000).await;
        ensure!(large_objects(cluster).await.contains(&objects[2]), "the only copy of an append is deleted");
        cluster.api(1).post("/admin/streams/s/accept-loss", &json!({})).await?.expect(200)?;
        cluster.expect_no_leak().await
    });
}

/// A copy in the order of names has the objects from before the WAL.
#[test]
fn an_older_copy_keeps_all_that_precedes_a_missing_object() {
    scenario_on(Wal::Files, async |cluster| {
        start_busy(cluster).await?;
        cluster.open_stream("/other").await?;
        for letter in ["a", "b", "c"] {
            cluster.client().append_once(url(1, "/s"), large(letter)).await?;
        }
        let objects = large_objects(cluster).await;

        cluster.destroy();
        cluster.objects.delete(&objects[1].as_str().into()).await?;
        let plan = cluster.plan_restore("n1", 1).await?.older_copy();
        let loss = cluster.run_restore_with_loss(plan).await?;
        ensure!(loss.streams == ["/s".into()].into(), "{loss:?}");

        cluster.start(1).await;
        ensure!(cluster.read(1, "/s").await == format!("first,{}", large("a")));
        cluster.expect_content("/other", "first,").await?;
        cluster.expect_no_leak().await
    });
}

#[test]
fn recovery_skips_the_deleted_object_of_a_deleted_stream() {
    scenario_on(Wal::Files, async |cluster| {
        start_busy(cluster).await?;
        cluster.open_stream("/deleted").await?;
        cluster.client().append_once(url(1, "/deleted"), large("a")).await?;
        cluster.client().append_once(url(1, "/s"), large("b")).await?;
        retry(cluster.client().delete(url(1, "/deleted"))).await?.expect(204)?;

        // No commit trims the WAL meanwhile.
        cluster.fail_point(1, "commit.object_put", "pause");
        sleep_ms(45_000).await;
        ensure!(large_objects(cluster).await.len() == 1);

        cluster.kill(1);
        cluster.start(1).await;
        ensure!(cluster.read(1, "/s").await == format!("first,{}", large("b")));
        ensure!(cluster.parts(1).metadata.view().damaged().next().is_none());
        Ok(())
    });
}

#[test]
fn an_erasure_waits_for_an_upload_to_a_deleted_stream() {
    scenario_on(Wal::Files, async |cluster| {
        start_busy(cluster).await?;
        cluster.client().append_once(url(1, "/s"), large("a")).await?;
        let (gate, _append) = hold_append(cluster, 1, "/s").await;
        retry(cluster.client().delete(url(1, "/s"))).await?.expect(204)?;

        let (purged, ()) = tokio::join!(purge(cluster, 1), async {
            sleep_ms(5_000).await;
            gate.open();
        });
        purged?;
        sleep_ms(10).await;
        ensure!(large_objects(cluster).await.is_empty());
        Ok(())
    });
}
