//! When an owner crashes or hangs, other nodes take over without losing or duplicating an append.

use crate::harness::{BINARY, Cluster, next, sleep_ms, until, url};
use crate::scenarios::scenario;
use anyhow::{Context, Result, ensure};
use futures_util::TryStreamExt;
use headwater_harness::wait::WAIT_TIMEOUT;
use headwater_harness::{eventually, scale};
use object_store::ObjectStore;
use object_store::path::Path;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

/// Appends distinct numbers to a stream and records which were acknowledged.
struct Appender {
    stream: String,
    sent: u64,
    acked: BTreeSet<u64>,
}

impl Appender {
    /// Opens a new stream on `owner` and appends `count` records.
    async fn new(cluster: &Cluster, owner: u64, stream: &str, count: u64) -> Result<Appender> {
        cluster.open_stream_on(owner, stream).await?;
        let mut appender = Appender { stream: stream.to_owned(), sent: 0, acked: BTreeSet::new() };
        for _ in 0..count {
            appender.append(cluster, owner).await?;
        }
        Ok(appender)
    }

    /// Sends the next record once. The future does not borrow the appender, so several can be in flight.
    fn send(&mut self, cluster: &Cluster, node: u64) -> impl Future<Output = Result<u64>> + use<> {
        self.sent += 1;
        let (client, url, number) = (cluster.client(), url(node, &self.stream), self.sent);
        async move {
            client.post(url).content_type(BINARY).body(format!("{number},")).follow().await?.expect(204)?;
            Ok(number)
        }
    }

    async fn append(&mut self, cluster: &Cluster, node: u64) -> Result<()> {
        // The request may be redirected to a paused node.
        let number = tokio::time::timeout(Duration::from_secs(3), self.send(cluster, node)).await??;
        self.acked.insert(number);
        Ok(())
    }

    /// Sends new records until one is acknowledged.
    async fn append_eventually(&mut self, cluster: &Cluster, node: u64) -> Result<()> {
        let start = Instant::now();
        while let Err(error) = self.append(cluster, node).await {
            ensure!(start.elapsed() < WAIT_TIMEOUT, "no append succeeded within {WAIT_TIMEOUT:?}: {error:#}");
            sleep_ms(100).await;
        }
        Ok(())
    }

    /// Reads the stream and fails on a duplicate.
    async fn stored(&self, cluster: &Cluster, node: u64) -> Result<BTreeSet<u64>> {
        let content = cluster.try_read(node, &self.stream).await?;
        let mut stored = BTreeSet::new();
        for record in content.strip_prefix("first,").context("first record lost")?.split_terminator(',') {
            ensure!(stored.insert(record.parse()?), "record {record} is duplicated");
        }
        Ok(stored)
    }

    async fn verify(&self, cluster: &Cluster) -> Result<()> {
        let stored = self.stored(cluster, 1).await?;
        let lost: Vec<_> = self.acked.difference(&stored).collect();
        ensure!(lost.is_empty(), "acknowledged records lost: {lost:?}");
        cluster.expect_content(&self.stream, &cluster.try_read(1, &self.stream).await?).await?;
        cluster.assert_converged().await;
        Ok(())
    }
}

async fn expect_failover_metrics(cluster: &Cluster, failed: u64) -> Result<()> {
    let others = [next(failed), next(next(failed))];
    eventually("the failover metrics", || async {
        for name in ["headwater_raft_evictions_proposed_total", "headwater_stream_recoveries_total"] {
            ensure!(cluster.metric_sum(&others, name).await? >= 1.0, "{name} is zero");
        }
        Ok(())
    })
    .await
}

async fn wait_for_new_session(cluster: &mut Cluster, node: u64, old_epoch: u64) -> Result<()> {
    eventually("a new session", || async {
        ensure!(cluster.session_epoch(next(node), node).await? > old_epoch, "the epoch is unchanged");
        Ok(())
    })
    .await?;
    ensure!(cluster.exit_result(node).await.is_none(), "the process exited");
    cluster.wait_until_placeable(node).await
}

