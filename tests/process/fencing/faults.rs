//! Random concurrent faults on three nodes under load, with the clients' history checked afterwards.
//!
//! `HEADWATER_FAULT_ROUNDS` sets the number of rounds and `HEADWATER_SEED` the first seed. A failure prints the
//! values that repeat its fault schedule.

use anyhow::{Context, Result, ensure};
use headwater_harness::chaos::{self, EVERY_KIND, Seen};
use headwater_harness::load::{Load, Shape};
use headwater_harness::{Builder, Cluster, Store, eventually, is_long, run, scale};
use std::time::Duration;

/// The number of rounds that share one load and one check.
const ROUNDS_PER_CHECK: u64 = 2 * EVERY_KIND;

fn rounds() -> u64 {
    scale("HEADWATER_FAULT_ROUNDS", 2, 6 * EVERY_KIND)
}

fn builder(store: Store) -> Builder {
    // Frequent snapshots, so that nodes catch up from snapshots as well as from the log.
    let builder = headwater_harness::cluster!().store(store).peer_proxies();
    let builder = builder.arg("--long-poll", "1s").arg("--snapshot-every", "200");
    // Each seed runs one store with the default failover, and the other with a timeout.
    if chaos::seed().is_multiple_of(2) == (store == Store::S3) {
        return builder;
    }
    // The soak needs pauses and partitions to outlast the eviction timeout.
    builder.arg("--evict-after", if is_long() || rounds() >= EVERY_KIND { "2s" } else { "5s" })
}

/// Pauses a node until it is evicted, so that every run fences a live process, however short its rounds are.
async fn fence_a_node(cluster: &Cluster) -> Result<()> {
    let leader = cluster.leader().await?;
    let (node, admin) = (cluster.other_than(leader)?, cluster.node(leader).admin());
    let ended_sessions = || node.log().matches("session ended; registering again").count();
    let before = ended_sessions();
    node.pause()?;
    eventually("the eviction of the paused node", || async {
        let listed = admin.node(node.id()).await?;
        ensure!(listed["state"] == "evicted", "{listed}");
        Ok(())
    })
    .await?;
    node.resume()?;
    eventually("the evicted node to end its session", || async {
        ensure!(ended_sessions() > before, "it still has it");
        Ok(())
    })
    .await?;
    node.wait_ready().await
}

async fn run_rounds(cluster: &Cluster, seed: u64, count: u64) -> Result<Seen> {
    let pause = Duration::from_millis(if is_long() { 5 } else { 100 });
    let load =
        Load::start(cluster, Shape { streams: 5, writers: 1, producers: 1, readers: 1, pause }).await?;
    load.progress(50).await?;
    let seen = chaos::rounds(cluster, &load, seed, count).await?;
    fence_a_node(cluster).await?;
    load.progress(100).await?;
    cluster.same_state().await?;
    load.verify(cluster).await?;
    cluster.settled().await?;
    Ok(seen)
}

async fn survive(store: Store) -> Result<()> {
    let cluster = builder(store).start().await?;
    let (first, rounds, mut seen) = (chaos::seed(), rounds(), Seen::default());
    for seed in (first..first + rounds).step_by(ROUNDS_PER_CHECK as usize) {
        let count = ROUNDS_PER_CHECK.min(first + rounds - seed);
        let again = || format!("replay with HEADWATER_SEED={seed} HEADWATER_FAULT_ROUNDS={count}");
        seen.add(run_rounds(&cluster, seed, count).await.with_context(again)?);
    }
    println!("{rounds} rounds from seed {first}: {seen:?}");
    seen.covers(first, rounds, 3, store == Store::S3)
}

#[test]
fn random_faults_preserve_appends_on_file() {
    run(survive(Store::File));
}

#[test]
fn random_faults_preserve_appends_on_s3() {
    run(survive(Store::S3));
}
