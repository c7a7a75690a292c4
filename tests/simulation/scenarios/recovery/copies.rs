//! A restore from a copy of the store, which nobody has declared as one, issues no offset again.

use crate::harness::{Cluster, Container, Wal, machine, retry, url};
use crate::scenarios::scenario_on;
use anyhow::{Context, Result, ensure};
use headwater_harness::Response;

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

/// Copies the store while an append is only in the WAL, and lets the original go on. Later nodes get the copy.
async fn copy_and_go_on(cluster: &mut Cluster, host: u64) -> Result<Offsets> {
    append(cluster, host, "/open", "logged,").await?;
    let mut copied = Vec::new();
    for stream in STREAMS {
        copied.push((stream, tail(cluster, host, stream).await?));
    }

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
                cluster.fail_point(1, "raft.bootstrap.v15", "error");
            }
            cluster.start(1).await;
            create_streams(cluster, 1).await?;
            cluster.stop(1).await;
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
