//! One client cannot keep others out, and pays for the work that it causes.

use super::slow_readers::{connect_http2, get};
use crate::harness::{BINARY, CLIENT_PORT, Cluster, Socket, Wal, admin_url, machine, sleep_ms, url};
use crate::scenarios::{scenario, scenario_on};
use anyhow::{Context, Result, ensure};
use futures_util::future::try_join_all;
use headwater_harness::Client;
use headwater_harness::raw::request;
use headwater_node_server::config::Routing;
use http_body_util::BodyExt;
use serde_json::{Value, json};
use std::path::Path;
use std::time::Duration;
use tokio::time::Instant;

const MIB: usize = 1 << 20;
/// Has all streams.
const OWNER: u64 = 1;
/// Forwards every request.
const ENTRY: u64 = 2;
const SSE: &str = "/s?offset=now&live=sse";
const LONG_POLL: &str = "/s?offset=now&live=long-poll";

/// A token that may do anything below one prefix.
struct Tenant {
    client: Client,
    authorization: String,
}

/// Starts two nodes that require tokens and admit six live readers each. `/s` is an open text stream.
async fn start_with_tokens(cluster: &mut Cluster, max_connections: Option<usize>) -> Result<()> {
    cluster.flags.extend(["--auth", "required"]);
    cluster.configure(move |config| {
        config.admin.admin_token_file = Some("/etc/admin".into());
        (config.node.slots, config.client.routing) =
            (u32::from(config.node.node_id == OWNER), Routing::Forward);
        config.client.max_connections = max_connections;
        config.client.max_live = if max_connections.is_some() { 100 } else { 6 };
    });
    for node in [OWNER, ENTRY] {
        let disk = cluster.world.env(&machine(node)).disk;
        disk.create_dir_all(Path::new("/etc"))?;
        disk.write_atomic(Path::new("/etc/admin"), b"operator")?;
    }
    cluster.bootstrap(2).await;
    Tenant::new(cluster, "/", None).await?.fill("/s", "first\n".to_owned()).await?;
    sleep_ms(100).await;
    Ok(())
}

async fn admin(cluster: &Cluster, path: &str, body: Value) -> Result<Value> {
    let client = cluster.client().with_token("operator")?;
    let request = client.post(format!("{}{path}", admin_url(OWNER))).content_type("application/json");
    request.body(body.to_string()).send().await?.expect(200)?.json()
}

/// The value of a series, or 0 if there is none.
async fn metric(cluster: &Cluster, node: u64, series: &str) -> Result<u64> {
    let client = cluster.client().with_token("operator")?;
    let text = client.get(format!("{}/metrics", admin_url(node))).send().await?.expect(200)?.text();
    Ok(text.lines().find_map(|line| line.strip_prefix(series)).unwrap_or("0").trim().parse()?)
}

impl Tenant {
    async fn new(cluster: &Cluster, prefix: &str, byte_rate: Option<usize>) -> Result<Tenant> {
        let request =
            json!({ "prefixes": [prefix], "allow": ["create", "append", "read"], "byte_rate": byte_rate });
        let created = admin(cluster, "/admin/tokens", request).await?;
        let token = created["token"].as_str().context("no token")?;
        Ok(Tenant { client: cluster.client().with_token(token)?, authorization: format!("Bearer {token}") })
    }

    async fn fill(&self, stream: &str, text: String) -> Result<()> {
        self.client.put(url(OWNER, stream)).content_type("text/plain").create().await?;
        self.client
            .post(url(OWNER, stream))
            .content_type("text/plain")
            .body(text)
            .send()
            .await?
            .expect(204)?;
        Ok(())
    }

    /// Sends a GET on a new connection.
    async fn connect(&self, cluster: &Cluster, node: u64, target: &str) -> Result<Socket> {
        let mut socket = cluster.socket(node, CLIENT_PORT).await?;
        socket.send(request("GET", target, &[("authorization", &self.authorization)], b"")).await?;
        sleep_ms(200).await;
        Ok(socket)
    }

    /// Starts SSE reads until one is refused with `status`.
    async fn read_greedily(
        &self,
        cluster: &Cluster,
        node: u64,
        target: &str,
        status: u16,
    ) -> Result<Vec<Socket>> {
        let mut readers = Vec::new();
        while readers.len() < 20 {
            let mut reader = self.connect(cluster, node, target).await?;
            let head = reader.head().await?;
            if head.status != 200 {
                ensure!(head.status == status && head.header("retry-after").is_some(), "{head:?}");
                break;
            }
            readers.push(reader);
        }
        Ok(readers)
    }
}

