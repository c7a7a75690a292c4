//! `/admin/top` attributes traffic to the nodes that clients use, and nodes remember their counters.

use crate::harness::{Cluster, next, sleep_ms, url};
use crate::scenarios::scenario;
use anyhow::{Context, Result, ensure};
use futures_util::future::try_join_all;
use headwater_node_server::config::Routing;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// Appends this many bytes through a node, at a fixed interval in milliseconds.
async fn write(
    cluster: &Cluster,
    node: u64,
    stream: &str,
    bytes: usize,
    every: u64,
    seconds: u64,
) -> Result<()> {
    let (client, start) = (cluster.client(), Instant::now());
    for turn in 1..=seconds * 1000 / every {
        client.append(url(node, stream), vec![b'x'; bytes]).await?;
        sleep_until(start + Duration::from_millis(turn * every)).await;
    }
    Ok(())
}

async fn top(cluster: &Cluster, node: u64, query: &str) -> Result<Value> {
    cluster.api(node).get(&format!("/admin/top?{query}")).await?.expect(200)?.json()
}

/// Checks one rate of a stream through nodes 1, 2 and 3, to within 15 %.
fn expect_via(stream: &Value, rate: &str, expected: [f64; 3]) -> Result<()> {
    let via = stream["via"].as_array().context("the stream is not listed")?;
    for (node, expected) in (1u64..).zip(expected) {
        let found = via.iter().find(|it| it["node"] == node).and_then(|it| it["rates"][rate].as_f64());
        let error = (found.unwrap_or(0.0) - expected).abs();
        ensure!(error <= expected * 0.15, "expected {expected} {rate} through node {node}: {stream}");
    }
    Ok(())
}

fn attributes_appends_and_readers(routing: Routing) {
    scenario(async |cluster| {
        let configure: fn(&mut headwater_node_server::Settings) = match routing {
            Routing::Forward => |config| config.client.routing = Routing::Forward,
            _ => |_| {},
        };
        cluster.start_three_with(5, configure).await?;
        for stream in ["/t/a/busy", "/t/b/slow", "/t/b/read"] {
            cluster.open_stream_on(1, stream).await?;
        }
        // The appends that opened the streams fade.
        sleep_ms(60_000).await;
        let cluster = &*cluster;
        ensure!(top(cluster, 2, "").await?["total"]["streams"] == 0);

        let poll = async |node| {
            let client = cluster.client();
            let request = client.get(url(node, "/t/b/read?offset=now&live=long-poll"));
            request.limit(Duration::from_secs(60)).follow().await
        };
        let observe = async {
            sleep_ms(30_000).await;
            tokio::select! {
                biased;
                polls = try_join_all([1, 3, 3].map(poll)) => anyhow::bail!("the polls ended: {:?}", polls.err()),
                top = async { sleep_ms(4_000).await; top(cluster, 2, "").await } => top,
            }
        };
        let (found, ..) = tokio::try_join!(
            observe,
            write(cluster, 1, "/t/a/busy", 1000, 1000, 35),
            write(cluster, 2, "/t/a/busy", 100, 250, 35),
            write(cluster, 3, "/t/b/slow", 10, 5000, 35),
        )?;
        let stream = |name: &str| {
            let mut streams = found["streams"].as_array().into_iter().flatten();
            streams.find(|it| it["name"] == name).with_context(|| format!("no {name}: {found}"))
        };
        ensure!(found["streams"][0]["name"] == "/t/a/busy" && found["streams"][0]["owner"] == 1, "{found}");
        expect_via(stream("/t/a/busy")?, "appends", [1.0, 4.0, 0.0])?;
        expect_via(stream("/t/a/busy")?, "bytes", [1000.0, 400.0, 0.0])?;
        expect_via(stream("/t/b/slow")?, "appends", [0.0, 0.0, 0.17])?;
        expect_via(stream("/t/b/read")?, "readers", [1.0, 0.0, 2.0])?;
        ensure!(stream("/t/b/slow")?["forwarded"] == 1.0 && stream("/t/b/read")?["forwarded"].is_null());
        let prefixes = [0, 1, 2].map(|index| &found["prefixes"][index]["prefix"]);
        ensure!(json!(prefixes) == json!(["/t/", "/t/a/", "/t/b/"]), "{found}");
        ensure!(
            found["nodes"][0]["total"] == found["total"] && found["missing_nodes"] == json!([]),
            "{found}"
        );

        let narrowed = top(cluster, 3, "prefix=/t/a/&limit=1").await?;
        ensure!(narrowed["total"]["streams"] == 1 && narrowed["prefixes"] == json!([]), "{narrowed}");
        Ok(())
    });
}

#[test]
fn redirected_requests_count_where_they_arrived() {
    attributes_appends_and_readers(Routing::Redirect);
}

#[test]
fn forwarded_and_relayed_requests_count_where_they_arrived() {
    attributes_appends_and_readers(Routing::Forward);
}

#[test]
fn rates_and_readers_carry_on_across_transfers() {
    scenario(async |cluster| {
        cluster.start_three(5).await?;
        cluster.open_stream_on(1, "/a").await?;
        sleep_ms(60_000).await;
        let cluster = &*cluster;
        let observe = async {
            sleep_ms(35_000).await;
            let _reader = cluster.tail_events(1, "/a?offset=now&live=sse").await?;
            for (owner, forwarded) in [(2, 0.0), (3, 1.0), (1, 1.0)] {
                cluster.move_stream("/a", owner).await?;
                for _ in 0..3 {
                    let stream = &top(cluster, 3, "").await?["streams"][0];
                    expect_via(stream, "appends", [0.0, 4.0, 0.0])?;
                    expect_via(stream, "readers", [1.0, 0.0, 0.0])?;
                    ensure!(stream["owner"] == owner && stream["forwarded"] == forwarded, "{stream}");
                    sleep_ms(900).await;
                }
            }
            Ok(())
        };
        tokio::try_join!(observe, write(cluster, 2, "/a", 10, 250, 48)).map(drop)
    });
}

#[test]
fn a_dead_node_is_reported_as_missing() {
    scenario(async |cluster| {
        cluster.start_three(30).await?;
        let here = cluster.wait_for_leader().await;
        cluster.open_stream_on(here, "/a").await?;
        cluster.kill(next(here));
        let found = top(cluster, here, "").await?;
        ensure!(found["missing_nodes"] == json!([next(here)]) && found["total"]["streams"] == 1, "{found}");
        let history = cluster.api(here).get("/admin/traffic/history").await?.expect(200)?.json()?;
        ensure!(history["missing_nodes"] == json!([next(here)]), "{history}");
        Ok(())
    });
}

#[test]
fn a_node_remembers_its_counters_for_fifteen_minutes() {
    scenario(async |cluster| {
        cluster.bootstrap(1).await;
        cluster.wait_until_placeable(1).await?;
        sleep_ms(400_000).await;
        cluster.open_stream("/a").await?;
        sleep_ms(602_000).await;
        let history = cluster.api(1).get("/admin/traffic/history").await?.expect(200)?.json()?;
        let readings = history["readings"].as_array().context("no readings")?;
        ensure!(readings.len() == 181 && readings[0]["age"] == 900, "{} readings", readings.len());
        let first = readings.iter().find(|it| it["nodes"][0]["appends"] == 1).context("no append")?;
        ensure!(matches!(first["age"].as_u64(), Some(595 | 600)), "{first}");
        Ok(())
    });
}
