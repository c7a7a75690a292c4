//! `headwater bench routing`: measures the overhead of routing through a component.
//!
//! Interleaves short rounds of each policy, so that background noise affects all equally. The native rule is
//! measured twice, and the difference shows the remaining noise.

use super::client::Connection;
use super::measurement::{Measurement, cpu_time, run_workers};
use crate::local_cluster::{LocalCluster, LocalNode};
use crate::output::{print_json, print_table};
use crate::paths;
use anyhow::{Context, ensure};
use bytes::Bytes;
use clap::Args;
use headwater_env::Env;
use headwater_node_api::Exit;
use http::{Method, StatusCode};
use serde_json::json;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::process::Child;

/// Arguments of `headwater bench routing`.
#[derive(Args, Clone, Debug)]
pub struct RoutingArgs {
    /// Number of connections, each with one request in flight.
    #[arg(long, value_name = "N", default_value_t = 32, value_parser = clap::value_parser!(u16).range(1..))]
    connections: u16,
    /// Rounds per policy. Each round runs each request type for half a second. A multiple of 4 balances the order.
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = clap::value_parser!(u16).range(1..))]
    turns: u16,
    /// Directory for all cluster data.
    #[arg(long, value_name = "DIR", default_value = "headwater-routing")]
    dir: PathBuf,
    /// Client port of the first node. Other ports are assigned as in `headwater dev`.
    #[arg(long, value_name = "PORT", default_value_t = 5637)]
    port: u16,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

const ROUND: Duration = Duration::from_millis(500);
const STREAMS: usize = 64;
/// Lets the snapshot and the routing switch that follow an activation finish.
const SETTLE_TIME: Duration = Duration::from_millis(100);
/// The label and policy of each variant. The first is the baseline.
const VARIANTS: [(&str, &str); 4] =
    [("native", "native"), ("native again", "native"), ("default", "least-ratio"), ("rules", "rules")];
/// The first row of a balanced Latin square: within four turns, each variant follows every other one.
const ORDER: [usize; 4] = [0, 1, 3, 2];
/// Number of placement rules, and of routing rules.
const RULES: usize = 100;

/// Totals for one workload under one variant.
#[derive(Default)]
struct Totals {
    requests: u64,
    elapsed: Duration,
    /// CPU time used by the node.
    cpu_time: Duration,
}

impl Totals {
    fn rate(&self) -> f64 {
        self.requests as f64 / self.elapsed.as_secs_f64().max(1e-9)
    }

    fn cpu_micros_per_request(&self) -> f64 {
        self.cpu_time.as_secs_f64() * 1e6 / self.requests.max(1) as f64
    }
}

/// A request type and its totals under each of [`VARIANTS`].
struct Workload {
    name: &'static str,
    method: Method,
    status: StatusCode,
    urls: Arc<Vec<String>>,
    /// Each request has another client address, so that `rules` always misses the result cache.
    unique_clients: bool,
    totals: [Totals; 4],
}

/// Runs the benchmark.
pub async fn run(args: RoutingArgs, env: Env) -> anyhow::Result<Exit> {
    let mut cluster = LocalCluster::prepare(&env, &args.dir, 2, args.port)
        .await?
        .named_address("internal")
        .serve_args(vec!["--trusted-proxy=127.0.0.1".to_owned()])
        .start()?;
    let results = async {
        cluster.wait_ready().await?;
        measure(&args, &env, &cluster.nodes[0], &cluster.children[0]).await
    }
    .await;
    cluster.stop().await;
    report(&results?, args.json);
    Ok(Exit::Done)
}

