//! `headwater read` and `headwater tail`.

use super::client::{LONG_RETRY_TIMEOUT, RETRY_TIMEOUT, StreamClient};
use super::response::Response;
use crate::paths;
use anyhow::Context;
use headwater_node_protocol::headers::names;
use headwater_node_protocol::limits::READ;
use headwater_node_protocol::media::is_json;
use http::{StatusCode, header};
use parking_lot::Mutex;
use serde_json::value::RawValue;
use std::io::Write;
use std::sync::Arc;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::signal::unix::{SignalKind, signal};

/// Prints a stream from `offset` to its current tail.
pub async fn read(client: &StreamClient, name: &str, mut offset: String) -> anyhow::Result<()> {
    let path = paths::stream(name);
    loop {
        // JSON responses are buffered, so keep them small.
        let target = format!("{path}?max-bytes={READ}&offset={offset}");
        let mut response = client.get(&target, RETRY_TIMEOUT).await?.error_for_status().await?;
        if !print_body(&mut response).await? {
            return Ok(());
        }
        offset = next_offset(&response)?;
        if response.header(&names::UP_TO_DATE).is_some() {
            let closed =
                if response.header(&names::CLOSED).is_some() { "; the stream is closed" } else { "" };
            note!("next offset {offset}{closed}");
            return Ok(());
        }
    }
}

/// Prints a stream from `offset` until the stream or stdout is closed.
pub async fn tail(client: &StreamClient, name: &str, offset: String) -> anyhow::Result<()> {
    tokio::select! {
        result = follow(client, name, offset) => result,
        () = stdout_closed() => Ok(()),
    }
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
        note!("next offset {}", resume_offset.lock());
        std::process::exit(130);
    });
    Ok(())
}

async fn follow(client: &StreamClient, name: &str, mut offset: String) -> anyhow::Result<()> {
    let path = paths::stream(name);
    let resume_offset = Arc::new(Mutex::new(offset.clone()));
    print_offset_on_interrupt(resume_offset.clone())?;
    if offset == "now" {
        // Resolve `now` once, so that retries do not skip records.
        let target = format!("{path}?offset=now");
        offset = next_offset(&client.get(&target, LONG_RETRY_TIMEOUT).await?.error_for_status().await?)?;
    }
    let mut cursor = String::new();
    loop {
        resume_offset.lock().clone_from(&offset);
        let target = format!("{path}?{cursor}live=long-poll&offset={offset}");
        let mut response = client.get(&target, LONG_RETRY_TIMEOUT).await?.error_for_status().await?;
        if !print_body(&mut response).await? {
            return Ok(());
        }
        offset = next_offset(&response)?;
        if response.header(&names::CLOSED).is_some() {
            note!("next offset {offset}; the stream is closed");
            return Ok(());
        }
        cursor = response.header(&names::CURSOR).map(|c| format!("cursor={c}&")).unwrap_or_default();
    }
}

fn next_offset(response: &Response) -> anyhow::Result<String> {
    Ok(response.header(&names::NEXT_OFFSET).context("response has no Stream-Next-Offset header")?.to_owned())
}

/// Copies a body to stdout, with one line per JSON message. Returns false on a broken pipe.
async fn print_body(response: &mut Response) -> anyhow::Result<bool> {
    let json = response.header(&header::CONTENT_TYPE).is_some_and(is_json);
    let mut out = std::io::stdout();
    let written = if json && response.status == StatusCode::OK {
        let body = response.bytes().await?;
        let messages: Vec<&RawValue> =
            serde_json::from_slice(&body).context("response is not a JSON array")?;
        messages.iter().try_for_each(|message| writeln!(out, "{}", one_line(message.get())))
    } else {
        let mut written = Ok(());
        while let (Ok(()), Some(chunk)) = (&written, response.chunk().await?) {
            written = out.write_all(&chunk);
        }
        written
    };
    match written.and_then(|()| out.flush()) {
        Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => Ok(false),
        written => written.map(|()| true).context("cannot write to stdout"),
    }
}

/// Removes line breaks, which JSON only allows between tokens.
fn one_line(message: &str) -> String {
    message.replace(['\r', '\n'], " ")
}
