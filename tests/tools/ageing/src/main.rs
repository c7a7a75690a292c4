//! Builds the cluster that a workload leaves behind after some days. See `docs/performance.md`.
//!
//! The metadata has the real tables and digests, and its runs follow the real compaction rules. Only a sample of the data objects is
//! stored, so `headwater verify` and backups fail on the result unless `--sample-every` is 1.

mod chats;
mod devices;
mod feeds;
mod history;

use anyhow::{Result, ensure};
use clap::{Parser, ValueEnum};
use headwater_node_archive::Archive;
use headwater_node_env::Env;
use headwater_node_metadata::{Epoch, NodeId, Session, State, version};
use headwater_node_metadata_disk::Engine;
use headwater_node_raft::{ClusterId, DataDir};
use headwater_node_store::{Generation, Store};
use history::History;
use std::path::PathBuf;
use std::sync::Arc;

const DAY_SECONDS: f64 = 86_400.0;

#[derive(Clone, Copy, ValueEnum)]
enum Workload {
    /// A million new streams a day. Each gets 20 KB in 30 seconds.
    Chats,
    /// 50,000 streams. Each gets 200 bytes every 5 seconds.
    Devices,
    /// 20 streams. Each gets 5 MB a second and keeps 30 days.
    Feeds,
}

/// Builds an aged cluster. Start its first node with `headwater serve --node-id 1` and the same --data and --store.
#[derive(Parser)]
struct Args {
    workload: Workload,
    /// How long the workload has run.
    #[arg(long)]
    days: f64,
    /// The number of streams; for chats, per day.
    #[arg(long)]
    streams: Option<u64>,
    /// An empty data directory for node 1.
    #[arg(long)]
    data: PathBuf,
    /// The URL of an empty store.
    #[arg(long)]
    store: String,
    /// Store the data of about one stream in this many.
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u64).range(1..))]
    sample_every: u64,
    /// Write the names of the streams that can be read to this file.
    #[arg(long)]
    sample: Option<PathBuf>,
    /// For devices, the time between commits. A longer one is faster, and leaves about as many runs.
    #[arg(long, default_value_t = history::COMMIT_SECONDS, value_parser = clap::value_parser!(u64).range(1..))]
    commit_seconds: u64,
    /// The number of nodes that have joined and departed, with ids from 1,000.
    #[arg(long, default_value_t = 0)]
    departed: u64,
    /// Use 17 for a cluster that the previous release can open.
    #[arg(long, default_value_t = version::LATEST, value_parser = clap::value_parser!(u32).range(17..=version::LATEST.into()))]
    cluster_version: u32,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let (args, env) = (Args::parse(), Env::real());
    let seconds = (args.days * DAY_SECONDS) as u64;
    ensure!((60..env.now_ms() / 1_000).contains(&seconds), "--days must be between a minute and 50 years");
    let store = Store::open(&args.store, env.clone())?;
    store.probe().await?;
    ensure!(store.generation().await?.is_none(), "the store already has a cluster; use an empty one");
    let mut dir = DataDir::open(&env, &args.data, NodeId(1))?;
    ensure!(!dir.has_snapshot(), "the data directory already has a cluster; use an empty one");

    let start = env.now_ms() / 1_000 - seconds;
    let mut history = History::new(store.clone(), args.cluster_version, start)?;
    history.state.spill_to(Arc::new(Engine::scratch(&env, args.data.clone())));
    let (end, every) = (start + seconds, args.sample_every);
    let sample = match args.workload {
        Workload::Chats => chats::run(&mut history, args.streams.unwrap_or(1_000_000), end, every).await?,
        Workload::Devices => {
            devices::run(&mut history, args.streams.unwrap_or(50_000), end, every, args.commit_seconds)
                .await?
        }
        Workload::Feeds => feeds::run(&mut history, args.streams.unwrap_or(20), end).await?,
    };
    for node in (1_000..1_000 + args.departed).map(NodeId) {
        history.register(Session { node, epoch: Epoch(1) }, args.cluster_version)?;
    }
    let mut summary = history.summary();
    summary["sample"] = sample.len().into();
    if let Some(path) = &args.sample {
        env.disk.write_atomic(
            path,
            String::from_iter(sample.iter().map(|name| format!("{name}\n"))).as_bytes(),
        )?;
    }
    install(&store, &mut dir, &history.finish()?).await?;
    println!("{summary}");
    Ok(())
}

/// Starts a cluster from the state, as a restore does.
async fn install(store: &Store, dir: &mut DataDir, state: &State) -> Result<()> {
    let cluster = store.env().entropy.u128();
    Archive::new(&store.scoped_to(cluster), ClusterId(cluster)).pinned().await?.initialize(state).await?;
    dir.seed(ClusterId(cluster), state)?;
    Ok(store.claim_generation(Generation { number: 0, cluster }).await?)
}
