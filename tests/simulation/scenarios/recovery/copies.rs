//! A cluster that continues from a copy or a snapshot, which nobody has declared as one, issues no offset again.

use crate::harness::{Cluster, Container, NODES, Wal, machine, retry, sleep_ms, url};
use crate::scenarios::scenario_on;
use anyhow::{Context, Result, ensure};
use headwater_harness::Response;
use headwater_node_metadata::Stream;
use std::time::Duration;
use tokio::time::Instant;

const STREAMS: [&str; 3] = ["/open", "/idle", "/unwritten"];
const LATER_STREAM: &str = "/later";

async fn append(cluster: &Cluster, host: u64, stream: &str, body: &'static str) -> Result<String> {
    let response = retry(cluster.client().post(url(host, stream)).content_type("text/plain").body(body))
        .await?
        .expect(204)?;
    Ok(response.next_offset().context("no offset")?.to_owned())
}

async fn read_from(cluster: &Cluster, host: u64, stream: &str, offset: &str) -> Result<Response> {
    retry(cluster.client().get(url(host, &format!("{stream}?offset={offset}")))).await
}

async fn tail(cluster: &Cluster, host: u64, stream: &str) -> Result<String> {
    let response = read_from(cluster, host, stream, "now").await?.expect(200)?;
    Ok(response.next_offset().context("no offset")?.to_owned())
}

/// Appends to each stream and to a new one. Returns each stream with its new tail.
async fn continue_streams(
    cluster: &Cluster,
    host: u64,
    body: &'static str,
) -> Result<Vec<(&'static str, String)>> {
    cluster.create(host, LATER_STREAM).await;

    let mut tails = Vec::new();
    for stream in STREAMS.into_iter().chain([LATER_STREAM]) {
        tails.push((stream, append(cluster, host, stream, body).await?));
    }
    Ok(tails)
}