fn live_readers(cluster: &Cluster, node: u64) -> u64 {
    cluster.parts(node).frontend.counters().live_readers
}

#[test]
fn a_token_that_holds_all_live_readers_yields_its_excess() {
    scenario(async |cluster| {
        start_with_tokens(cluster, None).await?;
        // The reads are served, relayed, and relayed from a start that the owner finds.
        for (node, target) in [(OWNER, SSE), (ENTRY, SSE), (ENTRY, "/s?offset=-1&tail=1&live=sse")] {
            let (first, second) =
                (Tenant::new(cluster, "/", None).await?, Tenant::new(cluster, "/", None).await?);
            let mut held = first.read_greedily(cluster, node, target, 503).await?;
            assert_eq!(held.len(), 6, "{target} on node {node}");
            let taken = second.read_greedily(cluster, node, target, 503).await?;
            assert_eq!((taken.len(), live_readers(cluster, node)), (3, 6), "{target} on node {node}");
            for reader in &mut held[..3] {
                // The last chunk ends the response cleanly.
                while !reader.chunk().await?.is_empty() {}

                let ended = Instant::now();
                ensure!(reader.closes().await && ended.elapsed().as_secs() < 1, "the connection stayed open");
            }
            ensure!(first.read_greedily(cluster, node, target, 503).await?.is_empty());
            drop((held, taken));
            sleep_ms(30_000).await;
        }
        Ok(())
    });
}

#[test]
fn a_full_owner_makes_room_for_a_reader_of_another_node() {
    scenario(async |cluster| {
        start_with_tokens(cluster, None).await?;
        let greedy = Tenant::new(cluster, "/", None).await?;
        let mut held = greedy.read_greedily(cluster, OWNER, SSE, 503).await?;
        assert_eq!(greedy.connect(cluster, ENTRY, SSE).await?.head().await?.status, 503);

        let other = Tenant::new(cluster, "/", None).await?;
        let mut reader = other.connect(cluster, ENTRY, SSE).await?;
        assert_eq!(reader.head().await?.status, 200);
        while !held[0].chunk().await?.is_empty() {}

        other
            .client
            .post(url(OWNER, "/s"))
            .content_type("text/plain")
            .body("next")
            .send()
            .await?
            .expect(204)?;
        let mut events = Vec::new();
        while !String::from_utf8_lossy(&events).contains("data:next") {
            events.extend(reader.chunk().await?);
        }

        // The relay sends its next read.
        sleep_ms(100).await;
        assert_eq!(live_readers(cluster, OWNER), 6);
        Ok(())
    });
}

#[test]
fn a_displaced_long_poll_frees_its_connection_and_keeps_its_offset() {
    scenario(async |cluster| {
        start_with_tokens(cluster, Some(8)).await?;
        let (first, second) =
            (Tenant::new(cluster, "/", None).await?, Tenant::new(cluster, "/", None).await?);
        let mut polls = Vec::new();
        for _ in 0..6 {
            polls.push(first.connect(cluster, OWNER, LONG_POLL).await?);
        }
        assert_eq!(live_readers(cluster, OWNER), 6);
        let mut taken = Vec::new();
        // A displaced connection counts until its client has closed it too.
        for mut poll in polls.drain(..3) {
            let mut reader = second.connect(cluster, OWNER, SSE).await?;
            assert_eq!(reader.head().await?.status, 200);
            taken.push(reader);
            ensure!(!poll.silent_for(Duration::from_millis(10)).await?, "the oldest poll still waits");
            let head = poll.head().await?;
            ensure!(head.status == 204 && head.header("stream-next-offset").is_some(), "{head:?}");
            ensure!(poll.closes().await, "the connection stayed open");
        }
        ensure!(second.read_greedily(cluster, OWNER, SSE, 503).await?.is_empty());
        ensure!(polls[0].silent_for(Duration::from_secs(1)).await?);
        first.fill("/writers-have-room", "x".to_owned()).await
    });
}

#[test]
fn readers_on_other_nodes_cannot_fill_the_owner() {
    scenario(async |cluster| {
        start_with_tokens(cluster, None).await?;
        let (first, second) =
            (Tenant::new(cluster, "/", None).await?, Tenant::new(cluster, "/", None).await?);
        let mut held = Vec::new();
        for number in 0..6 {
            first.fill(&format!("/{number}"), "x".to_owned()).await?;
            held.push(first.connect(cluster, ENTRY, &format!("/{number}?offset=now&live=sse")).await?);
        }
        assert_eq!(live_readers(cluster, OWNER), 6);
        assert_eq!(second.read_greedily(cluster, OWNER, SSE, 503).await?.len(), 3);
        Ok(())
    });
}

