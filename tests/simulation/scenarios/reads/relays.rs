//! Live readers on nodes that do not own their stream.

use super::fan_out::{Reader, expect_text, open_text_stream};
use crate::harness::{CLIENT_PORT, Cluster, machine, sleep_ms, until, url};
use crate::scenarios::scenario;
use anyhow::{Context, Result, ensure};
use futures_util::future::try_join_all;
use headwater_client::{Client, NOW};
use headwater_harness::Response;
use headwater_harness::raw::request;
use headwater_harness::sse::Events;
use headwater_node_metadata::NodeId;
use headwater_node_server::config::Routing;
use std::time::Duration;
use tokio::time::Instant;

const SSE: &str = "/a?offset=now&live=sse";

/// Starts three forwarding nodes, with `/a` open on node 1.
async fn start(cluster: &mut Cluster) -> Result<()> {
    cluster
        .start_three_with(2, |config| {
            config.client.routing = Routing::Forward;
            config.client.sse_life = Duration::from_secs(600);
        })
        .await?;
    open_text_stream(cluster).await
}

/// Connects one reader to node 2 and three, which share their reads, to node 3.
async fn connect(cluster: &Cluster) -> Result<Vec<Reader>> {
    try_join_all([2, 3, 3, 3].map(|node| cluster.tail_events(node, SSE))).await
}

async fn deliver(cluster: &Cluster, readers: &mut [Reader], record: &str) -> Result<()> {
    cluster.append(3, "/a", record).await;
    try_join_all(readers.iter_mut().map(|reader| expect_text(reader, record))).await.map(drop)
}

async fn tail(cluster: &Cluster, stream: &str) -> Result<String> {
    let response = cluster.client().head(url(3, stream)).send().await?;
    response.next_offset().map(str::to_owned).context("no offset")
}

async fn poll(cluster: &Cluster, node: u64, stream: &str, offset: &str) -> Result<Response> {
    let target = format!("{stream}?offset={offset}&live=long-poll");
    cluster.client().get(url(node, &target)).limit(Duration::from_secs(60)).send().await
}

fn owner_reads(cluster: &Cluster) -> u64 {
    cluster.parts(1).frontend.fanout_counters().peer_reads
}

#[test]
fn readers_share_one_upstream_and_a_stalled_one_misses_nothing() {
    scenario(async |cluster| {
        start(cluster).await?;
        let mut readers = try_join_all([3; 8].map(|node| cluster.tail_events(node, SSE))).await?;
        let (mut stalled, mut all) = (cluster.tail_events(3, SSE).await?, String::new());
        deliver(cluster, &mut readers, "start").await?;
        let before = owner_reads(cluster);
        for number in 0..20 {
            all += &number.to_string();
            deliver(cluster, &mut readers, &number.to_string()).await?;
        }
        let reads = owner_reads(cluster) - before;
        ensure!(reads <= 21, "{reads} reads for 20 appends");
        // The second size is too large to share.
        for size in [50_000, 200_000].repeat(4) {
            let record = "é".repeat(size / 2);
            deliver(cluster, &mut readers, &record).await?;
            all += &record;
        }
        expect_text(&mut stalled, &format!("start{all}")).await
    });
}

#[test]
fn the_owner_pushes_small_appends_to_a_lone_reader() {
    scenario(async |cluster| {
        start(cluster).await?;
        // Only an owner with a lease pushes.
        sleep_ms(2_000).await;
        let mut reader = [cluster.tail_events(3, SSE).await?];
        for record in ["first", "second"] {
            deliver(cluster, &mut reader, record).await?;
        }

        let before = owner_reads(cluster);
        for number in 0..50 {
            deliver(cluster, &mut reader, &number.to_string()).await?;
        }
        let pushes = cluster.parts(3).frontend.fanout_counters().pushes;
        ensure!((owner_reads(cluster) - before, pushes) == (0, 50), "{pushes} pushes");

        // Each of these ends a response or the feed.
        for (size, count) in [(4_000, 20), (5_000, 2), (200_000, 2), (10, 3)] {
            for _ in 0..count {
                deliver(cluster, &mut reader, &"x".repeat(size)).await?;
            }
            sleep_ms(16_000).await;
        }
        deliver(cluster, &mut reader, "after a pause").await
    });
}

