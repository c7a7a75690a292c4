//! Clusters that span zones, and whose machines are replaced.

use super::{Cluster, machine, sleep_ms, until};
use anyhow::{Result, ensure};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

/// The time within which the other zones serve every stream. See docs/operating.md.
pub const ZONE_FAILOVER: Duration = Duration::from_secs(5);

impl Cluster {
    /// Starts nodes 1, 2, ... with default settings, one for each letter, which is its zone.
    pub async fn start_in_zones(&mut self, zones: &str) {
        for (node, zone) in (1..).zip(zones.chars()) {
            self.zones.insert(node, zone);
            self.start_ready(node).await;
        }
    }

    pub async fn start_ready(&mut self, node: u64) {
        self.start(node).await;
        self.wait_until_ready(node).await;
    }

    /// Replaces a machine by one in the same zone as an instance refresh does, with no check but `/ready`.
    pub async fn replace(&mut self, old: u64, new: u64, is_killed_first: bool) {
        self.zones.extend(self.zones.get(&old).map(|zone| (new, *zone)));
        if is_killed_first {
            self.kill(old);
        }
        self.start_ready(new).await;
        if !is_killed_first {
            self.stop(old).await;
        }
    }

    /// The voters in the longest log of a running node.
    pub fn voters(&self) -> BTreeSet<u64> {
        let statuses = self.running().into_iter().map(|node| self.parts(node).metadata.status());
        let newest = statuses.max_by_key(|status| (status.term, status.last_log)).expect("a running node");
        newest.voters.iter().map(|voter| voter.node.0).collect()
    }

    /// The zones of the voters, in alphabetical order.
    pub fn voter_zones(&self) -> String {
        let mut zones = Vec::from_iter(self.voters().iter().map(|node| self.zones[node]));
        zones.sort_unstable();
        String::from_iter(zones)
    }

    pub async fn wait_for_spread(&self) {
        until(|| self.voter_zones() == "abc").await;
    }

    pub fn running_in(&self, zone: char) -> Vec<u64> {
        Vec::from_iter(self.running().into_iter().filter(|node| self.zones[node] == zone))
    }

    /// Fails the nodes of a zone, and returns them.
    pub fn fail_zone(&mut self, zone: char, is_silent: bool) -> Vec<u64> {
        let nodes = self.running_in(zone);
        self.fail_nodes(&nodes, is_silent);
        nodes
    }

    /// Cuts the power of these nodes. With `is_silent`, nothing refuses connections to them.
    pub fn fail_nodes(&mut self, nodes: &[u64], is_silent: bool) {
        for &node in nodes {
            if is_silent {
                self.isolate(node);
                self.pause(node);
            } else {
                self.power_cut(node);
            }
        }
    }

    /// Starts failed nodes again.
    pub async fn repair_zone(&mut self, nodes: &[u64]) {
        for &node in nodes {
            self.running.remove(&node);
            self.world.crash(&machine(node));
        }
        for &node in nodes {
            self.rejoin(node);
            self.start(node).await;
        }
        for &node in nodes {
            self.wait_until_ready(node).await;
        }
    }

    /// Fails unless the nodes outside `failed` serve `streams` and new ones in time after a zone has failed.
    pub async fn expect_zone_failover(&self, failed: &[u64], streams: &[String]) -> Result<()> {
        let healthy = Vec::from_iter(self.running().into_iter().filter(|node| !failed.contains(node)));
        let served = self.expect_failover(failed, &healthy, streams, ZONE_FAILOVER).await?;
        println!("served after {served:?} without nodes {failed:?}");
        Ok(())
    }

    /// Returns how long it takes until the nodes in `healthy` serve `streams` and new ones. Fails after `limit`.
    pub async fn expect_failover(
        &self,
        failed: &[u64],
        healthy: &[u64],
        streams: &[String],
        limit: Duration,
    ) -> Result<Duration> {
        let start = Instant::now();
        loop {
            let view = self.parts(healthy[0]).metadata.view();
            let is_noticed = view.sessions().all(|live| !failed.contains(&live.session.node.0));
            let result = match is_noticed {
                true => self.check_service_through(healthy, streams).await,
                false => Err(anyhow::anyhow!("a failed node is still registered")),
            };
            let elapsed = start.elapsed();
            ensure!(elapsed <= limit, "no service after {elapsed:?} without nodes {failed:?}: {result:?}");
            if result.is_ok() {
                return Ok(elapsed);
            }
            sleep_ms(100).await;
        }
    }
}
