//! `headwater cluster`, `headwater nodes` and `headwater subscriptions`.

use super::doctor;
use crate::client::{AdminClient, decode};
use crate::output::format::{byte_size, cell, sanitize, short_digest};
use crate::output::{out, print_json, print_table};
use headwater_node_admin_api::cluster::{Cluster, Consistency, StreamCounts, WalStoreUse};
use headwater_node_admin_api::diagnosis::ClusterProblem;
use headwater_node_admin_api::nodes::{Node, NodeState, SetAside};
use headwater_node_admin_api::subscriptions::Subscription;
use std::time::{Duration, UNIX_EPOCH};

const NODE_COLUMNS: [&str; 12] = [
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
    "VERSION",
];
const SUBSCRIPTION_COLUMNS: [&str; 9] =
    ["ROOT", "ID", "TYPE", "TO", "STATUS", "FAILURES", "RETRY AFTER", "BACKLOG", "LAST ERROR"];

pub(crate) async fn cluster(client: &AdminClient, as_json: bool) -> anyhow::Result<()> {
    let body = client.get("/admin/cluster").await?;
    if as_json {
        print_json(&body);
        return Ok(());
    }

    let cluster: Cluster = decode(&body)?;
    let diagnosis = doctor::problems(client).await;
    match &diagnosis {
        Ok(problems) if problems.is_empty() => out!("problems  none"),
        Ok(problems) => out!("problems  {}\n{}", doctor::summary(problems), doctor::render(problems)),
        Err(error) => out!("problems  unknown: {}", sanitize(&format!("{error:#}"))),
    }

    let problems = diagnosis.unwrap_or_default();
    let is_stale = cluster.stale || !cluster.quorum || has_lost_quorum(&problems);
    let stale = if is_stale { " (stale)" } else { "" };
    match cluster.leader {
        Some(leader) if is_unreachable(&problems, leader) => {
            out!("leader    node {leader} (stale, unreachable)")
        }
        Some(leader) => out!("leader    node {leader}{stale}"),
        None => out!("leader    none"),
    }
    if !cluster.quorum && cluster.behind.is_none() {
        out!("          without a quorum: streams cannot be created, placed or transferred");
    }
    out!("voters    {}", members(&cluster.voters, &problems));
    out!("learners  {}", members(&cluster.learners, &problems));

    out!("nodes     {}{stale}", cluster.nodes);
    let StreamCounts { total, unplaced, placed, opened, closed: released } = cluster.streams;
    out!(
        "streams   {total} ({unplaced} unplaced, {placed} placed, {opened} opened, {released} released){stale}"
    );
    out!("transfers {}", cluster.transfers);

    let policy = cluster.policy;
    let mut label = sanitize(&policy.name);
    if policy.digest != headwater_node_metadata::Digest::BUILTIN.to_string() {
        label += &format!(" {}", short_digest(&policy.digest));
    }
    out!(
        "policy    {label} (active from index {}; all policies: {} fallbacks on this node)",
        policy.activated_index,
        policy.fallbacks,
    );
    if let Some(reason) = policy.without_effect {
        out!("          {reason}");
    }

    super::balance::print_summary(client).await;

    let digest = short_digest(&cluster.state_digest);
    match cluster.standing {
        Consistency::Consistent => out!("state     {digest} at index {}{stale}", cluster.applied_index),
        standing => out!("state     {digest} at index {} ({})", cluster.applied_index, cell(standing)),
    }
    if let Some(reason) = cluster.behind {
        out!("          {reason}");
    }

    out!("id        {}", sanitize(&cluster.cluster));
    if let Some(index @ 1..) = cluster.archived_index {
        out!("archive   up to index {index}");
    }
    for store in &cluster.wal_stores {
        out!("wal store {}{stale}", wal_store_line(store));
    }
    if let Some((version, latest)) = cluster.cluster_version.zip(cluster.latest_version) {
        out!("version   {version}");
        if version < latest {
            out!("          once every node supports version {latest}, run `headwater upgrade finalize`");
        }
    }
    Ok(())
}

fn wal_store_line(store: &WalStoreUse) -> String {
    let uses = [
        (!store.nodes.is_empty()).then(|| format!("nodes: {}", cell(&store.nodes))),
        (store.recoveries > 0).then(|| format!("pending recoveries: {}", store.recoveries)),
        (store.retained > 0).then(|| format!("retained WALs: {}", store.retained)),
    ];
    format!("{} ({})", sanitize(&store.url), Vec::from_iter(uses.into_iter().flatten()).join("; "))
}

fn has_lost_quorum(problems: &[ClusterProblem]) -> bool {
    problems.iter().any(|problem| problem.code == "quorum_lost")
}

fn is_unreachable(problems: &[ClusterProblem], node: u64) -> bool {
    problems.iter().any(|problem| problem.code == "node_unreachable" && problem.node == Some(node))
}

fn members(ids: &[u64], problems: &[ClusterProblem]) -> String {
    let missing: Vec<_> = ids.iter().filter(|id| is_unreachable(problems, **id)).collect();
    if missing.is_empty() { cell(ids) } else { format!("{} (unreachable: {})", cell(ids), cell(missing)) }
}

