//! Measures what routing through a component costs a node. See "Other benchmarks" in
//! `tests/tools/bench/README.md`.
//!
//! Each policy has its own cluster, and the load alternates between them faster than the machine's speed drifts.
//! The native rule is measured twice, and the difference shows the remaining noise.

#![allow(clippy::disallowed_methods, reason = "a benchmark uses real clocks and files")]

use anyhow::{Context, Result, ensure};
use headwater_harness::{Client, Cluster, placed_stream, prebuilt, run};
use serde_json::json;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

/// Each has one request in flight.
const CONNECTIONS: usize = 32;
const STREAMS: usize = 64;
/// How long the load stays on one cluster.
const SLICE: Duration = Duration::from_millis(25);
/// The slices of each workload on each cluster. A multiple of 4 balances the order.
const PASSES: usize = 200;
/// The label and policy of each variant. The first is the baseline.
const VARIANTS: [(&str, &str); 4] =
    [("native", "native"), ("native again", "native"), ("default", "least-ratio"), ("rules", "rules")];
/// The first row of a balanced Latin square: within four passes, each variant follows every other one.
const ORDER: [usize; 4] = [0, 1, 3, 2];
/// The number of placement rules, and of routing rules.
const RULES: usize = 100;

#[derive(Clone, Copy)]
enum Workload {
    Redirect,
    /// Each request has another client address, so that `rules` always misses its cache.
    RedirectNewClients,
    Append,
}

/// Appends run last, because they leave background work.
const WORKLOADS: [(&str, Workload); 3] = [
    ("redirect", Workload::Redirect),
    ("redirect, new clients", Workload::RedirectNewClients),
    ("append of 1 KiB", Workload::Append),
];

/// The cluster of one variant. Node 1 gets all requests.
struct Target {
    cluster: Cluster,
    urls: Arc<Urls>,
    /// The number of each connection's next request.
    numbers: Vec<usize>,
}

/// The URLs of the streams on node 1, by their owner.
#[derive(Default)]
struct Urls {
    own: Vec<String>,
    others: Vec<String>,
}

/// One workload under one variant.
#[derive(Default)]
struct Totals {
    requests: u64,
    elapsed: Duration,
    /// Of node 1.
    cpu_time: Duration,
}

impl Totals {
    fn rate(&self) -> f64 {
        self.requests as f64 / self.elapsed.as_secs_f64()
    }

    fn cpu_micros_per_request(&self) -> f64 {
        self.cpu_time.as_secs_f64() * 1e6 / self.requests as f64
    }
}

fn main() -> Result<()> {
    let path = std::env::args().nth(1).context("usage: routing BINARY")?;
    let binary = std::fs::canonicalize(&path).with_context(|| format!("cannot find {path}"))?;
    let binary = binary.to_str().context("the path of the binary is not UTF-8")?;

    run(async {
        let mut targets = Vec::new();
        for (_, policy) in VARIANTS {
            targets.push(prepare(binary, policy).await?);
        }

        for (name, workload) in WORKLOADS {
            let totals = measure(workload, &mut targets).await.context(name)?;
            report(name, &totals);
        }
        Ok(())
    });
    Ok(())
}

async fn prepare(binary: &str, policy: &str) -> Result<Target> {
    let builder = Cluster::builder(binary).nodes(2).slow_eviction().arg("--trusted-proxy", "127.0.0.1");
    let builder = builder.each(|node| {
        node.args.push(format!("--advertise-named=internal=http://127.0.0.1:{}", node.port));
    });
    let cluster = builder.start().await?;

    let admin = cluster.node(1).admin();
    let mut activation = json!({ "digest": policy });
    if policy == "rules" {
        admin.put_policy(policy, prebuilt(policy)?).await?.expect(201)?;
        activation["config"] = rules_config().into();
    }
    admin.activate_with(activation).await?;

    let urls = Arc::new(open_streams(&cluster).await?);
    Ok(Target { cluster, urls, numbers: (0..CONNECTIONS).collect() })
}

