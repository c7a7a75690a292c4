//! Clients that send too slowly, stop reading or vanish are disconnected without affecting others.

use crate::harness::{ADMIN_PORT, CLIENT_PORT, Cluster, NODES, PEER_PORT, Socket, sleep_ms, url};
use crate::scenarios::scenario;
use anyhow::{Context, Result, bail, ensure};
use futures_util::future::try_join_all;
use headwater_harness::wait::WAIT_TIMEOUT;
use headwater_harness::{eventually, scale};
use std::time::Duration;
use tokio::time::Instant;

const CLIENT_TIMEOUT: Duration = Duration::from_secs(3);
const PARTIAL_HEADERS: &str = "GET /slow HTTP/1.1\r\nx: ";
const PARTIAL_BODY: &str = "POST /slow HTTP/1.1\r\nhost: a\r\ncontent-type: application/octet-stream\r\n\
                            content-length: 1000\r\n\r\nabc";
/// Far more than a simulated connection buffers.
const LARGE: usize = 2 << 20;

/// The number of clients of each kind.
fn clients() -> usize {
    scale("HEADWATER_SLOW", 5, 20) as usize
}

fn get(query: &str) -> String {
    format!("GET /slow?{query} HTTP/1.1\r\nhost: a\r\n\r\n")
}

async fn start_single_node(cluster: &mut Cluster) -> Result<()> {
    cluster.configure(|config| {
        config.client.client_timeout = CLIENT_TIMEOUT;
        config.client.sse_life = Duration::from_secs(1);
    });
    cluster.bootstrap(1).await;
    cluster.open_stream("/slow").await.map(|_| ())
}

async fn http_metric(cluster: &Cluster, node: u64, name: &str) -> Result<usize> {
    Ok(cluster.api(node).metric(&format!("headwater_http_{name}")).await? as usize)
}

/// Opens one connection per client to node 1 and sends `bytes` on each.
async fn connect_all(cluster: &Cluster, port: u16, bytes: &str) -> Result<Vec<Socket>> {
    let connect = async || {
        let mut socket = cluster.socket(1, port).await?;
        socket.send(bytes).await?;
        Ok(socket)
    };
    try_join_all((0..clients()).map(|_| connect())).await
}

/// Sends one byte at a time until the server closes the connection, and returns what the server sent.
async fn trickle(mut socket: Socket) -> Result<String> {
    for _ in 0..997 {
        if socket.send("x").await.is_err() || socket.receives_within(Duration::from_millis(50)).await {
            ensure!(socket.closes().await, "the connection stayed open");
            return Ok(String::from_utf8_lossy(socket.unread()).into_owned());
        }
    }
    bail!("the server did not time out")
}

/// Cases: HTP-02.
#[test]
fn slow_request_headers_time_out_on_every_listener() {
    scenario(async |cluster| {
        start_single_node(cluster).await?;
        let mut silent = Vec::new();
        for port in [CLIENT_PORT, ADMIN_PORT, PEER_PORT] {
            // The second is half of the HTTP/2 connection preface.
            for bytes in ["", "PRI * HTTP/2.0\r\n\r\n", PARTIAL_HEADERS] {
                for mut socket in connect_all(cluster, port, bytes).await? {
                    silent.push(async move {
                        ensure!(socket.closes().await, "port {port} did not time out after {bytes:?}");
                        Ok(())
                    });
                }
            }
        }
        try_join_all(silent).await?;
        try_join_all(connect_all(cluster, CLIENT_PORT, PARTIAL_HEADERS).await?.into_iter().map(trickle))
            .await?;
        ensure!(http_metric(cluster, 1, "quiet_connections_total").await? >= 4 * clients());
        cluster.client().append_once(url(1, "/slow"), "x").await?;
        Ok(())
    });
}

/// Cases: HTP-02.
#[test]
fn slow_request_bodies_get_408() {
    scenario(async |cluster| {
        start_single_node(cluster).await?;
        let stalled = connect_all(cluster, CLIENT_PORT, PARTIAL_BODY).await?;
        let trickling = connect_all(cluster, CLIENT_PORT, PARTIAL_BODY).await?;
        for response in try_join_all(trickling.into_iter().map(trickle)).await? {
            ensure!(response.starts_with("HTTP/1.1 408"), "{response:?}");
        }
        for mut socket in stalled {
            ensure!(socket.head().await?.status == 408);
        }
        Ok(())
    });
}

/// Cases: HTP-02.
#[test]
fn clients_that_stop_reading_are_disconnected() {
    scenario(async |cluster| {
        start_single_node(cluster).await?;
        let client = cluster.client();
        let head = client.head(url(1, "/slow")).send().await?;
        let query = format!("offset={}", head.next_offset().context("no offset")?);
        client.append(url(1, "/slow"), vec![b'x'; LARGE]).await?;
        let mut readers = connect_all(cluster, CLIENT_PORT, &get(&query)).await?;
        readers.extend(connect_all(cluster, CLIENT_PORT, &get(&format!("{query}&live=sse"))).await?);
        eventually("the readers to be disconnected", || async {
            sleep_ms(500).await;
            ensure!(http_metric(cluster, 1, "stuck_connections_total").await? >= readers.len());
            ensure!(http_metric(cluster, 1, "live_readers").await? == 0);
            Ok(())
        })
        .await?;
        let response = client.get(url(1, &format!("/slow?{query}"))).send().await?.expect(200)?;
        ensure!(response.body.len() == LARGE);
        Ok(())
    });
}

