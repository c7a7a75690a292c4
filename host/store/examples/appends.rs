//! Appends per second of one write-ahead log: `appends URL SUBMITTERS SECONDS BYTES files|objects [IN_FLIGHT]`.
//!
//! Each submitter waits for its record before it sends the next, so the WAL alone determines the group
//! sizes. Prints the rate, the latency and the store requests.

use bytes::Bytes;
use headwater_node_env::Env;
use headwater_node_metadata::{Epoch, NodeId, Position, Session, StreamEpoch, StreamId, WalFormat};
use headwater_node_store::{Record, Store, Wal, WalSettings};
use std::sync::Arc;
use std::time::Duration;

#[tokio::main]
async fn main() {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let text = |n: usize, default: &str| arguments.get(n).cloned().unwrap_or_else(|| default.into());
    let number = |n: usize, default: &str| text(n, default).parse::<u64>().expect("a number");
    let url = text(0, "file:///tmp/headwater-appends");
    let submitters = number(1, "64");
    let seconds = number(2, "3");
    let bytes = number(3, "100");

    let env = Env::real();
    let store = Store::open(&url, env.clone()).expect("a store");
    let session = Session { node: NodeId(1), epoch: Epoch(env.now_ms()) };
    let wanted = if text(4, "files") == "files" { WalFormat::Files } else { WalFormat::Objects };
    println!("{:?}", store.prepare_log(session, wanted).await.expect("prepared"));
    let in_flight = arguments.get(5).map(|_| number(5, "1") as usize);
    let settings = WalSettings { in_flight, ..WalSettings::default() };
    let wal = Wal::spawn(&store, session, env.entropy.u128(), settings, Arc::new(()));

    let payload = Bytes::from(vec![b'x'; bytes as usize]);
    let begin = env.clock.monotonic();
    let end = begin + Duration::from_secs(seconds);
    let tasks = (0..submitters).map(|stream| {
        let wal = wal.clone();
        let payload = payload.clone();
        let env = env.clone();
        tokio::spawn(async move {
            let mut position = 0;
            let mut waits = Vec::new();
            while env.clock.monotonic() < end {
                let record = Record {
                    stream: StreamId(stream),
                    epoch: StreamEpoch(1),
                    start: Position(position),
                    bytes: payload.clone(),
                    pointer: None,
                    eof: false,
                    meta: Bytes::new(),
                };
                position += bytes;
                let sent = env.clock.monotonic();
                let permit = wal.reserve(record.size()).await.expect("memory");
                wal.submit(permit, record).await.expect("durable");
                waits.push(env.clock.monotonic() - sent);
            }
            waits
        })
    });

    let mut waits = Vec::new();
    for task in tasks.collect::<Vec<_>>() {
        waits.extend(task.await.expect("joined"));
    }
    let took = env.clock.monotonic() - begin;

    waits.sort();
    let percentile = |p: usize| waits.get(waits.len() * p / 100).copied().unwrap_or_default();
    println!(
        "{:.0} appends/s, p50 {:?}, p99 {:?}",
        waits.len() as f64 / took.as_secs_f64(),
        percentile(50),
        percentile(99)
    );
    println!("{:?}", wal.counters());
    println!("{:?}", store.counters().snapshot());
    wal.shutdown().await;
}
