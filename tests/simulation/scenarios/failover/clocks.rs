//! Ownership is decided by the log and the store, never by comparing the clocks of two machines.

use crate::harness::{Cluster, NODES, url};
use crate::scenarios::scenario;
use anyhow::{Context, Result, ensure};
use headwater_harness::history::{Entry, Event, Outcome};
use headwater_harness::load::{Load, Shape};
use headwater_harness::{eventually, scale};
use headwater_node_env::sim::Offsets;
use std::time::Duration;

/// Splits the acknowledged appends sent after `since` into those that `node` acknowledged and the rest.
fn acks_since(entries: &[Entry], since: Duration, node: u64) -> (Vec<&Entry>, Vec<&Entry>) {
    let (mut local, mut remote) = (Vec::new(), Vec::new());
    for entry in entries.iter().filter(|entry| entry.began > since) {
        if let Event::Append { outcome: Outcome::Acked { by, .. }, .. } = &entry.event {
            if by.starts_with(&url(node, "/")) { local.push(entry) } else { remote.push(entry) }
        }
    }
    (local, remote)
}

/// Isolates an owner from its peers, but not from clients or the store, until its streams have moved.
async fn isolate_owner(cluster: &Cluster, load: &Load, node: u64) -> Result<()> {
    load.progress(15).await?;
    for stream in load.streams() {
        cluster.move_stream(stream, node).await?;
    }
    load.progress(15).await?;

    let since = load.history().now();
    cluster.isolate(node);
    let history = eventually("every stream to fail over", || async {
        let history = load.history().by_stream();
        for stream in load.streams() {
            let (_, remote) = acks_since(&history[stream], since, node);
            ensure!(remote.len() > 5, "{stream}: {} appends on other nodes", remote.len());
        }
        Ok(history)
    })
    .await?;
    cluster.rejoin(node);

    for (stream, entries) in &history {
        let (local, remote) = acks_since(entries, since, node);
        ensure!(!local.is_empty(), "{stream}: the isolated owner acknowledged nothing");
        let takeover = remote.iter().map(|entry| entry.ended).min().unwrap();
        let late = local.iter().find(|entry| entry.began > takeover);
        ensure!(late.is_none(), "{stream}: acknowledged {late:?} after the takeover at {takeover:?}");
    }
    load.progress(15).await?;
    cluster.wait_until_placeable(node).await
}

/// Cases: OWN-05.
#[test]
fn isolated_owner_stops_before_its_successor_starts_despite_clock_skew() {
    scenario(async |cluster| {
        for (node, wall_ms, per_mille) in [(2, 5_000, 1_050), (3, -5_000, 950)] {
            cluster.world.set_offsets(&format!("n{node}"), Offsets { wall_ms, ..Offsets::default() });
            cluster.clock_rate(node, per_mille);
        }
        cluster.start_three_with(3, |config| config.client.long_poll = Duration::from_secs(1)).await?;
        // One writer or producer per node, so both sides of the partition receive appends.
        let shape = Shape {
            streams: scale("HEADWATER_STREAMS", 1, 4),
            pause: Duration::from_millis(100),
            ..Shape::default()
        };
        let load = cluster.start_load(shape).await?;
        for node in NODES {
            isolate_owner(cluster, &load, node).await.with_context(|| format!("node {node}"))?;
        }
        cluster.verify_load(load).await
    });
}
