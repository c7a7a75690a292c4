//! `headwater append`.

use super::client::{LONG_RETRY_TIMEOUT, StreamClient};
use crate::paths;
use anyhow::{Context, bail, ensure};
use bytes::Bytes;
use headwater_env::Env;
use headwater_node_protocol::headers::names;
use headwater_node_protocol::limits::MAX_BODY;
use headwater_node_protocol::media::is_json;
use http::{HeaderName, Method, StatusCode, header};
use std::io::IsTerminal;
use std::path::PathBuf;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};

/// Reads the record from the argument, a file or stdin.
pub async fn read_record(
    env: &Env,
    data: Option<String>,
    file: Option<PathBuf>,
    close: bool,
) -> anyhow::Result<Bytes> {
    if let Some(data) = data {
        return Ok(data.into());
    }
    if let Some(file) = file {
        let bytes = env.disk.read(&file).with_context(|| format!("cannot read {}", file.display()))?;
        return Ok(bytes.into());
    }
    if std::io::stdin().is_terminal() {
        if close {
            return Ok(Bytes::new());
        }
        eprintln!("(reading the record from stdin; press Ctrl-D to finish)");
    }
    let mut bytes = Vec::new();
    tokio::io::stdin()
        .take(MAX_BODY as u64 + 1)
        .read_to_end(&mut bytes)
        .await
        .context("cannot read stdin")?;
    check_size(&bytes)?;
    Ok(bytes.into())
}

/// Enforces the server's size limit locally, because stdin may be unbounded.
fn check_size(record: &[u8]) -> anyhow::Result<()> {
    let limit = MAX_BODY >> 20;
    ensure!(record.len() <= MAX_BODY, "record exceeds the {limit} MiB limit; --lines appends one per line");
    Ok(())
}

/// Appends each line exactly once. A pipe cannot be reread, so this retries as an idempotent producer.
pub async fn append_lines(
    client: &StreamClient,
    name: &str,
    content_type: Option<String>,
) -> anyhow::Result<()> {
    let path = paths::stream(name);
    let content_type = match content_type {
        Some(content_type) => content_type,
        None => fetch_content_type(client, &path).await?,
    };
    let json = is_json(&content_type);
    let mut input = BufReader::new(tokio::io::stdin());
    let mut sent = 0_u64;
    for number in 1_u64.. {
        let mut line = Vec::new();
        (&mut input)
            .take(MAX_BODY as u64 + 1)
            .read_until(b'\n', &mut line)
            .await
            .context("cannot read stdin")?;
        if line.is_empty() {
            break;
        }
        check_size(&line)?;
        if json && line.trim_ascii().is_empty() {
            continue;
        }
        let headers = [
            (header::CONTENT_TYPE, content_type.clone()),
            (names::PRODUCER_ID, format!("headwater-{}", client.id())),
            (names::PRODUCER_EPOCH, "0".to_owned()),
            (names::PRODUCER_SEQ, sent.to_string()),
        ];
        let appended = async {
            client
                .send_with_retries(Method::POST, &path, &headers, line.into(), LONG_RETRY_TIMEOUT)
                .await?
                .error_for_status()
                .await
        };
        appended.await.with_context(|| format!("line {number}"))?;
        sent += 1;
    }
    Ok(())
}

/// Appends one record. Never retries, because a failed request may have taken effect.
pub async fn append(
    client: &StreamClient,
    name: &str,
    body: Bytes,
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
        headers.push((header::CONTENT_TYPE, content_type));
    }
    headers.extend(seq.map(|seq| (names::SEQ, seq)));
    if close {
        headers.push((names::CLOSED, "true".to_owned()));
    }
    let response = client.send(Method::POST, &path, &headers, body).await?.error_for_status().await?;
    eprintln!("next offset {}", response.header(&names::NEXT_OFFSET).unwrap_or("unknown"));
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
