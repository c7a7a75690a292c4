//! `headwater create` and `headwater delete`.

use super::client::StreamClient;
use crate::paths;
use anyhow::bail;
use bytes::Bytes;
use headwater_env::Env;
use headwater_node_protocol::headers::names;
use headwater_node_protocol::time;
use http::{Method, StatusCode, header};

pub async fn create(
    client: &StreamClient,
    env: &Env,
    name: &str,
    content_type: String,
    ttl: Option<u64>,
    expires_at: Option<String>,
) -> anyhow::Result<()> {
    if name.split('/').any(|part| matches!(part, "." | "..")) {
        bail!("invalid stream name `{name}`: most HTTP clients remove `.` and `..` segments");
    }
    if let Some(at) = &expires_at
        && time::parse(at).is_some_and(|at_ms| at_ms <= env.now_ms())
    {
        bail!("--expires-at {at} is in the past");
    }
    let mut headers = vec![(header::CONTENT_TYPE, content_type)];
    headers.extend(ttl.map(|seconds| (names::TTL, seconds.to_string())));
    headers.extend(expires_at.map(|at| (names::EXPIRES_AT, at)));
    let response = client.send(Method::PUT, &paths::stream(name), &headers, Bytes::new()).await?;
    let response = response.error_for_status().await?;
    let outcome = if response.status == StatusCode::CREATED { "created" } else { "already exists:" };
    note!("{outcome} {}", paths::display(&response.url));
    Ok(())
}

pub async fn delete(client: &StreamClient, name: &str) -> anyhow::Result<()> {
    let response = client.send(Method::DELETE, &paths::stream(name), &[], Bytes::new()).await?;
    note!("deleted {}", paths::display(&response.error_for_status().await?.url));
    Ok(())
}
