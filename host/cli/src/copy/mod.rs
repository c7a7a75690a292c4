//! `headwater copy`: copies streams between two Durable Streams servers.
//!
//! It keeps no state of its own. A destination must hold a prefix of its source, so each run compares the two
//! and appends the rest. This file schedules the streams, and `job.rs` copies one.

mod args;
mod destination;
mod equivalence;
mod format;
mod job;
mod location;
mod progress;
mod reader;
mod retry;
mod selection;
mod side;

pub use args::CopyArgs;

use crate::output::format::sanitize;
use crate::output::out;
use crate::paths;
use crate::shutdown::stop_signal;
use anyhow::Result;
use futures_util::stream::{self, StreamExt};
use headwater_client::Client;
use headwater_env::Env;
use headwater_node_api::Exit;
use job::{Job, Outcome};
use progress::Progress;
use selection::Selection;
use side::{Failure, Side};
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Following polls the streams, because live reads would take a connection for each.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);
const FOLLOW_RETRY_TIMEOUT: Duration = Duration::from_secs(600);

/// What the streams of one command share.
struct Run {
    env: Env,
    source: Client,
    destination: Client,
    retry_timeout: Duration,
    progress: Progress,
}

/// Runs the command.
pub async fn run(args: CopyArgs, env: Env) -> Result<Exit> {
    let selection = Selection::new(&args, &env)?;
    let retry_timeout = if args.follow { FOLLOW_RETRY_TIMEOUT } else { RETRY_TIMEOUT };
    let run = Run {
        source: Side::Source.connect(&args, &env, retry_timeout)?,
        destination: Side::Destination.connect(&args, &env, retry_timeout)?,
        env,
        retry_timeout,
        progress: Progress::default(),
    };
    tokio::select! {
        result = copy(&run, selection, &args) => result?,
        never = run.progress.print(&run.env) => match never {},
    }
    note!("{}", run.progress.summary());
    Ok(if run.progress.failed.get() == 0 { Exit::Done } else { Exit::Error })
}

/// Makes one round over the streams, or with `--follow` as many as it takes.
async fn copy(run: &Run, mut selection: Selection, args: &CopyArgs) -> Result<()> {
    let stop = if args.follow { stop_on_signal() } else { CancellationToken::new() };
    let mut jobs = Vec::new();
    loop {
        let (started, is_last) = (run.env.clock.monotonic(), !args.follow || stop.is_cancelled());
        let added = selection.take_new(&run.source, is_last).await?;
        run.progress.streams.update(|count| count + added.len() as u64);
        jobs.extend(added);
        jobs = round(run, &mut selection, jobs, args, is_last).await?;
        if is_last || (jobs.is_empty() && !selection.can_grow()) {
            return Ok(());
        }
        run.progress.complete_until.set(Some(started));
        run.env.timeout_at(started + POLL_INTERVAL, stop.cancelled()).await;
    }
}

/// Brings each stream up to date, and returns those that are still open.
async fn round(
    run: &Run,
    selection: &mut Selection,
    jobs: Vec<Job>,
    args: &CopyArgs,
    is_last: bool,
) -> Result<Vec<Job>> {
    let passes = stream::iter(jobs).map(|mut job| async move {
        let result = job.catch_up(run, is_last).await;
        (job, result)
    });
    let (mut passes, mut open) = (passes.buffer_unordered(args.parallel.into()), Vec::new());
    while let Some((job, result)) = passes.next().await {
        let name = paths::display(&job.source_path);
        match result {
            Ok(Outcome::Open) => open.push(job),
            Ok(Outcome::Closed) => run.progress.closed.update(|count| count + 1),
            Ok(Outcome::Gone) => {
                note!("{name} is no longer at the source");
                run.progress.gone.update(|count| count + 1);
                selection.forget(&job.source_path);
            }
            Err(error) if error.downcast_ref::<Failure>().is_some_and(Failure::affects_all_streams) => {
                return Err(error.context(format!("stopped at {name} (repeat the command to resume)")));
            }
            Err(error) => {
                note!("cannot copy {name}: {}", sanitize(&format!("{error:#}")));
                run.progress.failed.update(|count| count + 1);
                if args.from.is_prefix() {
                    out!("{name}");
                }
            }
        }
    }
    Ok(open)
}

fn stop_on_signal() -> CancellationToken {
    let (signalled, stop) = (stop_signal(), CancellationToken::new());
    let requested = stop.clone();
    tokio::spawn(async move {
        signalled.await;
        note!("copying what the source holds now; a second signal exits at once");
        requested.cancel();
    });
    stop
}