async fn kill_owner(cluster: &mut Cluster, owner: u64, stream: &str) -> Result<()> {
    let mut appender = Appender::new(cluster, owner, stream, 20).await?;
    let epoch = cluster.session_epoch(owner, owner).await?;
    cluster.kill(owner);
    appender.append_eventually(cluster, next(owner)).await?;
    ensure!(cluster.agreed_owner(stream).await? != owner, "the owner is unchanged");
    expect_failover_metrics(cluster, owner).await?;
    cluster.restart(owner).await?;
    ensure!(cluster.session_epoch(owner, owner).await? > epoch, "the epoch is unchanged");
    appender.append(cluster, owner).await?;
    appender.verify(cluster).await
}

#[test]
fn killed_owner_is_replaced_whether_follower_or_leader() {
    scenario(async |cluster| {
        cluster.start_three(3).await?;
        let follower = next(cluster.wait_for_leader().await);
        kill_owner(cluster, follower, "/follower").await.context("follower")?;
        let leader = cluster.wait_for_leader().await;
        kill_owner(cluster, leader, "/leader").await.context("leader")
    });
}

/// How far the in-flight appends have progressed when their owner is paused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    BeforePut,
    AfterPut,
    AfterCommit,
}

async fn pause_owner(cluster: &mut Cluster, stage: Stage) -> Result<()> {
    const IN_FLIGHT: u64 = 20;
    let (point, blocked, expected) = match stage {
        Stage::BeforePut => ("store.wal.before_put", 1, 0..=0),
        Stage::AfterPut => ("store.wal.after_put", 1, 1..=IN_FLIGHT),
        Stage::AfterCommit => ("stream.append.submitted", IN_FLIGHT, IN_FLIGHT..=IN_FLIGHT),
    };
    let (client, stream) = (cluster.client(), &format!("/paused-{stage:?}"));
    let owner = next(cluster.wait_for_leader().await);
    let other = next(owner);
    let mut appender = Appender::new(cluster, owner, stream, 10).await?;
    let epoch = cluster.session_epoch(owner, owner).await?;

    let hits = cluster.hits(owner, point);
    cluster.fail_point(owner, point, "pause");
    let numbers = appender.sent + 1..=appender.sent + IN_FLIGHT;
    let requests: Vec<_> = numbers.clone().map(|_| tokio::spawn(appender.send(cluster, owner))).collect();
    until(|| cluster.hits(owner, point) - hits >= blocked).await;
    if stage == Stage::AfterCommit {
        // Forking commits the source up to its tail.
        let fork = client.put(url(owner, "/fork")).header("stream-forked-from", stream);
        fork.follow().await?.expect(201)?;
    }
    cluster.pause(owner);

    eventually("the eviction", || async {
        let info = cluster.api(other).node(owner).await?;
        ensure!(info["state"] == "evicted", "{info}");
        Ok(())
    })
    .await?;
    appender.append_eventually(cluster, other).await?;
    expect_failover_metrics(cluster, owner).await?;
    let recovered = appender.stored(cluster, other).await?.range(numbers.clone()).count() as u64;
    ensure!(expected.contains(&recovered), "{recovered} of {IN_FLIGHT} in-flight appends were recovered");

    cluster.resume(owner);
    cluster.fail_point(owner, point, "off");
    for request in requests {
        appender.acked.extend(request.await?.ok());
    }
    if stage == Stage::AfterCommit {
        ensure!(appender.acked.range(numbers).count() > 0, "no committed append was acknowledged");
    }
    for _ in 0..scale("HEADWATER_ROUNDS", 20, 99) {
        appender.append_eventually(cluster, other).await?;
    }
    wait_for_new_session(cluster, owner, epoch).await?;
    appender.append_eventually(cluster, owner).await?;
    appender.verify(cluster).await
}

