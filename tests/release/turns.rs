//! The current AI SDK adapter continues the chats of a released one, and stores what that one can read.

use crate::compare::differences;
use crate::fixtures::{Release, test_releases};
use crate::sandbox::{Sandbox, Server};
use anyhow::{Context, Result, ensure};
use headwater_harness::wait::WAIT_TIMEOUT;
use serde::Deserialize;
use serde_json::Value;
use std::fs;
use std::path::Path;
use std::process::Stdio;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::Command;
use tokio::time::timeout;

test_releases!(c0fca0aa: continues_released_chats, stores_the_same_entries);

#[derive(Deserialize)]
struct Step {
    /// A line for `chat_backend.js`.
    send: Value,
    expect: Value,
    /// The keys whose values this step makes from the time or at random.
    volatile: Vec<String>,
}

async fn replay(release: Release, name: &str, server: &Server) -> Result<()> {
    let repository = Path::new(env!("CARGO_MANIFEST_DIR"));
    let [url, ..] = server.urls();

    let mut command = Command::new("node");
    command.arg(repository.join("tests/release/chat_backend.js"));
    command.arg(repository.join("host/client/typescript")).arg(url);
    let mut backend = command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true).spawn()?;
    let mut input = backend.stdin.take().context("no input")?;
    let mut output = BufReader::new(backend.stdout.take().context("no output")?).lines();

    for (line, step) in (1..).zip(release.jsonl::<Step>(name)?) {
        let place = format!("{name}.jsonl:{line}");
        input.write_all(format!("{}\n", step.send).as_bytes()).await?;
        let result = timeout(WAIT_TIMEOUT, output.next_line()).await.context(place.clone())??;
        let actual: Value = result.with_context(|| format!("{place}: the backend has exited"))?.parse()?;

        let volatile = Vec::from_iter(step.volatile.iter().map(String::as_str));
        let changes = differences(&step.expect, &actual, &volatile);
        ensure!(changes.is_empty(), "{place}: {}", changes.join("; "));
    }
    Ok(())
}

async fn continues_released_chats(release: Release) -> Result<()> {
    let sandbox = Sandbox::restore(release, "turns").await?;
    let server = sandbox.serve(1, |_| ()).await?;
    replay(release, "turns-continued", &server).await
}

/// During a deployment, old and new backends share a record.
async fn stores_the_same_entries(release: Release) -> Result<()> {
    let sandbox = Sandbox::new(release)?;
    fs::write(sandbox.root().join("flags"), "--allow-listing")?;
    let server = sandbox.serve(1, |_| ()).await?;
    replay(release, "turns-written", &server).await
}
