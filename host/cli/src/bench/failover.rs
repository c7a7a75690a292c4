//! `headwater bench failover`: repeatedly kills a stream's owner and measures the time until the next
//! acknowledged append, without operator intervention.

use super::client::Connection;
use crate::client::decode;
use crate::local_cluster::{LocalCluster, LocalNode};
use crate::output::{print_json, print_table};
use crate::paths;
use anyhow::{bail, ensure};
use bytes::Bytes;
use clap::Args;
use headwater_node_admin_api::Exit;
use headwater_node_admin_api::cluster::Cluster;
use headwater_node_admin_api::streams::Stream;
use headwater_node_admin_api::transfers::TransferRequest;
use headwater_node_env::Env;
use http::Method;
use serde_json::json;
use std::path::PathBuf;
use std::time::Duration;

/// Arguments of `headwater bench failover`.
#[derive(Args, Clone, Debug)]
pub(crate) struct FailoverArgs {
    /// Number of nodes.
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u16).range(3..=50))]
    nodes: u16,
    /// Number of times to kill an owner.
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = clap::value_parser!(u16).range(1..))]
    kills: u16,
    /// Evict a node after it misses heartbeats for this long.
    #[arg(long, value_name = "TIME", default_value = "1s")]
    evict_after: String,
    /// The nodes' failover mode. `fast` is the default of `serve`.
    #[arg(long, value_name = "MODE", default_value = "timeout", value_parser = ["fast", "timeout"])]
    failover: String,
    /// Directory for all cluster data.
    #[arg(long, value_name = "DIR", default_value = "headwater-failover")]
    dir: PathBuf,
    /// Client port of the first node. Other ports are assigned as in `headwater dev`.
    #[arg(long, value_name = "PORT", default_value_t = 5437)]
    port: u16,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// Timeout of one append attempt.
const APPEND_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for an election, a transfer or a failover.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_millis(5);

/// The outcome of killing one owner.
struct Kill {
    downtime: Duration,
    was_leader: bool,
}

struct Benchmark {
    env: Env,
    cluster: LocalCluster,
}

/// Runs the benchmark.
pub(crate) async fn run(args: FailoverArgs, env: Env) -> anyhow::Result<Exit> {
    let cluster = LocalCluster::prepare(&env, &args.dir, args.nodes, args.port).await?;
    let flags = vec![format!("--evict-after={}", args.evict_after), format!("--failover={}", args.failover)];
    let cluster = cluster.serve_args(flags).start()?;
    let mut benchmark = Benchmark { env, cluster };
    let kills = benchmark.kills(args.kills).await;
    benchmark.cluster.stop().await;
    report(&kills?, args.json);
    Ok(Exit::Done)
}

impl Benchmark {
    async fn kills(&mut self, count: u16) -> anyhow::Result<Vec<Kill>> {
        let prefix = format!("/bench/{}", self.env.now_ms());
        let mut kills = Vec::new();
        for number in 0..count {
            let owner = usize::from(number) % self.cluster.nodes.len();
            let kill = self.kill(&format!("{prefix}/{number}"), owner).await?;
            let role = if kill.was_leader { "the leader" } else { "not the leader" };
            note!("kill {}: {:.2} s ({role})", number + 1, kill.downtime.as_secs_f64());
            kills.push(kill);
        }
        Ok(kills)
    }

    /// Places a new stream on `owner`, kills that node, waits for a successful append and restarts the node.
    async fn kill(&mut self, stream: &str, owner: usize) -> anyhow::Result<Kill> {
        self.cluster.wait_ready().await?;
        let leader = self.wait_for_leader().await?;
        self.place(stream, owner).await?;
        let others = self.cluster.nodes.iter().filter(|node| node.id != self.cluster.nodes[owner].id);
        let others: Vec<String> = others.map(|node| url(node, stream)).collect();

        let start = self.env.clock.monotonic();
        self.cluster.children[owner].start_kill()?;
        let downtime = self.wait_for_append(&others, start).await?;
        self.cluster.restart(owner).await?;
        Ok(Kill { downtime, was_leader: leader == u64::from(self.cluster.nodes[owner].id) })
    }

