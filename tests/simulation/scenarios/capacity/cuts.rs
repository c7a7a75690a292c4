//! What a client can conclude when a node ends its response or refuses its connection.

use super::memory::{set_resident, status};
use super::slow_readers::{OWNER, RELAY, stall, start, start_with_data};
use crate::harness::{BINARY, CLIENT_PORT, Cluster, Socket, sleep_ms, url};
use crate::scenarios::scenario;
use anyhow::{Context, Result, ensure};
use flate2::read::GzDecoder;
use headwater_harness::batches;
use headwater_harness::raw::{Head, request};
use headwater_harness::sse::Events;
use headwater_node_env::Connection;
use serde_json::json;
use std::time::Duration;
use tokio::time::Instant;

/// A near program must insist on compression.
const GZIP: (&str, &str) = ("accept-encoding", "gzip, identity;q=0");
const CLOSE: (&str, &str) = ("connection", "close");
const EVENTS: (&str, &str) = ("accept", "text/event-stream");
const MESSAGES: usize = 3_000;

type Reader = Events<Box<dyn Connection>>;

fn text() -> String {
    "text ".repeat(1_000)
}

async fn create(cluster: &Cluster, owner: u64, stream: &str, content_type: &str, body: String) -> Result<()> {
    let client = cluster.client();
    client.put(url(owner, stream)).content_type(content_type).create().await?;
    client.post(url(owner, stream)).content_type(content_type).body(body).send().await?.expect(204)?;
    cluster.move_stream(stream, owner).await
}

/// Creates a JSON stream of 3 MB.
async fn create_messages(cluster: &Cluster, owner: u64, stream: &str) -> Result<()> {
    let messages = json!(vec!["m".repeat(1_000); MESSAGES]);
    create(cluster, owner, stream, "application/json", messages.to_string()).await
}

async fn send(cluster: &Cluster, node: u64, request: impl AsRef<[u8]>) -> Result<Socket> {
    let mut socket = cluster.socket(node, CLIENT_PORT).await?;
    socket.send(request).await?;
    Ok(socket)
}

/// Reads a response that has a length, and announces the close that follows it.
async fn last_body(socket: &mut Socket) -> Result<String> {
    let head = socket.head().await?;
    ensure!(head.status == 200 && head.header("content-length").is_some(), "{head:?}");
    ensure!(head.header("connection") == Some("close"), "{head:?}");

    let body = socket.body(&head).await?;
    ensure!(socket.closes().await && socket.unread().is_empty(), "the connection stayed open");
    Ok(String::from_utf8(body)?)
}

async fn expect_compressed_text(socket: &mut Socket) -> Result<Head> {
    let head = socket.head().await?;
    ensure!(head.status == 200 && head.header("transfer-encoding") == Some("chunked"), "{head:?}");
    ensure!(head.header("connection").is_none(), "{head:?}");

    let body = socket.body(&head).await?;
    ensure!(std::io::read_to_string(GzDecoder::new(&body[..]))? == text());
    Ok(head)
}

async fn follow(cluster: &Cluster, node: u64, target: &str) -> Result<Reader> {
    Events::over(cluster.socket(node, CLIENT_PORT).await?, target).await
}

/// Reads until the tail, or until the response ends after a `control` event. Returns whether it has ended.
async fn ends_cleanly(reader: &mut Reader) -> Result<bool> {
    let mut is_confirmed = true;
    while let Some(event) = reader.next().await? {
        is_confirmed = event.kind == "control";
        if is_confirmed && event.data.contains(r#""upToDate":true"#) {
            return Ok(false);
        }
    }
    ensure!(is_confirmed, "the last data has no offset");
    Ok(true)
}

/// Whether a response fails before the tail, and without its last chunk.
async fn is_cut(reader: &mut Reader) -> bool {
    let error = ends_cleanly(reader).await.err();
    error.is_some() && !reader.has_ended()
}

#[test]
fn a_read_that_asks_for_a_close_is_not_compressed() {
    scenario(async |cluster| {
        start(cluster).await?;
        create(cluster, OWNER, "/text", "text/plain", text()).await?;

        for node in [OWNER, RELAY] {
            let reads = [request("GET", "/text", &[GZIP], b""), request("GET", "/text", &[GZIP, CLOSE], b"")];
            let mut socket = send(cluster, node, reads.concat()).await?;
            expect_compressed_text(&mut socket).await?;
            ensure!(last_body(&mut socket).await? == text());
        }
        Ok(())
    });
}