/// A configuration in which only the last route matches, and which needs both the path and the client.
fn rules_config() -> String {
    let rule = |number| {
        let (prefix, clients) = match number {
            RULES => ("/bench/".to_owned(), "127.0.0.0/8".to_owned()),
            _ => (format!("/tenant-{number}/"), format!("10.{number}.0.0/16")),
        };
        format!(
            "[[place]]\nprefix = '{prefix}'\nprefer = {{ zone = 'a' }}\n\
             [[route]]\nprefix = '{prefix}'\nclients = ['{clients}']\naction = 'redirect'\naddress = 'internal'\n"
        )
    };
    (1..=RULES).map(rule).collect()
}

async fn open_streams(cluster: &Cluster) -> Result<Urls> {
    let node = cluster.node(1);
    let mut urls = Urls::default();
    for number in 0..STREAMS {
        let stream = format!("/bench/{number}");
        let owner = placed_stream(cluster, node, &stream).await?;
        let list = if owner == node.id() { &mut urls.own } else { &mut urls.others };
        list.push(node.url(&stream));
    }

    ensure!(!urls.own.is_empty() && !urls.others.is_empty(), "all streams were placed on one node");
    Ok(urls)
}

/// Returns the totals in the order of [`VARIANTS`].
async fn measure(workload: Workload, targets: &mut [Target]) -> Result<[Totals; 4]> {
    let mut totals: [Totals; 4] = Default::default();
    let before = cpu_times(targets)?;

    for pass in 0..PASSES {
        for variant in ORDER.map(|first| (first + pass) % VARIANTS.len()) {
            let start = Instant::now();
            totals[variant].requests += run_slice(workload, &mut targets[variant]).await?;
            totals[variant].elapsed += start.elapsed();
        }
    }

    let after = cpu_times(targets)?;
    for (variant, totals) in totals.iter_mut().enumerate() {
        totals.cpu_time = after[variant] - before[variant];
    }
    Ok(totals)
}

fn cpu_times(targets: &[Target]) -> Result<Vec<Duration>> {
    targets.iter().map(|target| target.cluster.node(1).cpu_time()).collect()
}

/// Returns the number of requests.
async fn run_slice(workload: Workload, target: &mut Target) -> Result<u64> {
    let end = Instant::now() + SLICE;
    let mut workers = JoinSet::new();
    for mut number in target.numbers.drain(..) {
        let client = target.cluster.client().clone();
        let urls = target.urls.clone();
        workers.spawn(async move {
            let mut requests = 0u64;
            while Instant::now() < end {
                send(&client, workload, &urls, number).await?;
                number += CONNECTIONS;
                requests += 1;
            }
            anyhow::Ok((requests, number))
        });
    }

    let mut total = 0;
    for worker in workers.join_all().await {
        let (requests, number) = worker?;
        target.numbers.push(number);
        total += requests;
    }
    Ok(total)
}

async fn send(client: &Client, workload: Workload, urls: &Urls, number: usize) -> Result<()> {
    const RECORD: &[u8] = &[b'x'; 1024];
    let own = &urls.own[number % urls.own.len()];
    let other = &urls.others[number % urls.others.len()];

    let (request, status) = match workload {
        Workload::Redirect => (client.head(other), 307),
        Workload::RedirectNewClients => {
            let address = Ipv4Addr::from_bits(0x7f80_0000 | (number as u32 & 0x7f_ffff));
            (client.head(other).header("x-forwarded-for", &address.to_string()), 307)
        }
        Workload::Append => (client.post(own).content_type("application/octet-stream").body(RECORD), 204),
    };
    request.send().await?.expect(status)?;
    Ok(())
}

fn report(name: &str, totals: &[Totals; 4]) {
    println!("{name:<24}   per s   ratio   node CPU µs   CPU ratio");

    let native = &totals[0];
    for ((label, _), totals) in VARIANTS.iter().zip(totals) {
        let rate = totals.rate();
        let ratio = rate / native.rate();
        let cpu = totals.cpu_micros_per_request();
        let cpu_ratio = cpu / native.cpu_micros_per_request();
        println!("  {label:<22}{rate:>8.0}{ratio:>8.3}{cpu:>14.2}{cpu_ratio:>12.3}");
    }
}
