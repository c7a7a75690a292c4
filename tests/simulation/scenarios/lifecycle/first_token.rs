//! What a new stream's first append waits for, and that a restore keeps it.

use crate::harness::{BINARY, Cluster, NODES, Wal, next, retry, sleep_ms, url};
use crate::scenarios::{scenario, scenario_on};
use anyhow::{Context, Result, ensure};
use headwater_node_metadata::StreamEpoch;
use std::time::Duration;
use tokio::time::Instant;

const ROUND_TRIP: Duration = Duration::from_millis(100);

impl Cluster {
    /// Reads from and appends to an empty stream concurrently. Returns the time until both are done.
    pub(super) async fn first_token(&self, reader: u64, writer: u64, stream: &str) -> Result<Duration> {
        let (client, start) = (self.client(), Instant::now());
        let read = client.get(url(reader, &format!("{stream}?offset=-1&live=long-poll"))).follow();
        let (read, _) = tokio::try_join!(read, client.append_once(url(writer, stream), "token"))?;
        ensure!(read.text() == "token", "{}", read.describe());
        Ok(start.elapsed())
    }

    /// Creates a stream for each node, which the native rule spreads evenly, and waits until they are archived.
    async fn create_three(&self) -> Result<[String; 3]> {
        for node in NODES {
            self.client().create(url(node, &format!("/{node}"))).await?;
        }
        sleep_ms(1_500).await;
        Ok(NODES.map(|node| format!("/{node}")))
    }
}

#[test]
fn create_and_first_append_take_one_store_round_trip_each() {
    scenario_on(Wal::Objects, async |cluster| {
        cluster.base_store_latency = ROUND_TRIP;
        cluster.start_three(5).await?;
        for number in 0..9 {
            let (node, stream) = (next(number / 3), format!("/{number}"));
            sleep_ms(1_000).await;
            let start = Instant::now();
            cluster.client().create(url(node, &stream)).await?;
            cluster.first_token(next(node), next(next(node)), &stream).await?;
            ensure!(start.elapsed() < ROUND_TRIP * 5 / 2, "{stream} took {:?}", start.elapsed());
        }
        Ok(())
    });
}

#[test]
fn a_first_append_does_not_wait_for_later_creates() {
    // With recent segments, first opens wait once the archive lags by three seconds.
    scenario_on(Wal::Objects, async |cluster| {
        cluster.start_three(5).await?;
        let streams = cluster.create_three().await?;
        cluster.block_archive_and_segments();
        cluster.client().put(url(1, "/later")).follow().await?.expect(503)?;
        for stream in streams {
            let elapsed = cluster.first_token(2, 3, &stream).await?;
            ensure!(elapsed < ROUND_TRIP, "{stream} took {elapsed:?}");
        }
        Ok(())
    });
}

#[test]
fn a_first_append_waits_until_the_create_is_archived() {
    scenario(async |cluster| {
        cluster.start_three(5).await?;
        let client = cluster.client();
        cluster.create_three().await?;
        cluster.block_archive_and_segments();
        client.put(url(1, "/a")).content_type(BINARY).follow().await?.expect(503)?;
        for node in NODES {
            client.post(url(node, "/a")).content_type(BINARY).body("x").follow().await?.expect(503)?;
        }
        Ok(())
    });
}

#[test]
fn a_first_append_waits_until_the_session_is_archived() {
    scenario(async |cluster| {
        let client = cluster.client();
        cluster.restart(1).await?;
        client.create(url(1, "/a")).await?;
        cluster.block_archive();
        // After a kill, it could not even register, because it would have to fence its predecessor.
        cluster.stop(1).await;
        cluster.restart(1).await?;
        client.post(url(1, "/a")).content_type(BINARY).body("x").follow().await?.expect(503)?;
        Ok(())
    });
}

#[test]
fn a_first_append_survives_a_restore_that_lacks_its_open() {
    scenario(async |cluster| {
        cluster.start_three(5).await?;
        let (client, streams) = (cluster.client(), cluster.create_three().await?);
        let append = |stream: &str| {
            let request = client.post(url(1, stream)).content_type(BINARY).body("token");
            request.header("producer-id", "p").header("producer-epoch", "0").header("producer-seq", "0")
        };
        cluster.block_archive();
        let mut offsets = Vec::new();
        for stream in &streams {
            offsets.push(append(stream).follow().await?.expect(200)?.next_offset().map(str::to_owned));
        }
        cluster.rebuild_from_blocked_archive().await?;
        for (stream, offset) in streams.iter().zip(offsets) {
            let read = retry(client.get(url(1, stream))).await?;
            ensure!(read.text() == "token" && read.next_offset() == offset.as_deref(), "{}", read.describe());
            retry(append(stream)).await?.expect(204)?;
        }
        Ok(())
    });
}

#[test]
fn a_first_open_is_archived_in_the_background() {
    scenario(async |cluster| {
        cluster.start_three(5).await?;
        for stream in cluster.create_three().await? {
            cluster.first_token(1, 2, &stream).await?;
            let owner = &cluster.parts(cluster.agreed_owner(&stream).await?).metadata;
            let placed = {
                let view = owner.view();
                let id = view.stream_by_name(&stream).context("no stream")?.id;
                view.history(id).last().context("no placement")?.index
            };
            sleep_ms(1_500).await;
            ensure!(owner.archived() > placed, "{stream}: {} of {placed}", owner.archived());
        }
        Ok(())
    });
}

#[test]
fn the_only_candidate_places_and_opens_in_one_entry() {
    scenario(async |cluster| {
        cluster.restart(1).await?;
        cluster.client().create(url(1, "/a")).await?;
        let metadata = &cluster.parts(1).metadata;
        let before = metadata.view().index();
        cluster.first_token(1, 1, "/a").await?;
        let view = metadata.view();
        ensure!(view.index() == before + 1, "{} entries", view.index() - before);
        ensure!(view.stream_by_name("/a").is_some_and(|stream| stream.epoch == StreamEpoch(1)));
        ensure!(cluster.api(1).metric("headwater_stream_places_total").await? == 1.0);
        Ok(())
    });
}

#[test]
fn the_only_candidate_creates_places_and_opens_in_one_entry() {
    scenario(async |cluster| {
        cluster.restart(1).await?;
        cluster.open_on_create("/").await;
        let metadata = &cluster.parts(1).metadata;
        let before = metadata.view().index();
        let created = cluster.client().create(url(1, "/a")).await?;
        ensure!(created.header("headwater-owner") == Some("1"), "{}", created.describe());
        cluster.first_token(1, 1, "/a").await?;
        ensure!(metadata.view().index() == before + 1, "{} entries", metadata.view().index() - before);
        ensure!(cluster.api(1).metric("headwater_stream_places_total").await? == 1.0);
        cluster.rebuild().await?;
        cluster.expect_content("/a", "token").await
    });
}

#[test]
fn a_create_that_loses_the_race_for_a_name_opens_nothing() {
    scenario(async |cluster| {
        cluster.restart(1).await?;
        cluster.open_on_create("/").await;
        let client = cluster.client();
        let closed = client.put(url(1, "/a")).content_type(BINARY).header("stream-closed", "true").send();
        let open = client.put(url(1, "/a")).content_type(BINARY).send();
        let (closed, open) = tokio::try_join!(closed, open)?;
        let opened = cluster.parts(1).metadata.view().totals().opened;
        let outcome = (closed.status.as_u16(), open.status.as_u16(), opened);
        ensure!(outcome == (201, 409, 0) || outcome == (409, 201, 1), "{outcome:?}");
        Ok(())
    });
}
