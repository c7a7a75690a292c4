//! Steps that many scenarios share: starting nodes, placing streams and checking commands.

pub use super::command::Output;

use super::{Cluster, client_url, machine, url};
use anyhow::{Result, ensure};
use headwater_node_server::Settings;
use std::time::Duration;

/// Starts nodes 1 to `count`, and waits until streams can be placed on all of them.
pub async fn start(cluster: &mut Cluster, count: u64) -> Result<()> {
    start_with(cluster, count, |_| {}).await
}

/// Like [`start`], with one node for each weight.
pub async fn start_with_slots(cluster: &mut Cluster, slots: &'static [u32]) -> Result<()> {
    start_with(cluster, slots.len() as u64, |config| {
        config.node.slots = slots[config.node.node_id as usize - 1]
    })
    .await
}

/// Like [`start`], with changes to the configuration.
pub async fn start_with(
    cluster: &mut Cluster,
    count: u64,
    change: impl Fn(&mut Settings) + 'static,
) -> Result<()> {
    cluster.configure(move |config| {
        // Redirects then use the same URLs as direct requests.
        config.client.advertise = Some(client_url(config.node.node_id));
        change(config);
    });
    cluster.bootstrap(count).await;
    for node in 1..=count {
        cluster.wait_until_placeable(node).await?;
    }
    cluster.assert_converged().await;
    Ok(())
}

/// Delays the store and the links between nodes 1 to `count`, so that concurrent requests overlap. Call it before
/// the nodes start.
pub fn add_latency(cluster: &mut Cluster, count: u64) {
    cluster.max_store_latency_ms = 5;
    for from in 1..=count {
        for to in (1..=count).filter(|to| *to != from) {
            cluster.world.delay(&machine(from), &machine(to), Duration::from_millis(2));
        }
    }
}

/// Creates a stream through a node, appends `first of {stream}` as a line, and returns the owner.
pub async fn placed_stream(cluster: &Cluster, through: u64, stream: &str) -> Result<u64> {
    let client = cluster.client();
    client.create(url(through, stream)).await?;
    client.append(url(through, stream), format!("first of {stream}\n")).await?;
    cluster.agreed_owner(stream).await
}

/// Runs a command against a node, and checks its exit code and that it prints each of `texts`.
pub async fn expect_on(cluster: &Cluster, node: u64, line: &str, code: u8, texts: &[&str]) -> Result<Output> {
    let output = cluster.try_command(node, &Vec::from_iter(line.split(' '))).await?;
    let printed = format!("{}{}", output.stdout, output.stderr);
    ensure!(output.code == code, "{line}: exit code {}: {printed}", output.code);
    ensure!(texts.iter().all(|text| printed.contains(text)), "{line}: {printed}");
    Ok(output)
}

/// The address from which the nodes see the requests of [`Cluster::client`].
pub async fn client_address(cluster: &Cluster) -> Result<String> {
    Ok(cluster.world.env("client").net.resolve("client").await?[0].to_string())
}
