//! What is where, and what an operator changes: `cluster`, `nodes`, `stream`, `subscriptions`, `slots`, `label`,
//! `drain`, `undrain`, `evict`, `transfer`, `retain`, `trim`, `rebalance`. Clients of the admin API, nothing more.

use super::client::{AdminArgs, AdminClient};
use super::out::out;
use super::stream::StreamClient;
use super::table::{field, json, show_bytes, table};
use super::{Exit, moves};
use bytes::Bytes;
use clap::Subcommand;
use headwater_env::Env;
use headwater_node_api::values::{duration, label, show_duration, size};
use http::Method;
use serde_json::{Value, json};
use std::time::Duration;
use url::form_urlencoded;

/// What is shown of each node.
const NODE: [&str; 11] = [
    "id",
    "state",
    "slots",
    "assigned",
    "placed",
    "opened",
    "appends/s",
    "bytes/s",
    "draining",
    "address",
    "labels",
];

/// Commands that look at a cluster or change it.
#[derive(Subcommand, Clone, Debug)]
pub enum ClusterCommand {
    /// The cluster in a few lines: leader, members, streams, policy.
    Cluster {
        #[command(flatten)]
        admin: AdminArgs,
    },
    /// The nodes: address, slots, labels, streams, and what these bring.
    Nodes {
        #[command(flatten)]
        admin: AdminArgs,
    },
    /// One stream: where it is, its epoch, its range.
    Stream {
        /// The name, as in its URL.
        name: String,
        /// Accept that records were lost in a damaged stream: it takes appends again.
        #[arg(long)]
        accept_loss: bool,
        #[command(flatten)]
        admin: AdminArgs,
    },
    /// The subscriptions: whom they call, and which fail.
    Subscriptions {
        #[command(flatten)]
        admin: AdminArgs,
    },
    /// Set a node's capacity weight. Nothing that is placed moves.
    Slots {
        /// The node.
        id: u64,
        /// The weight; 0 takes nothing.
        slots: u32,
        #[command(flatten)]
        admin: AdminArgs,
    },
    /// Set labels of a node, by which policies may place streams. Its others stay, and so does what is placed.
    Label {
        /// The node.
        id: u64,
        /// The labels.
        #[arg(value_name = "K=V", required_unless_present = "remove", value_parser = label)]
        labels: Vec<(String, String)>,
        /// Take a label away.
        #[arg(long, value_name = "K")]
        remove: Vec<String>,
        #[command(flatten)]
        admin: AdminArgs,
    },
    /// A node takes nothing new and gives what it has to others.
    Drain {
        /// The node.
        id: u64,
        /// Show how far it is until the node has nothing left. Ends with an error when some streams
        /// cannot move, and says why; `undrain` takes the node back.
        #[arg(long)]
        wait: bool,
        #[command(flatten)]
        admin: AdminArgs,
    },
    /// A draining node takes streams again; moves that are not done are taken back.
    Undrain {
        /// The node.
        id: u64,
        #[command(flatten)]
        admin: AdminArgs,
    },
    /// End the session of a node that is gone. Its streams are recovered by another one.
    Evict {
        /// The node.
        id: u64,
        /// Also when it is alive.
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        admin: AdminArgs,
    },
    /// Move a stream.
    Transfer {
        /// The name, as in its URL.
        name: String,
        /// The node that shall have it.
        #[arg(long, value_name = "ID", required_unless_present = "cancel")]
        to: Option<u64>,
        /// Wait until it is there.
        #[arg(long)]
        wait: bool,
        /// Take back a move that is not done.
        #[arg(long, conflicts_with_all = ["to", "wait"])]
        cancel: bool,
        #[command(flatten)]
        admin: AdminArgs,
    },
    /// Set how much of a stream is kept. A limit that is not given stays as it is; without any, show them.
    Retain {
        /// The name, as in its URL.
        name: String,
        /// What is older goes.
        #[arg(long, value_name = "TIME", value_parser = duration)]
        age: Option<Duration>,
        /// What is further than this from the end goes: 64MiB, 10GiB.
        #[arg(long, value_name = "SIZE", value_parser = size)]
        bytes: Option<u64>,
        /// Without any limit but those given beside this.
        #[arg(long)]
        forever: bool,
        #[command(flatten)]
        admin: AdminArgs,
    },
    /// Drop the beginning of a stream now. Whoever reads from there is told so (410).
    #[command(group(clap::ArgGroup::new("what").required(true)))]
    Trim {
        /// The name, as in its URL.
        name: String,
        /// Everything before this offset, as an answer gave it; `now` is everything that is committed.
        #[arg(long, value_name = "OFFSET", group = "what")]
        before: Option<String>,
        /// What is older.
        #[arg(long, value_name = "TIME", group = "what", value_parser = duration)]
        older_than: Option<Duration>,
        /// What is further than this from the end.
        #[arg(long, value_name = "SIZE", group = "what", value_parser = size)]
        keep: Option<u64>,
        #[command(flatten)]
        admin: AdminArgs,
    },
    /// Say whose state counts when the nodes' states differ and no majority has one: until then nothing is
    /// opened, evicted or recovered. Nodes with another state stop, and take this one when they are started
    /// again; a node that was not reached has to be told again, through --admin of the node with the right state.
    KeepState {
        /// The node with the right state: compare `headwater cluster` and `headwater nodes` at each.
        id: u64,
        #[command(flatten)]
        admin: AdminArgs,
    },
    /// Move as few streams as bring every node back to its share: by slots, or as the active policy says.
    Rebalance {
        /// Only show the moves.
        #[arg(long)]
        dry_run: bool,
        #[command(flatten)]
        admin: AdminArgs,
    },
}

