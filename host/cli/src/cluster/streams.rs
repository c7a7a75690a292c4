//! Admin operations on streams.

use crate::client::{AdminClient, decode};
use crate::output::format::shell_word;
use crate::paths;
use headwater_node_api::retention::{RetentionRequest, TrimRequest};
use headwater_node_api::streams::Stream;
use headwater_node_api::transfers::{StreamQuery, TransferRequest};
use headwater_node_api::values::duration;
use serde_json::{Value, json};

pub async fn get(client: &AdminClient, name: &str) -> anyhow::Result<Value> {
    client.get(&paths::admin_stream(name)).await
}

pub async fn accept_loss(client: &AdminClient, name: &str) -> anyhow::Result<Value> {
    client.post(&format!("{}/accept-loss", paths::admin_stream(name)), &json!({})).await
}

pub async fn transfer(client: &AdminClient, name: &str, to: u64, force: bool) -> anyhow::Result<Value> {
    client.submit("/admin/transfer", &TransferRequest { stream: paths::stream(name), to, force }).await
}

pub async fn cancel_transfer(client: &AdminClient, name: &str) -> anyhow::Result<Value> {
    client.delete(&format!("/admin/transfer?{}", StreamQuery { stream: paths::stream(name) })).await
}

/// Sets the given limits and returns the stream. Unset limits keep their value unless `clear_others` is true.
pub async fn retain(
    client: &AdminClient,
    name: &str,
    mut limits: RetentionRequest,
    clear_others: bool,
) -> anyhow::Result<Value> {
    let body = get(client, name).await?;
    if !clear_others {
        if limits == RetentionRequest::default() {
            return Ok(body);
        }
        let current = decode::<Stream>(&body)?.retention;
        limits = RetentionRequest { age: limits.age.or(current.age), bytes: limits.bytes.or(current.bytes) };
    }

    let changed = client.submit(&format!("{}/retention", paths::admin_stream(name)), &limits).await?;
    if changed["retention"] != body["retention"] {
        note!(
            "warning: an application that repeats its create with other limits in Headwater-Retain-Age or \
             Headwater-Retain-Bytes now gets 409. Have it omit both headers"
        );
    }
    Ok(changed)
}

/// Warns if a stream has a retention limit of 0, which other systems take for no limit.
pub fn warn_if_nothing_is_kept(stream: &Value) -> anyhow::Result<()> {
    let Stream { name, retention, .. } = decode(stream)?;
    let age = retention.age.as_deref().and_then(|age| duration(age).ok());
    if retention.bytes == Some(0) || age.is_some_and(|age| age.is_zero()) {
        note!(
            "warning: a limit of 0 keeps nothing: all data is trimmed within seconds, and does not return. For no \
             limit, run `headwater retain {} --forever`",
            shell_word(&paths::display(&name))
        );
    }
    Ok(())
}

pub async fn trim(client: &AdminClient, name: &str, request: &TrimRequest) -> anyhow::Result<Value> {
    client.submit(&format!("{}/trim", paths::admin_stream(name)), request).await
}
