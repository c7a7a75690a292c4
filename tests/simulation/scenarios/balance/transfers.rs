//! Transfers that are interrupted by a crash, a cancellation or a delete.

use crate::harness::{BINARY, Cluster, NODES, admin_url, is_retryable, next, retry, sleep_ms, until, url};
use crate::scenarios::scenario;
use anyhow::{Context, Result, ensure};
use serde_json::Value;

/// Starts the transfer of a new stream and blocks its source at a fail point.
/// Returns the source, the target and the third node.
async fn block_transfer(cluster: &Cluster, stream: &str, point: &str) -> Result<[u64; 3]> {
    let source = cluster.open_stream(stream).await?;
    let (target, third) = (next(source), next(next(source)));
    let hits = cluster.hits(source, point);
    cluster.fail_point(source, point, "pause");
    cluster.api(third).transfer(stream, target).await?;
    until(|| cluster.hits(source, point) > hits).await;
    Ok([source, target, third])
}

async fn append(cluster: &Cluster, node: u64, stream: &str, body: &'static str) -> Result<()> {
    retry(cluster.client().post(url(node, stream)).content_type(BINARY).body(body)).await?.expect(204)?;
    Ok(())
}

fn expect_not_moved(info: &Value, source: u64) -> Result<()> {
    ensure!(info["owner"] == source && info["epoch"] == 1, "the stream moved: {info}");
    Ok(())
}

async fn crash_source(cluster: &mut Cluster, point: &str) -> Result<()> {
    let (client, stream) = (cluster.client(), &format!("/{point}"));
    // The first proposal after the flush is the close.
    let blocked_at = if point == "raft.propose.send" { "release.flushed" } else { "transfer.pending" };
    let [source, target, third] = block_transfer(cluster, stream, blocked_at).await?;
    if point == blocked_at {
        cluster.kill(source);
    } else {
        cluster.fail_point(source, point, "exit");
        cluster.fail_point(source, blocked_at, "off");
        cluster.wait_for_crash(source).await;
    }
    for node in [target, third] {
        for request in [client.post(url(node, stream)), client.get(url(node, stream))] {
            let response = request.content_type(BINARY).body("during,").follow().await?;
            ensure!(response.status.is_success() || is_retryable(&response), "{}", response.describe());
        }
    }
    append(cluster, target, stream, "second,").await?;
    let done = |it: &Value| it["owner"] == target && it["transfer"].is_null() && it["ownership"] == "opened";
    let before = cluster.wait_for_stream(third, stream, done).await?;

    cluster.restart(source).await?;
    ensure!(cluster.agreed_owner(stream).await? == target, "the source took the stream back");
    append(cluster, source, stream, "third,").await?;
    let after = cluster.api(source).stream(stream).await?;
    ensure!(after["epoch"] == before["epoch"] && after["owner"] == target, "{before} became {after}");
    let content = cluster.try_read(third, stream).await?;
    ensure!(content.replace("during,", "") == "first,second,third,", "{content:?}");
    cluster.expect_content(stream, &content).await
}

/// Cases: OWN-07.
#[test]
fn transfer_completes_when_the_source_crashes() {
    scenario(async |cluster| {
        // One node may crash several times in a row, and must still take the stream.
        cluster.flags = vec!["--no-set-aside"];
        cluster.start_three(3).await?;
        // In the order in which a transfer passes them.
        for point in [
            "transfer.pending",
            "release.stopped",
            "release.flushed",
            "raft.propose.send",
            "release.proposed",
        ] {
            crash_source(cluster, point).await.context(point)?;
        }
        cluster.assert_converged().await;
        Ok(())
    });
}

/// Cases: OWN-07.
#[test]
fn stream_stays_when_the_target_crashes() {
    scenario(async |cluster| {
        cluster.start_three(3).await?;
        let stream = "/stream";
        let [source, target, third] = block_transfer(cluster, stream, "transfer.pending").await?;
        cluster.kill(target);
        let info = cluster.wait_for_stream(third, stream, |info| info["transfer"].is_null()).await?;
        expect_not_moved(&info, source)?;
        append(cluster, third, stream, "second,").await?;
        cluster.fail_point(source, "transfer.pending", "off");
        cluster.restart(target).await?;
        append(cluster, target, stream, "third,").await?;
        expect_not_moved(&cluster.api(third).stream(stream).await?, source)?;
        cluster.expect_content(stream, "first,second,third,").await?;
        cluster.assert_converged().await;
        Ok(())
    });
}

/// Cases: OWN-07.
#[test]
fn first_node_to_restart_gets_the_stream_when_both_crash() {
    scenario(async |cluster| {
        cluster.start_three(3).await?;
        for (stream, target_first) in [("/target-first", true), ("/source-first", false)] {
            let [source, target, third] = block_transfer(cluster, stream, "transfer.pending").await?;
            cluster.kill(source);
            cluster.kill(target);
            let (first, second) = if target_first { (target, source) } else { (source, target) };
            cluster.restart(first).await?;
            append(cluster, third, stream, "second,").await.context(stream)?;
            cluster
                .wait_for_stream(third, stream, |it| it["owner"] == first && it["transfer"].is_null())
                .await?;
            cluster.restart(second).await?;
            ensure!(cluster.agreed_owner(stream).await? == first, "{stream} moved again");
            cluster.expect_content(stream, "first,second,").await?;
        }
        cluster.assert_converged().await;
        Ok(())
    });
}

/// Cases: OWN-07.
#[test]
fn cancel_or_delete_ends_a_transfer() {
    scenario(async |cluster| {
        cluster.start_three(5).await?;
        let (client, stream, point) = (cluster.client(), "/cancelled", "release.flushed");
        let [source, target, third] = block_transfer(cluster, stream, point).await?;
        let response = client.post(url(third, stream)).content_type(BINARY).body("lost,").follow().await?;
        ensure!(is_retryable(&response), "{}", response.describe());
        ensure!(response.url == url(target, stream), "the request waited at {}", response.url);
        let cancel = client.delete(format!("{}/admin/transfer?stream={stream}", admin_url(third)));
        cancel.clone().send().await?.expect(200)?;
        cluster.fail_point(source, point, "off");
        append(cluster, third, stream, "second,").await?;
        expect_not_moved(&cluster.api(third).stream(stream).await?, source)?;
        ensure!(cluster.metric_sum(&NODES, "headwater_moves_cancelled_total").await? >= 1.0);
        cluster.expect_content(stream, "first,second,").await?;
        cancel.send().await?.expect(409)?;

        let stream = "/deleted";
        let [source, _, third] = block_transfer(cluster, stream, point).await?;
        let (response, ()) = tokio::join!(client.delete(url(third, stream)).follow(), async {
            sleep_ms(200).await;
            cluster.fail_point(source, point, "off");
        });
        response?.expect(204)?;
        for node in NODES {
            client.get(url(node, stream)).follow().await?.expect(404)?;
        }
        cluster.assert_converged().await;
        let status = cluster.api(1).cluster().await?;
        ensure!(status["transfers"] == 0, "a transfer outlived its stream: {status}");
        Ok(())
    });
}
