//! The store requests of commits, compaction, archiving and garbage collection.

use crate::harness::{Cluster, run};
use headwater_node_store::testing::Faults;
use headwater_node_stream::Append;
use headwater_node_stream::quota::Enforcement;
use std::time::Duration;
use tokio::task::JoinSet;

const PERIOD: Duration = Duration::from_secs(10);

/// Appends to each stream every ten seconds. Returns the requests per second, except for WAL writes.
async fn background_rate(count: u32, rounds: u32, record_bytes: usize) -> f64 {
    let cluster = Cluster::three(71).await;
    let streams = |node| cluster.parts(node).streams.load_full().unwrap();
    let paths: Vec<String> = (0..count).map(|n| format!("/s{n}")).collect();
    for paths in paths.chunks(50) {
        let opens = paths.iter().map(async |path| {
            cluster.create(1, path).await;
            cluster.append(1, path, "first").await;
        });
        futures_util::future::join_all(opens).await;
    }
    let requests = || {
        let wal: u64 = (1..=3).map(|node| streams(node).wal().counters().objects).sum();
        cluster.node_faults.values().map(Faults::requests).sum::<u64>() - wal
    };
    let record = move |n: u32, round: u32| format!("{:record_bytes$}", n * rounds + round);
    let (before, start, mut writers) = (requests(), tokio::time::Instant::now(), JoinSet::new());
    for (n, path) in (0..).zip(&paths) {
        let owner = streams(cluster.owner(1, path).unwrap());
        let id = cluster.parts(1).metadata.view().stream_by_name(path).unwrap().id;
        writers.spawn(async move {
            for round in 0..rounds {
                tokio::time::sleep_until(start + PERIOD * round + PERIOD * n / count).await;
                let (content_type, body) = (Some("text/plain".into()), Ok(record(n, round).into()));
                let append = Append {
                    content_type,
                    body,
                    eof: false,
                    producer: None,
                    seq: None,
                    expected: None,
                    enforcement: Enforcement::Enforced,
                    close_reason: None,
                };
                owner.append(id, append, &|| {}).await.unwrap();
            }
        });
    }
    writers.join_all().await;
    let rate = (requests() - before) as f64 / start.elapsed().as_secs_f64();

    let view = cluster.parts(1).metadata.view();
    let max_runs = view.streams_by_name(None, "").map(|stream| stream.runs.len()).max().unwrap();
    println!("{count} streams: {rate:.1} background requests/s, at most {max_runs} runs");
    assert!(max_runs <= 19 + rounds as usize / 16, "{max_runs} runs");
    for (n, path) in (0..).zip(&paths).step_by(paths.len() / 10) {
        // The owner would respond from memory.
        let id = view.stream_by_name(path).unwrap().id;
        streams(cluster.owner(1, path).unwrap()).release(id).await.unwrap();
        let records: String = (0..rounds).map(|round| record(n, round)).collect();
        assert_eq!(cluster.read(1, path).await, format!("first{records}"));
    }
    cluster.assert_converged().await;
    rate
}

#[test]
fn background_requests_are_shared_by_streams() {
    // A request for each run would make it more than 10.
    assert!(run(background_rate(120, 27, 100)) < 4.0);
}

#[test]
#[ignore = "long"]
fn ten_thousand_slow_streams_need_few_background_requests() {
    assert!(run(background_rate(10_000, 40, 1024)) < 20.0);
}
