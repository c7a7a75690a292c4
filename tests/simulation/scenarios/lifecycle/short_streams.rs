//! What a chat costs: a stream that is created, read live, written briefly and closed.

use crate::harness::{BINARY, Cluster, NODES, Wal, machine, next, sleep_ms, url};
use crate::scenarios::capacity::memory::set_resident;
use crate::scenarios::operations::diagnosis::activate_probe;
use crate::scenarios::scenario_on;
use anyhow::{Result, ensure};
use futures_util::future::try_join_all;
use headwater_node_metadata::NodeId;
use headwater_node_store::testing::Op;
use serde_json::json;
use std::ops::Range;
use std::time::Duration;

fn name(number: u64) -> String {
    format!("/chat/{number}")
}

/// Each request goes to the next of the first `nodes`.
async fn chat(cluster: &Cluster, nodes: u64, number: u64) -> Result<()> {
    let (client, stream, node) = (cluster.client(), name(number), |turn| 1 + (number + turn) % nodes);
    client.create(url(node(0), &stream)).await?;
    cluster.first_token(node(1), node(2), &stream).await?;
    client.post(url(node(3), &stream)).header("stream-closed", "true").follow().await?.expect(204).map(drop)
}

/// Starts a chat every `pause_ms`.
async fn chats(cluster: &Cluster, nodes: u64, numbers: Range<u64>, pause_ms: u64) -> Result<()> {
    let delayed = async |(number, turn): (u64, u64)| {
        sleep_ms(turn * pause_ms).await;
        chat(cluster, nodes, number).await
    };
    try_join_all(numbers.zip(0..).map(delayed)).await.map(drop)
}

fn open_streams(cluster: &Cluster) -> u64 {
    cluster.parts(1).metadata.view().totals().opened
}

#[test]
fn finished_streams_are_released_and_leave_a_new_node_its_share() {
    scenario_on(Wal::Files, async |cluster| {
        cluster.bootstrap(3).await;
        chats(cluster, 3, 0..30, 10).await?;
        sleep_ms(13_000).await;
        assert_eq!(open_streams(cluster), 0);
        ensure!(cluster.stored("data/").await.len() == 3, "a release has caused a commit");
        cluster.start(4).await;
        chats(cluster, 3, 30..42, 10).await?;
        assert_eq!(cluster.parts(1).metadata.view().assigned(NodeId(4)).total(), 3);
        Ok(())
    });
}

#[test]
fn an_explicit_timeout_also_holds_for_finished_streams() {
    for (flags, open) in [(vec![], 1), (vec!["--finished-close=1s"], 0)] {
        scenario_on(Wal::Files, async |cluster| {
            cluster.configure(|config| config.storage.idle_close = Duration::from_secs(60));
            cluster.flags.clone_from(&flags);
            cluster.start(1).await;
            chat(cluster, 1, 0).await?;
            sleep_ms(30_000).await;
            assert_eq!(open_streams(cluster), open);
            Ok(())
        });
    }
}

#[test]
fn a_retried_close_is_a_duplicate_after_the_release_and_is_released_as_quickly() {
    scenario_on(Wal::Files, async |cluster| {
        cluster.start(1).await;
        let client = cluster.client();
        client.create(url(1, "/a")).await?;
        for status in [200, 204] {
            let close =
                client.post(url(1, "/a")).content_type(BINARY).header("stream-closed", "true").body("x");
            let close =
                close.header("producer-id", "p").header("producer-epoch", "0").header("producer-seq", "0");
            close.send().await?.expect(status)?;
            sleep_ms(30_000).await;
            assert_eq!(open_streams(cluster), 0);
        }
        Ok(())
    });
}

#[test]
fn a_node_that_is_low_on_memory_has_the_idle_streams_of_others_released() {
    scenario_on(Wal::Files, async |cluster| {
        cluster.flags = vec!["--memory-limit", "128MiB"];
        cluster.bootstrap(3).await;
        for number in 0..6 {
            cluster.open_stream(&name(number)).await?;
        }
        let _reader =
            cluster.tail_events(cluster.agreed_owner(&name(0)).await?, "/chat/0?offset=now&live=sse").await?;
        sleep_ms(12_000).await;
        assert_eq!(open_streams(cluster), 6);
        set_resident(cluster, 120).await?;
        sleep_ms(6_000).await;
        assert_eq!(open_streams(cluster), 1);
        Ok(())
    });
}

