//! Clients of several nodes stop reading from one owner. No forwarder is short of memory, but the owner is.

use crate::harness::{CLIENT_PORT, Cluster, Socket, sleep_ms, url};
use crate::scenarios::scenario;
use anyhow::{Result, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use headwater_harness::raw::{Head, request};
use headwater_node_server::config::Routing;

const OWNER: u64 = 1;
const NODES: u64 = 6;
/// On each forwarder. With one more, it would cut responses itself.
const CLIENTS: usize = 6;
const LARGE: usize = 3 << 20;
const MEDIUM: usize = 400_000;

struct Stalled {
    socket: Socket,
    head: Head,
}

/// Returns the text of `/large`, which compresses to no less than 3/4.
async fn start(cluster: &mut Cluster) -> Result<Vec<u8>> {
    cluster.flags = vec!["--memory-limit", "128MiB"];
    cluster.configure(|config| config.client.routing = Routing::Forward);
    for node in 1..=NODES {
        cluster.start_ready(node).await;
    }

    let entropy = cluster.world.env("client").entropy;
    let random = Vec::from_iter((0..LARGE / 8).flat_map(|_| entropy.u64().to_le_bytes()));
    let text = BASE64_STANDARD.encode(random).into_bytes();

    let client = cluster.client();
    for (stream, length) in [("/large", LARGE), ("/medium", MEDIUM)] {
        client.put(url(OWNER, stream)).content_type("text/plain").create().await?;
        let append = client.post(url(OWNER, stream)).content_type("text/plain");
        append.body(text[..length].to_vec()).send().await?.expect(204)?;
        cluster.move_stream(stream, OWNER).await?;
    }
    Ok(text[..LARGE].to_vec())
}

/// Sends requests through each forwarder, and reads only the heads of the responses. The last ones may get 503.
async fn stall(cluster: &Cluster, target: &str, first_encoding: &str) -> Result<Vec<Stalled>> {
    let mut stalled = Vec::new();
    for node in OWNER + 1..=NODES {
        for _ in 0..CLIENTS {
            let mut socket = cluster.socket(node, CLIENT_PORT).await?;
            let encoding = if stalled.is_empty() { first_encoding } else { "identity" };
            socket.send(request("GET", target, &[("accept-encoding", encoding)], b"")).await?;
            let head = socket.head().await?;
            match head.status {
                200 => stalled.push(Stalled { socket, head }),
                status => ensure!(status == 503, "node {node} responded {status}"),
            }
        }
    }
    Ok(stalled)
}

/// Checks that only the owner has cut responses, and that every node serves a read. Returns how many were cut.
async fn others_keep_reading(cluster: &Cluster) -> Result<u64> {
    sleep_ms(4_000).await;
    for node in 1..=NODES {
        let read = cluster.client().get(url(node, "/medium?offset=-1")).send().await?.expect(200)?;
        ensure!(read.body.len() == MEDIUM);

        let reclaimed = cluster.parts(node).frontend.capacity_counters().reclaimed;
        ensure!((reclaimed > 0) == (node == OWNER), "node {node} cut {reclaimed} responses");
    }
    Ok(cluster.parts(OWNER).frontend.capacity_counters().reclaimed)
}

#[test]
fn the_owner_cuts_stalled_forwarded_responses_and_their_clients_get_errors() {
    scenario(async |cluster| {
        let expected = start(cluster).await?;
        // A compressed response has no length that would reveal a cut.
        let mut stalled = stall(cluster, "/large?offset=-1", "gzip, identity;q=0").await?;
        let cut = others_keep_reading(cluster).await?;

        let Stalled { mut socket, head } = stalled.remove(0);
        ensure!(head.header("content-encoding") == Some("gzip"));
        ensure!(socket.body(&head).await.is_err(), "the oldest response looks complete");

        let mut errors = 1;
        for Stalled { socket, head } in &mut stalled {
            match socket.body(head).await {
                Ok(body) => ensure!(body == expected),
                Err(_) => errors += 1,
            }
        }
        ensure!(errors == cut, "{cut} responses were cut, and {errors} failed");
        Ok(())
    });
}

#[test]
fn a_relayed_read_continues_after_the_owner_has_cut_it() {
    scenario(async |cluster| {
        let expected = start(cluster).await?;
        let stalled = stall(cluster, "/large?offset=-1&live=long-poll", "identity").await?;
        others_keep_reading(cluster).await?;

        for Stalled { mut socket, head } in stalled {
            ensure!(socket.body(&head).await? == expected);
        }
        Ok(())
    });
}
