//! Limits on connections, file descriptors and memory, tested over real sockets.
//!
//! Client timeouts are tested in `tests/simulation/scenarios/capacity/slow_clients.rs`.

use anyhow::{Context, Result, ensure};
use futures_util::future::{select_all, try_join_all};
use headwater_harness::raw::{Raw, request};
use headwater_harness::sse::Events;
use headwater_harness::wait::WAIT_TIMEOUT;
use headwater_harness::{Client, Node, eventually, placed_stream, run, scale};

async fn http(node: &Node, what: &str) -> Result<f64> {
    node.admin().metric(&format!("headwater_http_{what}")).await
}

/// Reserving 256 KiB for each of these bodies would leave no memory for other requests.
///
/// Cases: HTP-02.
#[test]
fn declared_lengths_reserve_no_memory() {
    const MANY: usize = 1_100;
    // This process also needs a descriptor for each connection.
    headwater_node_env::open_files();
    run(async {
        let cluster = headwater_harness::cluster!().slow_eviction().nodes(1).start().await?;
        let node = cluster.node(1);
        placed_stream(&cluster, node, "/slow").await?;
        let before = http(node, "requests_total").await?;
        let announced = (0..MANY).map(|n| async move {
            let mut raw = Raw::connect(&node.base()).await?;
            let length = [300_000, 32 << 20][n % 2];
            let head = "POST /slow HTTP/1.1\r\nhost: a\r\ncontent-type: application/octet-stream\r\n";
            raw.send(format!("{head}content-length: {length}\r\n\r\nabc")).await?;
            anyhow::Ok(raw)
        });
        let announced = try_join_all(announced).await?;
        eventually("all requests to arrive", || async {
            let arrived = http(node, "requests_total").await? - before;
            ensure!(arrived >= MANY as f64, "{arrived} arrived");
            Ok(())
        })
        .await?;
        cluster.client().append_once(node.url("/slow"), vec![b'y'; 1 << 20]).await?;
        let read = cluster.client().read_all(&node.url("/slow")).await?;
        ensure!(read.len() == "first of /slow\n".len() + (1 << 20), "{} bytes are stored", read.len());
        drop(announced);
        Ok(())
    });
}

/// The clients never read and never close their sockets.
///
/// Cases: HTP-02, HTP-04.
#[test]
fn unresponsive_readers_release_their_file_descriptors() {
    run(async {
        let builder = headwater_harness::cluster!().slow_eviction().nodes(1);
        let cluster = builder
            .arg("--client-timeout", "5s")
            .arg("--sse-life", "1s")
            .arg("--long-poll", "1s")
            .start()
            .await?;
        let (node, count) = (cluster.node(1), scale("HEADWATER_SLOW", 50, 2_000));
        cluster.client().create(node.url("/slow")).await?;
        // More than the kernel buffers for one connection.
        cluster.client().append(node.url("/slow"), vec![b'x'; 16 << 20]).await?;
        let before = node.open_files()?;
        let live = ["now&live=sse", "now&live=long-poll"].repeat(count as usize);
        let mut readers = Vec::new();
        for query in live.into_iter().chain(["-1"]) {
            let mut raw = Raw::connect(&node.base()).await?;
            raw.send(request("GET", &format!("/slow?offset={query}"), &[], b"")).await?;
            readers.push(raw);
        }
        eventually("the readers to be disconnected", || async {
            ensure!(http(node, "stuck_connections_total").await? >= 1.0);
            ensure!(http(node, "long_polls_total").await? >= count as f64);
            ensure!(http(node, "sse_streams_total").await? >= count as f64);
            let (live, open) = (http(node, "live_readers").await?, node.open_files()?);
            ensure!(live == 0.0 && open < before + 10, "{live} live readers, {open} files, {before} before");
            Ok(())
        })
        .await
    });
}

/// Cases: HTP-02.
#[test]
fn connections_over_the_limit_are_rejected() {
    run(async {
        let cluster = headwater_harness::cluster!()
            .slow_eviction()
            .nodes(1)
            .arg("--max-connections", "8")
            .start()
            .await?;
        let node = cluster.node(1);
        let mut full = Vec::new();
        for _ in 0..8 {
            let mut raw = Raw::connect(&node.base()).await?;
            raw.send(request("GET", "/nothing", &[], b"")).await?;
            let head = raw.head().await?;
            ensure!(head.status == 404, "{head:?}");
            raw.body(&head).await?;
            full.push(raw);
        }
        for _ in 0..200 {
            let mut raw = Raw::connect(&node.base()).await?;
            raw.send(request("GET", "/nothing", &[], b"")).await?;
            let head = raw.head().await?;
            ensure!(head.status == 503 && head.header("retry-after").is_some(), "{head:?}");
            ensure!(head.header("access-control-allow-origin") == Some("*"), "{head:?}");
            ensure!(raw.closes().await, "the connection stays open");
        }
        ensure!(http(node, "turned_away_total").await? >= 200.0);
        drop(full);
        eventually("a free connection", || async {
            cluster.client().get(node.url("/nothing")).send().await?.expect(404)
        })
        .await?;
        Ok(())
    });
}