/// Runs one of them.
pub async fn run(command: ClusterCommand, env: Env) -> anyhow::Result<Exit> {
    match command {
        ClusterCommand::Cluster { admin } => cluster(&client(&env, &admin)?, admin.json).await?,
        ClusterCommand::Nodes { admin } => {
            list(&client(&env, &admin)?, "/admin/nodes", &NODE, admin.json).await?;
        }
        ClusterCommand::Stream { name, accept_loss, admin } => {
            let client = client(&env, &admin)?;
            if accept_loss {
                client.post(&format!("{}/accept-loss", stream_path(&name)), &json!({})).await?;
            }
            let stream = client.get(&stream_path(&name)).await?;
            show(&stream, admin.json);
        }
        ClusterCommand::Slots { id, slots, admin } => {
            set_node(&client(&env, &admin)?, id, json!({ "slots": slots }), admin.json).await?;
        }
        ClusterCommand::Subscriptions { admin } => {
            let columns = ["root", "id", "type", "to", "status", "failures", "retry_after"];
            list(&client(&env, &admin)?, "/admin/subscriptions", &columns, admin.json).await?;
        }
        ClusterCommand::Label { id, labels, remove, admin } => {
            let client = client(&env, &admin)?;
            let mut all = client.get(&node_path(id)).await?["labels"].take();
            labels.into_iter().for_each(|(key, value)| all[key] = value.into());
            if let Some(all) = all.as_object_mut() {
                all.retain(|key, _| !remove.contains(key));
            }
            set_node(&client, id, json!({ "labels": all }), admin.json).await?;
        }
        ClusterCommand::Drain { id, wait, admin } => {
            let client = client(&env, &admin)?;
            let mut node = client.post(&node_path(id), &json!({ "draining": true })).await?;
            if wait {
                node = moves::emptied(&client, &env, id).await?;
            }
            show(&node, admin.json);
        }
        ClusterCommand::Undrain { id, admin } => {
            set_node(&client(&env, &admin)?, id, json!({ "draining": false }), admin.json).await?;
        }
        ClusterCommand::Evict { id, force, admin } => {
            let path = format!("{}?if_silent={}", node_path(id), !force);
            let done = client(&env, &admin)?.call(Method::DELETE, &path, Bytes::new()).await?;
            show(&done, admin.json);
        }
        ClusterCommand::Transfer { name, to: Some(to), wait, cancel: _, admin } => {
            let client = client(&env, &admin)?;
            let asked = client
                .post("/admin/transfer", &json!({ "stream": StreamClient::path(&name), "to": to }))
                .await?;
            let shown =
                if wait { moves::arrived(&client, &env, &stream_path(&name), to).await? } else { asked };
            show(&shown, admin.json);
        }
        ClusterCommand::Transfer { name, to: None, admin, .. } => {
            let name: String =
                form_urlencoded::byte_serialize(StreamClient::path(&name).as_bytes()).collect();
            let path = format!("/admin/transfer?stream={name}");
            show(&client(&env, &admin)?.call(Method::DELETE, &path, Bytes::new()).await?, admin.json);
        }
        ClusterCommand::Retain { name, age, bytes, forever, admin } => {
            let (client, path) = (client(&env, &admin)?, stream_path(&name));
            let mut stream = client.get(&path).await?;
            if forever || age.is_some() || bytes.is_some() {
                let mut limits = if forever { json!({}) } else { stream["retention"].take() };
                age.into_iter().for_each(|age| limits["age"] = show_duration(age).into());
                bytes.into_iter().for_each(|bytes| limits["bytes"] = bytes.into());
                stream = client.post(&format!("{path}/retention"), &limits).await?;
            }
            show(&stream, admin.json);
        }
        ClusterCommand::Trim { name, before, older_than, keep, admin } => {
            let what = match (before, older_than, keep) {
                (Some(offset), ..) => json!({ "before": offset }),
                (_, Some(age), _) => json!({ "older_than": show_duration(age) }),
                (.., keep) => json!({ "keep": keep }),
            };
            let path = format!("{}/trim", stream_path(&name));
            show(&client(&env, &admin)?.post(&path, &what).await?, admin.json);
        }
        ClusterCommand::KeepState { id, admin } => {
            let told = client(&env, &admin)?.post("/admin/state", &json!({ "keep": id })).await?;
            keep_state(&told, admin.json);
        }
        ClusterCommand::Rebalance { dry_run, admin } => {
            moves::rebalance(&client(&env, &admin)?, &env, dry_run, admin.json).await?;
        }
    }
    Ok(Exit::Done)
}