#[test]
fn a_reader_of_pushes_follows_a_move_and_an_eviction() {
    scenario(async |cluster| {
        start(cluster).await?;
        // Only an owner with a lease pushes.
        sleep_ms(2_000).await;
        let mut reader = [cluster.tail_events(3, SSE).await?];
        let mut expect_pushes = async |cluster: &Cluster, label: &str| {
            let pushes = || cluster.parts(3).frontend.fanout_counters().pushes;
            let before = pushes();
            for number in 0..4 {
                deliver(cluster, &mut reader, &format!("{label} {number}")).await?;
            }
            ensure!(pushes() > before || cluster.owner(3, "/a") == Some(3), "nothing was pushed {label}");
            Ok(())
        };
        expect_pushes(cluster, "at first").await?;
        cluster.move_stream("/a", 2).await?;
        expect_pushes(cluster, "after a move").await?;

        // The response of a paused owner stays open.
        let begun = Instant::now();
        cluster.pause(2);
        until(|| cluster.owner(3, "/a").is_some_and(|owner| owner != 2)).await;
        expect_pushes(cluster, "after an eviction").await?;
        ensure!(begun.elapsed() < Duration::from_secs(7), "took {:?}", begun.elapsed());
        Ok(())
    });
}

#[test]
fn long_polls_share_their_reads_and_are_never_stale() {
    scenario(async |cluster| {
        start(cluster).await?;
        let cluster = &*cluster;
        cluster.world.delay(&machine(1), &machine(3), Duration::from_millis(100));
        let (offset, before) = (tail(cluster, "/a").await?, owner_reads(cluster));
        let offset = &*offset;
        // These arrive after two appends, while the confirmation for earlier polls is in flight.
        let late = async {
            sleep_ms(120).await;
            cluster.append(1, "/a", "one").await;
            cluster.append(1, "/a", "two").await;
            try_join_all([3; 20].map(|node| poll(cluster, node, "/a", offset))).await
        };
        let early = try_join_all([3; 20].map(|node| poll(cluster, node, "/a", offset)));
        let (early, late) = tokio::try_join!(early, late)?;
        ensure!(early.iter().all(|response| response.text().starts_with("one")));
        ensure!(late.iter().all(|response| response.text() == "onetwo" && response.up_to_date()));
        let reads = owner_reads(cluster) - before;
        ensure!(reads < 12, "{reads} reads for 40 long-polls");
        Ok(())
    });
}

/// Cases: RTE-08.
#[test]
fn readers_stay_connected_while_the_stream_moves_or_its_owner_fails() {
    scenario(async |cluster| {
        start(cluster).await?;
        let mut readers = connect(cluster).await?;
        for owner in [2, 3, 1] {
            cluster.move_stream("/a", owner).await?;
            deliver(cluster, &mut readers, &format!("on {owner}")).await?;
        }

        // The connections to a paused owner stay open.
        let begun = Instant::now();
        cluster.pause(1);
        until(|| cluster.owner(3, "/a").is_some_and(|owner| owner != 1)).await;
        deliver(cluster, &mut readers, "paused").await?;
        ensure!(begun.elapsed() < Duration::from_secs(7), "took {:?}", begun.elapsed());
        cluster.kill(1);
        cluster.restart(1).await?;
        cluster.move_stream("/a", 1).await?;

        // Only the readers ask for a new owner.
        let offset = tail(cluster, "/a").await?;
        cluster.kill(1);
        let (polled, ()) = tokio::try_join!(poll(cluster, 3, "/a", &offset), async {
            until(|| cluster.owner(3, "/a").is_some_and(|owner| owner != 1)).await;
            deliver(cluster, &mut readers, "killed").await
        })?;
        ensure!(polled.text() == "killed", "{}", polled.describe());
        Ok(())
    });
}

#[test]
fn a_reader_of_history_is_relayed_and_outlives_the_owner() {
    scenario(async |cluster| {
        start(cluster).await?;
        cluster.append(1, "/a", "\nearlier\nlast\n").await;

        let socket = cluster.socket(3, CLIENT_PORT).await?;
        let mut reader = Events::over(socket, "/a?offset=-1&tail=1&live=sse").await?;
        assert_eq!(reader.up_to_date().await?.data, ["last\n"]);
        ensure!(cluster.parts(1).frontend.counters().sse_streams == 0, "the owner has sent events");

        cluster.kill(1);
        until(|| cluster.owner(3, "/a").is_some_and(|owner| owner != 1)).await;
        deliver(cluster, &mut [reader], "killed").await
    });
}

/// Cases: RTE-08.
#[test]
fn readers_end_cleanly_after_a_deadline_without_an_owner() {
    scenario(async |cluster| {
        start(cluster).await?;
        let readers = try_join_all([3; 3].map(|node| cluster.tail_events(node, SSE))).await?;
        let (offset, begun) = (tail(cluster, "/a").await?, Instant::now());
        cluster.kill(1);
        cluster.kill(2);
        let polled = poll(cluster, 3, "/a", &offset).await?;
        ensure!(polled.status == 503 && polled.header("retry-after").is_some(), "{}", polled.describe());
        for mut reader in readers {
            ensure!(reader.next().await?.is_none());
            ensure!((9..12).contains(&begun.elapsed().as_secs()), "ended after {:?}", begun.elapsed());
        }
        assert_eq!(cluster.parts(3).frontend.counters().mended, 3);
        Ok(())
    });
}

