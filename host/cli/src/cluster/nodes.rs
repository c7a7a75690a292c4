//! Admin operations on nodes.

use crate::client::{AdminClient, decode};
use crate::output::format::cell;
use crate::output::{out, print_json};
use crate::paths;
use headwater_node_admin_api::cluster::{KeepStateRequest, KeepStateResponse};
use headwater_node_admin_api::nodes::{EvictQuery, Node, UpdateNodeRequest};
use serde_json::Value;
use std::collections::BTreeMap;

pub(crate) async fn set_slots(client: &AdminClient, id: u64, slots: u32) -> anyhow::Result<Value> {
    let request = UpdateNodeRequest { slots: Some(slots), ..Default::default() };
    client.submit(&paths::admin_node(id), &request).await
}

pub(crate) async fn set_draining(client: &AdminClient, id: u64, draining: bool) -> anyhow::Result<Value> {
    let request = UpdateNodeRequest { draining: Some(draining), ..Default::default() };
    client.submit(&paths::admin_node(id), &request).await
}

/// Merges the changes into the current labels, because the API replaces the whole set.
pub(crate) async fn merge_labels(
    client: &AdminClient,
    id: u64,
    set: &[(String, String)],
    remove: &[String],
) -> anyhow::Result<BTreeMap<String, String>> {
    let Node { mut labels, .. } = decode(&client.get(&paths::admin_node(id)).await?)?;
    labels.extend(set.iter().cloned());
    for keys in remove {
        // A key may itself contain a comma.
        if labels.remove(keys).is_none() {
            labels.retain(|key, _| !keys.split(',').any(|removed| removed.trim() == key));
        }
    }
    Ok(labels)
}

pub(crate) async fn set_labels(
    client: &AdminClient,
    id: u64,
    labels: BTreeMap<String, String>,
) -> anyhow::Result<Value> {
    let request = UpdateNodeRequest { labels: Some(labels), ..Default::default() };
    client.submit(&paths::admin_node(id), &request).await
}

pub(crate) async fn evict(client: &AdminClient, id: u64, force: bool) -> anyhow::Result<Value> {
    client.delete(&format!("{}?{}", paths::admin_node(id), EvictQuery { if_silent: !force })).await
}

/// Resolves a divergence in favour of node `id`, and prints the outcome for each node.
pub(crate) async fn keep_state(client: &AdminClient, id: u64, as_json: bool) -> anyhow::Result<()> {
    let body = client.submit("/admin/state", &KeepStateRequest { keep: id }).await?;
    if as_json {
        print_json(&body);
        return Ok(());
    }
    for node in decode::<KeepStateResponse>(&body)?.nodes {
        out!("node {} {}", node.id, cell(node.does));
    }
    Ok(())
}
