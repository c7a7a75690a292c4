//! `headwater copy`: copies streams between two Durable Streams servers.
//!
//! It keeps no state of its own. A destination must hold a prefix of its source, so each run compares the two
//! and appends the rest. It succeeds only after a round that has checked both sides of every stream. This file orders
//! the rounds, `schedule.rs` makes one, and `job.rs` copies one stream.

mod args;
mod destination;
mod equivalence;
mod format;
mod job;
mod location;
mod progress;
mod reader;
mod retry;
mod schedule;
mod selection;
mod settings;
mod side;
mod transfer;
mod yjs;

pub(crate) use args::CopyArgs;

use crate::output::out;
use crate::paths;
use crate::shutdown::stop_signal;
use anyhow::{Result, ensure};
use headwater_client::Client;
use headwater_node_admin_api::Exit;
use headwater_node_env::Env;
use progress::{Progress, State};
use schedule::{Round, Schedule};
use selection::Selection;
use side::Side;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

/// Following polls the streams, because live reads would take a connection for each.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);
const FOLLOW_RETRY_TIMEOUT: Duration = Duration::from_secs(600);
/// By default, this many streams read from the source or hold a large batch at a time.
const SLOTS: u16 = 16;
/// A small stream mostly waits for the destination's store, so many more of them share its writes. A proxy needs
/// two connections for each, and nginx allows 512 by default.
const STREAMS: u16 = 192;
/// Each stream that is done within this time admits one more, and each slower one admits one fewer. Behind a rate
/// limit or a slow link, more streams would only wait until they time out.
const QUICK_VISIT: Duration = Duration::from_secs(3);

/// What the streams of one command share.
struct Run {
    env: Env,
    source: Client,
    destination: Client,
    retry_timeout: Duration,
    /// Whether a source that was never found counts as gone, instead of as a mistyped name.
    skips_missing: bool,
    /// Bounds the memory and the load on the source. A small stream returns its slot once it has been read.
    slots: Semaphore,
    progress: Progress,
}

/// Runs the command.
pub(crate) async fn run(args: CopyArgs, env: Env) -> Result<Exit> {
    // Each stream needs a connection to both sides, and macOS allows 256 files by default.
    headwater_node_env::open_files();

    let selection = Selection::new(&args, &env)?;
    let retry_timeout = if args.follow { FOLLOW_RETRY_TIMEOUT } else { RETRY_TIMEOUT };
    let run = Run {
        source: Side::Source.connect(&args, &env, retry_timeout)?,
        destination: Side::Destination.connect(&args, &env, retry_timeout)?,
        env,
        retry_timeout,
        skips_missing: args.skip_missing || selection.can_grow(),
        slots: Semaphore::new(args.parallel.unwrap_or(SLOTS).into()),
        progress: Progress::default(),
    };

    let mut schedule = Schedule::default();
    let result = tokio::select! {
        result = copy(&run, &args, selection, &mut schedule) => result,
        never = run.progress.print(&run.env) => match never {},
    };

    if args.from.is_prefix() {
        for path in schedule.failed_paths() {
            out!("{}", paths::display(path));
        }
    }
    result?;
    ensure!(
        !(args.skip_missing && schedule.is_every_source_missing()),
        "the source has none of the named streams below {}; check FROM",
        args.from.path
    );

    if run.progress.count(State::Skipped).get() > 0 {
        note!(
            "skipped .index and .snapshots of Yjs documents, which refer to offsets of the source. A document is whole \
             once its .updates is copied"
        );
    }
    note!("{}", run.progress.summary());
    Ok(if run.progress.count(State::Failed).get() == 0 { Exit::Done } else { Exit::Error })
}

/// Makes one round over the streams, or with `--follow` as many as it takes.
async fn copy(run: &Run, args: &CopyArgs, mut selection: Selection, schedule: &mut Schedule) -> Result<()> {
    let stop = if args.follow { stop_on_signal() } else { CancellationToken::new() };
    let mut is_settled = false;
    loop {
        let started = run.env.clock.monotonic();
        let round = if !args.follow || stop.is_cancelled() {
            Round::Last
        } else if is_settled {
            Round::Check
        } else {
            Round::Poll
        };
        schedule.add(run, selection.take_new(&run.source, round == Round::Last).await?);
        schedule.visit(run, args, &selection, round).await?;
        if round != Round::Poll {
            schedule.visit(run, args, &selection, Round::Renewal).await?;
        }
        is_settled = !selection.can_grow() && run.progress.count(State::Open).get() == 0;
        if round == Round::Last || (round == Round::Check && is_settled) {
            return Ok(());
        }
        run.progress.complete_until.set(Some(started));
        if !is_settled {
            run.env.timeout_at(started + POLL_INTERVAL, stop.cancelled()).await;
        }
    }
}

fn stop_on_signal() -> CancellationToken {
    let signalled = stop_signal();
    let stop = CancellationToken::new();
    let requested = stop.clone();
    tokio::spawn(async move {
        signalled.await;
        note!("copying what the source holds now, and checking every stream; a second signal exits at once");
        requested.cancel();
    });
    stop
}
