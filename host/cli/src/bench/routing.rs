//! `headwater bench routing`: measures the overhead of routing through a component.
//!
//! Alternates between the built-in component and the equivalent native rule. Rounds are short, so that
//! background noise affects both equally.

use super::client::Connection;
use super::measurement::{Measurement, cpu_time, run_workers};
use crate::local_cluster::{LocalCluster, LocalNode};
use crate::output::{print_json, print_table};
use anyhow::ensure;
use bytes::Bytes;
use clap::Args;
use headwater_env::Env;
use headwater_node_api::Exit;
use headwater_node_api::policies::ActivateRequest;
use http::{Method, StatusCode};
use serde_json::json;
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
    /// Rounds per policy. Each round runs each request type for half a second.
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
/// The same rule as a component and as native code.
const RULES: [&str; 2] = ["least-ratio", "native"];

/// Totals for one workload under one rule.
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

/// A request type and its totals under each of [`RULES`].
struct Workload {
    name: &'static str,
    method: Method,
    status: StatusCode,
    urls: Arc<Vec<String>>,
    totals: [Totals; 2],
}

/// Runs the benchmark.
pub async fn run(args: RoutingArgs, env: Env) -> anyhow::Result<Exit> {
    let mut cluster = LocalCluster::prepare(&env, &args.dir, 2, args.port).await?.start()?;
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
    let (own, others) = streams(env, node).await?;
    let workload = |name, method, status, urls| {
        let (urls, totals) = (Arc::new(urls), Default::default());
        Workload { name, method, status, urls, totals }
    };
    let mut workloads = [
        workload("redirect", Method::HEAD, StatusCode::TEMPORARY_REDIRECT, others),
        workload("append of 1 KiB", Method::POST, StatusCode::NO_CONTENT, own),
    ];
    for round in 0..usize::from(args.turns) * 2 {
        // ABBA order cancels out drift.
        let rule = (round + round / 2) % 2;
        let request = ActivateRequest { digest: RULES[rule].to_owned(), rollback_after: None };
        admin.submit("/admin/policies/activate", &request).await?;
        for workload in &mut workloads {
            let before = cpu_time(env, child)?;
            let row = load(args, env, workload).await?;
            let totals = &mut workload.totals[rule];
            totals.cpu_time += cpu_time(env, child)?.saturating_sub(before);
            totals.elapsed += row.elapsed;
            totals.requests += row.latencies.count();
        }
    }
    Ok(workloads.into())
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
    let connections = usize::from(args.connections);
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
            let [component, native] = &workload.totals;
            json!({
                "what": workload.name,
                "component_per_second": component.rate(),
                "native_per_second": native.rate(),
                "ratio": component.rate() / native.rate(),
                "component_node_us": component.cpu_micros_per_request(),
                "native_node_us": native.cpu_micros_per_request(),
            })
        };
        return print_json(&json!({ "rows": workloads.iter().map(row).collect::<Vec<_>>() }));
    }
    let row = |workload: &Workload| {
        let [component, native] = &workload.totals;
        vec![
            workload.name.to_owned(),
            format!("{:.0}", component.rate()),
            format!("{:.0}", native.rate()),
            format!("{:.3}", component.rate() / native.rate()),
            format!("{:.1}", component.cpu_micros_per_request()),
            format!("{:.1}", native.cpu_micros_per_request()),
        ]
    };
    let heading = ["", "component /s", "native /s", "ratio", "component node µs", "native node µs"];
    print_table(&heading, &workloads.iter().map(row).collect::<Vec<_>>());
}