#[test]
fn a_node_that_stops_during_a_compressed_read_does_not_announce_the_close() {
    scenario(async |cluster| {
        start(cluster).await?;
        create(cluster, OWNER, "/text", "text/plain", text()).await?;
        create(cluster, OWNER, "/events", "text/event-stream", text()).await?;

        // The node stops while it waits for the owner.
        cluster.world.delay("n1", "n2", Duration::from_millis(200));
        let reads = [request("GET", "/text", &[], b""), request("GET", "/text", &[GZIP], b"")];
        let mut pipelined = send(cluster, RELAY, reads.concat()).await?;
        // The node begins the second request only after the first response.
        let head = pipelined.head().await?;
        ensure!(pipelined.body(&head).await? == text().as_bytes());

        let mut sockets = vec![pipelined];
        for stream in ["/text", "/events"] {
            sockets.push(send(cluster, RELAY, request("GET", stream, &[GZIP], b"")).await?);
        }
        sleep_ms(100).await;
        cluster.parts(RELAY).frontend.stop();

        for mut socket in sockets {
            let head = expect_compressed_text(&mut socket).await?;
            ensure!(head.header("keep-alive") == Some("timeout=0"), "{head:?}");
            ensure!(socket.closes().await && socket.unread().is_empty(), "the connection stayed open");
        }
        Ok(())
    });
}

/// Reads a response without a length, up to its last chunk.
async fn expect_chunks(socket: &mut Socket) -> Result<()> {
    let head = socket.head().await?;
    ensure!(head.status == 200 && head.header("transfer-encoding") == Some("chunked"), "{head:?}");
    ensure!(head.header("connection").is_none(), "{head:?}");
    socket.body(&head).await.map(drop)
}

#[test]
fn a_node_that_stops_before_the_head_of_an_sse_response_does_not_announce_the_close() {
    scenario(async |cluster| {
        start(cluster).await?;
        cluster.open_stream_on(OWNER, "/a").await?;

        let read = request("GET", "/a?offset=-1&live=sse", &[EVENTS], b"");
        let (first, rest) = read.split_at(20);
        let mut socket = send(cluster, OWNER, first).await?;
        sleep_ms(100).await;
        cluster.parts(OWNER).frontend.stop();
        sleep_ms(1_000).await;

        socket.send(rest).await?;
        ensure!(last_body(&mut socket).await?.starts_with("retry:"));
        Ok(())
    });
}

/// A proxy reuses a connection as soon as a response has ended.
#[test]
fn a_node_that_stops_serves_a_request_that_follows_an_sse_response() {
    scenario(async |cluster| {
        start(cluster).await?;
        create(cluster, OWNER, "/text", "text/plain", text()).await?;

        let sse = request("GET", "/text?offset=now&live=sse", &[], b"");
        let mut writer = send(cluster, OWNER, &sse).await?;
        let mut reader = send(cluster, OWNER, &sse).await?;
        let mut follower = send(cluster, OWNER, &sse).await?;
        let mut poller = send(cluster, OWNER, &sse).await?;
        let mut idle = send(cluster, OWNER, &sse).await?;
        sleep_ms(100).await;
        cluster.parts(OWNER).frontend.stop();
        for socket in [&mut writer, &mut reader, &mut follower, &mut poller, &mut idle] {
            expect_chunks(socket).await?;
        }

        reader.send(request("GET", "/text", &[GZIP], b"")).await?;
        follower.send(&sse).await?;
        ensure!(last_body(&mut reader).await? == text());
        ensure!(last_body(&mut follower).await?.starts_with("retry:"));

        let poll = request("GET", "/text?offset=now&live=long-poll", &[], b"");
        let append = request("POST", "/text", &[("content-type", "text/plain")], b"x");
        for (mut socket, request) in [(poller, poll), (writer, append)] {
            socket.send(request).await?;
            let head = socket.head().await?;
            ensure!(head.status == 204 && head.header("connection") == Some("close"), "{head:?}");
        }

        let started = Instant::now();
        ensure!(idle.closes().await && started.elapsed() < Duration::from_secs(1));
        Ok(())
    });
}

