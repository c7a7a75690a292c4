//! `headwater bench archive`: measures what the metadata archive costs appends and creates.
//!
//! Three clusters run this executable and take short turns, so that background noise affects all equally. Two
//! are unfinalized and therefore have no archive. The difference between those two is the measurement error.

use super::driver::Driver;
use super::measurement::{Measurement, cpu_time};
use super::require_empty;
use super::schedule::Schedule;
use super::streams::Streams;
use super::workload::Append;
use crate::local_cluster::LocalCluster;
use crate::output::{print_json, print_table};
use anyhow::{Context, ensure};
use clap::Args;
use headwater_env::Env;
use headwater_node_api::Exit;
use serde::Serialize;
use serde_json::json;
use std::path::PathBuf;
use std::time::Duration;

/// Arguments of `headwater bench archive`.
#[derive(Args, Clone, Debug)]
pub struct ArchiveArgs {
    /// A `headwater` executable of cluster version 14. It bootstraps the clusters that have no archive.
    #[arg(long, value_name = "FILE")]
    bootstrap_with: PathBuf,
    /// Number of nodes in each cluster.
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=10))]
    nodes: u16,
    /// Number of connections, each with one request in flight.
    #[arg(long, value_name = "N", default_value_t = 128, value_parser = clap::value_parser!(u16).range(1..))]
    connections: u16,
    /// Rounds per cluster. A round is half a second of appends, or 4,096 creates.
    #[arg(long, value_name = "N", default_value_t = 30, value_parser = clap::value_parser!(u16).range(2..))]
    turns: u16,
    /// An empty directory for all cluster data. A run writes several gigabytes.
    #[arg(long, value_name = "DIR", default_value = "headwater-archive")]
    dir: PathBuf,
    /// Client port of the first node. Each further cluster starts 10 ports higher.
    #[arg(long, value_name = "PORT", default_value_t = 5737)]
    port: u16,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// The name of each cluster and whether it has an archive. Ratios are relative to the first.
const CLUSTERS: [(&str, bool); 3] = [("baseline", false), ("control", false), ("archive", true)];
/// Every order of the clusters, so that none gains from its position.
const ORDERS: [[usize; 3]; 6] = [[0, 1, 2], [1, 2, 0], [2, 0, 1], [0, 2, 1], [2, 1, 0], [1, 0, 2]];
const APPEND_ROUND: Duration = Duration::from_millis(500);
const CREATES_PER_ROUND: usize = 4096;
const RECORD_BYTES: usize = 1024;
const STREAMS: usize = 64;

/// The result of one workload on one cluster.
#[derive(Serialize)]
struct Row {
    what: &'static str,
    cluster: &'static str,
    per_second: f64,
    ratio: f64,
    /// The standard error of `ratio`.
    ratio_error: f64,
    /// CPU time of all nodes per request, including their background work between rounds.
    node_us: f64,
}

/// Runs the benchmark.
pub async fn run(args: ArchiveArgs, env: Env) -> anyhow::Result<Exit> {
    require_empty(&env, &args.dir)?;
    let mut clusters = Vec::new();
    for ((name, archived), offset) in CLUSTERS.into_iter().zip([0, 10, 20]) {
        clusters.push(start(&args, &env, name, archived, args.port.saturating_add(offset)).await?);
    }
    let rows = measure(&args, &env, &clusters).await;
    futures_util::future::join_all(clusters.iter_mut().map(LocalCluster::stop)).await;
    report(&rows?, args.json);
    Ok(Exit::Done)
}

/// Bootstraps one node, restarts it with this executable and adds the others. Node 1 thus leads every cluster.
async fn start(
    args: &ArchiveArgs,
    env: &Env,
    name: &str,
    archived: bool,
    port: u16,
) -> anyhow::Result<LocalCluster> {
    let dir = args.dir.join(name);
    let first = LocalCluster::prepare(env, &dir, 1, port).await?;
    let mut first = if archived {
        first.start()?
    } else {
        let started = first.program(args.bootstrap_with.clone()).start();
        started.with_context(|| format!("cannot run {}", args.bootstrap_with.display()))?
    };
    first.wait_ready().await?;
    first.stop().await;
    let cluster = LocalCluster::prepare(env, &dir, args.nodes, port).await?;
    let mut cluster = cluster.serve_args(vec!["--drain-timeout=0s".to_owned()]).start()?;
    cluster.wait_ready().await?;
    // Streams are placed only on nodes that have reported their load.
    env.clock.sleep(Duration::from_secs(1)).await;
    Ok(cluster)
}

