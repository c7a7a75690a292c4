//! A container that runs for only seconds at a time keeps the promises of a node that always runs.

use crate::harness::{Cluster, Container, Wal, machine, retry, sleep_ms, url};
use crate::scenarios::scenario_on;
use anyhow::{Result, ensure};
use headwater_node_env::sim::Offsets;
use headwater_node_store::testing::{Fault, Op};

/// Shorter than every grace period.
const UPTIME_MS: u64 = 20_000;

/// Starts a container with an empty disk, at a time in hours.
async fn wake(cluster: &mut Cluster, hours: i64) -> Result<Container> {
    cluster.world.set_offsets(&machine(1), Offsets { wall_ms: hours * 3_600_000, ..Offsets::default() });
    cluster.deploy(1).await
}

async fn idle_and_stop(container: Container) -> Result<()> {
    sleep_ms(UPTIME_MS).await;
    container.stop().await.map(drop)
}

/// Leaves the contents of a deleted stream in an object that another stream still needs.
async fn write_and_delete(cluster: &mut Cluster, hours: i64, contents: &str) -> Result<()> {
    let kept = format!("/kept{hours}");
    let container = wake(cluster, hours).await?;
    cluster.create(1, &kept).await;
    cluster.create(1, "/deleted").await;
    cluster.append(1, &kept, "live data").await;
    cluster.append(1, "/deleted", contents).await;
    container.stop().await?;

    let container = wake(cluster, hours).await?;
    retry(cluster.client().delete(url(1, "/deleted"))).await?.expect(204)?;
    idle_and_stop(container).await?;
    ensure!(is_stored(cluster, contents).await, "the data was erased before that was due");
    Ok(())
}

async fn is_stored(cluster: &Cluster, contents: &str) -> bool {
    let objects = cluster.stored("").await;
    objects.values().any(|bytes| String::from_utf8_lossy(bytes).contains(contents))
}

async fn is_overdue(cluster: &Cluster) -> Result<bool> {
    let (codes, _) = cluster.diagnose(1).await?;
    Ok(codes.iter().any(|code| code == "erasure_overdue"))
}

#[test]
fn an_erasure_that_is_due_finishes_soon_after_the_start() {
    scenario_on(Wal::Objects, async |cluster| {
        // In the first round, the metadata has no earlier erasure to count from.
        for (hours, contents) in [(0, "first secret"), (14, "second secret")] {
            write_and_delete(cluster, hours, contents).await?;
            idle_and_stop(wake(cluster, hours + 13).await?).await?;
            ensure!(!is_stored(cluster, contents).await, "{contents} is still stored");
            ensure!(is_stored(cluster, "live data").await);
        }
        Ok(())
    });
}

#[test]
fn an_overdue_erasure_is_reported_from_the_start_until_it_is_done() {
    scenario_on(Wal::Objects, async |cluster| {
        write_and_delete(cluster, 0, "a secret").await?;
        cluster.faults_of(1).add(Op::Delete, "data/", Fault::Denied, u64::MAX);
        let container = wake(cluster, 48).await?;
        ensure!(is_overdue(cluster).await?, "before the first attempt");
        sleep_ms(UPTIME_MS).await;
        ensure!(is_overdue(cluster).await?, "after a failed attempt");
        container.stop().await?;

        cluster.faults_of(1).clear();
        let _container = wake(cluster, 49).await?;
        ensure!(is_overdue(cluster).await?, "after another start");
        sleep_ms(UPTIME_MS).await;
        ensure!(!is_overdue(cluster).await? && !is_stored(cluster, "a secret").await);
        Ok(())
    });
}

#[test]
fn streams_that_expired_meanwhile_are_erased_in_the_same_run() {
    scenario_on(Wal::Objects, async |cluster| {
        let container = wake(cluster, 0).await?;
        let client = cluster.client();
        let create = client.put(url(1, "/brief")).header("stream-ttl", "3600");
        create.content_type("text/plain").body("a secret").create().await?;
        idle_and_stop(container).await?;
        ensure!(is_stored(cluster, "a secret").await);
        idle_and_stop(wake(cluster, 48).await?).await?;
        ensure!(!is_stored(cluster, "a secret").await);
        Ok(())
    });
}

#[test]
fn the_records_of_ended_sessions_do_not_accumulate() {
    scenario_on(Wal::Objects, async |cluster| {
        for start in 0..6 {
            let wall_ms = start * 13 * 3_600_000;
            cluster.world.set_offsets(&machine(1), Offsets { wall_ms, ..Offsets::default() });
            cluster.start(1).await;
            sleep_ms(UPTIME_MS).await;
            let ended = cluster.parts(1).metadata.view().all_retired().count();
            ensure!(ended <= 2, "{ended} sessions are on record after start {start}");
            cluster.stop(1).await;
        }
        Ok(())
    });
}
