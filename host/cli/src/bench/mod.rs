//! `headwater bench`: throughput, failover, live reader and restore benchmarks.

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
mod schedule;
mod streams;
mod throughput;
#[cfg(test)]
mod throughput_test;
mod workload;

pub(crate) use args::BenchArgs;

use args::BenchCommand;
use futures_util::FutureExt;
use headwater_node_admin_api::Exit;
use headwater_node_env::Env;

/// Runs the selected benchmark.
pub(crate) async fn run(mut args: BenchArgs, env: Env) -> anyhow::Result<Exit> {
    crate::output::note_if_unoptimised();
    let running = match args.command.take() {
        Some(BenchCommand::Failover(args)) => failover::run(args, env).boxed_local(),
        Some(BenchCommand::Readers(args)) => readers::run(args, env).boxed_local(),
        Some(BenchCommand::Restore(args)) => restore::run(args, env).boxed_local(),
        None => {
            args.url.check(&env)?;
            throughput::run(args, env).boxed_local()
        }
    };
    running.await
}