#[test]
fn a_large_response_continues_from_the_next_owner() {
    scenario(async |cluster| {
        start(cluster).await?;
        let (offset, record) = (tail(cluster, "/a").await?, "0123456".repeat(500_000));
        cluster.append(1, "/a", &record).await;
        let mut socket = cluster.socket(3, CLIENT_PORT).await?;
        socket.send(request("GET", &format!("/a?offset={offset}&live=long-poll"), &[], b"")).await?;
        let head = socket.head().await?;
        cluster.kill(1);
        ensure!(socket.body(&head).await? == record.as_bytes());
        ensure!(cluster.parts(3).frontend.fanout_counters().upstream_reads > 1, "it was not interrupted");
        Ok(())
    });
}

#[test]
fn the_rust_client_leaves_a_frozen_owner_within_20_seconds() {
    scenario(async |cluster| {
        cluster.start_three(5).await?;
        open_text_stream(cluster).await?;

        // Node 3 redirects the reader to the owner.
        let client = Client::builder(url(3, "")).env(cluster.world.env("application")).build()?;
        let mut reader = client.stream("/a").tail(NOW).await?;
        let freeze = async {
            sleep_ms(100).await;
            cluster.pause(1);
            until(|| cluster.parts(3).metadata.view().session_of(NodeId(1)).is_none()).await;
            cluster.append(3, "/a", "after").await;
        };

        let begun = Instant::now();
        let (chunk, ()) = tokio::join!(reader.next(), freeze);
        ensure!(chunk?.context("the stream has ended")?.data == "after");
        ensure!(begun.elapsed() < Duration::from_secs(20), "took {:?}", begun.elapsed());
        Ok(())
    });
}

/// Sends concurrent long-polls through every node, and checks that all get the same response.
async fn expect_same(cluster: &Cluster, stream: &str, offset: &str, status: u16) -> Result<()> {
    let responses = try_join_all([1, 2, 3, 3, 3].map(|node| poll(cluster, node, stream, offset))).await?;
    let names =
        ["stream-next-offset", "stream-up-to-date", "stream-closed", "etag", "headwater-earliest-offset"];
    for response in &responses {
        let is_same = names.iter().all(|name| response.header(name) == responses[0].header(name));
        ensure!(
            response.status == status && is_same && response.body == responses[0].body,
            "{stream} from {offset}: {} instead of {}",
            response.describe(),
            responses[0].describe()
        );
    }
    Ok(())
}

#[test]
fn every_node_responds_as_the_owner_does() {
    scenario(async |cluster| {
        start(cluster).await?;
        let (cluster, client) = (&*cluster, cluster.client());
        let first = tail(cluster, "/a").await?;
        cluster.append(1, "/a", "second").await;
        client.put(url(1, "/fork")).header("stream-forked-from", "/a").send().await?.expect(201)?;
        for (stream, offset) in [("/a", "-1"), ("/a", &*first), ("/fork", &*first)] {
            expect_same(cluster, stream, offset, 200).await?;
        }
        expect_same(cluster, "/a", "0000000000000001-00000000", 400).await?;
        expect_same(cluster, "/a", "now", 204).await?;

        let second = tail(cluster, "/a").await?;
        let mut readers = connect(cluster).await?;
        tokio::try_join!(expect_same(cluster, "/a", &second, 204), async {
            sleep_ms(100).await;
            client.post(url(2, "/a")).header("stream-closed", "true").send().await?.expect(204)
        })?;
        for reader in &mut readers {
            reader.until(|control| control["streamClosed"] == true).await?;
            ensure!(reader.next().await?.is_none());
        }
        expect_same(cluster, "/a", &first, 200).await?;

        client.delete(url(2, "/a")).send().await?.expect(204)?;
        expect_same(cluster, "/a", &first, 410).await?;
        tokio::try_join!(expect_same(cluster, "/fork", "now", 404), async {
            sleep_ms(100).await;
            client.delete(url(2, "/fork")).send().await?.expect(204)
        })?;
        Ok(())
    });
}