/// Cases: HTP-04.
#[test]
fn live_readers_over_the_limit_are_rejected() {
    run(async {
        let cluster =
            headwater_harness::cluster!().slow_eviction().nodes(1).arg("--max-live", "4").start().await?;
        let node = cluster.node(1);
        placed_stream(&cluster, node, "/live").await?;
        let mut readers = Vec::new();
        for _ in 0..4 {
            let mut reader = Events::open(&node.base(), "/live?offset=now&live=sse").await?;
            reader.up_to_date().await?;
            readers.push(reader);
        }
        let poll = || cluster.client().get(node.url("/live?offset=now&live=long-poll")).send();
        let refused = poll().await?.expect(503)?;
        ensure!(refused.header("retry-after").is_some(), "{}", refused.describe());
        // Other reads are served, and so is the next live reader once there is room.
        cluster.client().get(node.url("/live?offset=-1")).send().await?.expect(200)?;
        drop(readers);
        eventually("room", || async {
            let waiting = cluster.client().get(node.url("/live?offset=-1&live=long-poll")).send().await?;
            waiting.expect(200)
        })
        .await?;
        Ok(())
    });
}

/// Cases: HTP-02.
#[test]
fn accepting_resumes_after_descriptor_exhaustion() {
    run(async {
        let cluster = headwater_harness::cluster!().slow_eviction().nodes(1).start().await?;
        let node = cluster.node(1);
        placed_stream(&cluster, node, "/files").await?;
        let before = node.limit_files(node.open_files()? + 4)?;
        let mut waiting = Vec::new();
        for _ in 0..32 {
            waiting.push(Raw::connect(&node.base()).await?);
        }
        // The admin listener has no descriptors either, so check the log.
        eventually("the descriptors to run out", || async {
            ensure!(
                node.log_since_start().contains("failed to accept connection"),
                "the node still accepts connections"
            );
            Ok(())
        })
        .await?;
        node.limit_files(before)?;
        for mut raw in waiting {
            raw.send(request("HEAD", "/files", &[], b"")).await?;
            let head = raw.head().await.context("a connection that was queued without descriptors")?;
            ensure!(head.status == 200, "{head:?}");
        }
        ensure!(http(node, "accept_errors_total").await? > 0.0, "no accept failed");
        cluster.client().append(node.url("/files"), "x").await?;
        Ok(())
    });
}

/// Nine unfinished bodies each hold 32 MiB, and the memory for bodies fits eight. One is rejected with
/// `Retry-After`, and a retry succeeds later.
///
/// Cases: HTP-02.
#[test]
fn bodies_over_the_memory_limit_can_retry() {
    run(async {
        let cluster = headwater_harness::cluster!().slow_eviction().nodes(1).start().await?;
        let node = cluster.node(1);
        placed_stream(&cluster, node, "/memory").await?;
        let part = vec![b'x'; 17 << 20];
        let head = "POST /memory HTTP/1.1\r\nhost: a\r\ncontent-type: application/octet-stream\r\n";
        let unfinished = (0..9).map(|_| async {
            let mut raw = Raw::connect(&node.base()).await?;
            raw.send(format!("{head}transfer-encoding: chunked\r\n\r\n{:x}\r\n", part.len())).await?;
            raw.send(&part).await?;
            raw.send("\r\n").await?;
            anyhow::Ok(raw)
        });
        let mut bodies = try_join_all(unfinished).await?;
        let responses = bodies.iter_mut().map(|raw| Box::pin(raw.receives_within(WAIT_TIMEOUT)));
        let (_, refused, _) = select_all(responses).await;
        let response = bodies.swap_remove(refused).head().await?;
        ensure!(response.status == 503 && response.header("retry-after").is_some(), "{response:?}");
        ensure!(http(node, "refused_uploads_total").await? >= 1.0);
        // The other eight hold all the memory. One completes and the rest disconnect, which frees it.
        let url = node.url("/memory");
        let waits = tokio::spawn(async move { Client::new().append(url, "small").await });
        let response = loop {
            let mut last = bodies.pop().context("no body was accepted")?;
            last.send("0\r\n\r\n").await?;
            let response = last.head().await?;
            // Two bodies that request the last of the memory at the same time may both be rejected.
            if response.status != 503 {
                break response;
            }
        };
        ensure!(response.status == 204, "{response:?}");
        drop(bodies);
        waits.await??;
        cluster.client().append(node.url("/memory"), part.clone()).await?;
        let read = cluster.client().read_all(&node.url("/memory")).await?;
        let expected = "first of /memory\nsmall".len() + 2 * part.len();
        ensure!(read.len() == expected, "{} bytes, expected {expected}", read.len());
        Ok(())
    });
}