    /// Creates the stream and opens it on `owner`.
    async fn place(&self, stream: &str, owner: usize) -> anyhow::Result<()> {
        let mut client = Connection::new(&self.env);
        let node = &self.cluster.nodes[owner];
        let url = url(node, stream);
        client.call(Method::PUT, &url, Bytes::new()).await?.expect(&[201])?;
        client.call(Method::POST, &url, Bytes::from_static(b"first")).await?.expect(&[200, 204])?;
        let admin = node.admin_client(&self.env)?;
        let current: Stream = decode(&admin.get(&paths::admin_stream(stream)).await?)?;
        let to = u64::from(node.id);
        if current.owner != Some(to) {
            admin
                .submit("/admin/transfer", &TransferRequest { stream: stream.to_owned(), to, force: false })
                .await?;
        }
        let start = self.env.clock.monotonic();
        loop {
            let response = client.call(Method::POST, &url, Bytes::from_static(b"second")).await?;
            if response.status.is_success() && response.url == url {
                return Ok(());
            }
            let waited = self.env.clock.monotonic().saturating_sub(start);
            ensure!(
                waited < STEP_TIMEOUT,
                "transfer of {stream} to node {} timed out after {waited:?}",
                node.id
            );
            self.env.clock.sleep(RETRY_INTERVAL).await;
        }
    }

    /// Tries the surviving nodes in turn until one acknowledges an append. Returns the time since `start`.
    async fn wait_for_append(&self, urls: &[String], start: Duration) -> anyhow::Result<Duration> {
        let clock = &self.env.clock;
        for url in urls.iter().cycle() {
            let mut client = Connection::new(&self.env);
            let append = client.call(Method::POST, url, Bytes::from_static(b"again"));
            let response = self.env.timeout(APPEND_TIMEOUT, append).await;
            let downtime = clock.monotonic().saturating_sub(start);
            if response.is_some_and(|response| response.is_ok_and(|it| it.status.is_success())) {
                return Ok(downtime);
            }
            ensure!(downtime < STEP_TIMEOUT, "no append to {url} succeeded within {downtime:?}");
            clock.sleep(RETRY_INTERVAL).await;
        }
        bail!("no surviving nodes")
    }

    /// Waits until all nodes see three voters and the same leader, and returns the leader.
    async fn wait_for_leader(&self) -> anyhow::Result<u64> {
        let start = self.env.clock.monotonic();
        loop {
            let mut leaders = Vec::new();
            for node in &self.cluster.nodes {
                let status: Cluster = decode(&node.admin_client(&self.env)?.get("/admin/cluster").await?)?;
                leaders.push(status.leader.filter(|_| status.voters.len() >= 3));
            }
            match leaders.first() {
                Some(Some(leader)) if leaders.iter().all(|it| *it == Some(*leader)) => return Ok(*leader),
                _ => {}
            }
            let waited = self.env.clock.monotonic().saturating_sub(start);
            ensure!(waited < STEP_TIMEOUT, "no agreed leader after {waited:?}: nodes report {leaders:?}");
            self.env.clock.sleep(Duration::from_millis(50)).await;
        }
    }
}

fn url(node: &LocalNode, stream: &str) -> String {
    format!("http://{}{stream}", node.client)
}

fn report(kills: &[Kill], as_json: bool) {
    let groups: [(&str, Vec<Duration>); 3] = [
        ("owner killed", kills.iter().map(|kill| kill.downtime).collect()),
        ("that led", kills.iter().filter(|kill| kill.was_leader).map(|kill| kill.downtime).collect()),
        (
            "that did not lead",
            kills.iter().filter(|kill| !kill.was_leader).map(|kill| kill.downtime).collect(),
        ),
    ];
    let stats: Vec<(&str, usize, [f64; 3])> = groups
        .into_iter()
        .filter(|(_, latencies)| !latencies.is_empty())
        .map(|(label, mut latencies)| {
            latencies.sort();
            let seconds = |index: usize| latencies[index].as_secs_f64();
            (label, latencies.len(), [seconds(0), seconds(latencies.len() / 2), seconds(latencies.len() - 1)])
        })
        .collect();

    if as_json {
        let row = |(label, count, seconds): &(&str, usize, [f64; 3])| {
            let [min, median, max] = seconds;
            json!({ "what": label, "count": count, "min_s": min, "median_s": median, "max_s": max })
        };
        return print_json(&json!({ "rows": stats.iter().map(row).collect::<Vec<_>>() }));
    }

    let row = |(label, count, latencies): &(&str, usize, [f64; 3])| {
        let mut cells = vec![(*label).to_owned(), count.to_string()];
        cells.extend(latencies.iter().map(|time| format!("{time:.2}")));
        cells
    };
    print_table(
        &["until the next append", "count", "min s", "median s", "max s"],
        &stats.iter().map(row).collect::<Vec<_>>(),
    );
}
