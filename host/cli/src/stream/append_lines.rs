//! `headwater append --lines`.

use super::append::{open, resolve_content_type};
use super::connect::retry_outages;
use super::lifecycle;
use super::lines::Lines;
use super::signals::{self, STOP_SIGNALS, STOP_TIMEOUT, Stop};
use anyhow::{Context, Result, bail};
use headwater_client::{CloseReason, Producer, Stream};
use headwater_node_env::Env;
use headwater_node_protocol::media::is_json;
use rustix::process::Signal;
use std::collections::VecDeque;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;
use tokio::io::AsyncRead;
use tokio_util::sync::CancellationToken;

/// How long the input is still read after a signal, which its writer has probably received too.
const INPUT_GRACE: Duration = Duration::from_secs(3);
/// How long the close is retried, which is as long as the lines are.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(600);
/// A close timer is renewed this many times within its limit.
const RENEWALS_PER_LIMIT: u32 = 4;

/// Appends each line exactly once. A pipe cannot be reread, so this retries as an idempotent producer.
pub(crate) async fn append_lines(
    env: &Env,
    stream: Stream,
    file: Option<PathBuf>,
    content_type: Option<String>,
    close: bool,
    reason: Option<CloseReason>,
) -> Result<ExitCode> {
    let stream = stream.pinned();
    let input = open(file).await?;
    let mut handled = STOP_SIGNALS.to_vec();
    handled.retain(|&signal| !signals::is_ignored(signal));
    let (stop, _) = Stop::listen(env, &handled)?;
    let cutoff = CancellationToken::new();
    tokio::spawn(renew_timer(env.clone(), stream.clone()));

    let appending = async {
        let content_type = resolve_content_type(&stream, content_type).await?;
        let lines = Lines::new(env.clone(), input, is_json(&content_type), cutoff.clone());
        let producer = stream.clone().with_content_type(content_type).producer().await?;
        store_lines(lines, &producer).await?;
        let signal = stop.signal().await;
        if close {
            close_after_outages(env, &stream, reason.or(signal.map(|_| CloseReason::Stopped))).await?;
        }
        anyhow::Ok(signal)
    };
    let signal: Option<Signal> = tokio::select! {
        signal = appending => signal?,
        () = stop_deadline(env, &stop, &cutoff) => {
            bail!("timed out waiting for the server after a signal; the last lines may not be stored")
        }
        () = stop.repeated() => {
            note!("headwater: second signal received; the last lines may not be stored");
            stop.signal().await
        }
    };
    Ok(signal.map_or(ExitCode::SUCCESS, signals::exit_by))
}

async fn close_after_outages(env: &Env, stream: &Stream, reason: Option<CloseReason>) -> Result<()> {
    let closing = retry_outages(env, || stream.close_with(reason.clone()));
    let Some(closure) = env.timeout(CLOSE_TIMEOUT, closing).await else {
        bail!(
            "cannot close the stream: the server is unavailable; all lines are stored, so run `headwater close`"
        );
    };
    lifecycle::report_closure(reason, closure?);
    Ok(())
}

/// Ends the input some time after a signal, and resolves when the time for storing it has passed too.
async fn stop_deadline(env: &Env, stop: &Stop, cutoff: &CancellationToken) {
    stop.requested().await;
    env.clock.sleep(INPUT_GRACE).await;
    cutoff.cancel();
    env.clock.sleep(STOP_TIMEOUT).await;
}

/// Pins the stream, and keeps it open if it has a close timer. Errors are left to the next append, which gets them too.
async fn renew_timer(env: Env, stream: Stream) {
    if let Ok(metadata) = retry_outages(&env, || stream.head()).await
        && let Some(seconds) = metadata.close_after
    {
        stream.keep_alive(Duration::from_secs(seconds) / RENEWALS_PER_LIMIT).await;
    }
}

async fn store_lines(lines: Lines<impl AsyncRead + Unpin>, producer: &Producer) -> Result<()> {
    let mut pending = PendingLines::default();
    let sent = tokio::select! {
        sent = send_lines(lines, producer, &mut pending) => sent,
        _ = producer.failed() => Ok(()),
    };
    // The lines before an invalid one are still stored.
    let flushed = producer.flush().await;
    flushed.with_context(|| format!("cannot append from line {}", pending.first(producer)))?;
    sent
}

/// The numbers of the lines that a producer has accepted but not stored. Skipped lines leave gaps.
#[derive(Default)]
struct PendingLines {
    numbers: VecDeque<u64>,
    stored: u64,
}

impl PendingLines {
    /// Forgets the stored lines, and returns the number of the next.
    fn first(&mut self, producer: &Producer) -> u64 {
        let stored = producer.stored();
        self.numbers.drain(..(stored - self.stored) as usize);
        self.stored = stored;
        self.numbers.front().copied().unwrap_or_default()
    }
}

async fn send_lines(
    mut lines: Lines<impl AsyncRead + Unpin>,
    producer: &Producer,
    pending: &mut PendingLines,
) -> Result<()> {
    while let Some((number, record)) = lines.next().await? {
        if let Err(error) = producer.send(record).await {
            // A position refers to the record, which has only one line.
            bail!("stopped before line {number}: {}", error.to_string().replace("at line 1 ", "at "));
        }
        pending.numbers.push_back(number);
        pending.first(producer);
    }
    Ok(())
}
