//! Streams expire on all nodes and never early, even when clocks differ or owners crash.

use crate::harness::{BINARY, Cluster, NODES, is_retryable, next, retry, sleep_ms, until, url};
use crate::scenarios::scenario;
use anyhow::{Context, Result, bail, ensure};
use futures_util::future::try_join_all;
use headwater_harness::wait::WAIT_TIMEOUT;
use headwater_harness::{Client, Response, eventually, scale};
use headwater_node_env::sim::Offsets;
use std::time::Duration;
use tokio::time::Instant;

async fn create(client: &Client, node: u64, stream: &str, ttl: &str) -> Result<Response> {
    client.put(url(node, stream)).content_type(BINARY).header("stream-ttl", ttl).send().await?.expect(201)
}

/// Checks the status of a HEAD request, which does not renew the stream, on every running node.
async fn expect_status(cluster: &Cluster, stream: &str, status: u16) -> Result<()> {
    for node in cluster.running() {
        cluster.client().head(url(node, stream)).follow().await?.expect(status)?;
    }
    Ok(())
}

/// Waits until the stream is gone, then reuses its name with a different configuration.
async fn expect_expiry(cluster: &Cluster, stream: &str) -> Result<()> {
    eventually(&format!("{stream} to expire"), || expect_status(cluster, stream, 404)).await?;
    cluster.client().put(url(2, stream)).content_type("image/png").follow().await?.expect(201)?;
    Ok(())
}

/// Cases: HTP-13.
#[test]
fn streams_expire_on_all_nodes_and_free_their_names() {
    scenario(async |cluster| {
        cluster.start_three(5).await?;
        let client = cluster.client();
        create(&client, 1, "/zero", "0").await?;
        let past = client.put(url(2, "/past")).header("stream-expires-at", "2001-01-01T00:00:00Z");
        past.follow().await?.expect(201)?;
        create(&client, 3, "/short", "1").await?;
        client.append_once(url(1, "/short"), "x").await?;
        for stream in ["/zero", "/past", "/short"] {
            expect_expiry(cluster, stream).await?;
        }
        Ok(())
    });
}

/// All nodes repeatedly try to create a stream under a name that is about to expire.
async fn race_for_name(cluster: &Cluster, stream: String) -> Result<()> {
    let (client, stream) = (&cluster.client(), &stream);
    create(client, 1, stream, "1").await?;
    let old = client.append_once(url(2, stream), "old").await?.expect(204)?;
    let old_offset = old.next_offset().context("no offset")?;
    sleep_ms(900).await;
    let attempts = NODES.map(|node| async move {
        loop {
            let request = client.put(url(node, stream)).content_type(BINARY).body(format!("node {node}"));
            let response = request.follow().await?;
            match response.status.as_u16() {
                201 => return Ok(Some(node)),
                200 => return Ok(None),
                // The old stream still exists, or is being deleted.
                status => ensure!(status == 409 || is_retryable(&response), "{}", response.describe()),
            }
            sleep_ms(5).await;
        }
    });
    let results = tokio::time::timeout(WAIT_TIMEOUT, try_join_all(attempts)).await??;
    let winners: Vec<u64> = results.into_iter().flatten().collect();
    let [winner] = winners[..] else { bail!("{stream} was created by {winners:?}") };
    for node in NODES {
        client.get(url(node, &format!("{stream}?offset={old_offset}"))).follow().await?.expect(400)?;
        client.append_once(url(node, stream), "+").await?.expect(204)?;
    }
    cluster.agreed_owner(stream).await?;
    cluster.expect_content(stream, &format!("node {winner}+++")).await
}

/// Cases: HTP-13.
#[test]
fn one_node_wins_the_race_for_an_expiring_name() {
    scenario(async |cluster| {
        cluster.start_three(5).await?;
        cluster.set_peer_latency(3);
        try_join_all(
            (0..scale("HEADWATER_ROUNDS", 3, 8)).map(|number| race_for_name(cluster, format!("/{number}"))),
        )
        .await?;
        Ok(())
    });
}

