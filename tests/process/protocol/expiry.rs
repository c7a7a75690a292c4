//! Append latency during a large sweep.
//!
//! Tests of when streams expire are in `tests/simulation/scenarios/lifecycle/expiry.rs`.

use crate::common::three_nodes;
use anyhow::ensure;
use headwater_harness::{Client, eventually, placed_stream, run, scale};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// Streams that expire together are swept in batches, and appends continue in between.
///
/// Cases: HTP-13.
#[test]
#[ignore = "long"]
fn a_large_sweep_does_not_stall_appends() {
    run(async {
        let cluster = three_nodes().await?;
        let count = scale("HEADWATER_STREAMS", 2_000, 50_000);
        let busy = "/htp13/busy";
        let busy_url = cluster.url(placed_stream(&cluster, cluster.node(1), busy).await?, busy);
        // They expire at once. No request touches them, and the sweep waits a few seconds to allow for clock skew.
        let lanes: Vec<_> = (0..32u64)
            .map(|lane| {
                let base = cluster.url(1 + lane % 3, "/htp13/many/");
                tokio::spawn(async move {
                    let client = Client::new();
                    for number in (lane..count).step_by(32) {
                        let create = client.put(format!("{base}{number}")).header("stream-ttl", "0");
                        create.send().await?.expect(201)?;
                    }
                    anyhow::Ok(())
                })
            })
            .collect();
        for lane in lanes {
            lane.await??;
        }
        let swept = || async {
            let mut swept = 0.0;
            for node in cluster.nodes() {
                swept += node.admin().metric("headwater_stream_swept_total").await?;
            }
            anyhow::Ok(swept as u64)
        };
        let stop = Arc::new(AtomicBool::new(false));
        let appends = tokio::spawn({
            let stop = stop.clone();
            async move {
                let (client, mut took) = (Client::new(), Vec::new());
                while !stop.load(Ordering::Relaxed) {
                    let start_time = Instant::now();
                    client.append(&busy_url, "x").await?;
                    took.push((start_time, start_time.elapsed()));
                }
                anyhow::Ok(took)
            }
        });
        eventually("the sweep to begin", || async {
            ensure!(swept().await? > 0, "nothing is swept");
            Ok(())
        })
        .await?;
        let start_time = Instant::now();
        headwater_harness::wait_until("the sweep to end", Duration::from_secs(600), || async {
            let swept = swept().await?;
            ensure!(swept >= count, "{swept} of {count}");
            Ok(())
        })
        .await?;
        let ended = Instant::now();
        stop.store(true, Ordering::Relaxed);
        let took = appends.await??;
        let mut during: Vec<_> =
            took.iter().filter(|(at, _)| (start_time..ended).contains(at)).map(|it| it.1).collect();
        during.sort_unstable();
        ensure!(during.len() >= 10, "{} appends while {count} streams were swept", during.len());
        println!(
            "{count} streams swept in {:?}, {} appends meanwhile: median {:?}, 99 % {:?}, longest {:?}",
            ended - start_time,
            during.len(),
            during[during.len() / 2],
            during[during.len() * 99 / 100],
            during[during.len() - 1]
        );
        Ok(())
    });
}