#[test]
fn a_connection_outlives_its_sse_response_unless_the_client_asks_for_a_close() {
    scenario(async |cluster| {
        start(cluster).await?;
        create(cluster, OWNER, "/text", "text/plain", text()).await?;
        cluster
            .client()
            .post(url(OWNER, "/text"))
            .header("stream-closed", "true")
            .send()
            .await?
            .expect(204)?;

        let sse = |headers| request("GET", "/text?offset=-1&live=sse", headers, b"");
        for node in [OWNER, RELAY] {
            let mut socket = send(cluster, node, sse(&[])).await?;
            expect_chunks(&mut socket).await?;
            sleep_ms(5_000).await;

            socket.send(sse(&[CLOSE])).await?;
            let head = socket.head().await?;
            ensure!(head.header("connection") == Some("close"), "{head:?}");
            ensure!(String::from_utf8(socket.body(&head).await?)?.contains("streamClosed"));
            ensure!(socket.closes().await, "the connection stayed open");
        }
        Ok(())
    });
}

#[test]
fn a_crowded_node_announces_every_close() {
    scenario(async |cluster| {
        start(cluster).await?;
        create(cluster, OWNER, "/near", "text/plain", text()).await?;
        create(cluster, RELAY, "/far", "text/plain", text()).await?;
        let read = |stream| request("GET", stream, &[GZIP], b"");

        // The share for connections holds 341.
        let mut readers = Vec::new();
        for _ in 0..350 {
            readers.push(stall(cluster, OWNER, "/near?offset=now&live=sse").await?);
        }
        set_resident(cluster, 116).await?;
        for stream in ["/near", "/far"] {
            ensure!(last_body(&mut send(cluster, OWNER, read(stream)).await?).await? == text());
        }

        // The node is crowded at the start of the connection and at the end of its first read, but not in between.
        let mut socket = cluster.socket(OWNER, CLIENT_PORT).await?;
        sleep_ms(10).await;
        set_resident(cluster, 16).await?;
        cluster.world.delay("n1", "n2", Duration::from_millis(300));
        socket.send(read("/far")).await?;
        sleep_ms(10).await;
        set_resident(cluster, 116).await?;
        expect_compressed_text(&mut socket).await?;
        socket.send(read("/near")).await?;
        ensure!(last_body(&mut socket).await? == text());
        Ok(())
    });
}

#[test]
fn the_results_of_a_batch_have_a_length_if_the_connection_closes() {
    scenario(async |cluster| {
        start(cluster).await?;
        cluster.open_stream_on(OWNER, "/near").await?;
        cluster.open_stream_on(RELAY, "/far").await?;
        cluster.world.delay("n1", "n2", Duration::from_millis(200));

        let entry = |stream| json!({ "stream": stream, "headers": { "content-type": BINARY }, "text": "x" });
        let body = batches::body(&[entry("near"), entry("far")]);
        let batch = String::from_utf8(request("POST", "/__ds/appends", &[CLOSE], body.as_bytes()))?;
        ensure!(last_body(&mut send(cluster, OWNER, &batch).await?).await?.lines().count() == 2);

        let mut socket = send(cluster, OWNER, batch.replace("HTTP/1.1", "HTTP/1.0")).await?;
        let head = socket.head().await?;
        ensure!(head.header("content-length").is_some(), "{head:?}");
        ensure!(String::from_utf8(socket.body(&head).await?)?.lines().count() == 2);
        Ok(())
    });
}

#[test]
fn a_full_node_cuts_every_stalled_response_with_an_error() {
    scenario(async |cluster| {
        start_with_data(cluster).await?;
        create_messages(cluster, OWNER, "/near").await?;
        create_messages(cluster, RELAY, "/far").await?;

        let history = format!("/far?offset=-1&tail={MESSAGES}&live=sse");
        let mut readers = Vec::new();
        for target in
            ["/large?offset=-1&live=sse", "/near?offset=-1&live=sse", "/far?offset=-1&live=sse", &history]
        {
            readers.push((target, follow(cluster, OWNER, target).await?));
        }
        let mut catch_up = send(cluster, OWNER, request("GET", "/large", &[], b"")).await?;
        let head = catch_up.head().await?;

        set_resident(cluster, 116).await?;
        sleep_ms(2_000).await;
        ensure!(catch_up.body(&head).await.is_err(), "the stalled read was not cut");
        for (target, mut reader) in readers {
            ensure!(reader.head.header("connection").is_none());
            ensure!(is_cut(&mut reader).await, "{target} was not cut");
        }

        let mut quick = follow(cluster, OWNER, "/near?offset=-1&live=sse").await?;
        ensure!(!ends_cleanly(&mut quick).await?, "a quick reader was ended");
        Ok(())
    });
}

