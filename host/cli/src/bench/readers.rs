//! `headwater bench readers`: a node of its own, many live readers on it that wait, what each costs in memory,
//! how long an append takes to reach all of them, and after how long they are forgotten when they fall silent.

use super::client::Connection;
use crate::dev::{self, DevArgs, DevNode};
use crate::table::{json, table};
use anyhow::{Context, ensure};
use bytes::Bytes;
use clap::Args;
use headwater_env::{Connection as Socket, Env};
use headwater_node_api::Exit;
use http::Method;
use serde_json::json;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::Child;

/// The flags of `headwater bench readers`.
#[derive(Args, Clone, Debug)]
pub struct ReadersArgs {
    /// Readers that wait over server-sent events.
    #[arg(long, value_name = "N", default_value_t = 10_000)]
    readers: usize,
    /// Streams that they read.
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u16).range(1..))]
    streams: u16,
    /// Also fall silent, with every connection open, and wait until the node has forgotten all readers.
    #[arg(long)]
    forget: bool,
    /// Where the node keeps everything.
    #[arg(long, value_name = "DIR", default_value = "headwater-readers")]
    dir: PathBuf,
    /// Client port of the node.
    #[arg(long, value_name = "PORT", default_value_t = 5837)]
    port: u16,
    /// Write JSON, for scripts.
    #[arg(long)]
    json: bool,
}

/// The readers that come at a time.
const AT_A_TIME: usize = 100;
/// Everything else takes less.
const LIMIT: Duration = Duration::from_secs(180);
/// Silent readers are gone by then.
const FORGOTTEN: Duration = Duration::from_secs(120);

/// Runs it.
pub async fn run(args: ReadersArgs, env: Env) -> anyhow::Result<Exit> {
    let files = headwater_env::open_files();
    ensure!(
        args.readers as u64 + 1000 <= files - files / 8,
        "{} readers need more open files than the {files} that a process may have here: raise `ulimit -n`",
        args.readers
    );
    let nodes = dev::plan(1, args.port)?;
    dev::free(&env, &nodes).await?;
    let dir = dev::prepare(&env, &args.dir)?;
    let serve = DevArgs { nodes: 1, dir: args.dir.clone(), port: args.port, slots: vec![1], serve: vec![] };
    let mut children = vec![dev::start(&serve, &dir, &nodes, &nodes[0])?];
    let pipes = children[0].stdin.take().into_iter().collect();
    let measured = async {
        dev::all_ready(&env, &nodes, &mut children).await?;
        measure(&args, &env, &nodes[0], &children[0]).await
    };
    let measured = measured.await;
    dev::end(&env, children, pipes).await;
    report(&args, &measured?);
    Ok(Exit::Done)
}

struct Measured {
    before: u64,
    with: u64,
    heard: Duration,
    forgotten: Option<Duration>,
}

async fn measure(args: &ReadersArgs, env: &Env, node: &DevNode, child: &Child) -> anyhow::Result<Measured> {
    let process = PathBuf::from(format!("/proc/{}", child.id().context("the node has ended")?));
    let stream = |number: usize| format!("/readers/{}", number % usize::from(args.streams));
    let url = |number: usize| format!("http://{}{}", node.client, stream(number));
    let mut client = Connection::new(env);
    for number in 0..usize::from(args.streams) {
        client.call(Method::PUT, &url(number), Bytes::new()).await?.expect(&[200, 201])?;
        client.call(Method::POST, &url(number), Bytes::from_static(b"first")).await?.expect(&[204])?;
    }
    let (before, files) = (memory(env, &process)?, files(env, &process)?);
    let mut readers: Vec<Box<dyn Socket>> = Vec::with_capacity(args.readers);
    while readers.len() < args.readers {
        let from = readers.len();
        let to = args.readers.min(from + AT_A_TIME);
        let coming = (from..to).map(|number| waiting(env, node, stream(number)));
        readers.extend(futures_util::future::try_join_all(coming).await?);
    }
    let with = memory(env, &process)?;

    let begun = env.clock.monotonic();
    for number in 0..usize::from(args.streams) {
        client.call(Method::POST, &url(number), Bytes::from_static(b"news")).await?.expect(&[204])?;
    }
    for reader in &mut readers {
        until(env, reader, "upToDate").await?;
    }
    let heard = env.clock.monotonic().saturating_sub(begun);
    eprintln!("{} readers wait, and have heard of an append", readers.len());

    let begun = env.clock.monotonic();
    while args.forget && self::files(env, &process)? > files + 10 {
        let waited = env.clock.monotonic().saturating_sub(begun);
        ensure!(waited < FORGOTTEN, "silent readers are still there after {waited:?}");
        env.clock.sleep(Duration::from_millis(200)).await;
    }
    let forgotten = args.forget.then(|| env.clock.monotonic().saturating_sub(begun));
    Ok(Measured { before, with, heard, forgotten })
}

/// A reader that has been told that it has everything.
async fn waiting(env: &Env, node: &DevNode, stream: String) -> anyhow::Result<Box<dyn Socket>> {
    let mut socket = env.net.connect(&node.client.to_string()).await?;
    let request = format!("GET {stream}?offset=now&live=sse HTTP/1.1\r\nhost: {}\r\n\r\n", node.client);
    socket.write_all(request.as_bytes()).await?;
    until(env, &mut socket, "upToDate").await?;
    Ok(socket)
}

/// Reads up to some words of an event.
async fn until(env: &Env, socket: &mut Box<dyn Socket>, words: &str) -> anyhow::Result<()> {
    let mut seen = Vec::new();
    let reading = async {
        while !seen.windows(words.len()).any(|part| part == words.as_bytes()) {
            ensure!(socket.read_buf(&mut seen).await? > 0, "the node closed a reader's connection");
        }
        Ok(())
    };
    env.timeout(LIMIT, reading).await.context("a reader hears nothing")?
}

/// Resident memory of a process, in bytes.
fn memory(env: &Env, process: &Path) -> anyhow::Result<u64> {
    let status = String::from_utf8(env.disk.read(&process.join("status"))?)?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).context("no VmRSS")?;
    Ok(line.trim().trim_end_matches(" kB").parse::<u64>()? << 10)
}

fn files(env: &Env, process: &Path) -> anyhow::Result<usize> {
    Ok(env.disk.list(&process.join("fd"))?.len())
}

fn report(args: &ReadersArgs, measured: &Measured) {
    let each = measured.with.saturating_sub(measured.before) / args.readers.max(1) as u64;
    let forgotten = measured.forgotten.map(|time| time.as_secs_f64());
    if args.json {
        return json(&json!({
            "readers": args.readers,
            "bytes_before": measured.before,
            "bytes_with_readers": measured.with,
            "bytes_per_reader": each,
            "append_heard_by_all_s": measured.heard.as_secs_f64(),
            "forgotten_after_s": forgotten,
        }));
    }
    let mib = |bytes: u64| format!("{:.1} MiB", bytes as f64 / f64::from(1 << 20));
    let mut rows = vec![
        vec!["memory of the node before".to_owned(), mib(measured.before)],
        vec![format!("with {} live readers", args.readers), mib(measured.with)],
        vec!["memory of a reader".to_owned(), format!("{:.1} KiB", each as f64 / 1024.0)],
        vec![
            "an append to every stream, heard by all".to_owned(),
            format!("{:.2} s", measured.heard.as_secs_f64()),
        ],
    ];
    rows.extend(forgotten.map(|s| vec!["silent ones are forgotten after".to_owned(), format!("{s:.0} s")]));
    table(&["live readers", "measured"], &rows);
}
