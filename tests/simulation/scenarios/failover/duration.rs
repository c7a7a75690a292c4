//! How long appends pause after a crash. Simulated time counts timeouts and round trips, but no CPU time.

use crate::harness::{Cluster, Wal, Writer, next, sleep_ms};
use crate::scenarios::scenario_on;
use anyhow::ensure;
use futures_util::future::join_all;
use headwater_harness::is_long;
use http::StatusCode;
use std::time::Duration;
use tokio::time::Instant;

/// Each writer appends through `node` for `time`, and then until an append succeeds.
async fn write(cluster: &Cluster, writers: &mut [Writer], node: u64, time: Duration) -> Duration {
    let start = Instant::now();
    let writes = writers.iter_mut().map(|writer| async move {
        while writer.append(cluster, node).await.status != StatusCode::NO_CONTENT || start.elapsed() < time {
            assert!(start.elapsed() < time + Duration::from_secs(30), "appends did not resume");
            sleep_ms(10).await;
        }
    });
    join_all(writes).await;
    start.elapsed()
}

#[test]
fn failover_by_timeout_on_an_object_store_takes_under_three_seconds() {
    scenario_on(Wal::Objects, async |cluster| {
        cluster.fast_failover = false;
        (cluster.base_store_latency, cluster.max_store_latency_ms) = (Duration::from_millis(30), 10);
        cluster.start_three(1).await?;
        let kills = [(true, 2_600), (false, 1_800)].repeat(if is_long() { 5 } else { 1 });
        for (round, (kills_leader, limit_ms)) in kills.into_iter().enumerate() {
            let leader = cluster.wait_for_leader().await;
            let owner = if kills_leader { leader } else { next(leader) };
            let mut writers = Vec::new();
            for path in ["a", "b"].map(|name| format!("/{name}{round}")) {
                writers.push(cluster.writer_on(owner, &path).await?);
            }
            // Ends shortly before a commit would trim the WAL.
            write(cluster, &mut writers, owner, Duration::from_secs(9)).await;
            cluster.kill(owner);
            let pause = write(cluster, &mut writers, next(owner), Duration::ZERO).await;
            println!("leader: {kills_leader}, pause: {pause:?}");
            ensure!(pause <= Duration::from_millis(limit_ms), "appends paused for {pause:?}");
            cluster.restart(owner).await?;
            for writer in &writers {
                writer.verify(cluster, owner).await;
            }
        }
        Ok(())
    });
}

#[test]
fn a_single_node_restarts_without_an_election_timeout() {
    scenario_on(Wal::Files, async |cluster| {
        cluster.start(1).await;
        let mut writers = [Writer::new(cluster, "/a").await];
        write(cluster, &mut writers, 1, Duration::from_millis(100)).await;
        cluster.kill(1);
        let start = Instant::now();
        cluster.start(1).await;
        let elapsed = start.elapsed();
        ensure!(elapsed <= Duration::from_millis(250), "ready after {elapsed:?}");
        // Each simulated process has its own lock identity, so recovery waits for the lease, unlike a real one.
        write(cluster, &mut writers, 1, Duration::ZERO).await;
        writers[0].verify(cluster, 1).await;
        Ok(())
    });
}
