//! `headwater bench routing`: what it costs that a component decides where requests go. Two nodes of its own
//! are asked by turns under the built-in policy, a component, and under the native rule, which are the same
//! rule. The turns are short, so that whatever else the machine does meets both.

use super::client::Connection;
use super::report::Row;
use crate::client::{AdminArgs, AdminClient};
use crate::dev::{self, DevArgs, DevNode};
use crate::table::{json, table};
use anyhow::{Context, ensure};
use bytes::Bytes;
use clap::Args;
use headwater_env::Env;
use headwater_node_api::Exit;
use http::{Method, StatusCode};
use serde_json::json;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::process::Child;

/// The flags of `headwater bench routing`.
#[derive(Args, Clone, Debug)]
pub struct RoutingArgs {
    /// Connections, each with one request in flight.
    #[arg(long, value_name = "N", default_value_t = 32, value_parser = clap::value_parser!(u16).range(1..))]
    connections: u16,
    /// Turns of each rule; a turn takes half a second for each kind of request.
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = clap::value_parser!(u16).range(1..))]
    turns: u16,
    /// Where the nodes keep everything.
    #[arg(long, value_name = "DIR", default_value = "headwater-routing")]
    dir: PathBuf,
    /// Client port of the first node; the others follow as those of `headwater dev`.
    #[arg(long, value_name = "PORT", default_value_t = 5637)]
    port: u16,
    /// Write JSON, for scripts.
    #[arg(long)]
    json: bool,
}

const TURN: Duration = Duration::from_millis(500);
const STREAMS: usize = 64;
/// Linux shows times of processes in these, whatever its own clock does.
const TICK: Duration = Duration::from_millis(10);
/// Names that `activate` knows: the same rule, as a component and as a part of the host.
const RULES: [&str; 2] = ["least-ratio", "native"];

/// What the node was asked under one rule.
#[derive(Default)]
struct Asked {
    requests: u64,
    elapsed: Duration,
    /// Processor time of the node.
    worked: Duration,
}

impl Asked {
    fn rate(&self) -> f64 {
        self.requests as f64 / self.elapsed.as_secs_f64().max(1e-9)
    }

    fn micros_each(&self) -> f64 {
        self.worked.as_secs_f64() * 1e6 / self.requests.max(1) as f64
    }
}

/// A kind of request, and what it cost under each of [`RULES`].
struct Kind {
    what: &'static str,
    method: Method,
    answer: StatusCode,
    urls: Arc<Vec<String>>,
    asked: [Asked; 2],
}

/// Runs it.
pub async fn run(args: RoutingArgs, env: Env) -> anyhow::Result<Exit> {
    let nodes = dev::plan(2, args.port)?;
    dev::free(&env, &nodes).await?;
    let dir = dev::prepare(&env, &args.dir)?;
    let serve = DevArgs { nodes: 2, dir: args.dir.clone(), port: args.port, slots: vec![1], serve: vec![] };
    let (mut children, mut pipes) = (Vec::new(), Vec::new());
    for node in &nodes {
        let mut child = dev::start(&serve, &dir, &nodes, node)?;
        pipes.extend(child.stdin.take());
        children.push(child);
    }
    let measured = async {
        dev::all_ready(&env, &nodes, &mut children).await?;
        measure(&args, &env, &nodes[0], &children[0]).await
    };
    let measured = measured.await;
    dev::end(&env, children, pipes).await;
    report(&measured?, args.json);
    Ok(Exit::Done)
}

async fn measure(args: &RoutingArgs, env: &Env, node: &DevNode, child: &Child) -> anyhow::Result<Vec<Kind>> {
    let admin = AdminArgs { url: format!("http://{}", node.admin), token_file: None, json: false };
    let admin = AdminClient::new(env.clone(), &admin)?;
    let stat = PathBuf::from(format!("/proc/{}/stat", child.id().context("the node has ended")?));
    let (own, others) = streams(env, node).await?;
    let kind = |what, method, answer, urls| {
        let (urls, asked) = (Arc::new(urls), Default::default());
        Kind { what, method, answer, urls, asked }
    };
    let mut kinds = [
        kind("redirect", Method::HEAD, StatusCode::TEMPORARY_REDIRECT, others),
        kind("append of 1 KiB", Method::POST, StatusCode::NO_CONTENT, own),
    ];
    for turn in 0..usize::from(args.turns) * 2 {
        // One, two, two, one: what grows with time grows for both.
        let rule = (turn + turn / 2) % 2;
        admin.post("/admin/policies/activate", &json!({ "digest": RULES[rule] })).await?;
        for kind in &mut kinds {
            let before = worked(env, &stat)?;
            let row = load(args, env, kind).await?;
            let asked = &mut kind.asked[rule];
            asked.worked += worked(env, &stat)?.saturating_sub(before);
            asked.elapsed += row.elapsed;
            asked.requests += row.times.count();
        }
    }
    Ok(kinds.into())
}

