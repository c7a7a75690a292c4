//! `headwater bench readers`: measures memory per live reader, the time for an append to reach all readers,
//! and the time until idle readers are disconnected.

use super::client::Connection;
use crate::local_cluster::{LocalCluster, LocalNode};
use crate::output::{print_json, print_table};
use anyhow::{Context, ensure};
use bytes::Bytes;
use clap::Args;
use headwater_node_admin_api::Exit;
use headwater_node_env::{Connection as Socket, Env};
use http::Method;
use serde_json::json;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::Child;

/// Arguments of `headwater bench readers`.
#[derive(Args, Clone, Debug)]
pub(crate) struct ReadersArgs {
    /// Number of SSE readers.
    #[arg(long, value_name = "N", default_value_t = 10_000)]
    readers: usize,
    /// Number of streams to spread the readers across.
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u16).range(1..))]
    streams: u16,
    /// Also stop reading, leave the connections open, and measure the time until the node closes them.
    #[arg(long)]
    forget: bool,
    /// Directory for the node's data.
    #[arg(long, value_name = "DIR", default_value = "headwater-readers")]
    dir: PathBuf,
    /// Client port of the node.
    #[arg(long, value_name = "PORT", default_value_t = 5837)]
    port: u16,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// Number of readers that connect concurrently.
const CONNECT_BATCH: usize = 100;
const EVENT_TIMEOUT: Duration = Duration::from_secs(180);
/// How long to wait for the node to disconnect idle readers.
const DISCONNECT_TIMEOUT: Duration = Duration::from_secs(120);

/// Runs the benchmark.
pub(crate) async fn run(args: ReadersArgs, env: Env) -> anyhow::Result<Exit> {
    let files = headwater_node_env::open_files();
    ensure!(
        args.readers as u64 + 1000 <= files - files / 8,
        "{} readers exceed the open file limit of {files}: raise `ulimit -n`",
        args.readers
    );
    let mut cluster = LocalCluster::prepare(&env, &args.dir, 1, args.port).await?.start()?;
    let results = async {
        cluster.wait_ready().await?;
        measure(&args, &env, &cluster.nodes[0], &cluster.children[0]).await
    }
    .await;
    cluster.stop().await;
    report(&args, &results?);
    Ok(Exit::Done)
}

struct Results {
    memory_before: u64,
    memory_after: u64,
    delivery_time: Duration,
    disconnect_time: Option<Duration>,
}

async fn measure(args: &ReadersArgs, env: &Env, node: &LocalNode, child: &Child) -> anyhow::Result<Results> {
    let process = PathBuf::from(format!("/proc/{}", child.id().context("the node has exited")?));
    let stream = |number: usize| format!("/readers/{}", number % usize::from(args.streams));
    let url = |number: usize| format!("http://{}{}", node.client, stream(number));
    let mut client = Connection::new(env);
    for number in 0..usize::from(args.streams) {
        client.call(Method::PUT, &url(number), Bytes::new()).await?.expect(&[200, 201])?;
        client.call(Method::POST, &url(number), Bytes::from_static(b"first")).await?.expect(&[204])?;
    }
    let memory_before = memory(env, &process)?;
    let files = open_files(env, &process)?;
    let mut readers: Vec<Box<dyn Socket>> = Vec::with_capacity(args.readers);
    while readers.len() < args.readers {
        let from = readers.len();
        let to = args.readers.min(from + CONNECT_BATCH);
        let batch = (from..to).map(|number| connect_reader(env, node, stream(number)));
        readers.extend(futures_util::future::try_join_all(batch).await?);
    }
    let memory_after = memory(env, &process)?;

    let start = env.clock.monotonic();
    for number in 0..usize::from(args.streams) {
        client.call(Method::POST, &url(number), Bytes::from_static(b"news")).await?.expect(&[204])?;
    }
    for reader in &mut readers {
        read_until(env, reader, "upToDate").await?;
    }
    let delivery_time = env.clock.monotonic().saturating_sub(start);
    note!("{} readers received the append", readers.len());

    let start = env.clock.monotonic();
    while args.forget && open_files(env, &process)? > files + 10 {
        let waited = env.clock.monotonic().saturating_sub(start);
        ensure!(waited < DISCONNECT_TIMEOUT, "idle readers are still connected after {waited:?}");
        env.clock.sleep(Duration::from_millis(200)).await;
    }
    let disconnect_time = args.forget.then(|| env.clock.monotonic().saturating_sub(start));
    Ok(Results { memory_before, memory_after, delivery_time, disconnect_time })
}

/// Connects a reader and waits until it is up to date.
async fn connect_reader(env: &Env, node: &LocalNode, stream: String) -> anyhow::Result<Box<dyn Socket>> {
    let mut socket = env.net.connect(&node.client.to_string()).await?;
    let request = format!("GET {stream}?offset=now&live=sse HTTP/1.1\r\nhost: {}\r\n\r\n", node.client);
    socket.write_all(request.as_bytes()).await?;
    read_until(env, &mut socket, "upToDate").await?;
    Ok(socket)
}

/// Reads until `marker` appears.
async fn read_until(env: &Env, socket: &mut Box<dyn Socket>, marker: &str) -> anyhow::Result<()> {
    let mut seen = Vec::new();
    let reading = async {
        while !seen.windows(marker.len()).any(|part| part == marker.as_bytes()) {
            ensure!(socket.read_buf(&mut seen).await? > 0, "the node closed a reader's connection");
        }
        Ok(())
    };
    env.timeout(EVENT_TIMEOUT, reading).await.context("timed out waiting for an SSE event")?
}

/// Resident memory of a process, in bytes.
fn memory(env: &Env, process: &Path) -> anyhow::Result<u64> {
    let status = env.disk.read(&process.join("status"));
    let status = String::from_utf8(status.context("cannot read memory use from /proc (Linux only)")?)?;
    let line = status
        .lines()
        .find_map(|line| line.strip_prefix("VmRSS:"))
        .context("/proc/PID/status has no VmRSS")?;
    Ok(line.trim().trim_end_matches(" kB").parse::<u64>()? << 10)
}

fn open_files(env: &Env, process: &Path) -> anyhow::Result<usize> {
    Ok(env.disk.list(&process.join("fd"))?.len())
}

fn report(args: &ReadersArgs, results: &Results) {
    let per_reader = results.memory_after.saturating_sub(results.memory_before) / args.readers.max(1) as u64;
    let disconnect_time = results.disconnect_time.map(|time| time.as_secs_f64());
    if args.json {
        return print_json(&json!({
            "readers": args.readers,
            "bytes_before": results.memory_before,
            "bytes_with_readers": results.memory_after,
            "bytes_per_reader": per_reader,
            "append_heard_by_all_s": results.delivery_time.as_secs_f64(),
            "forgotten_after_s": disconnect_time,
        }));
    }
    let mib = |bytes: u64| format!("{:.1} MiB", bytes as f64 / f64::from(1 << 20));
    let mut rows = vec![
        vec!["memory of the node before".to_owned(), mib(results.memory_before)],
        vec![format!("with {} live readers", args.readers), mib(results.memory_after)],
        vec!["memory of a reader".to_owned(), format!("{:.1} KiB", per_reader as f64 / 1024.0)],
        vec![
            "an append to every stream, heard by all".to_owned(),
            format!("{:.2} s", results.delivery_time.as_secs_f64()),
        ],
    ];
    rows.extend(
        disconnect_time.map(|s| vec!["silent ones are forgotten after".to_owned(), format!("{s:.0} s")]),
    );
    print_table(&["live readers", "measured"], &rows);
}
