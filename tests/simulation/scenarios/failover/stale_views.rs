//! A node that lags in applying the log may wait, redirect or return 503, but never serves stale state.

use crate::harness::{BINARY, Cluster, is_retryable, next, url};
use crate::scenarios::scenario;
use anyhow::{Context, Result, ensure};
use headwater_harness::http::Request;
use headwater_harness::{Client, Response, eventually, scale};
use std::collections::BTreeSet;

const BARRIERS: &str = "headwater_raft_barriers_total";

async fn create(client: &Client, node: u64, stream: &str, body: &'static str) -> Result<Response> {
    client.put(url(node, stream)).content_type(BINARY).body(body).send().await?.expect(201)
}

async fn stop_applying(cluster: &Cluster, node: u64) {
    cluster.assert_converged().await;
    cluster.fail_point(node, "raft.apply", "pause");
}

/// Sends a request to the stalled node, and lets it catch up only after it has responded or started a
/// read barrier.
async fn request_while_stalled(
    cluster: &Cluster,
    node: u64,
    method: &'static str,
    stream: &str,
) -> Result<Response> {
    let (client, api, url) = (cluster.client(), cluster.api(node), url(node, stream));
    let before = api.metric(BARRIERS).await?;
    let request =
        tokio::spawn(async move { client.request(method, url).content_type(BINARY).follow().await });
    eventually("a read barrier", || async {
        ensure!(request.is_finished() || api.metric(BARRIERS).await? > before, "none started");
        Ok(())
    })
    .await?;
    cluster.fail_point(node, "raft.apply", "off");
    request.await?
}

/// Cases: ATT-08.
#[test]
fn stalled_node_returns_neither_an_old_tail_nor_404() {
    scenario(async |cluster| {
        cluster.start_three(10).await?;
        let (client, stalled) = (cluster.client(), next(cluster.wait_for_leader().await));
        let other = next(stalled);

        // A: another node opens the stream and appends to it.
        create(&client, other, "/tail", "old ").await?;
        stop_applying(cluster, stalled).await;
        client.append_once(url(other, "/tail"), "new").await?.expect(204)?;
        let read = request_while_stalled(cluster, stalled, "GET", "/tail").await?.expect(200)?;
        ensure!(read.body == "old new" && read.up_to_date(), "{}", read.describe());

        // B: another node creates the stream.
        stop_applying(cluster, stalled).await;
        create(&client, other, "/new", "created").await?;
        let read = request_while_stalled(cluster, stalled, "GET", "/new").await?.expect(200)?;
        ensure!(read.body == "created", "{}", read.describe());
        cluster.assert_converged().await;
        Ok(())
    });
}

/// Cases: ATT-20c, ATT-20d.
#[test]
fn stalled_node_trusts_neither_an_old_placement_nor_a_deleted_name() {
    scenario(async |cluster| {
        cluster.start_three(10).await?;
        let (client, stalled) = (cluster.client(), next(cluster.wait_for_leader().await));
        let other = next(stalled);

        // C: the stalled node still sees the stream placed on itself after another node has opened it.
        create(&client, other, "/placed", "old ").await?;
        cluster.transfer_via(other, "/placed", stalled).await?;
        stop_applying(cluster, stalled).await;
        cluster.transfer_via(other, "/placed", other).await?;
        client.append_once(url(other, "/placed"), "new").await?.expect(204)?;
        let read = request_while_stalled(cluster, stalled, "GET", "/placed").await?.expect(200)?;
        ensure!(read.body == "old new" && read.up_to_date(), "{}", read.describe());

        // D: another node deletes the stream, so a PUT must create a new one.
        create(&client, other, "/deleted", "old").await?;
        stop_applying(cluster, stalled).await;
        client.delete(url(other, "/deleted")).follow().await?.expect(204)?;
        request_while_stalled(cluster, stalled, "PUT", "/deleted").await?.expect(201)?;
        let read = client.get(url(other, "/deleted")).follow().await?.expect(200)?;
        ensure!(read.body.is_empty(), "{}", read.describe());
        cluster.assert_converged().await;
        Ok(())
    });
}

/// Checks the status of the first response that does not ask for a retry.
async fn expect(status: u16, request: Request<'_>) -> Result<Response> {
    let response = eventually("a final response", || async {
        let response = request.clone().follow().await?;
        ensure!(!is_retryable(&response), "{}", response.describe());
        Ok(response)
    });
    response.await?.expect(status)
}

