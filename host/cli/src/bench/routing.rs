//! `headwater bench routing`: measures the overhead of routing through a component.
//!
//! Each policy has its own cluster, and the load alternates between them faster than the machine's speed drifts.
//! The native rule is measured twice, and the difference shows the remaining noise.

use super::client::Connection;
use super::measurement::cpu_time;
use crate::local_cluster::{LocalCluster, LocalNode};
use crate::output::{print_json, print_table};
use crate::paths;
use anyhow::{Context, ensure};
use bytes::Bytes;
use clap::Args;
use futures_util::future::try_join_all;
use headwater_env::Env;
use headwater_node_api::Exit;
use http::{Method, StatusCode};
use serde_json::json;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;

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
    /// Client port of the first node. Eight nodes get their ports as in `headwater dev`.
    #[arg(long, value_name = "PORT", default_value_t = 5637)]
    port: u16,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

const SLICE: Duration = Duration::from_millis(25);
const SLICES_PER_TURN: usize = 20;
const STREAMS: usize = 64;
/// The label and policy of each variant. The first is the baseline.
const VARIANTS: [(&str, &str); 4] =
    [("native", "native"), ("native again", "native"), ("default", "least-ratio"), ("rules", "rules")];
/// The first row of a balanced Latin square: within four passes, each variant follows every other one.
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
    /// Each request has another client address, so that `rules` always misses the result cache.
    unique_clients: bool,
    totals: [Totals; 4],
}

/// The first node of one variant's cluster.
struct Target {
    own: Arc<[String]>,
    others: Arc<[String]>,
    /// Each with the number of its next request.
    connections: Vec<(usize, Connection)>,
}

/// Runs the benchmark.
pub async fn run(args: RoutingArgs, env: Env) -> anyhow::Result<Exit> {
    let mut clusters = Vec::new();
    let results = async {
        for number in 0..VARIANTS.len() as u16 {
            let dir = args.dir.join(format!("cluster-{number}"));
            let port = args.port.saturating_add(2 * number);
            let cluster = LocalCluster::prepare(&env, &dir, 2, port).await?.named_address("internal");
            clusters.push(cluster.serve_args(vec!["--trusted-proxy=127.0.0.1".to_owned()]).start()?);
        }
        try_join_all(clusters.iter_mut().map(LocalCluster::wait_ready)).await?;
        measure(&args, &env, &clusters).await
    }
    .await;
    for cluster in &mut clusters {
        cluster.stop().await;
    }
    report(&results?, args.json);
    Ok(Exit::Done)
}

async fn prepare(args: &RoutingArgs, env: &Env, node: &LocalNode, policy: &str) -> anyhow::Result<Target> {
    let admin = node.admin_client(env)?;
    let rules = headwater_policy::shipped::get("rules").context("the rules policy is missing")?;
    admin.call(Method::PUT, &paths::admin_policy("rules"), Bytes::from_static(rules)).await?;
    let request = match policy {
        "rules" => json!({ "digest": policy, "config": rules_config() }),
        _ => json!({ "digest": policy }),
    };
    admin.submit("/admin/policies/activate", &request).await?;
    let (own, others) = streams(env, node).await?;
    let connections = (0..usize::from(args.connections)).map(|first| (first, Connection::new(env))).collect();
    Ok(Target { own: own.into(), others: others.into(), connections })
}

async fn measure(args: &RoutingArgs, env: &Env, clusters: &[LocalCluster]) -> anyhow::Result<Vec<Workload>> {
    let mut targets = Vec::new();
    for (cluster, (_, policy)) in clusters.iter().zip(VARIANTS) {
        targets.push(prepare(args, env, &cluster.nodes[0], policy).await?);
    }

    let workload = |name, method, status, unique_clients| Workload {
        name,
        method,
        status,
        unique_clients,
        totals: Default::default(),
    };
    let mut workloads = [
        workload("redirect", Method::HEAD, StatusCode::TEMPORARY_REDIRECT, false),
        workload("append of 1 KiB", Method::POST, StatusCode::NO_CONTENT, false),
        workload("redirect, new clients", Method::HEAD, StatusCode::TEMPORARY_REDIRECT, true),
    ];

    let cpu_times =
        || clusters.iter().map(|it| cpu_time(env, &it.children[0])).collect::<Result<Vec<_>, _>>();
    // Appends run last, because they leave background work.
    for index in [0, 2, 1] {
        let workload = &mut workloads[index];
        let before = cpu_times()?;
        note!("measuring: {}", workload.name);
        let passes = 0..usize::from(args.turns) * SLICES_PER_TURN;
        for variant in passes.flat_map(|pass| ORDER.map(|first| (first + pass) % VARIANTS.len())) {
            let start = env.clock.monotonic();
            let requests = load(env, workload, &mut targets[variant]).await.context(workload.name)?;
            workload.totals[variant].requests += requests;
            workload.totals[variant].elapsed += env.clock.monotonic() - start;
        }
        for ((totals, after), before) in workload.totals.iter_mut().zip(cpu_times()?).zip(before) {
            totals.cpu_time = after.saturating_sub(before);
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
    let mut client = Connection::new(env);
    let prefix = format!("http://{}/bench/{}", node.client, env.now_ms());
    let mut own = Vec::new();
    let mut others = Vec::new();
    for number in 0..STREAMS {
        let url = format!("{prefix}/{number}");
        client.call(Method::PUT, &url, Bytes::new()).await?.expect(&[201])?;
        let first = client.call(Method::POST, &url, Bytes::from_static(b"first")).await?.expect(&[204])?;
        if first.url == url { own.push(url) } else { others.push(url) }
    }
    ensure!(!own.is_empty() && !others.is_empty(), "all streams were placed on one node");
    Ok((own, others))
}

/// Runs a workload for one slice and returns the number of requests.
async fn load(env: &Env, workload: &Workload, target: &mut Target) -> anyhow::Result<u64> {
    let (urls, body): (_, &'static [u8]) =
        if workload.method == Method::POST { (&target.own, &[b'x'; 1024]) } else { (&target.others, &[]) };
    let end = env.clock.monotonic() + SLICE;
    let step = target.connections.len();

    let mut workers = JoinSet::new();
    for (mut number, mut client) in target.connections.drain(..) {
        let env = env.clone();
        let urls = urls.clone();
        let method = workload.method.clone();
        let expected = workload.status;
        let unique_clients = workload.unique_clients;
        workers.spawn(async move {
            let mut requests = 0u64;
            while env.clock.monotonic() < end {
                let url = &urls[number % urls.len()];
                let address = Ipv4Addr::from_bits(0x7f80_0000 | (number as u32 & 0x7f_ffff));
                client.forwarded_for = unique_clients.then_some(address);
                let status = client.once(method.clone(), url, Bytes::from_static(body)).await?;
                ensure!(status == expected, "{url} returned {status}");
                (number, requests) = (number + step, requests + 1);
            }
            anyhow::Ok((requests, (number, client)))
        });
    }

    let mut total = 0;
    for worker in workers.join_all().await {
        let (requests, connection) = worker?;
        target.connections.push(connection);
        total += requests;
    }
    Ok(total)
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