async fn measure(
    args: &RoutingArgs,
    env: &Env,
    node: &LocalNode,
    child: &Child,
) -> anyhow::Result<Vec<Workload>> {
    let admin = node.admin_client(env)?;
    let rules = headwater_policy::shipped::get("rules").context("the rules policy is missing")?;
    admin.call(Method::PUT, &paths::admin_policy("rules"), Bytes::from_static(rules)).await?;
    let (own, others) = streams(env, node).await?;
    let workload = |name, method, status, urls| {
        let (urls, totals) = (Arc::new(urls), Default::default());
        Workload { name, method, status, urls, unique_clients: false, totals }
    };
    let mut workloads = [
        workload("redirect", Method::HEAD, StatusCode::TEMPORARY_REDIRECT, others.clone()),
        workload("append of 1 KiB", Method::POST, StatusCode::NO_CONTENT, own),
        Workload {
            unique_clients: true,
            ..workload("redirect, new clients", Method::HEAD, StatusCode::TEMPORARY_REDIRECT, others)
        },
    ];
    for workload in &mut workloads {
        let turns = 0..usize::from(args.turns);
        for variant in turns.flat_map(|turn| ORDER.map(|first| (first + turn) % VARIANTS.len())) {
            let request = match VARIANTS[variant] {
                (_, "rules") => json!({ "digest": "rules", "config": rules_config() }),
                (_, policy) => json!({ "digest": policy }),
            };
            admin.submit("/admin/policies/activate", &request).await?;
            env.clock.sleep(SETTLE_TIME).await;
            let before = cpu_time(env, child)?;
            let row = load(args, env, workload).await?;
            let totals = &mut workload.totals[variant];
            totals.cpu_time += cpu_time(env, child)?.saturating_sub(before);
            totals.elapsed += row.elapsed;
            totals.requests += row.latencies.count();
        }
    }
    Ok(workloads.into())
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

/// Creates and opens streams. Returns their URLs on `node`: those it owns, then the others.
async fn streams(env: &Env, node: &LocalNode) -> anyhow::Result<(Vec<String>, Vec<String>)> {
    let (mut client, prefix) =
        (Connection::new(env), format!("http://{}/bench/{}", node.client, env.now_ms()));
    let (mut own, mut others) = (Vec::new(), Vec::new());
    for number in 0..STREAMS {
        let url = format!("{prefix}/{number}");
        client.call(Method::PUT, &url, Bytes::new()).await?.expect(&[201])?;
        let first = client.call(Method::POST, &url, Bytes::from_static(b"first")).await?.expect(&[204])?;
        if first.url == url { own.push(url) } else { others.push(url) }
    }
    ensure!(!own.is_empty() && !others.is_empty(), "all streams were placed on one node");
    Ok((own, others))
}

/// Runs a workload for one round.
async fn load(args: &RoutingArgs, env: &Env, workload: &Workload) -> anyhow::Result<Measurement> {
    let (connections, unique_clients) = (usize::from(args.connections), workload.unique_clients);
    let (method, expected, urls) = (workload.method.clone(), workload.status, workload.urls.clone());
    let row = run_workers(connections, env, move |worker, env| {
        let (method, urls) = (method.clone(), urls.clone());
        let body = if method == Method::POST { Bytes::from_static(&[b'x'; 1024]) } else { Bytes::new() };
        async move {
            let (mut client, mut row) = (Connection::new(&env), Measurement::default());
            let end = env.clock.monotonic() + ROUND;
            for number in (worker..).step_by(connections) {
                let start = env.clock.monotonic();
                if start >= end {
                    break;
                }
                let url = &urls[number % urls.len()];
                client.forwarded_for =
                    unique_clients.then(|| Ipv4Addr::from_bits(0x7f01_0000 + number as u32));
                let result = client.once(method.clone(), url, body.clone()).await.and_then(|status| {
                    ensure!(status == expected, "{url} returned {status}");
                    Ok(())
                });
                row.record(result, env.clock.monotonic() - start, body.len());
            }
            row
        }
    })
    .await?;
    ensure!(row.errors == 0, "{}: {}", workload.name, row.error.unwrap_or_default());
    Ok(row)
}

fn report(workloads: &[Workload], as_json: bool) {
    if as_json {
        let row = |workload: &Workload| {
            let [native, again, component, rules] = &workload.totals;
            json!({
                "what": workload.name,
                "component_per_second": component.rate(),
                "native_per_second": native.rate(),
                "ratio": component.rate() / native.rate(),
                "component_node_us": component.cpu_micros_per_request(),
                "native_node_us": native.cpu_micros_per_request(),
                "native_again_per_second": again.rate(),
                "native_again_ratio": again.rate() / native.rate(),
                "native_again_node_us": again.cpu_micros_per_request(),
                "rules_per_second": rules.rate(),
                "rules_ratio": rules.rate() / native.rate(),
                "rules_node_us": rules.cpu_micros_per_request(),
            })
        };
        return print_json(&json!({ "rows": workloads.iter().map(row).collect::<Vec<_>>() }));
    }
    let mut rows = Vec::new();
    for workload in workloads {
        let native = &workload.totals[0];
        for ((label, _), totals) in VARIANTS.iter().zip(&workload.totals) {
            rows.push(vec![
                workload.name.to_owned(),
                (*label).to_owned(),
                format!("{:.0}", totals.rate()),
                format!("{:.3}", totals.rate() / native.rate()),
                format!("{:.2}", totals.cpu_micros_per_request()),
                format!("{:.3}", totals.cpu_micros_per_request() / native.cpu_micros_per_request()),
            ]);
        }
    }
    print_table(&["what", "policy", "per s", "ratio", "node CPU µs", "CPU ratio"], &rows);
}
