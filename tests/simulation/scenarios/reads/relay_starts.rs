//! SSE reads that the relaying node cannot start from its own view.

use super::fan_out::{Reader, expect_text};
use crate::harness::{CLIENT_PORT, Cluster, machine, sleep_ms, until, url};
use crate::scenarios::scenario;
use anyhow::{Context, Result, ensure};
use headwater_harness::sse::Events;
use headwater_node_server::config::Routing;
use serde_json::json;
use std::time::Duration;

const OWNER: u64 = 1;
/// Hears of everything late.
const RELAY: u64 = 3;

async fn start(cluster: &mut Cluster) -> Result<String> {
    let offset = open(cluster).await?;
    delay_relay(cluster);
    Ok(offset)
}

/// Opens `/a` with three lines. Returns the offset after the first.
async fn open(cluster: &mut Cluster) -> Result<String> {
    cluster
        .start_three_with(30, |config| {
            config.client.routing = Routing::Forward;
            config.node.slots = u32::from(config.node.node_id != RELAY);
        })
        .await?;
    let offset = create(cluster, "one\n").await?;
    cluster.append(OWNER, "/a", "two\nthree\n").await;
    cluster.move_stream("/a", OWNER).await?;
    cluster.assert_converged().await;
    Ok(offset)
}

fn delay_relay(cluster: &Cluster) {
    for node in [OWNER, 2] {
        cluster.world.delay(&machine(node), &machine(RELAY), Duration::from_millis(400));
    }
}

/// Returns the offset after `text`.
async fn create(cluster: &Cluster, text: &str) -> Result<String> {
    cluster.create(OWNER, "/a").await;
    cluster.append(OWNER, "/a", text).await;
    tail(cluster).await
}

async fn tail(cluster: &Cluster) -> Result<String> {
    let response = cluster.client().head(url(OWNER, "/a")).send().await?;
    response.next_offset().map(str::to_owned).context("no offset")
}

async fn recreate(cluster: &Cluster) -> Result<String> {
    cluster.client().delete(url(OWNER, "/a")).send().await?.expect(204)?;
    create(cluster, "new\n").await
}

async fn connect(cluster: &Cluster, query: &str) -> Result<Reader> {
    Events::over(cluster.socket(RELAY, CLIENT_PORT).await?, &format!("/a?{query}&live=sse")).await
}

/// Checks that the first response has `text` and a further append, and that no other node still sends events.
async fn expect_relayed(cluster: &Cluster, mut reader: Reader, text: &str) -> Result<()> {
    expect_text(&mut reader, text).await?;
    cluster.append(OWNER, "/a", "more\n").await;
    expect_text(&mut reader, "more\n").await?;

    let counters = cluster.parts(RELAY).frontend.counters();
    ensure!((counters.sse_streams, counters.put_off) == (1, 0), "{counters:?}");
    let waiting = |node| cluster.parts(node).frontend.counters().live_readers;
    sleep_ms(1_000).await;
    ensure!(waiting(OWNER) + waiting(2) <= 1, "the owner has more than the relay's read");
    Ok(())
}

/// Connects for the last two lines, and runs `change` after the owner has found their start.
async fn connect_during(cluster: &Cluster, change: impl Future<Output = Result<()>>) -> Result<Reader> {
    let forwarded = || cluster.parts(OWNER).frontend.counters().relayed_here;
    let before = forwarded();
    let change = async {
        until(|| forwarded() > before).await;
        sleep_ms(50).await;
        change.await
    };
    Ok(tokio::try_join!(connect(cluster, "offset=-1&tail=2"), change)?.0)
}

fn repeats(cluster: &Cluster) -> u64 {
    cluster.parts(RELAY).frontend.counters().moved
}

#[test]
fn the_owner_refuses_a_wrong_offset() {
    scenario(async |cluster| {
        let old = start(cluster).await?;
        recreate(cluster).await?;
        cluster.assert_converged().await;

        let reader = connect(cluster, &format!("offset={old}")).await?;
        assert_eq!(reader.head.status, 400);
        Ok(())
    });
}

#[test]
fn an_offset_that_is_newer_than_the_view_is_relayed() {
    scenario(async |cluster| {
        start(cluster).await?;
        let offset = recreate(cluster).await?;
        cluster.append(OWNER, "/a", "next\n").await;

        let stream = |node| cluster.parts(node).metadata.view().stream_by_name("/a").map(|stream| stream.id);
        ensure!(stream(RELAY).is_some_and(|id| Some(id) != stream(OWNER)), "the view is not behind");
        let reader = connect(cluster, &format!("offset={offset}")).await?;
        expect_relayed(cluster, reader, "next\n").await
    });
}

#[test]
fn a_stream_that_is_newer_than_the_view_is_relayed() {
    scenario(async |cluster| {
        start(cluster).await?;
        recreate(cluster).await?;

        let reader = connect(cluster, "offset=-1").await?;
        expect_relayed(cluster, reader, "new\n").await
    });
}

#[test]
fn a_start_that_is_trimmed_away_is_found_again() {
    scenario(async |cluster| {
        open(cluster).await?;
        let request = json!({ "before": tail(cluster).await? });
        cluster.append(OWNER, "/a", "four\n").await;

        // A trim waits for the next commit, but must come before the relay's first read.
        sleep_ms(12_000).await;
        delay_relay(cluster);

        let api = cluster.api(OWNER);
        let trim = async { api.post("/admin/streams/a/trim", &request).await?.expect(200).map(drop) };
        let reader = connect_during(cluster, trim).await?;
        expect_relayed(cluster, reader, "four\n").await?;
        ensure!(repeats(cluster) > 0, "the request was not routed again");
        Ok(())
    });
}

#[test]
fn a_start_stays_valid_after_a_move() {
    scenario(async |cluster| {
        start(cluster).await?;
        let reader = connect_during(cluster, cluster.move_stream("/a", 2)).await?;
        expect_relayed(cluster, reader, "two\nthree\n").await
    });
}

#[test]
fn the_start_of_a_deleted_stream_is_found_again_in_its_successor() {
    scenario(async |cluster| {
        start(cluster).await?;
        let reader = connect_during(cluster, async { recreate(cluster).await.map(drop) }).await?;
        ensure!(repeats(cluster) > 0, "the first start was used");
        expect_relayed(cluster, reader, "new\n").await
    });
}