async fn measure(args: &ArchiveArgs, env: &Env, clusters: &[LocalCluster]) -> anyhow::Result<Vec<Row>> {
    let driver = &Driver::new(env, args.connections.into());
    let base = |index: usize| format!("http://{}/bench/", clusters[index].nodes[0].client);
    let mut urls = Vec::new();
    for (index, (name, archived)) in CLUSTERS.into_iter().enumerate() {
        urls.push(Streams::default().open(driver, &base(index), STREAMS).await?);
        ensure!(
            env.disk.list(&clusters[index].dir.join("store/meta")).is_ok() == archived,
            "the {name} cluster has the wrong version; --bootstrap-with must create clusters of version 14"
        );
    }
    let append = |index: usize, _| {
        driver.run(Schedule::ClosedLoop(APPEND_ROUND), Append::new(urls[index].clone(), RECORD_BYTES))
    };
    let create = |index, turn| {
        let prefix = format!("{}created/{turn}/", base(index));
        async move { Streams::default().create(driver, &prefix, CREATES_PER_ROUND).await }
    };
    let mut rows = compare("append of 1 KiB", args.turns, env, clusters, append).await?;
    rows.extend(compare("create", args.turns, env, clusters, create).await?);
    Ok(rows)
}

/// Calls `round` with each cluster's index in each turn.
async fn compare<F: Future<Output = Measurement>>(
    what: &'static str,
    turns: u16,
    env: &Env,
    clusters: &[LocalCluster],
    round: impl Fn(usize, u16) -> F,
) -> anyhow::Result<Vec<Row>> {
    note!("measuring: {what}");
    let cpu_times = || -> anyhow::Result<Vec<Duration>> {
        clusters.iter().map(|it| it.children.iter().map(|child| cpu_time(env, child)).sum()).collect()
    };

    let before = cpu_times()?;
    let mut rounds: [Vec<Measurement>; 3] = Default::default();
    for turn in 0..turns {
        for index in ORDERS[usize::from(turn) % ORDERS.len()] {
            rounds[index].push(round(index, turn).await.without_errors()?);
        }
    }
    let after = cpu_times()?;

    let requests = |index: usize| rounds[index].iter().map(|it| it.latencies.count()).sum::<u64>() as f64;
    let rate =
        |index: usize| requests(index) / rounds[index].iter().map(|it| it.elapsed.as_secs_f64()).sum::<f64>();
    let row = |index: usize| {
        let differences: Vec<_> =
            rounds[index].iter().zip(&rounds[0]).map(|(a, b)| a.rate() - b.rate()).collect();
        Row {
            what,
            cluster: CLUSTERS[index].0,
            per_second: rate(index),
            ratio: rate(index) / rate(0),
            ratio_error: standard_error(&differences) / rate(0),
            node_us: (after[index] - before[index]).as_secs_f64() * 1e6 / requests(index),
        }
    };
    Ok((0..CLUSTERS.len()).map(row).collect())
}

fn standard_error(samples: &[f64]) -> f64 {
    let count = samples.len() as f64;
    let mean = samples.iter().sum::<f64>() / count;
    (samples.iter().map(|sample| (sample - mean).powi(2)).sum::<f64>() / (count - 1.0) / count).sqrt()
}

fn report(rows: &[Row], as_json: bool) {
    if as_json {
        return print_json(&json!({ "rows": rows }));
    }
    let cells = |row: &Row| {
        vec![
            row.what.to_owned(),
            row.cluster.to_owned(),
            format!("{:.0}", row.per_second),
            format!("{:.3}", row.ratio),
            format!("{:.3}", row.ratio_error),
            format!("{:.1}", row.node_us),
        ]
    };
    let heading = ["", "cluster", "per s", "ratio", "standard error", "node µs"];
    print_table(&heading, &rows.iter().map(cells).collect::<Vec<_>>());
}