/// The offsets at the end of a copy, and those that the original has issued afterwards.
struct Offsets {
    copied: Vec<(&'static str, String)>,
    lost: Vec<(&'static str, String)>,
}

impl Offsets {
    /// Continues the restored cluster on `host` with more data than it has lost.
    async fn check(&self, cluster: &Cluster, host: u64) -> Result<()> {
        continue_streams(cluster, host, "other, longer data").await?;

        for (stream, offset) in &self.copied {
            let read = read_from(cluster, host, stream, offset).await?.expect(200)?;
            ensure!(read.text() == "other, longer data", "{stream}: {}", read.text());
        }
        for (stream, offset) in &self.lost {
            let read = read_from(cluster, host, stream, offset).await?;
            ensure!(matches!(read.status.as_u16(), 400 | 410), "{stream}: {} {}", read.status, read.text());
        }
        Ok(())
    }
}

async fn create_streams(cluster: &Cluster, host: u64) -> Result<()> {
    for stream in STREAMS {
        cluster.create(host, stream).await;
    }
    append(cluster, host, "/idle", "committed,").await.map(drop)
}

/// Leaves an append only in the WAL, and returns each stream with its tail.
async fn log_an_append(cluster: &Cluster, host: u64) -> Result<Vec<(&'static str, String)>> {
    append(cluster, host, "/open", "logged,").await?;

    let mut tails = Vec::new();
    for stream in STREAMS {
        tails.push((stream, tail(cluster, host, stream).await?));
    }
    Ok(tails)
}

/// Copies the store while an append is only in the WAL, and lets the original go on. Later nodes get the copy.
async fn copy_and_go_on(cluster: &mut Cluster, host: u64) -> Result<Offsets> {
    let copied = log_an_append(cluster, host).await?;
    let copy = cluster.copy_store();
    let lost = continue_streams(cluster, host, "lost").await?;
    for later_host in [1, 3] {
        cluster.set_store(later_host, Some(&copy));
    }
    Ok(Offsets { copied, lost })
}

#[test]
fn a_manual_restore_reuses_no_offset() {
    for (wal, is_finalized) in [(Wal::Files, true), (Wal::Objects, true), (Wal::Objects, false)] {
        scenario_on(wal, async |cluster| {
            if !is_finalized {
                cluster.act_as_release(1, 22);
            }
            cluster.start(1).await;
            create_streams(cluster, 1).await?;
            cluster.stop(1).await;
            if !is_finalized {
                cluster.act_as_release(1, 22);
            }
            cluster.start(1).await;
            let offsets = copy_and_go_on(cluster, 1).await?;
            cluster.destroy();

            let plan = cluster.plan_restore(&machine(1), 1).await?;
            cluster.run_restore(plan).await?;
            cluster.start(1).await;
            offsets.check(cluster, 1).await
        });
    }
}

#[test]
fn a_container_reuses_no_offset() {
    scenario_on(Wal::Objects, async |cluster| {
        let first = cluster.deploy(1).await?;
        create_streams(cluster, 1).await?;
        first.stop().await?;

        let second = cluster.deploy(2).await?;
        let offsets = copy_and_go_on(cluster, 2).await?;
        second.kill(cluster);

        let _third = cluster.deploy(3).await?;
        offsets.check(cluster, 3).await
    });
}

/// Replaces a container by a restore, after a kill or a clean stop in turn.
async fn redeploy(cluster: &mut Cluster, old: Container, host: u64) -> Result<Container> {
    if host.is_multiple_of(2) {
        old.kill(cluster);
    } else {
        old.stop().await?;
    }
    cluster.deploy(host).await
}

#[test]
fn offsets_and_entity_tags_outlive_deployments() {
    scenario_on(Wal::Objects, async |cluster| {
        let mut container = cluster.deploy(1).await?;
        cluster.create(1, "/a").await;
        let mut offsets = vec![append(cluster, 1, "/a", "x").await?];

        for host in 2..=5 {
            let read = read_from(cluster, host - 1, "/a", "-1").await?.expect(200)?;
            let tag = read.header("etag").context("no tag")?;
            container = redeploy(cluster, container, host).await?;

            // The live read opens the stream, which starts its lineage.
            let _events = cluster.tail_events(host, "/a?offset=-1&live=sse").await?;
            let client = cluster.client();
            let request = client.post(url(host, "/a")).content_type("text/plain").header("if-match", tag);
            let appended = retry(request.body("x")).await?.expect(204)?;
            offsets.push(appended.next_offset().context("no offset")?.to_owned());
        }

        ensure!(offsets.is_sorted(), "{offsets:?}");
        for (later_appends, offset) in offsets.iter().rev().enumerate() {
            let read = read_from(cluster, 5, "/a", offset).await?.expect(200)?;
            ensure!(read.text() == "x".repeat(later_appends), "{offset}: {}", read.text());
        }
        Ok(())
    });
}

async fn start_together(cluster: &mut Cluster, nodes: &[u64]) -> Result<()> {
    for node in nodes {
        cluster.try_start(cluster.config(*node)).await?;
    }
    for node in nodes {
        cluster.wait_until_serving(*node).await;
    }
    Ok(())
}

/// Takes a snapshot of the store and the data directories, goes on, and returns to the snapshot.
async fn return_to_a_snapshot(cluster: &mut Cluster, nodes: &[u64], is_stopped: bool) -> Result<Offsets> {
    let copied = log_an_append(cluster, 1).await?;
    if is_stopped {
        nodes.iter().for_each(|node| cluster.signal_stop(*node));
        for node in nodes {
            cluster.wait_for_exit(*node).await?;
        }
    }

    let mut store = cluster.copy_store();
    store.address = cluster.store_location().address;
    let disks = Vec::from_iter(nodes.iter().map(|node| cluster.world.disk(&machine(*node)).image()));
    if is_stopped {
        start_together(cluster, nodes).await?;
    }
    let lost = continue_streams(cluster, 1, "lost").await?;

    for (node, image) in nodes.iter().zip(disks) {
        cluster.kill(*node);
        cluster.world.disk(&machine(*node)).restore(image);
        cluster.set_store(*node, Some(&store));
    }
    start_together(cluster, nodes).await?;
    Ok(Offsets { copied, lost })
}

#[test]
fn a_snapshot_of_the_store_and_the_data_directories_reuses_no_offset() {
    for (wal, nodes) in [(Wal::Files, &NODES[..1]), (Wal::Files, &NODES[..]), (Wal::Objects, &NODES[..])] {
        for is_stopped in [false, true] {
            scenario_on(wal, async |cluster| {
                cluster.bootstrap(nodes.len() as u64).await;
                create_streams(cluster, 1).await?;
                let offsets = return_to_a_snapshot(cluster, nodes, is_stopped).await?;
                offsets.check(cluster, 1).await.with_context(|| format!("{nodes:?}, stopped: {is_stopped}"))
            });
        }
    }
}

fn row(cluster: &Cluster, stream: &str) -> Result<Stream> {
    let view = cluster.parts(1).metadata.view();
    Ok(Stream::clone(view.stream_by_name(stream).context("no stream")?))
}

#[test]
fn a_restart_of_one_node_of_three_renews_no_offsets() {
    scenario_on(Wal::Files, async |cluster| {
        cluster.start_three(2).await?;
        create_streams(cluster, 1).await?;
        for node in NODES {
            if node == 2 {
                cluster.kill(node);
            } else {
                cluster.stop(node).await;
            }
            cluster.restart(node).await?;
            append(cluster, node, "/idle", "x").await?;
        }

        let stream = row(cluster, "/idle")?;
        ensure!(stream.offsets == stream.id, "{stream:?}");
        Ok(())
    });
}

async fn time_append(cluster: &Cluster, stream: &str) -> Result<Duration> {
    // No earlier write may be in the way.
    sleep_ms(15_000).await;
    let start = Instant::now();
    append(cluster, 1, stream, "x").await?;
    Ok(start.elapsed())
}

#[test]
fn a_restart_costs_an_idle_stream_nothing_and_a_first_append_one_round_trip_at_most() {
    const ROUND_TRIP: Duration = Duration::from_millis(100);
    for nodes in [&NODES[..1], &NODES[..]] {
        scenario_on(Wal::Objects, async |cluster| {
            cluster.base_store_latency = ROUND_TRIP;
            cluster.bootstrap(nodes.len() as u64).await;
            create_streams(cluster, 1).await?;
            let first_open = time_append(cluster, "/open").await?;

            let owner = cluster.agreed_owner("/open").await?;
            let streams = cluster.parts(owner).streams.load_full().context("no session")?;
            streams.release(row(cluster, "/open")?.id).await?;
            let later_open = time_append(cluster, "/open").await?;

            let idle = row(cluster, "/idle")?;
            nodes.iter().for_each(|node| cluster.kill(*node));
            start_together(cluster, nodes).await?;

            for (stream, usual) in [("/unwritten", first_open), ("/open", later_open)] {
                let took = time_append(cluster, stream).await?;
                println!("{nodes:?} {stream}: {usual:?} before the restart, {took:?} after it");
                ensure!(took < usual + ROUND_TRIP * 3 / 2, "{stream}: {took:?}, and usually {usual:?}");
                let row = row(cluster, stream)?;
                ensure!(row.offsets != row.id, "{stream} was not renewed");
            }
            let after = row(cluster, "/idle")?;
            ensure!((after.offsets, after.losses, after.epoch) == (idle.offsets, idle.losses, idle.epoch));
            Ok(())
        });
    }
}
