//! `headwater bench failover`: a cluster of real processes, the owner of a stream killed again and again,
//! and the time from each kill to the next append that is acknowledged. Nobody helps in between.

use super::client::Connection;
use crate::client::{AdminArgs, AdminClient};
use crate::dev::{self, DevArgs, DevNode};
use crate::table::{json, table};
use anyhow::{bail, ensure};
use bytes::Bytes;
use clap::Args;
use headwater_env::Env;
use headwater_node_api::Exit;
use http::Method;
use serde_json::json;
use std::path::PathBuf;
use std::time::Duration;
use tokio::process::{Child, ChildStdin};

/// The flags of `headwater bench failover`.
#[derive(Args, Clone, Debug)]
pub struct FailoverArgs {
    /// How many nodes.
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u16).range(3..=50))]
    nodes: u16,
    /// How often the owner is killed.
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = clap::value_parser!(u16).range(1..))]
    kills: u16,
    /// After how long a silent node is evicted.
    #[arg(long, value_name = "TIME", default_value = "1s")]
    evict_after: String,
    /// Where the nodes keep everything.
    #[arg(long, value_name = "DIR", default_value = "headwater-failover")]
    dir: PathBuf,
    /// Client port of the first node; the others follow as those of `headwater dev`.
    #[arg(long, value_name = "PORT", default_value_t = 5437)]
    port: u16,
    /// Write JSON, for scripts.
    #[arg(long)]
    json: bool,
}

/// An append that is not answered for so long is given up and sent anew.
const PATIENCE: Duration = Duration::from_secs(10);
/// A stream that takes no appends for so long is an error.
const LIMIT: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(5);

/// One kill.
struct Kill {
    took: Duration,
    led: bool,
}

struct Cluster {
    env: Env,
    args: DevArgs,
    dir: PathBuf,
    nodes: Vec<DevNode>,
    children: Vec<Child>,
    pipes: Vec<Option<ChildStdin>>,
}

/// Runs it.
pub async fn run(args: FailoverArgs, env: Env) -> anyhow::Result<Exit> {
    let mut cluster = Cluster::start(&args, &env).await?;
    let kills = cluster.kills(args.kills).await;
    let pipes = cluster.pipes.into_iter().flatten().collect();
    dev::end(&env, cluster.children, pipes).await;
    report(&kills?, args.json);
    Ok(Exit::Done)
}

impl Cluster {
    async fn start(args: &FailoverArgs, env: &Env) -> anyhow::Result<Cluster> {
        let serve = vec!["--evict-after".to_owned(), args.evict_after.clone()];
        let args =
            DevArgs { nodes: args.nodes, dir: args.dir.clone(), port: args.port, slots: vec![1], serve };
        let nodes = dev::plan(args.nodes, args.port)?;
        dev::free(env, &nodes).await?;
        let dir = dev::prepare(env, &args.dir)?;
        let (children, pipes) = (Vec::new(), Vec::new());
        let mut cluster = Cluster { env: env.clone(), args, dir, nodes, children, pipes };
        for at in 0..cluster.nodes.len() {
            let (child, pipe) = cluster.spawn(at)?;
            cluster.children.push(child);
            cluster.pipes.push(pipe);
        }
        Ok(cluster)
    }

    fn spawn(&self, at: usize) -> anyhow::Result<(Child, Option<ChildStdin>)> {
        let mut child = dev::start(&self.args, &self.dir, &self.nodes, &self.nodes[at])?;
        let pipe = child.stdin.take();
        Ok((child, pipe))
    }

    async fn kills(&mut self, count: u16) -> anyhow::Result<Vec<Kill>> {
        let prefix = format!("/bench/{}", self.env.now_ms());
        let mut kills = Vec::new();
        for number in 0..count {
            let owner = usize::from(number) % self.nodes.len();
            let kill = self.kill(&format!("{prefix}/{number}"), owner).await?;
            let who = if kill.led { "the leader" } else { "not the leader" };
            eprintln!("kill {}: {:.2} s ({who})", number + 1, kill.took.as_secs_f64());
            kills.push(kill);
        }
        Ok(kills)
    }

    /// Gives a new stream to this node, kills it, waits until the stream takes an append, and starts the
    /// node again.
    async fn kill(&mut self, stream: &str, owner: usize) -> anyhow::Result<Kill> {
        dev::all_ready(&self.env, &self.nodes, &mut self.children).await?;
        let leader = self.whole().await?;
        self.give(stream, owner).await?;
        let others = self.nodes.iter().filter(|node| node.id != self.nodes[owner].id);
        let others: Vec<String> = others.map(|node| url(node, stream)).collect();

        let begun = self.env.clock.monotonic();
        self.children[owner].start_kill()?;
        let took = self.appended(&others, begun).await?;
        self.children[owner].wait().await?;
        (self.children[owner], self.pipes[owner]) = self.spawn(owner)?;
        Ok(Kill { took, led: leader == u64::from(self.nodes[owner].id) })
    }

