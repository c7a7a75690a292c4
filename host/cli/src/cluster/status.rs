//! `headwater cluster`, `headwater nodes` and `headwater subscriptions`.

use crate::client::{AdminClient, decode};
use crate::output::format::{byte_size, cell, sanitize, short_digest};
use crate::output::{out, print_json, print_table};
use headwater_node_api::cluster::{Cluster, StreamCounts};
use headwater_node_api::nodes::Node;
use headwater_node_api::subscriptions::Subscription;
use serde::de::DeserializeOwned;

const NODE_COLUMNS: [&str; 11] = [
    "ID",
    "STATE",
    "SLOTS",
    "ASSIGNED",
    "PLACED",
    "OPENED",
    "APPENDS/S",
    "BYTES/S",
    "DRAINING",
    "ADDRESS",
    "LABELS",
];
const SUBSCRIPTION_COLUMNS: [&str; 7] = ["ROOT", "ID", "TYPE", "TO", "STATUS", "FAILURES", "RETRY AFTER"];

pub async fn cluster(client: &AdminClient, as_json: bool) -> anyhow::Result<()> {
    let body = client.get("/admin/cluster").await?;
    if as_json {
        print_json(&body);
        return Ok(());
    }
    let cluster: Cluster = decode(&body)?;
    out!("leader    node {}", cell(cluster.leader));
    if !cluster.quorum && cluster.behind.is_none() {
        out!("          without a quorum: streams cannot be created, placed or transferred");
    }
    out!("voters    {}", cell(cluster.voters));
    out!("learners  {}", cell(cluster.learners));
    out!("nodes     {}", cluster.nodes);
    let StreamCounts { total, unplaced, placed, opened, closed } = cluster.streams;
    out!("streams   {total} ({unplaced} unplaced, {placed} placed, {opened} opened, {closed} closed)");
    out!("transfers {}", cluster.transfers);
    let policy = cluster.policy;
    out!(
        "policy    {} {} (active from index {}; all policies: {} fallbacks on this node)",
        sanitize(&policy.name),
        short_digest(&policy.digest),
        policy.activated_index,
        policy.fallbacks,
    );
    if let Some(reason) = policy.without_effect {
        out!("          {reason}");
    }
    if cluster.cluster_version >= Some(headwater_metadata::version::V15) {
        super::balance::print_summary(client).await;
    }
    let digest = short_digest(&cluster.state_digest);
    out!("state     {digest} at index {} ({})", cluster.applied_index, cell(cluster.standing));
    if let Some(reason) = cluster.behind {
        out!("          {reason}");
    }
    out!("id        {}", sanitize(&cluster.cluster));
    if let Some(index @ 1..) = cluster.archived_index {
        out!("archive   up to index {index}");
    }
    if let Some((version, latest)) = cluster.cluster_version.zip(cluster.latest_version) {
        out!("version   {version}");
        if version < latest {
            out!("          once every node supports version {latest}, run `headwater upgrade finalize`");
        }
    }
    Ok(())
}

pub async fn nodes(client: &AdminClient, as_json: bool) -> anyhow::Result<()> {
    list(client, "/admin/nodes", NODE_COLUMNS, node_row, as_json).await
}

pub async fn subscriptions(client: &AdminClient, as_json: bool) -> anyhow::Result<()> {
    list(client, "/admin/subscriptions", SUBSCRIPTION_COLUMNS, subscription_row, as_json).await
}

async fn list<T: DeserializeOwned, const N: usize>(
    client: &AdminClient,
    path: &str,
    columns: [&str; N],
    row: fn(T) -> [String; N],
    as_json: bool,
) -> anyhow::Result<()> {
    let body = client.get(path).await?;
    if as_json {
        print_json(&body);
        return Ok(());
    }
    let rows: Vec<_> = decode::<Vec<T>>(&body)?.into_iter().map(row).map(Vec::from).collect();
    print_table(&columns, &rows);
    Ok(())
}

fn node_row(node: Node) -> [String; 11] {
    let (appends, bytes) = node.load.map(|load| (load.appends, byte_size(load.bytes))).unzip();
    [
        cell(node.id),
        cell(node.state),
        cell(node.slots),
        cell(node.assigned),
        cell(node.placed),
        cell(node.opened),
        cell(appends),
        cell(bytes),
        cell(node.draining),
        cell(node.address),
        cell(node.labels),
    ]
}

fn subscription_row(subscription: Subscription) -> [String; 7] {
    let Subscription { root, id, kind, to, status, failures, retry_after } = subscription;
    [cell(root), cell(id), cell(kind), cell(to), cell(status), cell(failures), cell(retry_after)]
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn node_row_shows_load_once_reported() {
        let row = |load: Value| {
            let node = json!({
                "id": 1, "epoch": 9, "state": "silent", "slots": 2, "assigned": 7, "placed": 3, "opened": 4,
                "draining": false, "labels": { "zone": "a" }, "load": load,
            });
            node_row(decode(&node).unwrap()).join(" ")
        };
        let load = json!({ "appends": 120, "bytes": 3 << 20, "open": 4, "memory": 0, "placed_since": 0 });
        assert_eq!(row(load), "1 silent 2 7 3 4 120 3.0 MiB false - zone=a");
        assert_eq!(row(Value::Null), "1 silent 2 7 3 4 - - false - zone=a");
    }
}