pub(crate) async fn nodes(client: &AdminClient, as_json: bool) -> anyhow::Result<()> {
    let body = client.get("/admin/nodes").await?;
    if as_json {
        print_json(&body);
        return Ok(());
    }
    // The list is useful even without the diagnosis.
    let problems = doctor::problems(client).await.unwrap_or_default();
    let (departed, nodes): (Vec<Node>, Vec<Node>) =
        decode::<Vec<Node>>(&body)?.into_iter().partition(|node| node.departed);
    let mut notes = Vec::from_iter(nodes.iter().filter_map(set_aside_note));
    if !departed.is_empty() {
        notes.push(format!("departed nodes: {}; --json lists them", departed.len()));
    }
    let wal_column = nodes.iter().any(|node| node.wal_store.is_some()).then_some("WAL STORE");
    let rows = nodes.into_iter().map(|node| {
        let wal_store = wal_column.map(|_| cell(&node.wal_store));
        Vec::from_iter(node_row(node, &problems).into_iter().chain(wal_store))
    });
    print_table(&Vec::from_iter(NODE_COLUMNS.into_iter().chain(wal_column)), &Vec::from_iter(rows));
    for line in notes {
        note!("{line}");
    }
    if !problems.is_empty() {
        note!("the cluster has {}: run `headwater doctor`", doctor::summary(&problems));
    }
    Ok(())
}

pub(crate) async fn subscriptions(client: &AdminClient, as_json: bool) -> anyhow::Result<()> {
    let body = client.get("/admin/subscriptions").await?;
    if as_json {
        print_json(&body);
        return Ok(());
    }
    let rows = decode::<Vec<Subscription>>(&body)?.into_iter().map(|it| subscription_row(it).into());
    print_table(&SUBSCRIPTION_COLUMNS, &Vec::from_iter(rows));
    Ok(())
}

/// The recorded state, followed by the reasons to doubt it. One word, so that scripts can split the row.
fn node_state(node: &Node, problems: &[ClusterProblem]) -> String {
    let is_stale = (node.stale || has_lost_quorum(problems)) && node.state != NodeState::Removed;
    let unreachable = if is_unreachable(problems, node.id) { ",unreachable" } else { "" };
    let set_aside = if node.set_aside.is_some() { ",set-aside" } else { "" };
    format!("{}{set_aside}{unreachable}{}", cell(&node.state), if is_stale { ",stale" } else { "" })
}

fn set_aside_note(node: &Node) -> Option<String> {
    let SetAside { grade, message, since, .. } = node.set_aside.as_ref()?;
    let since = humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_millis(*since));
    Some(sanitize(&format!("node {} has been set aside since {since} ({grade}): {message}", node.id)))
}

fn node_row(node: Node, problems: &[ClusterProblem]) -> [String; 12] {
    let state = node_state(&node, problems);
    let (appends, bytes) = node.load.map(|load| (load.appends, byte_size(load.bytes))).unzip();
    [
        cell(node.id),
        state,
        cell(node.slots),
        cell(node.assigned),
        cell(node.placed),
        cell(node.opened),
        cell(appends),
        cell(bytes),
        cell(node.draining),
        cell(node.address),
        cell(node.labels),
        cell(node.version),
    ]
}

fn subscription_row(subscription: Subscription) -> [String; 9] {
    let Subscription { root, id, kind, to, status, failures, retry_after, backlog, last_error, .. } =
        subscription;
    let backlog = format!("{}{}", if backlog.complete { "" } else { "at least " }, byte_size(backlog.bytes));
    let last_error = last_error.map(|error| {
        let at = humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_millis(error.at_ms));
        format!("{at} {}", error.message)
    });
    [
        cell(root),
        cell(id),
        cell(kind),
        cell(to),
        cell(status),
        cell(failures),
        cell(retry_after),
        cell(backlog),
        cell(last_error),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn a_node_that_is_set_aside_shows_why_and_since_when() {
        let node = json!({
            "id": 3, "epoch": 9, "state": "registered", "slots": 1, "assigned": 0, "placed": 0, "opened": 0,
            "draining": false, "labels": {},
            "set_aside": { "grade": "unfit", "evidence": "lagging_log", "message": "it lags", "since": 60_000 },
        });
        let node: Node = decode(&node).unwrap();
        assert_eq!(node_state(&node, &[]), "registered,set-aside");
        assert_eq!(
            set_aside_note(&node).unwrap(),
            "node 3 has been set aside since 1970-01-01T00:01:00Z (unfit): it lags"
        );
    }

    #[test]
    fn node_row_shows_load_once_reported() {
        let row = |load: Value| {
            let node = json!({
                "id": 1, "epoch": 9, "state": "silent", "slots": 2, "assigned": 7, "placed": 3, "opened": 4,
                "draining": false, "labels": { "zone": "a" }, "load": load, "version": "1.2.3",
            });
            node_row(decode(&node).unwrap(), &[]).join(" ")
        };
        let load = json!({ "appends": 120, "bytes": 3 << 20, "open": 4, "memory": 0, "placed_since": 0 });
        assert_eq!(row(load), "1 silent 2 7 3 4 120 3.0 MiB false - zone=a 1.2.3");
        assert_eq!(row(Value::Null), "1 silent 2 7 3 4 - - false - zone=a 1.2.3");
    }
}
