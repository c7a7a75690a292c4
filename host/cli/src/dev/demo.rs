//! `headwater dev --demo`: labels the nodes and appends to the streams of three tenants.

use crate::client::decode;
use crate::local_cluster::LocalNode;
use anyhow::Context;
use futures_util::future::{join_all, try_join_all};
use headwater_client::Stream;
use headwater_node_admin_api::nodes::{Node, UpdateNodeRequest};
use headwater_node_admin_api::rebalance::RebalanceRequest;
use headwater_node_env::Env;
use serde_json::json;
use std::time::Duration;

/// Name prefix, number of streams, and mean time between the appends to each.
const TENANTS: [(&str, u32, Duration); 3] = [
    ("/acme/orders-", 30, Duration::from_secs(2)),
    ("/globex/sensor-", 18, Duration::from_secs(1)),
    ("/initech/audit-", 12, Duration::from_secs(4)),
];

/// The demo's streams, each with its mean time between appends.
pub(crate) struct Demo(Vec<(Stream, Duration)>);

impl Demo {
    /// Labels the nodes that have no labels, and creates the streams that do not exist.
    pub(crate) async fn prepare(env: &Env, nodes: &[LocalNode]) -> anyhow::Result<Demo> {
        let admin = nodes[0].admin_client(env)?;
        let registered: Vec<Node> = decode(&admin.get("/admin/nodes").await?)?;
        for node in registered.iter().filter(|node| node.labels.is_empty()) {
            let labels = labels(node.id).map(|(key, value)| (key.to_owned(), value.to_owned()));
            let request = UpdateNodeRequest { labels: Some(labels.into()), ..Default::default() };
            admin.submit(&format!("/admin/nodes/{}", node.id), &request).await?;
        }
        let client =
            nodes.iter().fold(nodes[0].client_builder(env), |it, node| it.node(node.client_url())).build()?;
        let mut streams = Vec::new();
        // One tenant at a time, so that the default policy spreads each over all nodes.
        for (prefix, count, interval) in TENANTS {
            let opened = (1..=count).map(async |n| {
                let stream = client.stream(&format!("{prefix}{n:02}")).with_content_type("application/json");
                let result = async {
                    stream.create("application/json").await?;
                    stream.append(message(env)).await
                };
                result.await.with_context(|| format!("cannot write to {}", stream.url()))?;
                anyhow::Ok((stream, interval))
            });
            streams.extend(try_join_all(opened).await?);
        }
        // After a restart, the first node to get requests has reopened all streams.
        admin.submit("/admin/rebalance", &RebalanceRequest::default()).await?;
        Ok(Demo(streams))
    }

    /// Appends until the future is dropped.
    pub(crate) async fn run(&self, env: &Env) {
        let writers = self.0.iter().map(async |(stream, interval)| {
            loop {
                env.clock.sleep(*interval * (500 + env.entropy.u64() % 1000) as u32 / 1000).await;
                // Failures are expected while the user kills nodes or tries a policy that refuses streams.
                let _ = stream.append(message(env)).await;
            }
        });
        join_all(writers).await;
    }

    pub(crate) fn stream_count(&self) -> usize {
        self.0.len()
    }
}

fn labels(node: u64) -> [(&'static str, &'static str); 2] {
    let (zone, disk) = [("c", "nvme"), ("a", "hdd"), ("b", "hdd")][(node % 3) as usize];
    [("zone", zone), ("disk", disk)]
}

fn message(env: &Env) -> String {
    json!({ "time": env.now_ms(), "value": env.entropy.u64() % 1000 }).to_string()
}
