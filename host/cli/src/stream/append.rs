//! `headwater append`.

use super::client::{LONG_RETRY_TIMEOUT, StreamClient};
use super::lines::{Batch, Batcher, json_text};
use crate::paths;
use anyhow::{Context, bail, ensure};
use bytes::Bytes;
use headwater_node_protocol::headers::names;
use headwater_node_protocol::limits::MAX_BODY;
use headwater_node_protocol::media::is_json;
use http::{HeaderName, Method, StatusCode, header};
use std::io::IsTerminal;
use std::path::PathBuf;
use tokio::io::{AsyncRead, AsyncReadExt};

/// Reads the record from the argument, a file or stdin.
pub async fn read_record(data: Option<String>, file: Option<PathBuf>, close: bool) -> anyhow::Result<Bytes> {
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
    let (mut input, mut record) = (open(file).await?.take(MAX_BODY as u64 + 1), Vec::new());
    input.read_to_end(&mut record).await.context("cannot read the input")?;
    let limit = MAX_BODY >> 20;
    ensure!(record.len() <= MAX_BODY, "record exceeds the {limit} MiB limit; --lines appends line by line");
    Ok(record.into())
}

/// Opens a file, or stdin.
#[allow(clippy::disallowed_methods, reason = "`Disk` cannot stream from a pipe or a read-only file")]
async fn open(file: Option<PathBuf>) -> anyhow::Result<Box<dyn AsyncRead + Unpin>> {
    let Some(file) = file else { return Ok(Box::new(tokio::io::stdin())) };
    let opened = tokio::fs::File::open(&file).await;
    Ok(Box::new(opened.with_context(|| format!("cannot read {}", file.display()))?))
}

/// Appends each line exactly once. A pipe cannot be reread, so this retries as an idempotent producer.
pub async fn append_lines(
    client: &StreamClient,
    name: &str,
    file: Option<PathBuf>,
    content_type: Option<String>,
) -> anyhow::Result<()> {
    let input = open(file).await?;
    let path = paths::stream(name);
    let content_type = match content_type {
        Some(content_type) => content_type,
        None => fetch_content_type(client, &path).await?,
    };
    let mut batches = Batcher::new(input, is_json(&content_type));
    let mut sent = 0_u64;
    while let Some(Batch { first_line, body }) = batches.next().await? {
        let headers = [
            (header::CONTENT_TYPE, content_type.clone()),
            (names::PRODUCER_ID, format!("headwater-{}", client.id())),
            (names::PRODUCER_EPOCH, "0".to_owned()),
            (names::PRODUCER_SEQ, sent.to_string()),
        ];
        let appended = async {
            client
                .send_with_retries(Method::POST, &path, &headers, body.into(), LONG_RETRY_TIMEOUT)
                .await?
                .error_for_status()
                .await
        };
        appended.await.with_context(|| format!("cannot append from line {first_line}"))?;
        sent += 1;
    }
    Ok(())
}

/// Appends one record. Uses no producer, because a script that calls this in a loop would reach their limit.
pub async fn append(
    client: &StreamClient,
    name: &str,
    mut body: Bytes,
    content_type: Option<String>,
    seq: Option<String>,
    close: bool,
) -> anyhow::Result<()> {
    let path = paths::stream(name);
    if body.is_empty() && !close {
        bail!("nothing to append: the input is empty");
    }
    let mut headers: Vec<(HeaderName, String)> = Vec::new();
    if !body.is_empty() {
        let content_type = match content_type {
            Some(content_type) => content_type,
            None => fetch_content_type(client, &path).await?,
        };
        if is_json(&content_type) {
            body = body.slice_ref(json_text(&body)?);
        }
        headers.push((header::CONTENT_TYPE, content_type));
    }
    headers.extend(seq.map(|seq| (names::SEQ, seq)));
    if close {
        headers.push((names::CLOSED, "true".to_owned()));
    }
    let response = client.send(Method::POST, &path, &headers, body).await?.error_for_status().await?;
    note!("next offset {}", response.header(&names::NEXT_OFFSET).unwrap_or("unknown"));
    Ok(())
}

async fn fetch_content_type(client: &StreamClient, path: &str) -> anyhow::Result<String> {
    let response = client.head(path).await?;
    if response.status == StatusCode::NOT_FOUND {
        bail!("the stream does not exist: create it first ({})", response.url);
    }
    let response = response.error_for_status().await?;
    let content_type =
        response.header(&header::CONTENT_TYPE).context("response has no Content-Type header")?;
    Ok(content_type.to_owned())
}