/// Cases: OWN-03.
#[test]
fn resumed_owner_acknowledges_only_stored_appends() {
    scenario(async |cluster| {
        // On an object WAL, the default interval would hold appends back from the stages under test.
        // The same node is paused repeatedly, and must take a stream each time.
        cluster.flags = vec!["--wal-interval=0s", "--no-set-aside"];
        cluster.start_three(3).await?;
        for stage in [Stage::BeforePut, Stage::AfterPut, Stage::AfterCommit] {
            pause_owner(cluster, stage).await.with_context(|| format!("{stage:?}"))?;
        }
        Ok(())
    });
}

async fn data_objects(cluster: &Cluster, node: u64, epoch: u64) -> Result<BTreeSet<Path>> {
    let listing = cluster.objects.list(Some(&format!("data/{node}/{epoch}").into()));
    Ok(listing.map_ok(|object| object.location).try_collect().await?)
}

/// Cases: OWN-03.
#[test]
fn object_uploaded_after_eviction_is_collected() {
    scenario(async |cluster| {
        cluster.start_three(3).await?;
        let (client, stream, point) = (cluster.client(), "/late-object", "store.data.before_put");
        let owner = next(cluster.wait_for_leader().await);
        let mut appender = Appender::new(cluster, owner, stream, 1).await?;
        let epoch = cluster.session_epoch(owner, owner).await?;
        let before = data_objects(cluster, owner, epoch).await?;

        let hits = cluster.hits(owner, point);
        cluster.fail_point(owner, point, "pause");
        let fork = tokio::spawn(async move {
            client.put(url(owner, "/fork")).header("stream-forked-from", stream).send().await
        });
        until(|| cluster.hits(owner, point) > hits).await;
        cluster.pause(owner);
        appender.append_eventually(cluster, next(owner)).await?;

        // The session has been recovered, so the upload is too late to be committed.
        let uploads = cluster.hits(owner, "store.data.after_put");
        cluster.fail_point(owner, point, "off");
        cluster.resume(owner);
        wait_for_new_session(cluster, owner, epoch).await?;
        ensure!(cluster.hits(owner, "store.data.after_put") > uploads, "the late upload did not happen");
        ensure!(!fork.await?.is_ok_and(|it| it.status.is_success()), "an evicted owner created a fork");
        eventually("the late object to be deleted", || async {
            let objects = data_objects(cluster, owner, epoch).await?;
            ensure!(objects == before, "{objects:?}, expected {before:?}");
            Ok(())
        })
        .await?;
        appender.verify(cluster).await
    });
}

/// Cases: ATT-14c.
#[test]
fn another_node_resumes_a_recovery_that_hangs_or_crashes() {
    scenario(async |cluster| {
        cluster.start_three(3).await?;
        let point = "recover.sealed";
        for (stream, crashes) in [("/hangs", false), ("/crashes", true)] {
            let owner = next(cluster.wait_for_leader().await);
            let mut appender = Appender::new(cluster, owner, stream, 10).await?;
            let others = [next(owner), next(next(owner))];
            let hits = others.map(|node| cluster.hits(node, point));
            for node in others {
                cluster.fail_point(node, point, "pause");
            }
            cluster.kill(owner);

            let blocked = || (0..2).find(|&index| cluster.hits(others[index], point) > hits[index]);
            until(|| blocked().is_some()).await;
            let index = blocked().unwrap();
            let (first, survivor) = (others[index], others[1 - index]);
            cluster.fail_point(survivor, point, "off");
            if crashes {
                cluster.kill(first);
                // Restores the quorum.
                cluster.restart(owner).await?;
            }
            appender.append_eventually(cluster, survivor).await.context(stream)?;

            cluster.restart(if crashes { first } else { owner }).await?;
            cluster.fail_point(first, point, "off");
            appender.verify(cluster).await.context(stream)?;
        }
        Ok(())
    });
}
