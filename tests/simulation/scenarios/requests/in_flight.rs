//! Requests that are in flight while their stream is deleted, expires, moves or loses its store all get a
//! valid response.

use crate::harness::{BINARY, Cluster, NODES, PEER_PORT, Wal, next, sleep_ms, until, url};
use crate::scenarios::{scenario, scenario_on};
use anyhow::{Context, Result, ensure};
use futures_util::future::try_join_all;
use headwater_harness::http::Request;
use headwater_harness::load::Shape;
use headwater_harness::wait::WAIT_TIMEOUT;
use headwater_harness::{eventually, scale};
use headwater_node_admin_api::Exit;
use headwater_node_store::testing::{Fault, Op};
use serde_json::json;
use std::cell::Cell;
use std::time::Duration;

/// Writers and readers of every kind on all nodes.
#[derive(Default)]
struct Clients {
    appends: Cell<u64>,
    deleted: Cell<bool>,
}

impl Clients {
    /// Runs until every client has learned that the stream is gone.
    async fn run(&self, cluster: &Cluster, stream: &str) -> Result<()> {
        let (client, mut loops) = (cluster.client(), Vec::new());
        for index in 0..scale("HEADWATER_CLIENTS", 3, 15) {
            let url = url(1 + index % 3, stream);
            loops.push(self.repeat(client.post(&url).content_type(BINARY).body("x"), true, index));
            for query in ["", "?offset=now&live=long-poll", "?offset=now&live=sse"] {
                loops.push(self.repeat(client.get(format!("{url}{query}")), false, index));
            }
        }
        tokio::time::timeout(WAIT_TIMEOUT, try_join_all(loops))
            .await
            .context("the stream still exists")??;
        ensure!(self.appends.get() >= 50, "only {} appends", self.appends.get());
        Ok(())
    }

    async fn repeat(&self, request: Request<'_>, is_append: bool, index: u64) -> Result<()> {
        loop {
            let deleted = self.deleted.get();
            let response = request.clone().follow().await?;
            match response.status.as_u16() {
                404 | 410 => return Ok(()),
                200 | 204 => {
                    ensure!(!deleted, "success after the delete: {}", response.describe());
                    self.appends.set(self.appends.get() + u64::from(is_append));
                }
                status => ensure!(status == 503, "{}", response.describe()),
            }
            sleep_ms(20 + 3 * index).await;
        }
    }
}

/// Cases: HTP-17.
#[test]
fn requests_complete_when_their_stream_is_deleted_or_expires() {
    scenario(async |cluster| {
        cluster.start_three_with(5, |config| config.client.long_poll = Duration::from_secs(1)).await?;
        // Slow enough that every client has a request in flight during the delete.
        cluster.set_peer_latency(15);
        for node in NODES {
            cluster.fail_point(node, "store.wal.before_put", "sleep:10");
        }
        let (client, clients) = (cluster.client(), Clients::default());
        client.create(url(1, "/deleted")).await?;
        let delete = async {
            until(|| clients.appends.get() >= 50).await;
            client.delete(url(2, "/deleted")).follow().await?.expect(204)?;
            clients.deleted.set(true);
            Ok(())
        };
        tokio::try_join!(clients.run(cluster, "/deleted"), delete).context("delete")?;

        // The simulated wall clock starts at 2026-01-01T00:00:00Z.
        let deadline = (cluster.world.env("client").now_ms() + 1_500) % 3_600_000;
        let (minutes, seconds, millis) = (deadline / 60_000, deadline / 1_000 % 60, deadline % 1_000);
        let deadline = format!("2026-01-01T00:{minutes:02}:{seconds:02}.{millis:03}Z");
        let create = client.put(url(1, "/expired")).content_type(BINARY);
        create.header("stream-expires-at", &deadline).follow().await?.expect(201)?;
        Clients::default().run(cluster, "/expired").await.context("expiry")?;
        cluster.assert_converged().await;
        Ok(())
    });
}

const IDLE_MS: u64 = 200;

/// Sends bursts of requests just before, during and after the release of an idle stream.
async fn race_with_idle_release(cluster: &Cluster, stream: &str) -> Result<()> {
    let (client, clients) = (&cluster.client(), scale("HEADWATER_CLIENTS", 3, 10) as usize);
    let releases = || cluster.metric_sum(&NODES, "headwater_stream_idle_closes_total");
    let (before, mut expected) = (releases().await?, cluster.try_read(1, stream).await?);
    for burst in 0..12 {
        try_join_all(NODES.into_iter().cycle().take(clients).map(|node| async move {
            client.append(url(node, stream), "x").await?;
            client.get(url(node, &format!("{stream}?offset=now"))).follow().await?.expect(200)
        }))
        .await?;
        expected.push_str(&"x".repeat(clients));
        sleep_ms(IDLE_MS - 20 + burst * 5).await;
    }
    cluster.expect_content(stream, &expected).await?;
    eventually("the idle stream to be released", || async {
        ensure!(releases().await? > before);
        Ok(())
    })
    .await
}

/// Cases: HTP-17.
#[test]
fn requests_complete_when_their_stream_moves_or_loses_its_store() {
    // Store faults reach appends only with the object WAL.
    scenario_on(Wal::Objects, async |cluster| {
        cluster
            .start_three_with(3, |config| {
                config.storage.idle_close = Duration::from_millis(IDLE_MS);
                config.client.long_poll = Duration::from_secs(1);
            })
            .await?;
        cluster.set_peer_latency(10);
        let (api, writers, pause) =
            (cluster.api(1), scale("HEADWATER_CLIENTS", 2, 7), Duration::from_millis(50));
        let shape = Shape {
            streams: 1,
            writers,
            producers: writers,
            readers: scale("HEADWATER_CLIENTS", 2, 15),
            pause,
        };
        let load = cluster.start_load(shape).await?;
        load.progress(30).await?;
        let stream = &load.streams()[0].clone();

        cluster.transfer_via(1, stream, next(cluster.agreed_owner(stream).await?)).await?;
        load.progress(30).await.context("after a transfer")?;

        let owner = cluster.agreed_owner(stream).await?;
        api.set_node(owner, &json!({ "draining": true })).await?;
        eventually("the drain", || async {
            let info = api.get(&format!("/admin/nodes/{owner}")).await?.json()?;
            ensure!(info["drain"]["done"] == true, "{info}");
            Ok(())
        })
        .await?;
        load.progress(30).await.context("after a drain")?;
        api.set_node(owner, &json!({ "draining": false })).await?;

        let owner = cluster.agreed_owner(stream).await?;
        let mut config = cluster.config(owner);
        config.cluster.join = vec![format!("n{}:{PEER_PORT}", next(owner))];
        config.client.advertise = None;
        cluster.try_start_on("replacement", config).await?;
        cluster.wait_until_serving(owner).await;
        ensure!(cluster.wait_for_displaced().await? == Exit::Replaced, "the first process was not replaced");
        load.progress(30).await.context("after replacing the owner")?;
        cluster.stop(owner).await;
        cluster.restart(owner).await?;

        let failed = cluster.faults.failed();
        for op in [Op::Put, Op::Get, Op::List, Op::Delete] {
            cluster.faults.add(op, "", Fault::Unavailable, u64::MAX);
        }
        sleep_ms(1_500).await;
        cluster.faults.clear();
        ensure!(cluster.faults.failed() > failed, "the outage affected no request");
        load.progress(30).await.context("after a store outage")?;
        cluster.verify_load(load).await?;

        race_with_idle_release(cluster, stream).await?;
        cluster.assert_converged().await;
        Ok(())
    });
}
