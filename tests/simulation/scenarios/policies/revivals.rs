//! Released streams under the default policy, for clients that know only node 2.

use crate::harness::{Cluster, NodeFault, until};
use crate::scenarios::scenario;
use anyhow::ensure;
use futures_util::future::join_all;
use http::Method;
use std::time::Duration;
use tokio::time::Instant;

const ENTRY: u64 = 2;

/// Starts nodes with 1, 1 and 4 slots, and returns streams that were written once and are released.
async fn released_streams(cluster: &mut Cluster, count: usize) -> Vec<String> {
    cluster.configure(|config| {
        config.node.slots = if config.node.node_id == 3 { 4 } else { 1 };
        config.storage.idle_close = Duration::from_secs(5);
    });
    cluster.start_with_defaults().await;
    let streams = Vec::from_iter((0..count).map(|number| format!("/s/{number}")));
    join_all(streams.iter().map(|stream| cluster.create(ENTRY, stream))).await;
    join_all(streams.iter().map(|stream| cluster.append(ENTRY, stream, "a"))).await;
    until(|| assigned(cluster) == [0, 0, 0]).await;
    streams
}

fn assigned(cluster: &Cluster) -> Vec<u64> {
    cluster.parts(ENTRY).metadata.view().choices().iter().map(|node| node.assigned).collect()
}

/// Appends without following a redirect or retrying. Returns how long that took.
async fn append_all(cluster: &Cluster, streams: &[String]) -> Duration {
    let start = Instant::now();
    for response in join_all(streams.iter().map(|it| cluster.request(ENTRY, Method::POST, it, "b"))).await {
        assert_eq!(response.status, 204, "{response:?}");
    }
    start.elapsed()
}

async fn count_decided_by(cluster: &Cluster, streams: &[String], decider: &str) -> usize {
    let mut count = 0;
    for stream in streams {
        let response = cluster.admin(1, Method::GET, &format!("/admin/explain?stream={stream}"), "").await;
        count += usize::from(response.json()["chosen"]["decision"]["by"] == decider);
    }
    count
}

#[test]
fn slots_hold_after_an_idle_period_and_a_failover() {
    scenario(async |cluster| {
        let mut streams = released_streams(cluster, 60).await;
        let read = cluster.request(ENTRY, Method::GET, &streams[0], "").await;
        ensure!(read.status == 200 && read.body == "a" && assigned(cluster) == [0, 0, 0], "{read:?}");

        append_all(cluster, &streams).await;
        assert_eq!(assigned(cluster), [10, 10, 40]);
        assert_eq!(count_decided_by(cluster, &streams, "policy").await, 60);

        streams.retain(|stream| cluster.owner(1, stream) == Some(3));
        let killed = Instant::now();
        cluster.kill(3);
        until(|| assigned(cluster).len() == 2).await;
        append_all(cluster, &streams).await;
        ensure!(killed.elapsed() < Duration::from_secs(1), "the failover took {:?}", killed.elapsed());
        assert_eq!(assigned(cluster), [30, 30]);
        Ok(())
    });
}

#[test]
fn a_live_read_revives_a_stream_without_a_redirect() {
    scenario(async |cluster| {
        for stream in released_streams(cluster, 6).await {
            let path = format!("{stream}?offset=-1&live=long-poll");
            let read = cluster.request(ENTRY, Method::GET, &path, "").await;
            ensure!(read.status == 200 && read.body == "a", "{read:?}");
        }
        assert_eq!(assigned(cluster), [1, 1, 4]);
        Ok(())
    });
}

#[test]
fn the_receiving_node_stands_in_for_a_node_that_it_cannot_reach() {
    scenario(async |cluster| {
        cluster.flags.push("--no-set-aside");
        let streams = released_streams(cluster, 6).await;
        let _fault = cluster.inject(NodeFault::CutLink, ENTRY);
        let took = append_all(cluster, &streams).await;
        ensure!(took < NodeFault::CutLink.limit(), "took {took:?}");
        assert_eq!(count_decided_by(cluster, &streams, "receiver").await, 4);
        for stream in &streams {
            assert_eq!(cluster.read(1, stream).await, "ab");
        }
        Ok(())
    });
}

#[test]
fn a_revival_outlasts_a_chosen_node_that_has_just_failed() {
    for (fault, node) in [(NodeFault::Vanished, 3), (NodeFault::CutLink, ENTRY)] {
        scenario(async |cluster| {
            let streams = released_streams(cluster, 6).await;
            let _fault = cluster.inject(fault, node);
            let took = append_all(cluster, &streams).await;
            ensure!(took < fault.limit(), "{fault:?} took {took:?}");
            Ok(())
        });
    }
}
