//! `headwater append` of one record.

use super::lifecycle;
use super::lines::json_text;
use anyhow::{Context, bail, ensure};
use bytes::Bytes;
use headwater_client::{AppendOptions, CloseReason, ErrorKind, Stream};
use headwater_node_protocol::limits::MAX_BODY;
use headwater_node_protocol::media::is_json;
use std::io::IsTerminal;
use std::path::PathBuf;
use tokio::io::{AsyncRead, AsyncReadExt};

/// Reads the record from the argument, a file or stdin.
pub(crate) async fn read_record(
    data: Option<String>,
    file: Option<PathBuf>,
    close: bool,
) -> anyhow::Result<Bytes> {
    if let Some(data) = data {
        return Ok(data.into());
    }
    if file.is_none() && std::io::stdin().is_terminal() {
        if close {
            return Ok(Bytes::new());
        }
        note!("(reading the record from stdin; press Ctrl-D to finish)");
    }
    // The limit is enforced here because the input may be unbounded.
    let mut input = open(file).await?.take(MAX_BODY as u64 + 1);
    let mut record = Vec::new();
    input.read_to_end(&mut record).await.context("cannot read the input")?;
    let limit = MAX_BODY >> 20;
    ensure!(record.len() <= MAX_BODY, "record exceeds the {limit} MiB limit; --lines appends line by line");
    Ok(record.into())
}

/// Opens a file, or stdin.
#[allow(clippy::disallowed_methods, reason = "`Disk` cannot stream from a pipe or a read-only file")]
pub(crate) async fn open(file: Option<PathBuf>) -> anyhow::Result<Box<dyn AsyncRead + Unpin>> {
    let Some(file) = file else { return Ok(Box::new(tokio::io::stdin())) };
    let opened = tokio::fs::File::open(&file).await;
    Ok(Box::new(opened.with_context(|| format!("cannot read {}", file.display()))?))
}

/// Appends one record. Uses no producer, because a script that calls this in a loop would reach their limit.
pub(crate) async fn append(
    mut stream: Stream,
    mut body: Bytes,
    content_type: Option<String>,
    seq: Option<String>,
    close: bool,
    reason: Option<CloseReason>,
) -> anyhow::Result<()> {
    if !body.is_empty() {
        let content_type = resolve_content_type(&stream, content_type).await?;
        if is_json(&content_type) {
            body = body.slice_ref(json_text(&body)?);
        }
        stream = stream.with_content_type(content_type);
    }

    ensure!(close || !body.is_empty(), "nothing to append: the input is empty");
    if body.is_empty() && seq.is_none() && reason.is_some() {
        // Reports an earlier close, whose reason stays.
        return lifecycle::close(&stream, reason).await;
    }

    let mut options = AppendOptions::default().close(close);
    if let Some(reason) = reason {
        options = options.close_reason(reason);
    }
    if let Some(seq) = seq {
        options = options.seq(seq);
    }

    let offset = stream.append_with(body, options).await?;
    note!("next offset {offset}");
    Ok(())
}

pub(crate) async fn resolve_content_type(stream: &Stream, given: Option<String>) -> anyhow::Result<String> {
    if let Some(content_type) = given {
        return Ok(content_type);
    }
    match stream.head().await {
        Ok(metadata) => Ok(metadata.content_type),
        Err(error) if error.kind() == ErrorKind::NotFound => {
            bail!("the stream does not exist: create it first ({})", stream.url())
        }
        Err(error) => Err(error.into()),
    }
}