#[test]
fn a_chat_takes_three_entries_or_two_if_it_is_opened_on_create() {
    const CHATS: u64 = 18;
    scenario_on(Wal::Files, async |cluster| {
        cluster.bootstrap(3).await;
        sleep_ms(1_000).await;
        cluster.set_peer_latency(1);
        for node in NODES {
            cluster.world.disk(&machine(node)).set_slow(Duration::from_millis(1));
        }
        let index = || cluster.parts(1).metadata.view().index();
        let metric = async |name| cluster.metric_sum(&NODES, name).await;
        for (first, expected) in [(0, 3), (CHATS, 2)] {
            let before = index();
            for number in first..first + CHATS {
                chat(cluster, 3, number).await?;
            }
            // Each node may also report its load.
            ensure!(index() - before <= expected * CHATS + 3, "{} entries", index() - before);
            cluster.open_on_create("/chat/").await;
        }
        assert_eq!(metric("headwater_stream_places_total").await?, 2.0 * CHATS as f64);
        assert_eq!(metric("headwater_stream_barriers_total").await?, 0.0);
        Ok(())
    });
}

#[test]
fn a_create_opens_only_new_unfinished_streams_and_only_briefly() {
    scenario_on(Wal::Files, async |cluster| {
        cluster.bootstrap(3).await;
        cluster.open_on_create("/chat/").await;
        let client = cluster.client();
        let created = client.put(url(2, &name(0))).send().await?.expect(201)?;
        client.create(url(1, "/other")).await?;
        client.put(url(1, &name(1))).header("stream-closed", "true").create().await?;
        client.put(url(1, &name(2))).header("stream-forked-from", "/other").create().await?;
        sleep_ms(500).await;
        let owner = cluster.owner(1, &name(0)).map(|node| node.to_string());
        ensure!(created.header("headwater-owner") == owner.as_deref(), "{}", created.describe());
        ensure!(created.header("headwater-policy").is_some(), "{}", created.describe());
        assert_eq!((open_streams(cluster), cluster.parts(1).metadata.view().totals().unplaced), (1, 3));
        sleep_ms(12_000).await;
        client.put(url(2, &name(0))).follow().await?.expect(200)?;
        assert_eq!(open_streams(cluster), 0);
        Ok(())
    });
}

#[test]
fn a_create_succeeds_without_an_owner_and_evicts_no_stream() {
    scenario_on(Wal::Files, async |cluster| {
        cluster.configure(|config| config.storage.max_open = 1);
        cluster.start(1).await;
        activate_probe(cluster, "refuse /refused").await?;
        cluster.open_on_create("/").await;
        let client = cluster.client();
        for stream in ["/refused", "/first", "/second"] {
            client.create(url(1, stream)).await?;
        }
        client.post(url(1, "/refused")).content_type(BINARY).body("x").send().await?.expect(503)?;
        cluster.api(1).set_node(1, &json!({ "slots": 0 })).await?;
        client.create(url(1, "/no-candidate")).await?;
        sleep_ms(1_000).await;
        assert_eq!((open_streams(cluster), cluster.owner(1, "/first")), (1, Some(1)));
        Ok(())
    });
}

#[test]
fn a_node_that_catches_up_opens_no_old_placement() {
    scenario_on(Wal::Files, async |cluster| {
        cluster.fast_failover = false;
        cluster.start_three(30).await?;
        cluster.open_on_create("/").await;
        let leader = cluster.wait_for_leader().await;
        cluster.pause(next(leader));
        for number in 0..3 {
            cluster.client().create(url(leader, &name(number))).await?;
        }
        sleep_ms(3_000).await;
        cluster.resume(next(leader));
        sleep_ms(2_000).await;
        assert_eq!(open_streams(cluster), 2);
        Ok(())
    });
}

#[test]
fn the_requests_to_an_idle_learner_do_not_grow_with_the_cluster() {
    scenario_on(Wal::Files, async |cluster| {
        cluster.configure(|config| config.node.slots = (config.node.node_id <= 3).into());
        cluster.bootstrap(3).await;
        let mut requests = Vec::new();
        for (joining, numbers) in [(4..=4, 0..10), (5..=12, 10..20)] {
            for node in joining {
                cluster.start(node).await;
            }
            sleep_ms(3_000).await;
            let served = async || cluster.api(4).metric("headwater_peer_requests_total").await;
            let before = served().await?;
            chats(cluster, 3, numbers, 500).await?;
            requests.push(served().await? - before);
        }
        ensure!(requests[0] > 0.0 && requests[1] <= 1.25 * requests[0], "{requests:?}");
        Ok(())
    });
}

#[test]
fn the_writes_of_the_archive_follow_the_wal_interval() {
    scenario_on(Wal::Objects, async |cluster| {
        cluster.flags = vec!["--wal-interval", "250ms"];
        cluster.base_store_latency = Duration::from_millis(30);
        cluster.start(1).await;
        sleep_ms(2_000).await;
        let before = cluster.faults.asked(Op::Put);
        chats(cluster, 1, 0..120, 1_000 / 12).await?;
        let puts = cluster.faults.asked(Op::Put) - before;
        // Four writes of the WAL a second, which the creates share, and one of the archive.
        ensure!((40..=65).contains(&puts), "{puts} PUTs for ten seconds of chats");
        Ok(())
    });
}
