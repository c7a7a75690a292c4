//! Forming a cluster, and waiting for its nodes.

use super::{Cluster, machine, operator, sleep_ms, until};
use anyhow::{Result, ensure};
use headwater_harness::eventually;
use headwater_node_admin_api::Phase;
use headwater_node_metadata::Session;
use headwater_node_server::Settings;
use std::time::Duration;

pub const NODES: [u64; 3] = [1, 2, 3];

/// The node after this one in a cluster of three.
pub fn next(node: u64) -> u64 {
    1 + node % 3
}

impl Cluster {
    /// Starts nodes 1 to `count` and waits until the voters have been promoted.
    pub async fn bootstrap(&mut self, count: u64) {
        for node in 1..=count {
            self.start(node).await;
        }
        let voters = self.config(1).cluster.voters.min(self.running.len());
        until(|| self.parts(1).metadata.status().voters.len() == voters).await;
    }

    /// A cluster of three serving voters with the default configuration, for tests that choose their seed.
    pub async fn three(seed: u64) -> Cluster {
        let mut cluster = Cluster::new(seed);
        cluster.bootstrap(3).await;
        cluster
    }

    /// Starts three nodes that are evicted after this many seconds at the latest, and waits until streams
    /// can be placed on all of them.
    pub async fn start_three(&mut self, evict_after: u64) -> Result<()> {
        self.start_three_with(evict_after, |_| {}).await
    }

    /// Like [`Cluster::start_three`], with further changes to the configuration.
    pub async fn start_three_with(&mut self, evict_after: u64, change: fn(&mut Settings)) -> Result<()> {
        let configure = move |config: &mut Settings| {
            config.cluster.evict_after = Duration::from_secs(evict_after);
            change(config);
        };
        operator::start_with(self, 3, configure).await
    }

    /// Starts a stopped node and waits until streams can be placed on it.
    pub async fn restart(&mut self, node: u64) -> Result<()> {
        self.start(node).await;
        self.wait_until_placeable(node).await
    }

    /// Waits until the node serves.
    pub async fn wait_until_serving(&self, node: u64) {
        let phase = &self.parts(node).phase;
        until(|| matches!(*phase.borrow(), Phase::Serving(_))).await;
    }

    /// Waits until the node's `/ready` returns 200.
    pub async fn wait_until_ready(&self, node: u64) {
        self.wait_until_serving(node).await;
        for _ in 0..3_000 {
            if self.admin(node, http::Method::GET, "/ready", "").await.status.is_success() {
                return;
            }
            sleep_ms(20).await;
        }
        panic!("timed out waiting for node {node} to be ready");
    }

    /// Waits until a node serves and has sent the load report that placement requires.
    pub async fn wait_until_placeable(&self, node: u64) -> Result<()> {
        self.wait_until_serving(node).await;
        eventually(&format!("node {node} to be ready"), || async {
            self.api(node).ready().await?;
            let info = self.api(node).node(node).await?;
            ensure!(!info["load"].is_null(), "no load report: {info}");
            Ok(())
        })
        .await
    }

    pub async fn wait_for_leader(&self) -> u64 {
        until(|| self.leader().is_some()).await;
        self.leader().unwrap()
    }

    /// The sessions that take streams, in the view of `seen_by`.
    pub fn candidates(&self, seen_by: u64) -> Vec<Session> {
        let view = self.parts(seen_by).metadata.view();
        view.nodes().filter(|node| node.takes_streams()).filter_map(|node| node.session()).collect()
    }

    /// Delays all traffic between nodes, so that a Raft round trip overlaps with client requests.
    pub fn set_peer_latency(&self, millis: u64) {
        for from in NODES {
            for to in [next(from), next(next(from))] {
                self.world.delay(&machine(from), &machine(to), Duration::from_millis(millis));
            }
        }
    }
}
