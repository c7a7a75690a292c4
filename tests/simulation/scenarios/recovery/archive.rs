//! Nothing that a client observes, and no deletion, runs ahead of the metadata archive.

use crate::harness::{BINARY, Cluster, NODES, Wal, admin_url, next, retry, seconds, sleep_ms, until, url};
use crate::scenarios::{scenario, scenario_on};
use anyhow::{Context, Result, ensure};
use futures_util::future::try_join_all;
use headwater_harness::eventually;
use headwater_harness::http::Request;
use headwater_node_store::testing::{Fault, Op};
use std::time::Duration;
use tokio::time::{Instant, timeout};

impl Cluster {
    pub fn block_archive(&self) {
        self.faults.one_in(1, Op::Put, "meta/", Fault::Unavailable);
    }

    /// Keeps the running nodes from making any change restorable, in the archive or in a WAL.
    pub fn block_archive_and_segments(&self) {
        self.block_archive();
        self.block_segments();
    }

    /// Keeps the running nodes from logging recent segments.
    pub fn block_segments(&self) {
        for node in self.running() {
            self.fail_point(node, "archive.recent.before_log", "pause");
        }
    }

    /// Restores the cluster from what was archived before [`Cluster::block_archive`].
    pub async fn rebuild_from_blocked_archive(&mut self) -> Result<()> {
        self.destroy();
        self.faults.clear();
        self.rebuild().await
    }
}

/// Sends requests concurrently. Each must get a 503, or the given status that was true before the change.
async fn expect_withheld<'a>(
    requests: impl IntoIterator<Item = Request<'a>>,
    old: Option<u16>,
) -> Result<()> {
    for response in try_join_all(requests.into_iter().map(Request::follow)).await? {
        let status = response.status.as_u16();
        ensure!(status == 503 || Some(status) == old, "ahead of the archive: {}", response.describe());
    }
    Ok(())
}

#[test]
fn a_create_is_not_observable_before_it_is_archived() {
    scenario(async |cluster| {
        cluster.start_three(5).await?;
        cluster.open_stream("/source").await?;
        let client = cluster.client();
        let creates = |node| {
            [
                client.put(url(node, "/empty")).content_type(BINARY),
                client.put(url(node, "/body")).content_type(BINARY).body("body"),
                client.put(url(node, "/fork")).header("stream-forked-from", "/source"),
            ]
        };
        cluster.block_archive_and_segments();
        expect_withheld(creates(2), None).await?;
        ensure!(cluster.parts(1).metadata.view().stream_by_name("/empty").is_some(), "not committed");

        let conflicts = NODES.map(|node| client.put(url(node, "/empty")).content_type("text/plain"));
        let urls =
            NODES.into_iter().flat_map(|node| ["/empty", "/body", "/fork"].map(|path| url(node, path)));
        tokio::try_join!(
            expect_withheld(NODES.into_iter().flat_map(creates).chain(conflicts), None),
            expect_withheld(urls.flat_map(|url| [client.head(&url), client.get(url)]), Some(404)),
        )?;

        cluster.faults.clear();
        for create in creates(3) {
            ensure!(retry(create).await?.status.is_success());
        }
        cluster.rebuild().await?;
        cluster.expect_content("/body", "body").await?;
        cluster.expect_content("/fork", "first,").await
    });
}

#[test]
fn a_delete_is_not_observable_before_it_is_archived() {
    scenario(async |cluster| {
        cluster.start_three(5).await?;
        let (client, streams) = (cluster.client(), ["/open", "/unplaced"]);
        cluster.open_stream("/open").await?;
        client.create(url(1, "/unplaced")).await?;
        cluster.block_archive_and_segments();
        tokio::try_join!(
            expect_withheld([client.get(url(1, "/open?offset=now&live=long-poll"))], Some(204)),
            async {
                sleep_ms(100).await;
                expect_withheld(streams.map(|stream| client.delete(url(2, stream))), None).await
            },
        )?;
        ensure!(cluster.parts(1).metadata.view().stream_by_name("/open").is_none(), "not committed");

        let urls = || NODES.into_iter().flat_map(|node| streams.map(|stream| url(node, stream)));
        let writes = |url: String| [client.delete(&url), client.post(url).content_type(BINARY).body("x")];
        tokio::try_join!(
            expect_withheld(urls().flat_map(writes), None),
            expect_withheld(urls().flat_map(|url| [client.head(&url), client.get(url)]), Some(200)),
        )?;
        cluster.rebuild_from_blocked_archive().await?;
        cluster.expect_content("/open", "first,").await
    });
}

#[test]
fn an_append_to_a_released_stream_waits_until_the_open_is_archived() {
    scenario(async |cluster| {
        cluster.start_three(5).await?;
        let client = cluster.client();
        let append = |node| {
            let request = client.post(url(node, "/a")).content_type(BINARY).body("x");
            request.header("producer-id", "p").header("producer-epoch", "0").header("producer-seq", "0")
        };
        let owner = cluster.parts(cluster.open_stream("/a").await?);
        let id = owner.metadata.view().stream_by_name("/a").context("no stream")?.id;
        owner.streams.load_full().context("not serving")?.release(id).await?;
        cluster.block_archive();
        expect_withheld([append(1)], None).await?;
        expect_withheld(NODES.map(append), None).await.context("retries")?;
        let read = client.get(url(2, "/a")).follow().await?;
        ensure!(read.status == 503 || (read.status == 200 && read.text() == "first,"), "{}", read.describe());

        cluster.faults.clear();
        ensure!(retry(append(3)).await?.status.is_success());
        cluster.rebuild().await?;
        cluster.expect_content("/a", "first,x").await
    });
}

