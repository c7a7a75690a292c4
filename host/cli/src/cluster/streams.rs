//! Admin operations on streams.

use crate::client::{AdminClient, decode};
use crate::paths;
use headwater_node_admin_api::retention::{RetentionRequest, TrimRequest};
use headwater_node_admin_api::streams::Stream;
use headwater_node_admin_api::transfers::{StreamQuery, TransferRequest};
use serde_json::{Value, json};

pub(crate) async fn get(client: &AdminClient, name: &str) -> anyhow::Result<Value> {
    client.get(&paths::admin_stream(name)).await
}

pub(crate) async fn accept_loss(client: &AdminClient, name: &str) -> anyhow::Result<Value> {
    client.post(&format!("{}/accept-loss", paths::admin_stream(name)), &json!({})).await
}

pub(crate) async fn transfer(
    client: &AdminClient,
    name: &str,
    to: u64,
    force: bool,
) -> anyhow::Result<Value> {
    client.submit("/admin/transfer", &TransferRequest { stream: paths::stream(name), to, force }).await
}

pub(crate) async fn cancel_transfer(client: &AdminClient, name: &str) -> anyhow::Result<Value> {
    client.delete(&format!("/admin/transfer?{}", StreamQuery { stream: paths::stream(name) })).await
}

/// Sets the given limits and returns the stream. Unset limits keep their value unless `clear_others` is true.
pub(crate) async fn retain(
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

pub(crate) async fn trim(client: &AdminClient, name: &str, request: &TrimRequest) -> anyhow::Result<Value> {
    client.submit(&format!("{}/trim", paths::admin_stream(name)), request).await
}
