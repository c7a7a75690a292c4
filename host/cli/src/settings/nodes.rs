//! Checks that the nodes of a file are still those of the cluster.

use super::cluster::Cluster;
use super::file::File;
use super::model::Item;
use super::plan::name_some;
use crate::client::AdminClient;
use crate::output::format::plural;
use crate::rehearsal::run_active;
use anyhow::{Result, bail, ensure};
use headwater_node_admin_api::nodes::NodeState;
use headwater_node_admin_api::rehearsal::RehearsalRequest;
use headwater_node_env::Env;

/// Fails if the file lists a node that the cluster does not have, and warns of those that are not running.
pub(super) fn check_known(cluster: &Cluster, file: &File) -> Result<()> {
    let is_missing = |item: &&Item| matches!(item, Item::Node(_)) && !cluster.settings.contains_key(item);
    if let Some(node) = file.settings.keys().find(is_missing) {
        let remedy = "start it first, or remove it from the file";
        bail!("{}: the cluster has no {node}: {remedy}{}", file.line_of(node), successors(cluster, file));
    }

    for id in gone(cluster, file) {
        note!("warning: {}: node {id} is not running", file.line_of(&Item::Node(id)));
    }
    Ok(())
}

/// Fails if streams have no node because one that the file lists is not running.
pub(super) async fn check_served(
    client: &AdminClient,
    env: &Env,
    cluster: &Cluster,
    file: &File,
) -> Result<()> {
    for id in gone(cluster, file) {
        // The rehearsal of a drain starts from a cluster in which the node runs.
        let drain = RehearsalRequest { drain: Some(id), ..RehearsalRequest::default() };
        let outages = run_active(client, env, &drain, true).await?.outages;
        let stranded = outages.iter().map(|outage| outage.stranded).sum();
        ensure!(
            stranded == 0,
            "node {id} is not running, and the policy permits no other for {}: start it, or give its labels to \
             another node{}",
            plural(stranded, "sampled stream"),
            successors(cluster, file)
        );
    }
    Ok(())
}

fn gone(cluster: &Cluster, file: &File) -> Vec<u64> {
    let evicted = cluster.nodes.iter().filter(|node| node.state == NodeState::Evicted);
    evicted.map(|node| node.id).filter(|id| file.settings.contains_key(&Item::Node(*id))).collect()
}

/// Names the nodes that may have replaced a listed one.
fn successors(cluster: &Cluster, file: &File) -> String {
    let running = cluster.nodes.iter().filter(|node| node.state != NodeState::Evicted);
    let unlisted = running.map(|node| Item::Node(node.id)).filter(|node| !file.settings.contains_key(node));
    let names = Vec::from_iter(unlisted.map(|node| node.to_string()));
    if names.is_empty() { String::new() } else { format!("; the file does not list {}", name_some(&names)) }
}