#[test]
fn trims_labels_and_subscriptions_are_not_observable_before_they_are_archived() {
    scenario(async |cluster| {
        cluster.start_three(5).await?;
        let client = cluster.client();
        let start = client.create(url(1, "/a")).await?.next_offset().context("no offset")?.to_owned();
        client.append(url(1, "/a"), "kept").await?;
        cluster.move_to_next_node("/a").await?;
        cluster.expect_content("/a", "kept").await?;
        let changes = |node| {
            let admin = |path| client.post(format!("{}/admin/{path}", admin_url(node)));
            [
                admin("streams/a/trim").body(r#"{"keep":0}"#),
                admin("nodes/1").body(r#"{"labels":{"rack":"1"}}"#),
                client
                    .put(url(node, "/__ds/subscriptions/s"))
                    .body(r#"{"type":"pull-wake","pattern":"jobs/*","wake_stream":"a"}"#),
            ]
        };
        cluster.block_archive_and_segments();
        expect_withheld(changes(2), None).await?;
        expect_withheld(changes(3), None).await.context("retries")?;
        expect_withheld([client.get(url(1, "/__ds/subscriptions/s"))], Some(404)).await?;
        let reads = ["-1", &start].map(|offset| client.get(url(1, &format!("/a?offset={offset}"))).follow());
        for read in try_join_all(reads).await? {
            ensure!(read.status == 503 || read.text() == "kept", "{}", read.describe());
        }
        cluster.rebuild_from_blocked_archive().await?;
        cluster.expect_content("/a", "kept").await
    });
}

#[test]
fn a_webhook_waits_until_its_wake_is_archived() {
    scenario(async |cluster| {
        cluster.start_three_with(5, |config| config.client.allow_loopback_webhooks = true).await?;
        let calls = cluster.receive_webhooks().await;
        cluster.open_stream("/jobs/1").await?;
        cluster.subscribe_worker().await?;
        cluster.block_archive_and_segments();
        cluster.client().append_once(url(1, "/jobs/1"), "work").await?;
        sleep_ms(12_000).await;
        ensure!(calls.borrow().is_empty(), "ahead of the archive: {:?}", *calls.borrow());
        cluster.faults.clear();
        until(|| !calls.borrow().is_empty()).await;
        Ok(())
    });
}

#[test]
fn no_object_is_deleted_before_the_decision_is_archived() {
    scenario_on(Wal::Objects, async |cluster| {
        cluster.start_three(2).await?;
        let client = cluster.client();
        // Three causes of deletion: a deleted stream, a committed WAL and a recovered session.
        client.put(url(1, "/deleted")).content_type(BINARY).body(vec![b'x'; 100_000]).create().await?;
        let mut garbage = cluster.stored("data/").await;
        ensure!(garbage.len() == 1);
        for (node, stream) in [(2, "/committed"), (3, "/recovered")] {
            cluster.open_stream_on(node, stream).await?;
            client.append(url(node, stream), "logged").await?;
            let (key, bytes) = cluster.stored(&format!("wal/{node}/")).await.pop_last().context("no WAL")?;
            garbage.insert(key, bytes);
        }
        cluster.block_archive();
        cluster.kill(3);
        expect_withheld([client.delete(url(1, "/deleted"))], None).await?;
        sleep_ms(60_000).await;
        let stored = cluster.stored("").await;
        for key in garbage.keys() {
            ensure!(stored.contains_key(key), "{key} was deleted ahead of the archive");
        }

        cluster.faults.clear();
        eventually("garbage collection", || async {
            sleep_ms(1_000).await;
            let mut left = cluster.stored("").await;
            left.retain(|key, _| garbage.contains_key(key));
            ensure!(left.is_empty(), "{:?}", left.keys());
            Ok(())
        })
        .await?;
        cluster.rebuild().await?;
        cluster.expect_content("/committed", "first,logged").await?;
        cluster.expect_content("/recovered", "first,logged").await
    });
}

#[test]
fn open_streams_need_neither_the_archive_nor_a_quorum() {
    scenario(async |cluster| {
        // On an object WAL, the default interval alone would exceed the latency limit below.
        cluster.flags = vec!["--wal-interval=0s"];
        cluster.start_three_with(5, |config| config.client.sse_life = Duration::from_secs(600)).await?;
        cluster.open_stream_on(1, "/a").await?;
        let (client, mut expected) = (cluster.client(), "first,".to_owned());
        let mut events = cluster.tail_events(1, "/a?offset=-1&live=sse").await?;
        cluster.block_archive_and_segments();
        // An unrelated change is waiting for the archive.
        expect_withheld([client.put(url(1, "/other"))], None).await?;
        for second in 0..45 {
            if second == 35 {
                cluster.kill(2);
                cluster.kill(3);
            }
            let record = format!("{second},");
            let poll = client.get(url(1, "/a?offset=now&live=long-poll")).send();
            let (polled, (appended, latency)) = tokio::try_join!(poll, async {
                sleep_ms(1_000).await;
                let start = Instant::now();
                Ok((client.append_once(url(1, "/a"), record.clone()).await?, start.elapsed()))
            })?;
            ensure!(latency < Duration::from_millis(50), "append {second} took {latency:?}");
            ensure!(polled.text() == record, "{}", polled.describe());
            events.until(|control| control["streamNextOffset"].as_str() == appended.next_offset()).await?;
            expected.push_str(&record);
        }
        cluster.expect_content("/a", &expected).await?;
        cluster.rebuild_from_blocked_archive().await?;
        cluster.expect_content("/a", &expected).await
    });
}

#[test]
fn an_idle_cluster_archives_nothing() {
    scenario(async |cluster| {
        cluster.start_three(5).await?;
        cluster.open_stream("/a").await?;
        // The append is committed in the background.
        sleep_ms(45_000).await;
        let before = cluster.stored("meta/").await;
        ensure!(!before.is_empty());
        for node in NODES {
            tokio::time::sleep(seconds(10)).await;
            cluster.expect_content("/a", "first,").await?;
            cluster.client().head(url(node, "/absent")).follow().await?.expect(404)?;
            cluster.api(node).cluster().await?;
        }
        let after = cluster.stored("meta/").await;
        ensure!(after == before, "{:?}, then {:?}", before.keys(), after.keys());
        Ok(())
    });
}

#[test]
fn concurrent_creates_share_archive_writes() {
    scenario(async |cluster| {
        cluster.max_store_latency_ms = 50;
        cluster.start_three(5).await?;
        let (client, before) = (&cluster.client(), cluster.faults.asked(Op::Put));
        let create = |number| async move {
            sleep_ms(number).await;
            client.create(url(next(number), &format!("/{number}"))).await
        };
        try_join_all((0..128).map(create)).await?;
        let writes = cluster.faults.asked(Op::Put) - before;
        ensure!((1..=16).contains(&writes), "128 creates took {writes} writes");
        Ok(())
    });
}

#[test]
fn the_archive_is_pruned() {
    // On a directory, the creates of a second would share a segment.
    scenario_on(Wal::Objects, async |cluster| {
        // The leader prunes after about 500 small segments.
        const CREATES: usize = 600;
        cluster.restart(1).await?;
        let (client, first) = (cluster.client(), cluster.stored("meta/").await);
        for number in 0..CREATES {
            client.create(url(1, &format!("/{number}"))).await?;
        }
        eventually("pruning", || async {
            sleep_ms(1_000).await;
            let left = cluster.stored("meta/").await;
            ensure!(left.len() < CREATES / 3, "{} objects are left", left.len());
            ensure!(first.keys().all(|key| !left.contains_key(key)), "{:?}", left.keys());
            Ok(())
        })
        .await?;
        cluster.rebuild().await?;
        ensure!(cluster.api(1).streams("/").await?.len() == CREATES);
        Ok(())
    });
}

#[test]
fn a_new_leader_archives_the_creates_that_waited_for_the_old_one() {
    // On a bucket, the creates of a cluster wait for the archive instead of their node's WAL.
    scenario_on(Wal::Objects, async |cluster| {
        cluster.start_three(5).await?;
        let client = cluster.client();
        let leader = cluster.wait_for_leader().await;
        cluster.faults_of(leader).one_in(1, Op::Put, "meta/", Fault::Hang);

        let followers = [next(leader), next(next(leader))];
        let mut creates = try_join_all(followers.map(|node| client.create(url(node, &format!("/{node}")))));
        ensure!(timeout(Duration::from_millis(100), &mut creates).await.is_err(), "the creates did not wait");

        // A follower gives the leader a second before it writes the archive itself.
        cluster.power_cut(leader);
        timeout(Duration::from_millis(600), creates).await.context("the new leader waited too")??;
        Ok(())
    });
}

#[test]
fn creates_continue_when_only_the_leader_cannot_reach_the_store() {
    for fault in [Fault::Unavailable, Fault::Hang] {
        scenario(async |cluster| {
            cluster.start_three(5).await?;
            let (client, leader) = (cluster.client(), cluster.wait_for_leader().await);
            for op in [Op::Put, Op::Get, Op::List, Op::Delete] {
                cluster.faults_of(leader).one_in(1, op, "", fault.clone());
            }
            let start = Instant::now();
            for number in 0..5 {
                client.create(url(next(leader), &format!("/{number}"))).await?;
            }
            ensure!(start.elapsed() < Duration::from_secs(20), "five creates took {:?}", start.elapsed());
            cluster.destroy();
            cluster.faults_of(leader).clear();
            cluster.rebuild().await?;
            ensure!(cluster.api(1).streams("/").await?.len() == 5);
            Ok(())
        });
    }
}
