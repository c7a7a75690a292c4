//! One long test with all features on together, while nodes and both stores fail.
//!
//! | Variable | Meaning |
//! | --- | --- |
//! | `HEADWATER_MINUTES` | How long faults are injected. The default is 20 |
//! | `HEADWATER_SEED` | Selects the order and length of the faults |
//! | `HEADWATER_TEST_RELEASE_BINARY` | The binary to test, instead of the debug build |

#![allow(clippy::disallowed_methods, reason = "real processes run on real time")]

mod clients;
mod deployment;
mod faults;
mod stream;

use anyhow::{Result, ensure};
use clients::Clients;
use deployment::{Deployment, PREFIX, SURVIVOR};
use headwater_harness::{chaos, eventually, run, scale, wait_until};
use serde_json::Value;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Covers the pin of an interrupted backup, and the pruning of old sessions.
const COLLECTION_TIMEOUT: Duration = Duration::from_secs(300);
/// Caches are still filling before this.
const WARM_UP: Duration = Duration::from_secs(600);

#[test]
#[ignore = "long"]
fn nothing_is_lost_while_nodes_and_stores_fail() {
    run(async {
        let duration = Duration::from_secs(60 * scale("HEADWATER_MINUTES", 20, 20));
        let (deployment, mut stores) = Deployment::start().await?;
        let clients = Clients::new(&deployment).await?;
        let tenant = clients.start_tenant(&deployment).await?;

        let end = Instant::now() + duration;
        let inject = async {
            faults::inject(&deployment.cluster, &mut stores, &clients, chaos::seed(), end).await?;
            let counts = stores.count_stream_data().await?;
            ensure!(!counts.contains(&0), "cannot find the stream data in both stores: {counts:?}");
            clients.stop();
            Ok(())
        };
        let (_, _, _, samples) =
            tokio::try_join!(clients.run(), inject, back_up(&deployment, end), sample(&deployment, end))?;

        let purges = tenant.finish().await?;
        println!("{purges:?}");
        ensure!(purges.copied_bytes > 0, "no purge rewrote live data");
        clients.check().await?;
        check_health(&deployment).await?;
        println!("automatic transfers by one leader: {}", samples.transfers);
        ensure!(samples.transfers > 0.0, "automatic rebalancing moved no stream");
        check_memory(&samples.memory, duration)?;

        deployment.command(&["delete", "--prefix", PREFIX, "--yes"]).await?;
        wait_until("both stores to be empty", COLLECTION_TIMEOUT, || async {
            sleep(Duration::from_secs(1)).await;
            let counts = stores.count_stream_data().await?;
            ensure!(counts == [0, 0], "they have {counts:?} objects with stream data");
            Ok(())
        })
        .await?;
        check_health(&deployment).await
    });
}

/// Backs up to one destination again and again. A fault may fail a run, but never damages the backup.
async fn back_up(deployment: &Deployment, end: Instant) -> Result<()> {
    let (to, mut complete, mut failed) = (deployment.backup_url(), 0, 0);
    while Instant::now() < end {
        // States expire during the run.
        match deployment.command(&["backup", "--to", &to, "--keep", "2m"]).await {
            Ok(_) => complete += 1,
            Err(error) => {
                println!("{error:#}");
                failed += 1;
            }
        }
        if complete > 0 {
            deployment.command(&["verify", "--store", &to]).await?;
        }
        // A backup suspends garbage collection, which must get its turn too.
        sleep(Duration::from_secs(20)).await;
    }
    println!("backups: {complete} complete, {failed} failed");
    ensure!(complete > 0, "no backup completed");
    Ok(())
}

async fn check_health(deployment: &Deployment) -> Result<()> {
    deployment.cluster.same_state().await?;
    let backup = deployment.backup_url();
    deployment.command(&["backup", "--to", &backup]).await?;
    for store in [headwater_harness::minio::STORE_URL, &backup] {
        print!("{}", deployment.command(&["verify", "--store", store]).await?);
    }
    // Warnings about recent failures take a while to clear.
    wait_until("doctor to report nothing", COLLECTION_TIMEOUT, || async {
        sleep(Duration::from_secs(1)).await;
        let report: Value = serde_json::from_str(&deployment.command(&["doctor", "--json"]).await?)?;
        ensure!(report.as_array().is_some_and(Vec::is_empty), "{report}");
        Ok(())
    })
    .await
}

#[derive(Default)]
struct Samples {
    /// Resident bytes of the node that is never restarted.
    memory: Vec<f64>,
    /// The most automatic transfers that one process has completed.
    transfers: f64,
}

async fn sample(deployment: &Deployment, end: Instant) -> Result<Samples> {
    let (cluster, mut samples) = (&deployment.cluster, Samples::default());
    let survivor = cluster.node(SURVIVOR).admin();
    while Instant::now() < end {
        let memory = eventually("metrics", || survivor.metric("process_resident_memory_bytes")).await?;
        samples.memory.push(memory);
        for node in cluster.nodes() {
            let transfers = node.admin().metric("headwater_rebalance_moves_total").await.unwrap_or(0.0);
            samples.transfers = samples.transfers.max(transfers);
        }
        sleep(Duration::from_secs(5)).await;
    }
    Ok(samples)
}

/// Compares the medians of the last two quarters.
fn check_memory(samples: &[f64], duration: Duration) -> Result<()> {
    let median = |quarter: &[f64]| {
        let mut mebibytes: Vec<f64> = quarter.iter().map(|bytes| bytes / 1_048_576.0).collect();
        mebibytes.sort_by(f64::total_cmp);
        mebibytes[mebibytes.len() / 2]
    };
    let medians: Vec<f64> = samples.rchunks_exact(samples.len() / 4).take(4).rev().map(median).collect();
    println!("memory of node {SURVIVOR} by quarter: {medians:.0?} MiB");
    ensure!(duration / 2 < WARM_UP || medians[3] <= 1.1 * medians[2], "memory is still growing");
    Ok(())
}
