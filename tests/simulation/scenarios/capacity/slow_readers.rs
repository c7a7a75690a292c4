//! Clients that do not read, under the lowest `--memory-limit`. `tests/overload` measures the memory itself.

use super::memory::set_resident;
use crate::harness::{BINARY, CLIENT_PORT, Cluster, Socket, sleep_ms, url};
use crate::scenarios::scenario;
use anyhow::{Context, Result, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use futures_util::future::try_join_all;
use headwater_harness::raw::request;
use headwater_harness::sse::Events;
use headwater_node_env::Connection;
use headwater_node_server::Settings;
use headwater_node_server::config::Routing;
use http_body_util::{BodyExt, Empty};
use hyper::client::conn::http2::{self, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::Value;
use std::path::Path;
use std::time::Duration;

const MIB: usize = 1 << 20;
const JSON: &str = "application/json";
const TEXT: &str = "text/plain";
pub(super) const OWNER: u64 = 1;
pub(super) const RELAY: u64 = 2;

pub(super) async fn start(cluster: &mut Cluster) -> Result<()> {
    cluster.flags = vec!["--memory-limit", "128MiB"];
    let configure = |config: &mut Settings| {
        config.client.routing = Routing::Forward;
        config.client.sse_life = Duration::from_secs(600);
        config.client.client_timeout = Duration::from_secs(300);
    };
    cluster.start_three_with(5, configure).await
}

/// Starts the cluster with 4 MiB in `/large`.
pub(super) async fn start_with_data(cluster: &mut Cluster) -> Result<Vec<u8>> {
    start(cluster).await?;
    cluster.open_stream_on(OWNER, "/large").await?;
    cluster.client().append(url(OWNER, "/large"), vec![7; 4 * MIB]).await?;
    Ok([b"first,".to_vec(), vec![7; 4 * MIB]].concat())
}

/// A connection on which 1,000 bytes of each response get through until it is read.
pub(super) async fn connect_http2(cluster: &Cluster, node: u64) -> Result<SendRequest<Empty<Bytes>>> {
    let socket = cluster.world.env("client").net.connect(&format!("n{node}:{CLIENT_PORT}")).await?;
    let mut builder = http2::Builder::new(TokioExecutor::new());
    let (sender, driver) = builder.initial_stream_window_size(1_000).handshake(TokioIo::new(socket)).await?;
    tokio::spawn(driver);
    Ok(sender)
}

pub(super) fn get(node: u64, target: &str) -> Result<http::Request<Empty<Bytes>>> {
    Ok(http::Request::get(url(node, target)).body(Empty::new())?)
}

/// Sends a GET, and reads only the head of its response.
pub(super) async fn stall(cluster: &Cluster, node: u64, target: &str) -> Result<Socket> {
    let mut socket = cluster.socket(node, CLIENT_PORT).await?;
    socket.send(request("GET", target, &[], b"")).await?;
    ensure!(socket.head().await?.status == 200);
    Ok(socket)
}

/// What an append or an event carries, in a form that can be concatenated.
fn content(content_type: &str, data: &str) -> Result<Vec<u8>> {
    if content_type != JSON {
        return Ok(data.into());
    }
    let messages: Vec<Value> = serde_json::from_str(data)?;
    Ok(String::from_iter(messages.iter().map(Value::to_string)).into())
}

/// Reads `length` bytes of content, and the `control` event after them.
async fn read(
    events: &mut Events<Box<dyn Connection>>,
    content_type: &str,
    length: usize,
) -> Result<Vec<u8>> {
    let mut all = Vec::new();
    while all.len() < length {
        for data in events.until(|_| true).await?.data {
            all.extend(match content_type {
                BINARY => BASE64_STANDARD.decode(data)?,
                _ => content(content_type, &data)?,
            });
        }
    }
    Ok(all)
}

#[test]
fn sse_readers_get_everything_while_stalled_ones_hold_all_memory() {
    scenario(async |cluster| {
        start_with_data(cluster).await?;
        let client = cluster.client();
        let mut stalled = Vec::new();
        for node in [OWNER, RELAY] {
            let mut sender = connect_http2(cluster, node).await?;
            for _ in 0..100 {
                stalled.push(sender.send_request(get(node, "/large?offset=-1&live=sse")?).await?);
            }
        }

        // Line breaks make events seven times as large, and one message is larger than any frame.
        let messages = Vec::from_iter((0..2_000).map(|number| format!("\"é{number}\""))).join(",");
        let bodies = [
            (BINARY, "b".repeat(60_000)),
            (TEXT, format!("{}{}", "\n".repeat(5_000), "é".repeat(20_000))),
            (JSON, format!("[{messages},\"{}\"]", "é".repeat(40_000))),
        ];
        for (number, (content_type, body)) in bodies.into_iter().enumerate() {
            let stream = format!("/{number}");
            let post = || client.post(url(OWNER, &stream)).content_type(content_type).body(body.clone());
            client.put(url(OWNER, &stream)).content_type(content_type).create().await?;
            post().send().await?.expect(204)?;
            cluster.move_stream(&stream, OWNER).await?;

            let (mut quick, mut slow) = (Vec::new(), Vec::new());
            for node in [OWNER, RELAY] {
                quick.push(cluster.tail_events(node, &format!("{stream}?offset=now&live=sse")).await?);
                slow.push(cluster.tail_events(node, &format!("{stream}?offset=now&live=sse")).await?);
            }

            let expected = content(content_type, &body)?;
            for _ in 0..5 {
                post().send().await?.expect(204)?;
                for events in &mut quick {
                    ensure!(read(events, content_type, expected.len()).await? == expected, "{content_type}");
                }
            }
            sleep_ms(5_000).await;
            for events in &mut slow {
                let all = read(events, content_type, 5 * expected.len()).await?;
                ensure!(all == expected.repeat(5), "{content_type}");
            }
        }

        for node in [OWNER, RELAY] {
            let counters = cluster.parts(node).frontend.capacity_counters();
            ensure!(counters.shortened_events > 0 && counters.reclaimed > 0, "node {node}: {counters:?}");
        }
        Ok(())
    });
}

#[test]
fn stalled_responses_make_room_for_a_quick_reader() {
    scenario(async |cluster| {
        let expected = start_with_data(cluster).await?;
        // As many as the share for responses holds.
        for (node, count) in [(OWNER, 28), (RELAY, 7)] {
            let stalled = try_join_all((0..count).map(|_| stall(cluster, node, "/large?offset=-1"))).await?;
            let client = cluster.client();
            let refused = client.get(url(node, "/large?offset=-1")).send().await?.expect(503)?;
            ensure!(refused.text().contains("read memory limit reached"), "{}", refused.describe());
            client.get(url(node, "/large?offset=-1&max-bytes=1")).send().await?.expect(200)?;

            ensure!(client.get(url(node, "/large?offset=-1")).send().await?.expect(200)?.body == expected);
            let reclaimed = cluster.parts(node).frontend.capacity_counters().reclaimed;
            ensure!((1..count).contains(&reclaimed), "node {node} ended {reclaimed} responses");

            drop(stalled);
            sleep_ms(2_000).await;
        }
        Ok(())
    });
}

#[test]
fn clients_that_stall_on_stored_data_keep_no_other_reader_out() {
    scenario(async |cluster| {
        start(cluster).await?;
        let client = cluster.client();
        for stream in ["/stalled", "/other"] {
            cluster.open_stream_on(RELAY, stream).await?;
            client.append(url(RELAY, stream), vec![7; 190_000]).await?;
            // The new owner has to read the store.
            cluster.move_stream(stream, OWNER).await?;
        }

        // First within the share for responses, and then beyond it.
        let mut sender = connect_http2(cluster, OWNER).await?;
        let mut stalled = Vec::new();
        for count in [40, 20] {
            for _ in 0..count {
                stalled.push(sender.send_request(get(OWNER, "/stalled?offset=-1")?).await?);
            }
            sleep_ms(4_000).await;

            let read = client.get(url(OWNER, "/other?offset=-1")).send().await?.expect(200)?;
            ensure!(read.body.len() == 190_006);
        }
        ensure!(stalled[..40].iter().all(|response| response.status() == 200));
        Ok(())
    });
}

#[test]
fn a_stalled_http2_response_loses_its_stream_and_not_its_connection() {
    scenario(async |cluster| {
        start(cluster).await?;
        cluster.open_stream_on(OWNER, "/a").await?;
        cluster.client().append(url(OWNER, "/a"), vec![7; 60_000]).await?;

        // h2 takes the last frame of each response whole, although most of it does not fit the window.
        let mut sender = connect_http2(cluster, OWNER).await?;
        let mut stalled = Vec::new();
        for _ in 0..180 {
            stalled.push(sender.send_request(get(OWNER, "/a?offset=-1")?).await?);
        }
        sleep_ms(4_000).await;

        let oldest = stalled.remove(0).into_body().collect().await;
        ensure!(oldest.is_err(), "the oldest response was not reset");
        let newest = stalled.pop().context("no response")?.into_body().collect().await?;
        ensure!(newest.to_bytes().len() == 60_006);
        Ok(())
    });
}

#[test]
fn a_history_read_through_another_node_needs_no_memory_for_responses() {
    scenario(async |cluster| {
        start_with_data(cluster).await?;
        cluster.client().put(url(OWNER, "/chat")).content_type(JSON).create().await?;
        cluster
            .client()
            .post(url(OWNER, "/chat"))
            .content_type(JSON)
            .body("[1,2]")
            .send()
            .await?
            .expect(204)?;
        cluster.move_stream("/chat", OWNER).await?;

        let _stalled = try_join_all((0..7).map(|_| stall(cluster, RELAY, "/large?offset=-1"))).await?;
        let target = "/chat?offset=-1&tail=1&live=sse";
        let mut events = Events::over(cluster.socket(RELAY, CLIENT_PORT).await?, target).await?;
        ensure!(events.up_to_date().await?.data.concat().replace('\n', "") == "[2]");

        cluster.client().post(url(OWNER, "/chat")).content_type(JSON).body("3").send().await?.expect(204)?;
        ensure!(events.up_to_date().await?.data.concat().replace('\n', "") == "[3]");
        Ok(())
    });
}

#[test]
fn blocked_connections_are_closed_if_their_sockets_fill_the_container() {
    scenario(async |cluster| {
        let disk = cluster.world.env("n1").disk;
        let write = move |path: &str, text: String| {
            disk.create_dir_all(Path::new(path).parent().context("no directory")?)?;
            anyhow::Ok(disk.write_atomic(Path::new(path), text.as_bytes())?)
        };
        write("/proc/self/cgroup", "0::/\n".to_owned())?;
        write("/sys/fs/cgroup/memory.max", (128 * MIB).to_string())?;
        start_with_data(cluster).await?;

        let _blocked = stall(cluster, OWNER, "/large?offset=-1&live=sse").await?;
        let _idle = cluster.tail_events(OWNER, "/large?offset=now&live=sse").await?;
        set_resident(cluster, 80).await?;
        sleep_ms(5_000).await;
        ensure!(cluster.parts(OWNER).frontend.counters().live_readers == 2);

        // The threshold is 7/8 of the limit.
        for (sockets, readers) in [(32, 2), (33, 1)] {
            let statistics = format!("anon {}\nsock {}\n", 80 * MIB, sockets * MIB);
            let disk = &cluster.parts(OWNER).env.disk;
            disk.write_atomic(Path::new("/sys/fs/cgroup/memory.stat"), statistics.as_bytes())?;
            sleep_ms(1_000).await;
            ensure!(cluster.parts(OWNER).frontend.counters().live_readers == readers, "at {sockets} MiB");
        }
        Ok(())
    });
}