/// Cases: HTP-13.
#[test]
fn reads_renew_a_stream_but_head_does_not() {
    scenario(async |cluster| {
        cluster.start_three(5).await?;
        let (client, start) = (cluster.client(), Instant::now());
        for stream in ["/read", "/live", "/moved", "/head"] {
            create(&client, 1, stream, "6").await?;
            client.append_once(url(2, stream), "x").await?.expect(204)?;
        }
        let reader = cluster.tail_events(3, "/live?offset=-1&live=sse").await?;
        let (mut expired_after, mut round) = (None, 0);
        while start.elapsed() < Duration::from_secs(14) {
            round += 1;
            let node = next(round);
            client.get(url(node, "/read")).follow().await?.expect(200)?;
            client.get(url(node, "/moved")).follow().await?.expect(200)?;
            if round % 8 == 0 {
                cluster.move_to_next_node("/moved").await?;
            }
            match client.head(url(node, "/head")).follow().await?.status.as_u16() {
                200 => ensure!(expired_after.is_none(), "an expired stream reappeared"),
                404 => expired_after = expired_after.or(Some(start.elapsed())),
                status => bail!("HEAD returned {status}"),
            }
            sleep_ms(250).await;
        }
        let expired_after = expired_after.context("HEAD renewed the stream")?;
        ensure!(expired_after >= Duration::from_secs(6), "expired after only {expired_after:?}");
        for stream in ["/live", "/moved", "/read"] {
            expect_status(cluster, stream, 200).await?;
        }
        drop(reader);
        sleep_ms(6_000).await;
        for stream in ["/live", "/moved", "/read"] {
            expect_expiry(cluster, stream).await?;
        }
        Ok(())
    });
}

/// Cases: HTP-13.
#[test]
fn owner_crash_or_clock_skew_expires_no_stream_early() {
    scenario(async |cluster| {
        cluster.world.set_offsets("n2", Offsets { wall_ms: 3_600_000, ..Offsets::default() });
        cluster.start_three(3).await?;
        let client = cluster.client();

        // Only the owner knows about these reads, so its successor must restart the TTL.
        create(&client, 1, "/killed", "6").await?;
        client.append_once(url(1, "/killed"), "x").await?.expect(204)?;
        for _ in 0..14 {
            sleep_ms(500).await;
            client.get(url(1, "/killed")).follow().await?.expect(200)?;
        }
        let owner = cluster.agreed_owner("/killed").await?;
        cluster.kill(owner);
        retry(client.post(url(next(owner), "/killed")).content_type(BINARY).body("x")).await?.expect(204)?;
        expect_status(cluster, "/killed", 200).await?;
        cluster.restart(owner).await?;

        // The stream passes through the node whose clock is an hour ahead.
        create(&client, 1, "/ahead", "600").await?;
        client.append_once(url(1, "/ahead"), "x").await?.expect(204)?;
        for node in NODES {
            cluster.move_stream("/ahead", node).await?;
            client.append_once(url(1, "/ahead"), "x").await?.expect(204)?;
        }
        expect_status(cluster, "/ahead", 200).await?;
        cluster.assert_converged().await;
        Ok(())
    });
}

/// Cases: HTP-13.
#[test]
fn appends_continue_during_a_sweep() {
    scenario(async |cluster| {
        cluster.start_three(5).await?;
        // More than three of the sweep's batches.
        let (client, count) = (&cluster.client(), scale("HEADWATER_STREAMS", 400, 2_000));
        let sweeper = cluster.wait_for_leader().await;
        cluster.open_stream_on(sweeper, "/busy").await?;
        try_join_all((0..count).map(|number| async move {
            create(client, next(number), &format!("/expired/{number}"), "0").await
        }))
        .await?;

        cluster.set_peer_latency(20);
        let remaining = || cluster.parts(sweeper).metadata.view().totals().total() - 1;
        until(|| remaining() < count).await;
        let (start, mut appends) = (Instant::now(), 0);
        while remaining() > 0 {
            ensure!(start.elapsed() < WAIT_TIMEOUT, "{} streams were not swept", remaining());
            client.append_once(url(sweeper, "/busy"), "x").await?;
            appends += 1;
            sleep_ms(5).await;
        }
        ensure!(appends >= 10, "only {appends} appends while {count} streams were swept");
        eventually("the sweep metric", || async {
            ensure!(cluster.metric_sum(&NODES, "headwater_stream_swept_total").await? >= count as f64);
            Ok(())
        })
        .await
    });
}

#[test]
fn a_fork_of_a_missing_source_gets_404_in_place_of_an_expired_stream() {
    scenario(async |cluster| {
        cluster.bootstrap(1).await;
        let client = cluster.client();
        let fork = |name: &str| client.put(url(1, name)).header("stream-forked-from", "/missing").send();

        // Each is asked at another time after its expiry, before or after it is deleted in the background.
        for step in 0..8 {
            let name = format!("/expiring/{step}");
            create(&client, 1, &name, "1").await?;
            fork(&name).await?.expect(409)?;

            sleep_ms(1_200 + 300 * step).await;
            fork(&name).await?.expect(404)?;
        }
        Ok(())
    });
}