/// Cases: HTP-04.
#[test]
fn vanished_live_readers_are_dropped_while_others_are_served() {
    scenario(async |cluster| {
        start_single_node(cluster).await?;
        let mut vanished = connect_all(cluster, CLIENT_PORT, &get("offset=now&live=sse")).await?;
        vanished.extend(connect_all(cluster, CLIENT_PORT, &get("offset=now&live=long-poll")).await?);
        sleep_ms(100).await;
        for name in ["long_polls_total", "sse_streams_total"] {
            ensure!(http_metric(cluster, 1, name).await? == clients());
        }

        let mut reader = cluster.tail_events(1, "/slow?offset=now&live=sse").await?;
        cluster.client().append(url(1, "/slow"), "news").await?;
        let read = reader.up_to_date().await?;
        ensure!(!read.data.is_empty(), "{read:?}");

        tokio::time::sleep(2 * CLIENT_TIMEOUT).await;
        ensure!(http_metric(cluster, 1, "live_readers").await? == 0);
        for mut socket in vanished {
            ensure!(socket.closes().await, "the connection stayed open");
        }
        Ok(())
    });
}

/// Sends `bytes`, stalls, and reconnects whenever the server disconnects. Returns only on an error.
async fn stall_repeatedly(cluster: &Cluster, node: u64, port: u16, bytes: &str, reads: bool) -> Result<()> {
    loop {
        let mut socket = cluster.socket(node, port).await?;
        socket.send(bytes).await?;
        if reads {
            socket.closes().await;
        } else {
            // A client that never reads notices the disconnect only when a write fails.
            while socket.send("\r\n").await.is_ok() {
                sleep_ms(100).await;
            }
        }
        sleep_ms(100).await;
    }
}

/// Cases: HTP-02.
#[test]
fn slow_clients_affect_neither_other_clients_nor_the_leader() {
    scenario(async |cluster| {
        cluster.start_three_with(5, |config| config.client.client_timeout = CLIENT_TIMEOUT).await?;
        let cluster = &*cluster;
        let (client, leader) = (cluster.client(), cluster.wait_for_leader().await);
        client.create(url(1, "/slow")).await?;
        client.append(url(1, "/slow"), vec![b'x'; LARGE]).await?;
        cluster.move_stream("/slow", leader).await?;
        cluster.open_stream_on(leader, "/busy").await?;
        let stability = async || {
            anyhow::Ok((
                cluster.metric_sum(&NODES, "headwater_raft_term").await?,
                cluster.metric_sum(&NODES, "headwater_raft_evictions_proposed_total").await?,
                cluster.api(1).stream("/busy").await?["epoch"].clone(),
            ))
        };
        let before = stability().await?;
        let mut reader = cluster.tail_events(leader, "/busy?offset=now&live=sse").await?;

        let large_read = get("offset=-1");
        let kinds = [
            (CLIENT_PORT, PARTIAL_HEADERS, true),
            (ADMIN_PORT, PARTIAL_HEADERS, true),
            (PEER_PORT, PARTIAL_HEADERS, true),
            (CLIENT_PORT, PARTIAL_BODY, true),
            (CLIENT_PORT, &large_read, false),
        ];
        let slow = kinds.repeat(clients()).into_iter();
        let slow = slow.map(|(port, bytes, reads)| stall_repeatedly(cluster, leader, port, bytes, reads));
        let healthy = async {
            let start = Instant::now();
            for (name, times) in [("quiet_connections", 2), ("stuck_connections", 1), ("refused", 1)] {
                while http_metric(cluster, leader, &format!("{name}_total")).await? < times * clients() {
                    ensure!(start.elapsed() < WAIT_TIMEOUT, "too few {name}");
                    for node in NODES {
                        client.append_once(url(node, "/busy"), "x").await?;
                        sleep_ms(100).await;
                    }
                }
            }
            let head = client.head(url(leader, "/busy")).send().await?;
            let tail = head.next_offset().context("no offset")?;
            reader.until(|control| control["streamNextOffset"] == tail).await.map(|_| ())
        };
        tokio::select! {
            biased;
            result = try_join_all(slow) => bail!("a slow client failed: {result:?}"),
            result = healthy => result?,
        }
        ensure!(http_metric(cluster, leader, "failed_total").await? == 0, "a request failed with 5xx");
        let after = stability().await?;
        ensure!(after == before, "terms, evictions and stream epoch: {before:?} became {after:?}");
        Ok(())
    });
}

#[test]
fn the_http2_preface_may_arrive_in_two_parts() {
    const SETTINGS: u8 = 4;
    scenario(async |cluster| {
        start_single_node(cluster).await?;
        let mut socket = cluster.socket(1, CLIENT_PORT).await?;
        socket.send("PRI * HTTP/2.0\r\n\r\n").await?;
        sleep_ms(500).await;

        // The rest of the preface, and an empty SETTINGS frame.
        socket.send("SM\r\n\r\n\0\0\0\x04\0\0\0\0\0").await?;
        ensure!(socket.receives_within(Duration::from_secs(1)).await, "no response");
        // The type of a frame follows its length.
        ensure!(socket.unread().get(3) == Some(&SETTINGS), "{:?}", socket.unread());
        Ok(())
    });
}
