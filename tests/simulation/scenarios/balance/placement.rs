//! Placement follows the weights exactly and happens once, on first use. Changing a weight moves no stream.

use crate::harness::{Cluster, NODES, url};
use crate::scenarios::protocol::common::{add_latency, start, start_with};
use crate::scenarios::scenario;
use anyhow::{Context, Result, ensure};
use futures_util::future::try_join_all;
use headwater_harness::{eventually, is_long, scale};
use std::collections::BTreeMap;

/// Creates streams and appends to each, sixteen at a time and through all nodes in turn. Returns once every
/// node has applied the placements.
async fn fill(cluster: &Cluster, prefix: &str, count: u64) -> Result<()> {
    let lanes = (0..16).map(async |lane| {
        let client = cluster.client();
        for number in (lane..count).step_by(16) {
            let url = url(1 + number % 3, &format!("{prefix}/{number}"));
            client.create(&url).await?;
            client.append(&url, "once").await?;
        }
        anyhow::Ok(())
    });
    try_join_all(lanes).await?;
    cluster.assert_converged().await;
    Ok(())
}

async fn owners(cluster: &Cluster, prefix: &str) -> Result<BTreeMap<String, u64>> {
    let mut owners = BTreeMap::new();
    for stream in cluster.api(1).streams(prefix).await? {
        let name = stream["name"].as_str().context("a stream without a name")?.to_owned();
        let owner = stream["owner"].as_u64().with_context(|| format!("no owner: {stream}"))?;
        owners.insert(name, owner);
    }
    Ok(owners)
}

fn counts(owners: &BTreeMap<String, u64>) -> [i64; 3] {
    [1, 2, 3].map(|id| i64::try_from(owners.values().filter(|o| **o == id).count()).unwrap_or(i64::MAX))
}

#[test]
fn streams_follow_the_weights() {
    scenario(async |cluster| {
        start_with(cluster, 3, |config| config.node.slots = if config.node.node_id == 1 { 4 } else { 1 })
            .await?;
        add_latency(cluster);
        let sixth: u16 = if is_long() { 167 } else { 30 };
        fill(cluster, "/weights/first", (6 * sixth).into()).await?;
        let first = owners(cluster, "/weights/first").await?;
        ensure!(
            counts(&first) == [4 * sixth, sixth, sixth].map(i64::from),
            "4:1:1 became {:?}",
            counts(&first)
        );
        // A new weight moves no placed stream, and it survives a restart of the node.
        cluster.command(1, &["slots", "2", "4"]).await?;
        ensure!(owners(cluster, "/weights/first").await? == first, "a new weight moved placed streams");
        cluster.kill(2);
        cluster.restart(2).await?;
        ensure!(cluster.parts(2).settings.node.slots == 1, "the node did not restart with --slots 1");
        let node = cluster.api(2).node(2).await?;
        ensure!(node["slots"] == 4, "the restart reset the weight: {node}");
        // Nodes 1 and 3 already have more than their share of 4:4:1, so node 2 gets the next ones.
        fill(cluster, "/weights/second", (2 * sixth).into()).await?;
        let second = owners(cluster, "/weights/second").await?;
        ensure!(
            counts(&second) == [0, 2 * i64::from(sixth), 0],
            "the next ones went to {:?}",
            counts(&second)
        );
        ensure!(
            owners(cluster, "/weights/first").await? == first,
            "the second batch moved streams of the first"
        );
        cluster.assert_converged().await;
        Ok(())
    });
}

#[test]
fn a_put_without_a_body_places_nothing() {
    scenario(async |cluster| {
        start(cluster, 3).await?;
        let client = cluster.client();
        let stream = "/placement/put-only";
        client.create(url(2, stream)).await?;
        let info = cluster.api(2).stream(stream).await?;
        ensure!(info["ownership"] == "unplaced" && info["owner"].is_null(), "{info}");
        let head = client.head(url(3, stream)).follow().await?.expect(200)?;
        ensure!(head.hops.is_empty(), "HEAD of an unplaced stream was redirected: {:?}", head.hops);
        let read = client.get(url(3, &format!("{stream}?offset=-1"))).follow().await?;
        ensure!(read.expect(200)?.body.is_empty());
        let info = cluster.api(2).stream(stream).await?;
        ensure!(info["ownership"] == "unplaced", "reading placed it: {info}");
        client.append(url(2, stream), "first").await?;
        eventually("node 2 to see the owner", || async {
            let info = cluster.api(2).stream(stream).await?;
            ensure!(info["ownership"] == "opened" && info["owner"].is_u64(), "{info}");
            Ok(())
        })
        .await
    });
}

#[test]
fn racing_placements_agree() {
    scenario(async |cluster| {
        start(cluster, 3).await?;
        add_latency(cluster);
        let rounds = scale("HEADWATER_ROUNDS", 100, 1_000);
        let lanes = (0..8).map(async |lane| {
            let client = cluster.client();
            for number in (lane..rounds).step_by(8) {
                let stream = format!("/race/{number}");
                client.create(url(1, &stream)).await?;
                let (one, two) =
                    tokio::join!(client.append(url(2, &stream), "b"), client.append(url(3, &stream), "c"));
                let (one, two) = (one?, two?);
                ensure!(one.next_offset() != two.next_offset(), "two acknowledgements at one offset");
                let read = client.read_all(&url(1, &stream)).await?;
                ensure!(read == "bc" || read == "cb", "{stream} holds {read:?}");
            }
            anyhow::Ok(())
        });
        try_join_all(lanes).await?;
        cluster.assert_converged().await;
        let second = cluster.metric_sum(&NODES, "headwater_stream_places_redundant_total").await?;
        ensure!(second > 0.0, "no placement was redundant, so there was no race");
        let mut views = Vec::new();
        for node in cluster.running() {
            let mut owners = BTreeMap::new();
            for stream in cluster.api(node).streams("/race/").await? {
                ensure!(stream["epoch"] == 1, "opened more than once: {stream}");
                owners.insert(stream["name"].to_string(), stream["owner"].as_u64());
            }
            ensure!(owners.len() == usize::try_from(rounds)?, "{} streams are listed", owners.len());
            views.push(owners);
        }
        ensure!(views.windows(2).all(|pair| pair[0] == pair[1]), "the nodes report different owners");
        Ok(())
    });
}