#[test]
fn a_quota_counts_each_reader_and_byte_on_the_node_of_its_client() {
    scenario(async |cluster| {
        start_with_tokens(cluster, None).await?;
        let tenant = Tenant::new(cluster, "/t/", None).await?;
        admin(cluster, "/admin/quotas", json!({ "prefix": "/t/", "live_readers": 2, "bytes": 6 })).await?;
        tenant.fill("/t/s", "first\n".to_owned()).await?;
        sleep_ms(1_000).await;
        tenant.client.get(url(ENTRY, "/t/s")).send().await?.expect(200)?;
        for (node, bytes) in [(OWNER, 0), (ENTRY, 6)] {
            assert_eq!(
                metric(cluster, node, r#"headwater_quota_read_bytes_total{prefix="/t/"}"#).await?,
                bytes
            );
        }

        // Served, batched and forwarded alone.
        for (node, length) in [(OWNER, 1), (ENTRY, 1), (ENTRY, MIB)] {
            let append =
                tenant.client.post(url(node, "/t/s")).content_type("text/plain").body("x".repeat(length));
            let problem = append.send().await?.expect(403)?.json()?;
            let fields = ["code", "prefix", "resource", "limit", "usage"].map(|name| &problem[name]);
            assert_eq!(json!(fields), json!(["quota-exceeded", "/t/", "bytes", 6, 6]));
        }

        // Only a token that covers the prefix learns its usage.
        admin(cluster, "/admin/quotas", json!({ "prefix": "/t/", "bytes": 4, "live_readers": 2 })).await?;
        let narrow = Tenant::new(cluster, "/t/s", None).await?;
        sleep_ms(1_000).await;
        for (tenant, usage) in [(&tenant, 6), (&narrow, 4)] {
            let append = tenant.client.post(url(ENTRY, "/t/s")).content_type("text/plain").body("x");
            let problem = append.send().await?.expect(403)?.json()?;
            let detail = problem["detail"].as_str().unwrap_or_default();
            ensure!(problem["usage"] == usage && detail.contains(&format!("{usage} of 4")), "{problem}");
        }

        let target = "/t/s?offset=-1&tail=1&live=sse";
        let forwarded = tenant.read_greedily(cluster, ENTRY, target, 429).await?;
        let served = tenant.read_greedily(cluster, OWNER, target, 429).await?;
        assert_eq!((forwarded.len(), served.len()), (2, 2));
        let source = tenant.client.get(url(ENTRY, target)).header("accept", "text/event-stream");
        ensure!(source.send().await?.expect(200)?.text().starts_with("retry:"), "an EventSource reconnects");
        drop(served);
        sleep_ms(1_000).await;
        assert_eq!(tenant.read_greedily(cluster, OWNER, target, 429).await?.len(), 2);
        Ok(())
    });
}

#[test]
fn a_scan_counts_against_the_byte_rate_whatever_it_returns() {
    const ALL: &str = "/long?tail=999999999";
    scenario(async |cluster| {
        start_with_tokens(cluster, None).await?;
        Tenant::new(cluster, "/", None).await?.fill("/long", "x".repeat(4 * MIB)).await?;
        for node in [OWNER, ENTRY] {
            let tenant = Tenant::new(cluster, "/", Some(MIB / 2)).await?;
            let scan = || tenant.client.get(url(node, ALL)).header("if-none-match", "*").send();
            scan().await?.expect(304)?;
            let refused = scan().await?.expect(429)?;
            assert_eq!(refused.header("retry-after"), Some("7"), "node {node}");

            sleep_ms(10_000).await;
            let before = metric(cluster, OWNER, "headwater_stream_reads_total").await?;
            try_join_all((0..20).map(|_| scan())).await?;
            let reads = metric(cluster, OWNER, "headwater_stream_reads_total").await? - before;
            ensure!((1..=6).contains(&reads), "concurrent scans read {reads} windows");
        }

        let tenant = Tenant::new(cluster, "/", Some(MIB / 2)).await?;
        assert_eq!(tenant.client.get(url(OWNER, ALL)).send().await?.expect(200)?.body.len(), 4 * MIB);
        let refused = tenant.client.get(url(OWNER, ALL)).send().await?.expect(429)?;
        assert_eq!(refused.header("retry-after"), Some("7"), "bytes that are scanned and sent count once");
        Ok(())
    });
}

#[test]
fn a_compressed_read_is_paced_by_its_original_size() {
    scenario(async |cluster| {
        start_with_tokens(cluster, None).await?;
        Tenant::new(cluster, "/", None).await?.fill("/long", "x".repeat(MIB)).await?;
        for node in [OWNER, ENTRY] {
            let (tenant, started) = (Tenant::new(cluster, "/", Some(MIB / 4)).await?, Instant::now());
            let read = tenant.client.get(url(node, "/long")).header("accept-encoding", "gzip, identity;q=0");
            ensure!(read.send().await?.expect(200)?.body.len() < MIB / 100);
            assert_eq!(started.elapsed().as_secs(), 3, "node {node}");
        }
        Ok(())
    });
}

#[test]
fn the_eviction_of_a_paced_response_does_not_cut_the_next_one() {
    scenario(async |cluster| {
        cluster.flags = vec!["--memory-limit", "128MiB"];
        start_with_tokens(cluster, None).await?;
        let tenant = Tenant::new(cluster, "/", None).await?;
        tenant.fill("/short", "x".repeat(60_000)).await?;
        tenant.fill("/long", "x".repeat(MIB)).await?;
        let messages = json!(["x".repeat(61_000)]).to_string();
        tenant.client.put(url(OWNER, "/json")).content_type("application/json").create().await?;
        let append = tenant.client.post(url(OWNER, "/json")).content_type("application/json");
        append.body(messages.clone()).send().await?.expect(204)?;

        // Its last byte waits 5 s for the rate, and never for the client. It is the largest, and so evicted first.
        let mut socket =
            Tenant::new(cluster, "/", Some(10_000)).await?.connect(cluster, OWNER, "/json").await?;
        let head = socket.head().await?;

        let mut sender = connect_http2(cluster, OWNER).await?;
        let mut stalled = Vec::new();
        for _ in 0..170 {
            let mut read = get(OWNER, "/short")?;
            read.headers_mut().insert("authorization", tenant.authorization.parse()?);
            stalled.push(sender.send_request(read).await?);
        }
        let early = tokio::time::timeout(Duration::from_millis(3_500), socket.body(&head)).await;
        ensure!(early.is_err(), "the response was not paced");
        ensure!(stalled.remove(0).into_body().collect().await.is_err(), "no response was evicted");
        drop(stalled);
        ensure!(socket.body(&head).await? == messages.as_bytes());

        socket.send(request("GET", "/long", &[("authorization", &tenant.authorization)], b"")).await?;
        let head = socket.head().await?;
        ensure!(socket.body(&head).await.context("the next response")?.len() == MIB);
        Ok(())
    });
}

#[test]
fn a_rejected_body_counts_unless_the_rate_rejected_it() {
    scenario(async |cluster| {
        start_with_tokens(cluster, None).await?;
        for (stream, status) in [("/t/missing", 404), ("/s", 403)] {
            let tenant = Tenant::new(cluster, "/t/", Some(10_000)).await?;
            let send = || tenant.client.post(url(OWNER, stream)).body("x".repeat(45_000)).send();
            send().await?.expect(status)?;
            sleep_ms(100).await;
            send().await?.expect(429)?;
            sleep_ms(4_000).await;
            send().await?.expect(status)?;
        }
        Ok(())
    });
}

async fn start_small(cluster: &mut Cluster, streams: &[&str]) -> Result<()> {
    cluster.flags.extend(["--memory-limit", "128MiB"]);
    cluster.bootstrap(1).await;
    for stream in streams {
        cluster.open_stream(stream).await?;
    }
    Ok(())
}

async fn start_large_and_small(cluster: &mut Cluster) -> Result<()> {
    // The interval of an object WAL would look like a wait for memory.
    cluster.flags = vec!["--wal-interval=0s"];
    start_small(cluster, &["/large", "/small"]).await
}

/// Sends the first `sent` bytes of an append of `length` to `/large`.
async fn upload(cluster: &Cluster, length: usize, sent: usize) -> Result<Socket> {
    let mut socket = cluster.socket(1, CLIENT_PORT).await?;
    let whole = request("POST", "/large", &[("content-type", BINARY)], &vec![0; length]);
    socket.send(&whole[..whole.len() - length + sent]).await?;
    Ok(socket)
}

async fn expect_prompt_appends(cluster: &Cluster) -> Result<()> {
    for length in [1, 64 << 10] {
        let started = Instant::now();
        cluster.client().append_once(url(1, "/small"), vec![0; length]).await?;
        ensure!(started.elapsed() < Duration::from_millis(50), "{length} bytes took {:?}", started.elapsed());
    }
    Ok(())
}

#[test]
fn small_appends_pass_bodies_that_fill_the_upload_share() {
    scenario(async |cluster| {
        start_large_and_small(cluster).await?;
        let mut stalled = Vec::new();
        for (length, sent) in [(5 * MIB, 5 * MIB - 1); 2].into_iter().chain([(MIB, 10_000); 20]) {
            stalled.push(upload(cluster, length, sent).await?);
        }
        sleep_ms(100).await;
        expect_prompt_appends(cluster).await?;
        assert_eq!(stalled[21].head().await?.status, 503, "the share was full");
        Ok(())
    });
}

#[test]
fn small_appends_pass_large_ones_that_wait_for_a_commit() {
    scenario(async |cluster| {
        start_large_and_small(cluster).await?;
        cluster.fail_point(1, "commit.object_put", "sleep:5000");
        for _ in 0..2 {
            assert_eq!(upload(cluster, 4 * MIB, 4 * MIB).await?.head().await?.status, 204);
        }
        let mut waiting = upload(cluster, 4 * MIB, 4 * MIB).await?;
        ensure!(waiting.silent_for(Duration::from_millis(500)).await?, "the share was not full");
        expect_prompt_appends(cluster).await?;
        assert_eq!(waiting.head().await?.status, 204);
        Ok(())
    });
}

#[test]
fn reordered_records_survive_trims_and_a_crash() {
    const LARGE: usize = 700 << 10;
    const STREAMS: [&str; 4] = ["/0", "/1", "/2", "/3"];
    for wal in [Wal::Files, Wal::Objects] {
        scenario_on(wal, async |cluster| {
            cluster.max_store_latency_ms = 5;
            start_small(cluster, &STREAMS).await?;
            let client = &cluster.client();
            // Each large record exceeds a group. One stream has none, so its records always overtake.
            let writers = STREAMS.iter().flat_map(|stream| [(stream, 1, 40), (stream, LARGE, 8)]).take(7);
            let write = |(stream, length, count): (&'static &str, usize, usize)| async move {
                for _ in 0..count {
                    client
                        .append_once(url(1, stream), vec![if length == 1 { b's' } else { b'L' }; length])
                        .await?;
                }
                anyhow::Ok(())
            };
            try_join_all(writers.map(write)).await?;
            ensure!(cluster.metric_sum(&[1], "headwater_stream_commits_total").await? > 0.0);
            let mut before = Vec::new();
            for stream in STREAMS {
                before.push(cluster.try_read(1, stream).await?);
            }
            cluster.power_cut(1);
            cluster.restart(1).await?;
            for (stream, text) in STREAMS.into_iter().zip(before) {
                assert_eq!(text.len(), "first,".len() + 40 + if stream == "/3" { 0 } else { 8 * LARGE });
                ensure!(cluster.try_read(1, stream).await? == text, "{stream} has changed");
            }
            Ok(())
        });
    }
}

#[test]
fn long_names_of_open_streams_have_a_share_of_the_memory_limit() {
    /// A sixteenth of the limit, over the bytes of a name beyond 256.
    const FITTING: usize = (8 << 20) / (4_000 - 256) + 1;
    const AT_ONCE: usize = 64;
    scenario_on(Wal::Files, async |cluster| {
        start_small(cluster, &[]).await?;
        let client = cluster.client();
        let long = |number: usize| url(1, &format!("/{number:03999}"));
        for first in (0..FITTING).step_by(AT_ONCE) {
            try_join_all((first..FITTING.min(first + AT_ONCE)).map(|number| client.create(long(number))))
                .await?;
        }
        client.create(long(FITTING + 1)).await?;
        for numbers in Vec::from_iter(0..FITTING).chunks(AT_ONCE) {
            try_join_all(numbers.iter().map(|number| client.append_once(long(*number), "x"))).await?;
        }
        let refused = client.put(long(FITTING)).send().await?.expect(503)?;
        ensure!(refused.text().contains("use a shorter name"), "{}", refused.describe());

        client.create(url(1, &format!("/{}", "x".repeat(255)))).await?;
        client.append_once(long(1), "x").await?;
        client.delete(long(0)).send().await?.expect(204)?;
        client.create(long(FITTING)).await.map(drop)
    });
}