/// Creates and deletes a name twice on `current`, and uses it on `lagging` right after each step.
async fn recreate(client: &Client, lagging: u64, current: u64, stream: &str) -> Result<()> {
    let (lagging, current) = (&url(lagging, stream), &url(current, stream));
    let mut offsets = BTreeSet::new();
    for body in ["first", "second"] {
        client.create(current).await?;
        client.append_once(current, body).await?.expect(204)?;
        let created = client.head(current).follow().await?.expect(200)?;
        let offset = created.next_offset().context("no offset")?;
        ensure!(offsets.insert(offset.to_owned()), "two streams issued the same offset");

        let head = expect(200, client.head(lagging)).await?;
        ensure!(head.next_offset() == Some(offset), "stale tail: {}", head.describe());
        ensure!(expect(200, client.get(format!("{lagging}?offset={offset}"))).await?.up_to_date());
        expect(200, client.put(lagging).content_type(BINARY)).await?;
        expect(204, client.post(lagging).content_type(BINARY).body(" and more")).await?;
        let read = expect(200, client.get(format!("{lagging}?offset=-1"))).await?;
        ensure!(read.text() == format!("{body} and more"), "{}", read.describe());

        client.delete(current).follow().await?.expect(204)?;
        expect(404, client.get(lagging)).await?;
        expect(404, client.head(lagging)).await?;
    }
    Ok(())
}

/// Forks a name that the lagging node still associates with a deleted stream.
async fn fork_recreated(client: &Client, lagging: u64, current: u64, stream: &str) -> Result<()> {
    let (source, fork) = (&url(current, stream), &url(lagging, &format!("{stream}/fork")));
    client.create(source).await?;
    expect(200, client.head(url(lagging, stream))).await?;
    client.delete(source).follow().await?.expect(204)?;
    client.put(source).content_type("text/plain").body("successor").follow().await?.expect(201)?;
    expect(201, client.put(fork).header("stream-forked-from", stream)).await?;
    let read = expect(200, client.get(fork)).await?;
    ensure!(read.text() == "successor", "{}", read.describe());
    Ok(())
}

/// Cases: OWN-06.
#[test]
fn lagging_node_never_contradicts_an_acknowledged_request() {
    scenario(async |cluster| {
        cluster.start_three(5).await?;
        let (client, leader, rounds) =
            (cluster.client(), cluster.wait_for_leader().await, scale("HEADWATER_ROUNDS", 4, 12) as usize);
        let (lagging, third) = (next(leader), next(next(leader)));
        cluster.fail_point(lagging, "raft.apply", "sleep:40");
        for round in 0..rounds {
            recreate(&client, lagging, leader, &format!("/{round}")).await?;
            fork_recreated(&client, lagging, leader, &format!("/{round}/source")).await?;
        }
        let barriers = cluster.api(lagging).metric(BARRIERS).await?;
        ensure!(barriers >= rounds as f64, "only {barriers} read barriers");

        let stream = "/moved";
        cluster.open_stream_on(leader, stream).await?;
        for round in 0..rounds {
            cluster.transfer_via(leader, stream, [third, leader][round % 2]).await?;
            client.append(url(third, stream), "x").await?;
            let read = expect(200, client.get(url(lagging, stream))).await?;
            ensure!(read.text() == format!("first,{}", "x".repeat(round + 1)), "{}", read.describe());
            ensure!(read.hops.len() <= 2, "too many redirects: {:?}", read.hops);
        }
        cluster.fail_point(lagging, "raft.apply", "off");
        cluster.assert_converged().await;
        Ok(())
    });
}

/// Cases: OWN-06.
#[test]
fn stalled_node_returns_503() {
    scenario(async |cluster| {
        cluster.start_three(5).await?;
        let (client, leader) = (cluster.client(), cluster.wait_for_leader().await);
        let stalled = next(leader);
        stop_applying(cluster, stalled).await;
        client.create(url(leader, "/unseen")).await?;
        for method in ["GET", "HEAD"] {
            let response = client.request(method, url(stalled, "/unseen")).follow().await?;
            ensure!(is_retryable(&response), "{}", response.describe());
        }
        cluster.fail_point(stalled, "raft.apply", "off");
        expect(200, client.get(url(stalled, "/unseen"))).await?;
        cluster.assert_converged().await;
        Ok(())
    });
}
