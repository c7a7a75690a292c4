//! `headwater read` and `headwater tail`.

use super::history::Start;
use super::lifecycle::describe_closure;
use crate::{output, paths};
use anyhow::Context;
use headwater_client::{Chunk, CloseReason, ErrorKind, NOW, Reader, START, Stream};
use headwater_node_env::{Backoff, Env};
use parking_lot::Mutex;
use serde_json::value::RawValue;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::signal::unix::{SignalKind, signal};

const FIRST_POLL: Duration = Duration::from_millis(100);
const LAST_POLL: Duration = Duration::from_secs(1);

/// Why a command has stopped printing.
pub(crate) enum Ending {
    /// It reached the end, where the stream has this close reason.
    Stream(Option<CloseReason>),
    StdoutClosed,
}

impl Ending {
    /// The status of `tail --exit-status`. All commands use 1 and 2 for their own errors.
    pub(crate) fn exit_status(&self) -> u8 {
        match self {
            Ending::Stream(None) => 0,
            Ending::Stream(Some(CloseReason::Failed)) => 3,
            Ending::Stream(Some(CloseReason::Stopped)) => 4,
            Ending::Stream(Some(CloseReason::Abandoned)) => 5,
            Ending::Stream(Some(_)) => 6,
            // Shells report SIGPIPE like this.
            Ending::StdoutClosed => 141,
        }
    }
}

/// Prints a stream from `start` to its current tail. A history can end earlier, at `before`.
pub(crate) async fn read(stream: &Stream, start: Start, before: Option<String>) -> anyhow::Result<()> {
    let reader = match start {
        Start::Offset(offset) => stream.read(&offset),
        Start::History(mut history) => {
            if let Some(offset) = before {
                history = history.before(offset);
            }
            let reader = stream.read_history(history).await?;
            note!("start offset {}", reader.start_offset());
            reader
        }
    };
    print_all(reader, &Mutex::default()).await.map(drop)
}

/// Prints a stream from `start` until the stream or stdout is closed.
pub(crate) async fn tail(env: &Env, stream: &Stream, start: Start, wait: bool) -> anyhow::Result<Ending> {
    let resume_offset = Arc::new(Mutex::new(String::new()));
    let reader = async {
        let is_new = wait && wait_for_stream(env, stream).await?;
        let start = if is_new { Start::Offset(START.to_owned()) } else { start };
        match start {
            Start::Offset(offset) => {
                resume_offset.lock().clone_from(&offset);
                stream.tail(&offset).await
            }
            Start::History(history) => stream.tail_history(history).await,
        }
    };
    print_offset_on_interrupt(resume_offset.clone())?;
    tokio::select! {
        result = async { print_all(reader.await?, &resume_offset).await } => result,
        () = stdout_closed() => Ok(Ending::StdoutClosed),
    }
}

/// Waits until the stream exists. Returns whether it was missing at first.
async fn wait_for_stream(env: &Env, stream: &Stream) -> headwater_client::Result<bool> {
    let mut backoff = Backoff::new(FIRST_POLL, LAST_POLL);
    let mut was_missing = false;
    // Unlike `head`, this request outlasts an outage.
    while let Err(error) = stream.tail(NOW).await {
        if error.kind() != ErrorKind::NotFound {
            return Err(error);
        }
        if !was_missing {
            note!("waiting for {} to be created", paths::display(&stream.url()));
            was_missing = true;
        }
        env.clock.sleep(backoff.next_delay()).await;
    }
    Ok(was_missing)
}

/// Resolves when the reader of stdout closes the pipe. Never resolves for a file.
#[expect(
    deprecated,
    reason = "the replacement is unsafe to guard against closed descriptors; stdout stays open"
)]
async fn stdout_closed() {
    match AsyncFd::with_interest(std::io::stdout(), Interest::ERROR) {
        Ok(stdout) => drop(stdout.ready(Interest::ERROR).await),
        Err(_) => std::future::pending().await,
    }
}

/// Prints the resume offset on Ctrl-C. Uses a separate task, because writing to a pager can block forever.
fn print_offset_on_interrupt(resume_offset: Arc<Mutex<String>>) -> anyhow::Result<()> {
    let mut interrupted = signal(SignalKind::interrupt())?;
    tokio::spawn(async move {
        interrupted.recv().await;
        let offset = resume_offset.lock();
        // The start of a history is unknown until a node responds.
        if !offset.is_empty() {
            note!("next offset {offset}");
        }
        std::process::exit(130);
    });
    Ok(())
}

/// Prints what a reader returns, and keeps `resume_offset` at the end of the printed data.
async fn print_all(mut reader: Reader, resume_offset: &Mutex<String>) -> anyhow::Result<Ending> {
    *resume_offset.lock() = reader.offset().to_owned();
    while let Some(chunk) = reader.next().await? {
        if !print(&chunk)? {
            return Ok(Ending::StdoutClosed);
        }
        *resume_offset.lock() = chunk.next_offset;
    }
    if reader.is_closed() {
        note!("next offset {}; {}", reader.offset(), describe_closure(reader.close_reason()));
    } else {
        note!("next offset {}", reader.offset());
    }
    Ok(Ending::Stream(reader.close_reason().cloned()))
}

/// Copies a chunk to stdout, with one line per JSON message. Returns false on a broken pipe.
fn print(chunk: &Chunk) -> anyhow::Result<bool> {
    let written = if chunk.is_json {
        let messages: Vec<&RawValue> = chunk.messages()?;
        let lines: String = messages.iter().map(|message| one_line(message.get()) + "\n").collect();
        output::write_bytes(lines.as_bytes())
    } else {
        output::write_bytes(&chunk.data)
    };
    match written {
        Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => Ok(false),
        written => written.map(|()| true).context("cannot write to stdout"),
    }
}

/// Removes line breaks, which JSON only allows between tokens.
fn one_line(message: &str) -> String {
    message.replace(['\r', '\n'], " ")
}
