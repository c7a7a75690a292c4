//! Placement follows the weights exactly and happens once, on first use. Changing a weight moves no stream.

use crate::common::three_nodes;
use anyhow::{Context, Result, ensure};
use headwater_harness::{Client, Cluster, eventually, is_long, run, scale};
use std::collections::BTreeMap;

/// Creates streams and appends to each, sixteen at a time and through all nodes in turn. Returns once every
/// node has applied the placements.
async fn fill(cluster: &Cluster, prefix: &str, count: u64) -> Result<()> {
    let bases: Vec<String> = cluster.running().map(headwater_harness::Node::base).collect();
    let mut tasks = tokio::task::JoinSet::new();
    for lane in 0..16_u64 {
        let (bases, prefix) = (bases.clone(), prefix.to_owned());
        tasks.spawn(async move {
            let client = Client::new();
            for number in (lane..count).step_by(16) {
                let base = &bases[usize::try_from(number)? % bases.len()];
                let url = format!("{base}{prefix}/{number}");
                client.create(&url).await?;
                client.append(&url, "once").await?;
            }
            anyhow::Ok(())
        });
    }
    while let Some(done) = tasks.join_next().await {
        done??;
    }
    cluster.settled().await.map(|_| ())
}

async fn owners(cluster: &Cluster, prefix: &str) -> Result<BTreeMap<String, u64>> {
    let node = cluster.running().next().context("no node is running")?;
    let mut owners = BTreeMap::new();
    for stream in node.admin().streams(prefix).await? {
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
    run(async {
        let cluster = headwater_harness::cluster!().slots(&[4, 1, 1]).slow_eviction().start().await?;
        let sixth: u16 = if is_long() { 167 } else { 30 };
        fill(&cluster, "/weights/first", (6 * sixth).into()).await?;
        let first = owners(&cluster, "/weights/first").await?;
        ensure!(
            counts(&first) == [4 * sixth, sixth, sixth].map(i64::from),
            "4:1:1 became {:?}",
            counts(&first)
        );
        // A new weight moves no placed stream, and it survives a restart of the node.
        cluster.node(1).command(&["slots", "2", "4"]).await?;
        ensure!(owners(&cluster, "/weights/first").await? == first, "a new weight moved placed streams");
        cluster.node(2).restart_hard().await?;
        cluster.node(2).wait_ready().await?;
        ensure!(cluster.node(2).settings().slots == Some(1), "the node did not restart with --slots 1");
        let node = cluster.node(2).admin().node(2).await?;
        ensure!(node["slots"] == 4, "the restart reset the weight: {node}");
        // Nodes 1 and 3 already have more than their share of 4:4:1, so node 2 gets the next ones.
        fill(&cluster, "/weights/second", (2 * sixth).into()).await?;
        let second = owners(&cluster, "/weights/second").await?;
        ensure!(
            counts(&second) == [0, 2 * i64::from(sixth), 0],
            "the next ones went to {:?}",
            counts(&second)
        );
        ensure!(
            owners(&cluster, "/weights/first").await? == first,
            "the second batch moved streams of the first"
        );
        cluster.settled().await?;
        Ok(())
    });
}

#[test]
fn a_put_without_a_body_places_nothing() {
    run(async {
        let cluster = &three_nodes().await?;
        let stream = "/placement/put-only";
        cluster.client().create(cluster.url(2, stream)).await?;
        let info = cluster.node(2).admin().stream(stream).await?;
        ensure!(info["ownership"] == "unplaced" && info["owner"].is_null(), "{info}");
        let head = cluster.client().head(cluster.url(3, stream)).follow().await?.expect(200)?;
        ensure!(head.hops.is_empty(), "HEAD of an unplaced stream was redirected: {:?}", head.hops);
        let read = cluster.client().get(cluster.url(3, &format!("{stream}?offset=-1"))).follow().await?;
        ensure!(read.expect(200)?.body.is_empty());
        let info = cluster.node(2).admin().stream(stream).await?;
        ensure!(info["ownership"] == "unplaced", "reading placed it: {info}");
        cluster.client().append(cluster.url(2, stream), "first").await?;
        eventually("node 2 to see the owner", || async {
            let info = cluster.node(2).admin().stream(stream).await?;
            ensure!(info["ownership"] == "opened" && info["owner"].is_u64(), "{info}");
            Ok(())
        })
        .await
    });
}

#[test]
fn racing_placements_agree() {
    run(async {
        let cluster = &three_nodes().await?;
        let rounds = scale("HEADWATER_ROUNDS", 100, 1_000);
        let mut tasks = tokio::task::JoinSet::new();
        for lane in 0..8 {
            let bases = [cluster.node(1).base(), cluster.node(2).base(), cluster.node(3).base()];
            tasks.spawn(async move {
                let client = Client::new();
                for number in (lane..rounds).step_by(8) {
                    let stream = format!("/race/{number}");
                    client.create(format!("{}{stream}", bases[0])).await?;
                    let (one, two) = tokio::join!(
                        client.append(format!("{}{stream}", bases[1]), "b"),
                        client.append(format!("{}{stream}", bases[2]), "c"),
                    );
                    let (one, two) = (one?, two?);
                    ensure!(one.next_offset() != two.next_offset(), "two acknowledgements at one offset");
                    let read = client.read_all(&format!("{}{stream}", bases[0])).await?;
                    ensure!(read == "bc" || read == "cb", "{stream} holds {read:?}");
                }
                anyhow::Ok(())
            });
        }
        while let Some(done) = tasks.join_next().await {
            done??;
        }
        cluster.settled().await?;
        let mut second = 0.0;
        for node in cluster.nodes() {
            second += node.admin().metric("headwater_stream_places_redundant_total").await?;
        }
        ensure!(second > 0.0, "no placement was redundant, so there was no race");
        let mut views = Vec::new();
        for node in cluster.nodes() {
            let mut owners = BTreeMap::new();
            for stream in node.admin().streams("/race/").await? {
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