    /// Creates the stream and has it opened by this node.
    async fn give(&self, stream: &str, owner: usize) -> anyhow::Result<()> {
        let (mut client, node) = (Connection::new(&self.env), &self.nodes[owner]);
        let url = url(node, stream);
        client.call(Method::PUT, &url, Bytes::new()).await?.expect(&[201])?;
        client.call(Method::POST, &url, Bytes::from_static(b"first")).await?.expect(&[200, 204])?;
        let admin = self.admin(node)?;
        let shown = admin.get(&format!("/admin/streams{stream}")).await?;
        if shown["owner"] != node.id {
            admin.post("/admin/transfer", &json!({ "stream": stream, "to": node.id })).await?;
        }
        let begun = self.env.clock.monotonic();
        loop {
            let answer = client.call(Method::POST, &url, Bytes::from_static(b"second")).await?;
            if answer.status.is_success() && answer.url == url {
                return Ok(());
            }
            let waited = self.env.clock.monotonic().saturating_sub(begun);
            ensure!(waited < LIMIT, "node {} does not get {stream} within {waited:?}", node.id);
            self.env.clock.sleep(PAUSE).await;
        }
    }

    fn admin(&self, node: &DevNode) -> anyhow::Result<AdminClient> {
        let args = AdminArgs { url: format!("http://{}", node.admin), token_file: None, json: false };
        AdminClient::new(self.env.clone(), &args)
    }

    /// Sends appends through the nodes that are left, one after the other, until one is acknowledged.
    async fn appended(&self, urls: &[String], begun: Duration) -> anyhow::Result<Duration> {
        let clock = &self.env.clock;
        for url in urls.iter().cycle() {
            let mut client = Connection::new(&self.env);
            let append = client.call(Method::POST, url, Bytes::from_static(b"again"));
            let answer = self.env.timeout(PATIENCE, append).await;
            let took = clock.monotonic().saturating_sub(begun);
            if answer.is_some_and(|answer| answer.is_ok_and(|it| it.status.is_success())) {
                return Ok(took);
            }
            ensure!(took < LIMIT, "no append to {url} succeeds after {took:?}");
            clock.sleep(PAUSE).await;
        }
        bail!("no node is left")
    }

    /// Waits until three vote and all see the same leader, which it answers.
    async fn whole(&self) -> anyhow::Result<u64> {
        let begun = self.env.clock.monotonic();
        loop {
            let mut leaders = Vec::new();
            for node in &self.nodes {
                let seen = self.admin(node)?.get("/admin/cluster").await?;
                let voters = seen["voters"].as_array().map_or(0, Vec::len);
                leaders.push(seen["leader"].as_u64().filter(|_| voters >= 3));
            }
            match leaders.first() {
                Some(Some(leader)) if leaders.iter().all(|it| *it == Some(*leader)) => return Ok(*leader),
                _ => {}
            }
            let waited = self.env.clock.monotonic().saturating_sub(begun);
            ensure!(waited < LIMIT, "the nodes see {leaders:?} as leaders after {waited:?}");
            self.env.clock.sleep(Duration::from_millis(50)).await;
        }
    }
}

fn url(node: &DevNode, stream: &str) -> String {
    format!("http://{}{stream}", node.client)
}

fn report(kills: &[Kill], as_json: bool) {
    let groups: [(&str, Vec<Duration>); 3] = [
        ("owner killed", kills.iter().map(|kill| kill.took).collect()),
        ("that led", kills.iter().filter(|kill| kill.led).map(|kill| kill.took).collect()),
        ("that did not lead", kills.iter().filter(|kill| !kill.led).map(|kill| kill.took).collect()),
    ];
    let figures: Vec<(&str, usize, [f64; 3])> = groups
        .into_iter()
        .filter(|(_, times)| !times.is_empty())
        .map(|(what, mut times)| {
            times.sort();
            let seconds = |at: usize| times[at].as_secs_f64();
            (what, times.len(), [seconds(0), seconds(times.len() / 2), seconds(times.len() - 1)])
        })
        .collect();
    if as_json {
        let row = |(what, count, [min, median, max]): &(&str, usize, [f64; 3])| json!({ "what": what, "count": count, "min_s": min, "median_s": median, "max_s": max });
        return json(&json!({ "rows": figures.iter().map(row).collect::<Vec<_>>() }));
    }
    let row = |(what, count, times): &(&str, usize, [f64; 3])| {
        let mut cells = vec![(*what).to_owned(), count.to_string()];
        cells.extend(times.iter().map(|time| format!("{time:.2}")));
        cells
    };
    table(
        &["until the next append", "count", "min s", "median s", "max s"],
        &figures.iter().map(row).collect::<Vec<_>>(),
    );
}
