//! All nodes crash right after a new owner or a new producer epoch was acknowledged. The fence must survive.

use crate::harness::operator::start;
use crate::harness::{Cluster, NODES, url};
use crate::scenarios::scenario;
use anyhow::{Context, Result, ensure};
use headwater_harness::{Response, eventually, scale};

async fn produce(cluster: &Cluster, node: u64, stream: &str, epoch: u64, body: &str) -> Result<Response> {
    eventually(&format!("epoch {epoch} at {stream}"), || async {
        let client = cluster.client();
        let request = client.post(url(node, stream)).content_type("application/octet-stream");
        let request = request.header("producer-id", "p").header("producer-seq", "0").body(body.to_owned());
        let response = request.header("producer-epoch", &epoch.to_string()).follow().await?;
        ensure!(response.status != 503, "{}", response.describe());
        Ok(response)
    })
    .await
}

async fn epoch(cluster: &Cluster, node: u64, stream: &str) -> Result<u64> {
    cluster.api(node).stream(stream).await?["epoch"].as_u64().context("no epoch")
}

/// Kills all nodes at once, and waits until they are ready again.
async fn crash_all(cluster: &mut Cluster) -> Result<()> {
    for node in NODES {
        cluster.kill(node);
    }
    for node in NODES {
        cluster.try_start(cluster.config(node)).await?;
    }
    for node in NODES {
        cluster.wait_until_ready(node).await;
    }
    Ok(())
}

/// Cases: OWN-12.
#[test]
fn fences_survive_a_crash_of_all_nodes() {
    scenario(async |cluster| {
        start(cluster, 3).await?;
        for round in 0..scale("HEADWATER_ROUNDS", 1, 3) {
            let stream = &format!("/power-cut/{round}");
            let (source, target) = (1 + round % 3, 1 + (round + 1) % 3);
            cluster.open_stream_on(source, stream).await?;
            produce(cluster, source, stream, 4, "four,").await?.expect(200)?;
            let before = epoch(cluster, source, stream).await?;
            let to = target.to_string();
            cluster.command(source, &["transfer", stream, "--to", &to, "--wait"]).await?;
            produce(cluster, target, stream, 5, "five,").await?.expect(200)?;
            crash_all(cluster).await?;
            for node in cluster.running() {
                ensure!(
                    epoch(cluster, node, stream).await? > before,
                    "node {node} has forgotten that the stream moved"
                );
            }
            ensure!(
                cluster.api(1).stream(stream).await?["owner"] != source,
                "the stream is back at its first owner"
            );
            let old = produce(cluster, source, stream, 4, "late,").await?.expect(403)?;
            ensure!(old.header("producer-epoch") == Some("5"), "{}", old.describe());
            produce(cluster, source, stream, 5, "five,").await?.expect(204)?;
            cluster.expect_content(stream, "first,four,five,").await?;
        }
        cluster.assert_converged().await;
        Ok(())
    });
}