fn client(env: &Env, admin: &AdminArgs) -> anyhow::Result<AdminClient> {
    AdminClient::new(env.clone(), admin)
}

fn node_path(id: u64) -> String {
    format!("/admin/nodes/{id}")
}

fn stream_path(name: &str) -> String {
    format!("/admin/streams{}", StreamClient::path(name))
}

async fn cluster(client: &AdminClient, as_json: bool) -> anyhow::Result<()> {
    let cluster = client.get("/admin/cluster").await?;
    if as_json {
        json(&cluster);
        return Ok(());
    }
    let streams = &cluster["streams"];
    let policy = &cluster["policy"];
    out!("leader    node {}", field(&cluster, "leader"));
    if cluster["quorum"] == false && cluster["behind"].is_null() {
        out!("          without a quorum: nothing is created, placed or moved until more voters are back");
    }
    out!("voters    {}", field(&cluster, "voters"));
    out!("learners  {}", field(&cluster, "learners"));
    out!("nodes     {}", field(&cluster, "nodes"));
    out!(
        "streams   {} ({} unplaced, {} placed, {} opened, {} closed)",
        field(streams, "total"),
        field(streams, "unplaced"),
        field(streams, "placed"),
        field(streams, "opened"),
        field(streams, "closed"),
    );
    out!("transfers {}", field(&cluster, "transfers"));
    out!(
        "policy    {} {} (active from index {}, {} fallbacks on this node)",
        field(policy, "name"),
        short(&field(policy, "digest")),
        field(policy, "activated_index"),
        field(policy, "fallbacks"),
    );
    if let Some(why) = policy["without_effect"].as_str() {
        out!("          {why}");
    }
    let (digest, index) = (field(&cluster, "state_digest"), field(&cluster, "applied_index"));
    out!("state     {} at index {index} ({})", short(&digest), field(&cluster, "standing"));
    if let Some(why) = cluster["behind"].as_str() {
        out!("          {why}");
    }
    Ok(())
}

/// The beginning of a digest: enough to compare by eye.
fn short(digest: &str) -> &str {
    digest.get(..12).unwrap_or(digest)
}

/// Shows what the admin API has at this path, a line for each.
async fn list(client: &AdminClient, path: &str, columns: &[&str], as_json: bool) -> anyhow::Result<()> {
    let all = client.get(path).await?;
    if as_json {
        json(&all);
        return Ok(());
    }
    let heading: Vec<String> = columns.iter().map(|column| column.replace('_', " ").to_uppercase()).collect();
    let row = |it: &Value| columns.iter().map(|column| cell(it, column)).collect();
    let rows: Vec<Vec<String>> = all.as_array().into_iter().flatten().map(row).collect();
    table(&heading.iter().map(String::as_str).collect::<Vec<_>>(), &rows);
    Ok(())
}

/// The text of a column. What a node carries is a field of its own, which one that has just started lacks.
fn cell(it: &Value, column: &str) -> String {
    let load = &it["load"];
    match column {
        "appends/s" => field(load, "appends"),
        "bytes/s" => load["bytes"].as_u64().map_or_else(|| "-".to_owned(), show_bytes),
        _ => field(it, column),
    }
}

fn keep_state(told: &Value, as_json: bool) {
    if as_json {
        return json(told);
    }
    for node in told["nodes"].as_array().into_iter().flatten() {
        out!("node {} {}", field(node, "id"), field(node, "does"));
    }
}

async fn set_node(client: &AdminClient, id: u64, change: Value, as_json: bool) -> anyhow::Result<()> {
    show(&client.post(&node_path(id), &change).await?, as_json);
    Ok(())
}

/// An answer, field by field.
pub(super) fn show(value: &Value, as_json: bool) {
    if as_json {
        return json(value);
    }
    for (key, _) in value.as_object().into_iter().flatten() {
        out!("{key:<15} {}", field(value, key));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_show_what_they_carry() {
        let shown =
            |load: Value| NODE.map(|column| cell(&json!({ "id": 1, "load": load }), column)).join(" ");
        assert_eq!(shown(json!({ "appends": 120, "bytes": 3 << 20 })), "1 - - - - - 120 3.0 MiB - - -");
        assert_eq!(shown(Value::Null), "1 - - - - - - - - - -");
    }
}
