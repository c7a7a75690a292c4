//! The rate of WAL writes.

use crate::harness::{Cluster, Wal, sleep_ms, url};
use crate::scenarios::scenario_on;
use anyhow::{Context, Result, ensure};
use futures_util::future::try_join_all;
use std::time::Duration;
use tokio::time::Instant;

fn wal(cluster: &Cluster) -> Result<headwater_node_store::Wal> {
    Ok(cluster.parts(1).streams.load_full().context("the node is not serving")?.wal().clone())
}

#[test]
fn wal_interval_limits_the_write_rate() {
    for (form, interval, expected) in [
        (Wal::Objects, None, 19..=22),
        (Wal::Objects, Some("--wal-interval=250ms"), 4..=6),
        (Wal::Objects, Some("--wal-interval=0s"), 100..=100),
        (Wal::Files, None, 100..=100),
        (Wal::Files, Some("--wal-interval=250ms"), 4..=6),
    ] {
        scenario_on(form, async |cluster| {
            cluster.flags = interval.into_iter().collect();
            cluster.bootstrap(1).await;
            cluster.open_stream("/a").await?;
            let (client, before) = (&cluster.client(), wal(cluster)?.counters().objects);
            try_join_all((0..100).map(|n| async move {
                sleep_ms(10 * n).await;
                client.append(url(1, "/a"), "x").await
            }))
            .await?;
            let writes = wal(cluster)?.counters().objects - before;
            ensure!(expected.contains(&writes), "{writes} writes in a second with {interval:?}");
            Ok(())
        });
    }
}

#[test]
fn writers_that_wait_for_responses_do_not_also_wait_for_the_interval() {
    scenario_on(Wal::Objects, async |cluster| {
        cluster.bootstrap(1).await;
        cluster.open_stream("/a").await?;
        let client = &cluster.client();
        for (millis, writers) in [(45, 1), (45, 20), (60, 20), (110, 20)] {
            let latency = Duration::from_millis(millis);
            cluster.store_links[&1].send_modify(|link| link.delay = latency);
            let (start, before) = (Instant::now(), wal(cluster)?.counters().objects);
            let write = async |writer: u64| {
                sleep_ms(writer * 7).await;
                let mut latencies = Vec::new();
                for _ in 0..25 {
                    sleep_ms(5 + writer / 3).await;
                    let sent = Instant::now();
                    client.append_once(url(1, "/a"), "x").await?;
                    latencies.push(sent.elapsed());
                }
                anyhow::Ok(latencies)
            };
            let mut latencies = try_join_all((0..writers).map(write)).await?.concat();
            latencies.sort();
            let median = latencies[latencies.len() / 2];
            ensure!(
                median <= latency * 12 / 10,
                "{median:?} for {writers} writers on a store of {latency:?}"
            );
            let writes = wal(cluster)?.counters().objects - before;
            ensure!(u128::from(writes) <= 2 + start.elapsed().as_millis() / 50, "{writes} writes");
        }
        Ok(())
    });
}

#[test]
fn on_a_slow_disk_an_append_takes_one_flush_however_many_writers_wait() {
    const FLUSH: Duration = Duration::from_millis(8);
    scenario_on(Wal::Files, async |cluster| {
        cluster.bootstrap(1).await;
        cluster.open_stream("/a").await?;
        cluster.world.shared_disk().set_slow(FLUSH);
        let client = &cluster.client();
        // The WAL still remembers the quick flushes.
        for _ in 0..100 {
            client.append_once(url(1, "/a"), "x").await?;
        }
        for writers in [1, 16] {
            let write = async |writer: u64| {
                sleep_ms(writer).await;
                let start = Instant::now();
                for _ in 0..50 {
                    sleep_ms(1).await;
                    client.append_once(url(1, "/a"), "x").await?;
                }
                anyhow::Ok(start.elapsed() / 50)
            };
            for cycle in try_join_all((0..writers).map(write)).await? {
                ensure!(cycle < FLUSH * 3 / 2, "{cycle:?} for each append of {writers} writers");
            }
        }
        Ok(())
    });
}
