//! `headwater create` and `headwater delete`.

use crate::paths;
use anyhow::bail;
use headwater_client::{Expiry, Stream};
use headwater_env::Env;
use headwater_node_protocol::time;

pub async fn create(
    stream: &Stream,
    env: &Env,
    name: &str,
    content_type: &str,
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
    let expiry = ttl.map(Expiry::Ttl).or(expires_at.map(Expiry::At)).unwrap_or_default();
    let outcome = if stream.create_with(content_type, expiry).await? { "created" } else { "already exists:" };
    note!("{outcome} {}", paths::display(&stream.url()));
    Ok(())
}

pub async fn delete(stream: &Stream) -> anyhow::Result<()> {
    stream.delete().await?;
    note!("deleted {}", paths::display(&stream.url()));
    Ok(())
}