/// Creates streams and opens them; the URLs at this node of those that it has, and of the others.
async fn streams(env: &Env, node: &DevNode) -> anyhow::Result<(Vec<String>, Vec<String>)> {
    let (mut client, prefix) =
        (Connection::new(env), format!("http://{}/bench/{}", node.client, env.now_ms()));
    let (mut own, mut others) = (Vec::new(), Vec::new());
    for number in 0..STREAMS {
        let url = format!("{prefix}/{number}");
        client.call(Method::PUT, &url, Bytes::new()).await?.expect(&[201])?;
        let first = client.call(Method::POST, &url, Bytes::from_static(b"first")).await?.expect(&[204])?;
        if first.url == url { own.push(url) } else { others.push(url) }
    }
    ensure!(!own.is_empty() && !others.is_empty(), "one node has all streams");
    Ok((own, others))
}

/// Sends requests of one kind for a turn.
async fn load(args: &RoutingArgs, env: &Env, kind: &Kind) -> anyhow::Result<Row> {
    let connections = usize::from(args.connections);
    let (method, wanted, urls) = (kind.method.clone(), kind.answer, kind.urls.clone());
    let row = super::each_connection(connections, env, move |lane, env| {
        let (method, urls) = (method.clone(), urls.clone());
        let body = if method == Method::POST { Bytes::from_static(&[b'x'; 1024]) } else { Bytes::new() };
        async move {
            let (mut client, mut row) = (Connection::new(&env), Row::default());
            let end = env.clock.monotonic() + TURN;
            for number in (lane..).step_by(connections) {
                let start = env.clock.monotonic();
                if start >= end {
                    break;
                }
                let url = &urls[number % urls.len()];
                let answer = client.once(method.clone(), url, body.clone()).await.and_then(|status| {
                    ensure!(status == wanted, "{url} answered {status}");
                    Ok(())
                });
                row.count(answer, env.clock.monotonic() - start, body.len());
            }
            row
        }
    })
    .await?;
    ensure!(row.errors == 0, "{}: {}", kind.what, row.error.unwrap_or_default());
    Ok(row)
}

/// Processor time that a process has used, in its own code and in the kernel.
fn worked(env: &Env, stat: &std::path::Path) -> anyhow::Result<Duration> {
    let text = String::from_utf8(env.disk.read(stat)?)?;
    // The name of the program, in brackets, may have spaces.
    let (_, fields) = text.rsplit_once(')').context("not the state of a process")?;
    let ticks = fields.split_whitespace().skip(11).take(2).map(str::parse::<u64>);
    let ticks = ticks.sum::<Result<u64, _>>()?;
    Ok(TICK * u32::try_from(ticks)?)
}

fn report(kinds: &[Kind], as_json: bool) {
    if as_json {
        let row = |kind: &Kind| {
            let [component, native] = &kind.asked;
            json!({
                "what": kind.what,
                "component_per_second": component.rate(),
                "native_per_second": native.rate(),
                "ratio": component.rate() / native.rate(),
                "component_node_us": component.micros_each(),
                "native_node_us": native.micros_each(),
            })
        };
        return json(&json!({ "rows": kinds.iter().map(row).collect::<Vec<_>>() }));
    }
    let row = |kind: &Kind| {
        let [component, native] = &kind.asked;
        vec![
            kind.what.to_owned(),
            format!("{:.0}", component.rate()),
            format!("{:.0}", native.rate()),
            format!("{:.3}", component.rate() / native.rate()),
            format!("{:.1}", component.micros_each()),
            format!("{:.1}", native.micros_each()),
        ]
    };
    let heading = ["", "component /s", "native /s", "ratio", "component node µs", "native node µs"];
    table(&heading, &kinds.iter().map(row).collect::<Vec<_>>());
}
