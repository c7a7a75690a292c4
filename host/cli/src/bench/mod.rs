//! `headwater bench`: throughput, failover, live reader and routing benchmarks.

mod args;
mod baseline;
mod client;
mod failover;
mod histogram;
mod measurement;
mod readers;
mod report;
mod routing;
mod throughput;

pub use args::BenchArgs;

use args::BenchCommand;
use headwater_env::Env;
use headwater_node_api::Exit;

/// Runs the selected benchmark.
pub async fn run(mut args: BenchArgs, env: Env) -> anyhow::Result<Exit> {
    match args.command.take() {
        Some(BenchCommand::Failover(args)) => failover::run(args, env).await,
        Some(BenchCommand::Readers(args)) => readers::run(args, env).await,
        Some(BenchCommand::Routing(args)) => routing::run(args, env).await,
        None => throughput::run(args, env).await,
    }
}
