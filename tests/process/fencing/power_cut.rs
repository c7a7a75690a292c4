//! All nodes crash right after a new owner or a new producer epoch was acknowledged. The fence must survive.

use anyhow::{Context, Result, ensure};
use headwater_harness::ownership::owned_by;
use headwater_harness::{Cluster, Response, eventually, reads_everywhere, run, scale};

async fn produce(cluster: &Cluster, node: u64, stream: &str, epoch: u64, body: &str) -> Result<Response> {
    eventually(&format!("epoch {epoch} at {stream}"), || async {
        let request =
            cluster.client().post(cluster.url(node, stream)).content_type("application/octet-stream");
        let request = request.header("producer-id", "p").header("producer-seq", "0").body(body.to_owned());
        let response = request.header("producer-epoch", &epoch.to_string()).follow().await?;
        ensure!(response.status != 503, "{}", response.describe());
        Ok(response)
    })
    .await
}

/// Cases: OWN-12.
#[test]
fn fences_survive_a_crash_of_all_nodes() {
    run(async {
        let cluster = headwater_harness::cluster!().slow_eviction().start().await?;
        for round in 0..scale("HEADWATER_ROUNDS", 1, 3) {
            let stream = &format!("/power-cut/{round}");
            let (source, target) = (1 + round % 3, 1 + (round + 1) % 3);
            let first = owned_by(&cluster, source, stream).await?;
            produce(&cluster, source, stream, 4, "four,").await?.expect(200)?;
            let epoch = async |node: u64| -> Result<u64> {
                cluster.node(node).admin().stream(stream).await?["epoch"].as_u64().context("no epoch")
            };
            let before = epoch(source).await?;
            let to = target.to_string();
            cluster.node(source).command(&["transfer", stream, "--to", &to, "--wait"]).await?;
            produce(&cluster, target, stream, 5, "five,").await?.expect(200)?;
            cluster.kill_all().await?;
            cluster.start_all().await?;
            for node in cluster.ids() {
                ensure!(epoch(node).await? > before, "node {node} has forgotten that the stream moved");
            }
            ensure!(cluster.owner(stream).await? != Some(source), "the stream is back at its first owner");
            let old = produce(&cluster, source, stream, 4, "late,").await?.expect(403)?;
            ensure!(old.header("producer-epoch") == Some("5"), "{}", old.describe());
            produce(&cluster, source, stream, 5, "five,").await?.expect(204)?;
            reads_everywhere(&cluster, stream, format!("{first}four,five,").as_bytes()).await?;
        }
        cluster.settled().await?;
        Ok(())
    });
}
