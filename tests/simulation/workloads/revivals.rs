//! The revivals workload: clients know only one node of a cluster with random slots. After each idle period and each
//! kill, every node must have its share of the streams again.

use crate::harness::{Cluster, until};
use crate::workloads::chaos::{Options, Report, report_of, set_evict_after};
use anyhow::{Context, Result, ensure};
use futures_util::future::join_all;
use headwater_harness::chaos::Random;
use http::Method;
use std::collections::BTreeMap;
use std::time::Duration;

const ROUNDS: usize = 2;

struct Workload {
    cluster: Cluster,
    slots: BTreeMap<u64, u32>,
    /// The only node that clients know.
    entry: u64,
    streams: Vec<String>,
    /// What each stream must contain.
    written: String,
}

/// Runs one seed.
pub fn simulate(seed: u64, options: Options) -> Report {
    report_of(seed, options, async |cluster| run(seed, cluster).await)
}

async fn run(seed: u64, mut cluster: Cluster) -> Result<()> {
    let mut random = Random::new(seed);
    let nodes = 3 + random.below(2);
    let slots = BTreeMap::from_iter((1..=nodes).map(|node| (node, 1 + random.below(8) as u32)));
    let configured = slots.clone();
    cluster.configure(move |config| {
        set_evict_after(seed, config, 1);
        config.node.slots = configured[&config.node.node_id];
        config.storage.idle_close = Duration::from_secs(10);
    });
    cluster.bootstrap(nodes).await;
    let entry = 1 + random.below(nodes);
    let streams = Vec::from_iter((0..40 + random.below(41)).map(|number| format!("/s/{number}")));
    join_all(streams.iter().map(|stream| cluster.create(entry, stream))).await;
    let mut workload = Workload { cluster, slots, entry, streams, written: String::new() };
    workload.wait_until_idle().await;
    workload.append(false).await?;

    for _ in 0..ROUNDS {
        workload.wait_until_idle().await;
        workload.append(true).await?;
        let victim = 1 + (entry + random.below(nodes - 1)) % nodes;
        let predicted = workload.rehearse_loss(victim).await?;
        let is_idle = random.below(2) == 0;
        if is_idle {
            workload.wait_until_idle().await;
        }
        workload.cluster.kill(victim);
        if !is_idle || !workload.cluster.fast_failover {
            workload.wait_for_eviction(victim).await;
        }
        let busiest = workload.append(is_idle).await?;
        ensure!((busiest - predicted).abs() <= 0.1, "the busiest survivor has {busiest}, not {predicted}");
        workload.cluster.start_ready(victim).await;
    }
    for stream in &workload.streams {
        ensure!(workload.cluster.read(entry, stream).await == workload.written, "{stream} differs");
    }
    Ok(())
}

impl Workload {
    /// Waits until all streams are released and all nodes are candidates.
    async fn wait_until_idle(&self) {
        until(|| {
            let candidates = self.cluster.parts(self.entry).metadata.view().choices();
            candidates.iter().filter(|node| node.assigned == 0).count() == self.slots.len()
        })
        .await;
    }

    async fn wait_for_eviction(&self, node: u64) {
        let metadata = &self.cluster.parts(self.entry).metadata;
        until(|| metadata.view().sessions().all(|live| live.session.node.0 != node)).await;
    }

    /// Appends to all streams at once, and checks their owners. Returns the share of the busiest node.
    async fn append(&mut self, are_released: bool) -> Result<f64> {
        let body = self.written.len().to_string();
        let append = async |stream: &str| {
            // The client of a released stream needs neither a redirect nor a retry.
            if are_released {
                self.cluster.request(self.entry, Method::POST, stream, &body).await
            } else {
                self.cluster.follow(self.entry, Method::POST, stream, &body).await
            }
        };
        for response in join_all(self.streams.iter().map(|stream| append(stream.as_str()))).await {
            ensure!(response.status == 204, "{response:?}");
        }
        self.written += &body;
        until(|| self.streams.iter().all(|stream| self.cluster.owner(self.entry, stream).is_some())).await;
        self.check_shares()
    }

    fn check_shares(&self) -> Result<f64> {
        let running = self.cluster.running();
        let all_slots: u32 = running.iter().map(|node| self.slots[node]).sum();
        let owners = Vec::from_iter(self.streams.iter().map(|stream| self.cluster.owner(self.entry, stream)));
        let total = owners.len() as f64;
        let mut busiest = 0.0_f64;
        for node in running {
            let owned = owners.iter().filter(|owner| **owner == Some(node)).count() as f64;
            let share = total * f64::from(self.slots[&node]) / f64::from(all_slots);
            ensure!(
                (owned - share).abs() <= f64::max(5.0, share / 10.0),
                "node {node} has {owned} streams instead of {share:.1}, with slots {:?} and clients at node {}",
                self.slots,
                self.entry
            );
            busiest = busiest.max(owned / total);
        }
        Ok(busiest)
    }

    /// The share that a rehearsal predicts for the busiest survivor.
    async fn rehearse_loss(&self, node: u64) -> Result<f64> {
        let path = "/admin/policies/least-ratio/rehearse";
        let rehearsal = self.cluster.admin(self.entry, Method::POST, path, "{}").await.json();
        let share = rehearsal["outages"][node as usize - 1]["busiest"]["share"].as_f64();
        share.with_context(|| format!("no prediction in {rehearsal}"))
    }
}