#[test]
fn a_node_just_above_its_threshold_recovers_from_stalled_sse_readers() {
    const READERS: u64 = 200;
    scenario(async |cluster| {
        start_with_data(cluster).await?;
        let mut stalled = Vec::new();
        for _ in 0..READERS {
            stalled.push(stall(cluster, OWNER, "/large?offset=-1&live=sse").await?);
        }

        // The threshold is at 112 MiB, and every 16 readers hold one.
        let readers = || cluster.parts(OWNER).frontend.counters().live_readers;
        let started = Instant::now();
        loop {
            set_resident(cluster, 116 - (READERS - readers()) / 16).await?;
            if status(cluster, "PUT", "/new", 0).await? == 201 {
                break;
            }
            ensure!(started.elapsed() < Duration::from_secs(10), "it still has {} readers", readers());
        }
        ensure!((1..READERS).contains(&readers()), "it has kept {} readers", readers());
        Ok(())
    });
}

#[test]
fn stalled_history_reads_through_another_node_are_relayed_and_continue() {
    scenario(async |cluster| {
        start(cluster).await?;
        // Each line break becomes seven bytes, so that an event is much larger than a piece of the stream.
        create(cluster, OWNER, "/lines", "text/plain", "a\n".repeat(400_000)).await?;

        // More than the share for responses holds.
        let mut readers = Vec::new();
        for _ in 0..16 {
            readers.push(follow(cluster, RELAY, "/lines?offset=-1&tail=400000&live=sse").await?);
        }
        sleep_ms(5_000).await;
        assert_eq!(cluster.parts(RELAY).frontend.counters().sse_streams, 16);

        for reader in readers.iter_mut().step_by(5) {
            ensure!(reader.up_to_date().await?.data.concat() == "a\n".repeat(400_000));
        }
        Ok(())
    });
}

/// Sends a request in parts of `size` bytes, and reads its response.
async fn exchange(mut socket: Socket, request: &[u8], size: usize) -> Result<(Head, String)> {
    for part in request.chunks(size) {
        socket.send(part).await?;
        sleep_ms(1).await;
    }
    let head = socket.head().await?;
    let body = String::from_utf8(socket.body(&head).await?)?;
    Ok((head, body))
}

#[test]
fn an_event_source_that_sends_its_request_to_a_full_node_is_told_to_reconnect() {
    scenario(async |cluster| {
        start(cluster).await?;
        cluster.open_stream_on(OWNER, "/a").await?;
        let mut silent = Vec::new();
        for _ in 0..400 {
            silent.push(cluster.socket(OWNER, CLIENT_PORT).await?);
        }
        sleep_ms(100).await;
        set_resident(cluster, 100).await?;

        let sse = "/a?offset=-1&live=sse";
        let cookie = "c".repeat(10_000);
        for (target, headers, status) in [
            (sse, &[EVENTS][..], 200),
            (sse, &[("cookie", cookie.as_str()), EVENTS][..], 200),
            (sse, &[][..], 503),
            ("/a?offset=-1", &[EVENTS][..], 503),
        ] {
            for size in [7, usize::MAX] {
                let socket = silent.pop().context("no connection")?;
                let (head, body) = exchange(socket, &request("GET", target, headers, b""), size).await?;
                ensure!(
                    head.status == status && body.starts_with("retry:") == (status == 200),
                    "{head:?} {body}"
                );
                ensure!((head.header("content-type") == Some(EVENTS.1)) == (status == 200), "{head:?}");
                ensure!(head.header("access-control-allow-origin") == Some("*"), "{head:?}");
            }
        }
        ensure!(cluster.parts(OWNER).frontend.capacity_counters().refused_requests == 8);
        Ok(())
    });
}
