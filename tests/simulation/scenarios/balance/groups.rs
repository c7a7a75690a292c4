//! Groups and the cause of a first use.

use super::activate;
use crate::harness::{Cluster, NODES, until, url};
use crate::scenarios::scenario;
use anyhow::{Result, ensure};
use futures_util::future::try_join_all;
use headwater_harness::eventually;
use headwater_node_metadata::{Command, NodeId};
use serde_json::{Value, json};
use std::collections::BTreeSet;

const TOGETHER: &str = "[[place]]\nprefix = '/rooms/'\ntogether = true";
const ROOMS: usize = 12;

/// Each room's streams are adjacent. The name of room 1 is a prefix of that of room 10.
fn streams() -> Vec<String> {
    let room =
        |room| ["chat", "cursors", "doc", "presence", "typing"].map(|it| format!("/rooms/{room}/{it}"));
    (0..ROOMS).flat_map(room).collect()
}

/// Appends to all streams at once, each through another node than its neighbours.
async fn append_to_all(cluster: &Cluster, body: &'static str) -> Result<()> {
    let (client, streams, nodes) = (&cluster.client(), streams(), cluster.running());
    let appends = streams
        .iter()
        .zip(nodes.iter().cycle())
        .map(|(stream, node)| client.append(url(*node, stream), body));
    try_join_all(appends).await?;
    Ok(())
}

async fn create_rooms(cluster: &Cluster) -> Result<()> {
    let (client, streams) = (&cluster.client(), streams());
    try_join_all(
        streams.iter().zip(NODES.iter().cycle()).map(|(stream, node)| client.create(url(*node, stream))),
    )
    .await?;
    append_to_all(cluster, "a").await?;
    cluster.assert_converged().await;
    Ok(())
}

/// The number of rooms on each node. Fails if one is split.
fn rooms_per_node(cluster: &Cluster) -> Result<[usize; 3]> {
    let (view, mut rooms) = (cluster.parts(1).metadata.view(), [0; 3]);
    for room in streams().chunks(5) {
        let nodes: BTreeSet<_> = room.iter().map(|name| view.stream_by_name(name)?.destination()).collect();
        let [Some(NodeId(node))] = Vec::from_iter(nodes.clone())[..] else {
            anyhow::bail!("the room of {} is on {nodes:?}", room[0]);
        };
        rooms[node as usize - 1] += 1;
    }
    Ok(rooms)
}

fn check_even(cluster: &Cluster, nodes: &[u64]) -> Result<()> {
    let rooms = rooms_per_node(cluster)?;
    let shares: Vec<_> = nodes.iter().map(|node| rooms[*node as usize - 1]).collect();
    let is_even = shares.iter().all(|share| share.abs_diff(ROOMS / nodes.len()) <= 1);
    ensure!(is_even && shares.iter().sum::<usize>() == ROOMS, "{rooms:?} rooms are not even on {nodes:?}");
    Ok(())
}

async fn rebalance(cluster: &Cluster) -> Result<()> {
    until(|| {
        cluster.running().into_iter().all(|node| cluster.parts(node).metadata.view().choices().len() == 3)
    })
    .await;
    let response = cluster.api(1).post("/admin/rebalance", &json!({})).await?;
    ensure!(response.status.is_success(), "{response:?}");
    eventually("the rebalance to end", || async {
        ensure!(cluster.parts(1).metadata.view().transfer_count() == 0);
        check_even(cluster, &NODES)
    })
    .await
}

async fn explain(cluster: &Cluster, stream: &str) -> Result<Value> {
    cluster.api(1).get(&format!("/admin/explain?stream={stream}")).await?.expect(200)?.json()
}

#[test]
fn rooms_stay_whole_and_even_through_a_failover_a_drain_and_a_rebalance() {
    scenario(async |cluster| {
        cluster.start_three(5).await?;
        activate(cluster, "rules", TOGETHER).await?;
        create_rooms(cluster).await?;
        check_even(cluster, &NODES)?;
        let explanation = explain(cluster, "/rooms/1/doc").await?;
        let home = &explanation["stream"]["owner"];
        ensure!(explanation["group"] == json!({ "prefix": "/rooms/1", "streams": 5, "home": home }));

        cluster.kill(3);
        until(|| {
            [1, 2].into_iter().all(|node| {
                let view = cluster.parts(node).metadata.view();
                view.session_of(NodeId(3)).is_none() && view.unrecovered().next().is_none()
            })
        })
        .await;
        append_to_all(cluster, "b").await?;
        cluster.assert_converged().await;
        check_even(cluster, &[1, 2])?;

        cluster.restart(3).await?;
        rebalance(cluster).await?;
        append_to_all(cluster, "c").await?;

        cluster.api(1).set_node(2, &json!({ "draining": true })).await?;
        append_to_all(cluster, "d").await?;
        until(|| cluster.parts(1).metadata.view().assigned(NodeId(2)).total() == 0).await;
        check_even(cluster, &[1, 3])?;

        cluster.api(1).set_node(2, &json!({ "draining": false })).await?;
        rebalance(cluster).await?;
        for stream in streams() {
            cluster.expect_content(&stream, "abcd").await?;
        }
        Ok(())
    });
}

#[test]
fn rooms_are_created_whole_while_proposers_decide() {
    scenario(async |cluster| {
        cluster.start_three(5).await?;
        activate(cluster, "rules", TOGETHER).await?;
        cluster.parts(1).metadata.propose(Command::ResetPlacement).await?;
        cluster.assert_converged().await;
        create_rooms(cluster).await?;
        rooms_per_node(cluster).map(drop)
    });
}

#[test]
fn a_rebalance_joins_rooms_that_predate_the_rule() {
    scenario(async |cluster| {
        cluster.start_three(5).await?;
        create_rooms(cluster).await?;
        ensure!(rooms_per_node(cluster).is_err());
        activate(cluster, "rules", TOGETHER).await?;
        rebalance(cluster).await
    });
}

#[test]
fn the_policy_sees_what_caused_a_first_use() {
    scenario(async |cluster| {
        cluster.start_three(5).await?;
        activate(cluster, "probe", "context /").await?;
        let client = cluster.client();
        for stream in ["/read", "/written"] {
            client.create(url(1, stream)).await?;
        }
        client.append(url(2, "/written"), "a").await?;
        client.get(url(2, "/read?offset=-1&live=long-poll")).follow().await?.expect(204)?;
        for (stream, cause) in [("/read", "Read,"), ("/written", "Write,")] {
            let reason = explain(cluster, stream).await?["history"][0]["decision"]["reason"].take();
            ensure!(reason.as_str().is_some_and(|it| it.starts_with(cause)), "{stream}: {reason}");
        }
        Ok(())
    });
}
