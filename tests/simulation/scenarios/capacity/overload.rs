//! A full node refuses live readers first and keeps accepting writers.

use super::memory::{set_resident, status};
use crate::harness::{CLIENT_PORT, Cluster, Socket, sleep_ms, url};
use crate::scenarios::operations::diagnosis::problems;
use crate::scenarios::scenario;
use anyhow::{Result, ensure};
use bytes::Bytes;
use headwater_harness::raw::request;
use headwater_node_server::config::Routing;
use http_body_util::Empty;
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};

const SSE: &str = "/a?offset=now&live=sse";
const LONG_POLL: &str = "/a?offset=now&live=long-poll";

/// Sends a GET on each of `count` new connections, which the client keeps open.
async fn connect(cluster: &Cluster, node: u64, target: &str, count: usize) -> Result<Vec<Socket>> {
    let mut sockets = Vec::new();
    for _ in 0..count {
        let mut socket = cluster.socket(node, CLIENT_PORT).await?;
        socket.send(request("GET", target, &[], b"")).await?;
        sockets.push(socket);
        sleep_ms(10).await;
    }
    Ok(sockets)
}

async fn expect_closed(sockets: Vec<Socket>, status: u16) -> Result<()> {
    for mut socket in sockets {
        let head = socket.head().await?;
        ensure!(head.status == status && head.header("connection") == Some("close"), "{head:?}");
        ensure!(socket.closes().await, "the connection stayed open");
    }
    sleep_ms(100).await;
    Ok(())
}

async fn start_with_eight_connections(cluster: &mut Cluster) -> Result<()> {
    cluster.configure(|config| config.client.max_connections = Some(8));
    cluster.bootstrap(1).await;
    assert_eq!(status(cluster, "PUT", "/a", 1).await?, 201);
    sleep_ms(100).await;
    Ok(())
}

#[test]
fn readers_that_fill_the_memory_leave_room_for_writers() {
    scenario(async |cluster| {
        // The share for connections holds 341.
        cluster.flags = vec!["--memory-limit", "128MiB"];
        cluster.bootstrap(1).await;
        assert_eq!(status(cluster, "PUT", "/a", 1).await?, 201);
        let mut readers = connect(cluster, 1, SSE, 350).await?;
        for reader in &mut readers {
            assert_eq!(reader.head().await?.status, 200, "readers may exceed the share while memory is free");
        }
        set_resident(cluster, 100).await?;
        assert_eq!(status(cluster, "POST", "/a", 1).await?, 204);
        expect_closed(connect(cluster, 1, LONG_POLL, 2).await?, 503).await?;
        expect_closed(connect(cluster, 1, "/a", 2).await?, 200).await?;
        assert_eq!(problems(cluster, 1).await?, ["readers_refused@1", "memory_high@1"]);

        let mut others = Vec::new();
        for _ in 0..341 {
            others.push(cluster.socket(1, CLIENT_PORT).await?);
        }
        sleep_ms(1_000).await;
        assert_eq!(status(cluster, "POST", "/a", 1).await?, 503, "the room for writers is bounded");
        assert_eq!(
            problems(cluster, 1).await?,
            ["connections_refused@1", "readers_refused@1", "memory_high@1"]
        );

        set_resident(cluster, 90).await?;
        assert_eq!(status(cluster, "GET", SSE, 0).await?, 200);
        sleep_ms(30_000).await;
        ensure!(problems(cluster, 1).await?.is_empty());
        Ok(())
    });
}

#[test]
fn readers_leave_a_quarter_of_the_connections_to_writers() {
    scenario(async |cluster| {
        start_with_eight_connections(cluster).await?;
        let mut readers = connect(cluster, 1, LONG_POLL, 6).await?;
        for (target, status) in [(SSE, 503), (LONG_POLL, 503), ("/a", 200)] {
            expect_closed(connect(cluster, 1, target, 2).await?, status).await?;
        }
        assert_eq!(problems(cluster, 1).await?, ["readers_refused@1"]);

        // The writer keeps its connection, and the admitted readers keep polling on theirs.
        let writer = cluster.client();
        for _ in 0..2 {
            writer.append_once(url(1, "/a"), "x").await?;
            for reader in &mut readers {
                let head = reader.head().await?;
                assert_eq!(reader.body(&head).await?, b"x");
                reader.send(request("GET", LONG_POLL, &[], b"")).await?;
            }
            sleep_ms(100).await;
        }
        Ok(())
    });
}

#[test]
fn a_client_from_before_the_crowd_keeps_its_connection_after_a_read() {
    scenario(async |cluster| {
        start_with_eight_connections(cluster).await?;
        let mut earlier = cluster.socket(1, CLIENT_PORT).await?;
        sleep_ms(100).await;
        let mut crowd = Vec::new();
        for _ in 0..7 {
            crowd.push(cluster.socket(1, CLIENT_PORT).await?);
        }
        sleep_ms(100).await;

        for _ in 0..2 {
            earlier.send(request("GET", "/a", &[], b"")).await?;
            let head = earlier.head().await?;
            ensure!(head.status == 200 && earlier.body(&head).await?.len() == 1, "{head:?}");
        }
        Ok(())
    });
}

#[test]
fn a_refused_http2_reader_loses_its_connection() {
    scenario(async |cluster| {
        start_with_eight_connections(cluster).await?;
        let _readers = connect(cluster, 1, SSE, 6).await?;
        let socket = cluster.world.env("client").net.connect(&format!("n1:{CLIENT_PORT}")).await?;
        let (mut sender, driver) = http2::handshake(TokioExecutor::new(), TokioIo::new(socket)).await?;
        tokio::spawn(driver);
        let read = http::Request::get(url(1, SSE)).body(Empty::<Bytes>::new())?;
        assert_eq!(sender.send_request(read).await?.status(), 503);
        sleep_ms(2_000).await;
        assert_eq!(cluster.parts(1).frontend.counters().connections, 6);
        Ok(())
    });
}

#[test]
fn a_forwarding_node_limits_its_live_readers() {
    scenario(async |cluster| {
        cluster
            .start_three_with(5, |config| {
                config.client.routing = Routing::Forward;
                config.client.max_live = if config.node.node_id == 1 { 2 } else { 100 };
            })
            .await?;
        cluster.open_stream_on(2, "/a").await?;
        let _readers = (connect(cluster, 1, SSE, 1).await?, connect(cluster, 1, LONG_POLL, 1).await?);
        sleep_ms(200).await;
        for target in [SSE, LONG_POLL] {
            assert_eq!(status(cluster, "GET", target, 0).await?, 503);
        }
        assert_eq!(status(cluster, "POST", "/a", 1).await?, 204);
        assert_eq!(problems(cluster, 3).await?, ["readers_refused@1"]);
        Ok(())
    });
}
