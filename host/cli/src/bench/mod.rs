//! `headwater bench`: throughput, failover, live reader, routing, archive and restore benchmarks.

mod archive;
mod args;
mod baseline;
mod batch;
mod client;
mod driver;
mod failover;
mod histogram;
mod measurement;
mod progress;
mod readers;
mod report;
mod restore;
mod routing;
mod schedule;
mod streams;
mod throughput;
#[cfg(test)]
mod throughput_test;
mod workload;

pub use args::BenchArgs;

use args::BenchCommand;
use futures_util::FutureExt;
use headwater_env::Env;
use headwater_node_api::Exit;

/// Refuses a directory with data from an earlier run, which would distort the results.
fn require_empty(env: &Env, dir: &std::path::Path) -> anyhow::Result<()> {
    let used = env.disk.list(dir).is_ok_and(|entries| !entries.is_empty());
    anyhow::ensure!(!used, "{} is not empty; remove it or choose another --dir", dir.display());
    Ok(())
}

/// Runs the selected benchmark.
pub async fn run(mut args: BenchArgs, env: Env) -> anyhow::Result<Exit> {
    crate::output::note_if_unoptimised();
    let running = match args.command.take() {
        Some(BenchCommand::Failover(args)) => failover::run(args, env).boxed_local(),
        Some(BenchCommand::Readers(args)) => readers::run(args, env).boxed_local(),
        Some(BenchCommand::Routing(args)) => routing::run(args, env).boxed_local(),
        Some(BenchCommand::Archive(args)) => archive::run(args, env).boxed_local(),
        Some(BenchCommand::Restore(args)) => restore::run(args, env).boxed_local(),
        None => throughput::run(args, env).boxed_local(),
    };
    running.await
}