#[test]
fn trimmed_data_is_gone_although_a_feed_has_it() {
    scenario(async |cluster| {
        start(cluster).await?;
        let mut readers = connect(cluster).await?;
        deliver(cluster, &mut readers, "zero").await?;
        let gone = tail(cluster, "/a").await?;
        deliver(cluster, &mut readers, "one").await?;
        let earliest = tail(cluster, "/a").await?;
        deliver(cluster, &mut readers, "two").await?;
        let trim = serde_json::json!({ "before": earliest });
        cluster.api(1).post("/admin/streams/a/trim", &trim).await?.expect(200)?;
        expect_same(cluster, "/a", &gone, 410).await?;
        expect_same(cluster, "/a", &earliest, 200).await?;
        deliver(cluster, &mut readers, "three").await
    });
}

#[test]
fn a_relay_does_not_reveal_a_delete_before_it_is_archived() {
    scenario(async |cluster| {
        start(cluster).await?;
        let (client, offset) = (cluster.client(), tail(cluster, "/a").await?);
        let polls = || try_join_all([2, 3, 3].map(|node| poll(cluster, node, "/a", &offset)));
        let before = owner_reads(cluster);
        cluster.block_archive_and_segments();
        let delete = async {
            sleep_ms(100).await;
            client.delete(url(1, "/a")).send().await?.expect(503)
        };
        let (waiting, _) = tokio::try_join!(polls(), delete)?;
        ensure!(owner_reads(cluster) > before, "not relayed");
        for response in waiting.into_iter().chain(polls().await?) {
            ensure!(matches!(response.status.as_u16(), 204 | 503), "{}", response.describe());
        }
        Ok(())
    });
}

#[test]
fn relayed_readers_keep_a_stream_from_expiring() {
    scenario(async |cluster| {
        start(cluster).await?;
        let client = cluster.client();
        client.put(url(1, "/ttl")).content_type("text/plain").header("stream-ttl", "3").create().await?;
        cluster.append(1, "/ttl", "first").await;
        cluster.move_stream("/ttl", 1).await?;
        let readers =
            try_join_all([3; 2].map(|node| cluster.tail_events(node, "/ttl?offset=-1&live=sse"))).await?;
        sleep_ms(20_000).await;
        drop(readers);
        // The TTL starts again when they leave.
        sleep_ms(2_500).await;
        client.head(url(2, "/ttl")).send().await?.expect(200)?;
        sleep_ms(4_000).await;
        client.head(url(2, "/ttl")).send().await?.expect(404)?;
        Ok(())
    });
}

#[test]
fn a_node_without_authentication_cannot_relay_from_one_with_it() {
    scenario(async |cluster| {
        // The owner must keep its stream while it is restarted.
        cluster.fast_failover = false;
        start(cluster).await?;
        let mut readers = connect(cluster).await?;
        cluster.kill(1);
        cluster.world.env(&machine(1)).disk.write_atomic("/data/admin".as_ref(), &[b'a'; 32])?;
        cluster.flags = vec!["--auth", "required"];
        let mut config = cluster.config(1);
        config.admin.admin_token_file = Some("/data/admin".into());
        cluster.try_start(config).await?;
        cluster.wait_until_serving(1).await;
        for reader in &mut readers {
            ensure!(reader.next().await?.is_none());
        }
        expect_same(cluster, "/a", "-1", 401).await
    });
}

/// Connects to node 3, and stops reading inside an event of 8 MiB. Returns the reader and that event's data.
async fn stall_inside_an_event(cluster: &Cluster) -> Result<(Reader, String)> {
    let message = format!("\"{}\"", "m".repeat(8 << 20));
    let client = cluster.client();
    client.put(url(1, "/json")).content_type("application/json").create().await?;
    let append = client.post(url(1, "/json")).content_type("application/json").body(message.clone());
    append.send().await?.expect(204)?;
    cluster.move_stream("/json", 1).await?;

    let socket = cluster.socket(3, CLIENT_PORT).await?;
    let reader = Events::over(socket, "/json?offset=-1&live=sse").await?;
    sleep_ms(1_000).await;
    Ok((reader, format!("[{message}]")))
}

#[test]
fn an_event_continues_from_the_next_owner() {
    scenario(async |cluster| {
        start(cluster).await?;
        let (mut reader, data) = stall_inside_an_event(cluster).await?;
        cluster.kill(1);
        expect_text(&mut reader, &data).await
    });
}

#[test]
fn a_reader_gets_an_error_if_no_owner_can_complete_its_event() {
    scenario(async |cluster| {
        start(cluster).await?;
        let (mut reader, _) = stall_inside_an_event(cluster).await?;
        cluster.kill(1);
        cluster.kill(2);
        ensure!(reader.next().await.is_err() && !reader.has_ended(), "the cut looks like an end");
        Ok(())
    });
}
