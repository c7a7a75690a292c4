//! Admin operations on streams.

use crate::client::{AdminClient, decode};
use crate::paths;
use anyhow::Context;
use headwater_node_admin_api::retention::{RetentionRequest, TrimRequest, TtlRequest};
use headwater_node_admin_api::streams::Stream;
use headwater_node_admin_api::transfers::{StreamQuery, TransferRequest};
use headwater_node_admin_api::values::duration;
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

/// Parses the value of `retain --ttl`.
pub(crate) fn parse_ttl(text: &str) -> Result<TtlRequest, String> {
    if text == "none" {
        return Ok(TtlRequest { ttl: None });
    }
    if duration(text)?.is_zero() {
        return Err("a TTL of 0 would delete the stream; for no TTL, pass `none`".to_owned());
    }
    Ok(TtlRequest { ttl: Some(text.to_owned()) })
}

/// Sets the given limits and TTL, and returns the stream.
pub(crate) async fn retain(
    client: &AdminClient,
    name: &str,
    limits: RetentionRequest,
    clear_others: bool,
    ttl: Option<TtlRequest>,
) -> anyhow::Result<Value> {
    let Some(ttl) = ttl else { return set_limits(client, name, limits, clear_others).await };

    // A refused command should change nothing. Limits can be checked here, but only the cluster knows whether its
    // version can change a TTL.
    limits.limits().map_err(anyhow::Error::msg)?;
    let changed = client.submit(&format!("{}/ttl", paths::admin_stream(name)), &ttl).await?;
    note!(
        "warning: an application that repeats its create with another Stream-TTL or with Stream-Expires-At now gets \
         409. Have it omit the header"
    );

    if !clear_others && limits == RetentionRequest::default() {
        return Ok(changed);
    }
    let changed = set_limits(client, name, limits, clear_others).await;
    changed.context("set the TTL, but the request for the retention limits failed, so repeat the command")
}

/// Unset limits keep their value unless `clear_others` is true.
async fn set_limits(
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
