//! Starting a cluster, and sending it requests byte for byte.

pub use crate::harness::operator::{placed_stream, start, start_with};

use crate::harness::{CLIENT_PORT, Cluster, machine, url};
use anyhow::{Context, Result, bail};
use headwater_harness::raw::{Head, request};
use headwater_harness::sse::Events;
use headwater_node_env::Connection;
use std::time::Duration;

/// Kills all nodes at once, restarts them and waits until they are ready.
pub async fn restart_all(cluster: &mut Cluster) -> Result<()> {
    let nodes = cluster.running();
    for &node in &nodes {
        cluster.kill(node);
    }

    for &node in &nodes {
        cluster.try_start(cluster.config(node)).await?;
    }
    for node in nodes {
        cluster.wait_until_placeable(node).await?;
    }
    Ok(())
}

/// Makes requests and Raft messages take time, so that concurrent ones overlap.
pub fn add_latency(cluster: &Cluster) {
    cluster.set_peer_latency(2);
    for node in cluster.running() {
        cluster.world.delay("client", &machine(node), Duration::from_millis(1));
    }
}

/// Any other running node.
pub fn other_than(cluster: &Cluster, node: u64) -> u64 {
    cluster.running().into_iter().find(|other| *other != node).expect("no other node is running")
}

/// Sends one request on a new connection. Returns the response's head and body.
pub async fn exchange(
    cluster: &Cluster,
    node: u64,
    method: &str,
    target: &str,
    headers: &[(&str, &str)],
    body: &[u8],
) -> Result<(Head, Vec<u8>)> {
    let mut socket = cluster.socket(node, CLIENT_PORT).await?;
    socket.send(request(method, target, headers, body)).await?;
    let head = socket.head().await?;
    let body = if method == "HEAD" { Vec::new() } else { socket.body(&head).await? };
    Ok((head, body))
}

/// Starts an SSE read of `path`, which includes the query. Follows redirects.
pub async fn open_events(
    cluster: &Cluster,
    mut node: u64,
    path: &str,
) -> Result<Events<Box<dyn Connection>>> {
    for _ in 0..3 {
        let events = Events::over(cluster.socket(node, CLIENT_PORT).await?, path).await?;
        if events.head.status != 307 {
            return Ok(events);
        }

        let location = events.head.header("location").context("a 307 without Location")?;
        let target = cluster.running().into_iter().find(|node| url(*node, path) == location);
        node = target.with_context(|| format!("a redirect from {path} to {location}"))?;
    }
    bail!("too many redirects for {path}")
}
