//! The same chats and faults on 5 and on 50 nodes in three zones: a silent link, the loss of the leader, and the loss
//! of a zone.
//!
//! Each fault has its documented time limit, no acknowledged append may be lost, and no read may be stale. A seed
//! prints the figures of "Limits of scale" in docs/sizing.md. Simulated time charges nothing for CPU time, so they
//! cannot show where a node saturates.
//!
//! | Variable | Meaning |
//! | --- | --- |
//! | `HEADWATER_SCALE_NODES` | The number of nodes, from 5 |
//! | `HEADWATER_SCALE_CHATS` | The number of chats |
//! | `HEADWATER_SCALE_RATE` | The chats that begin in a second |

mod chats;

use super::chaos::{Options, Report, report_of};
use crate::harness::{Cluster, NodeFault, Wal, ZONE_FAILOVER, client_url, machine, sleep_ms, until};
use anyhow::{Context, Result, ensure};
use chats::Chats;
use futures_util::future::try_join_all;
use headwater_harness::chaos::Random;
use headwater_harness::churn::Churn;
use headwater_harness::load::{Load, Shape};
use headwater_harness::scale;
use headwater_node_metadata::NodeId;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const ZONES: [char; 3] = ['a', 'b', 'c'];
const WAL_STORE: &str = "s3://wal";
const ZONE_LATENCY: Duration = Duration::from_millis(1);
const FLUSH_LATENCY: Duration = Duration::from_millis(1);
/// The time within which the streams of a process that has exited are served. See docs/recovery.md.
const EXIT_FAILOVER: Duration = Duration::from_secs(1);
/// A node probes its peers in turn, so each node beyond three delays the probe of a link by this much.
const PROBE_INTERVAL: Duration = Duration::from_millis(250);
/// The number of nodes through which service is checked. Each check creates streams, which all nodes apply.
const WITNESSES: usize = 3;

/// Runs one seed on 5 nodes.
pub fn simulate_small(seed: u64, options: Options) -> Report {
    simulate(seed, options, 5)
}

/// Runs one seed on 50 nodes.
pub fn simulate_large(seed: u64, options: Options) -> Report {
    simulate(seed, options, 50)
}

fn simulate(seed: u64, options: Options, size: u64) -> Report {
    let size = scale("HEADWATER_SCALE_NODES", size, size);
    report_of(seed, options, async |cluster| {
        Simulation { seed, size, cluster, random: Random::new(seed) }.run().await
    })
}

struct Simulation {
    seed: u64,
    size: u64,
    cluster: Cluster,
    random: Random,
}

impl Simulation {
    async fn run(mut self) -> Result<()> {
        self.start().await?;

        let chats = Chats::run(&self.cluster, &mut self.random).await?;
        self.print(format_args!("{}", chats.work_per_chat()));

        // One stream for each node, so that every fault hits an owner.
        let shape =
            Shape { streams: self.size, writers: 0, producers: 1, readers: 0, pause: Duration::from_secs(1) };
        let client = self.cluster.client();
        let bases = Vec::from_iter((1..=self.size).map(client_url));
        let load = Load::start_at(&client, bases.clone(), shape).await?;
        until(|| load.streams().iter().all(|stream| self.cluster.owner(1, stream).is_some())).await;
        self.cut_link(&load).await.context("cutting a link")?;

        let mut churn = Churn::start(&client, bases, "/churn", Duration::from_millis(500));
        self.fail_leader(&load).await.context("failing the leader")?;
        self.fail_zone(&load).await.context("failing a zone")?;
        load.progress(self.size as usize).await?;

        let witnesses = self.choose_witnesses(&[]);
        churn.verify(&client_url(witnesses[0])).await?;
        load.verify_at(&client, witnesses.iter().map(|node| (*node, client_url(*node))).collect()).await?;
        chats.verify(&self.cluster, witnesses[0]).await?;
        self.cluster.assert_converged().await;
        Ok(())
    }

    fn print(&self, figures: std::fmt::Arguments<'_>) {
        println!("seed {}, {} nodes: {figures}", self.seed, self.size);
    }

    /// Starts the first node, and then all others at once.
    async fn start(&mut self) -> Result<()> {
        let cluster = &mut self.cluster;
        // The time limits are those of the default failover, so every seed has it.
        cluster.fast_failover = true;
        cluster.max_store_latency_ms = self.random.below(30);
        if self.seed % 4 == 1 {
            cluster.add_wal_store(WAL_STORE, Wal::Objects);
            cluster.wal_store = Some(WAL_STORE);
        }

        cluster.zones.extend((1..=self.size).zip(ZONES.into_iter().cycle()));
        for (&node, zone) in &cluster.zones {
            cluster.world.disk(&machine(node)).set_slow(FLUSH_LATENCY);
            for (&peer, _) in cluster.zones.iter().filter(|(_, other)| *other != zone) {
                cluster.world.delay(&machine(node), &machine(peer), ZONE_LATENCY);
            }
        }

        let start = Instant::now();
        cluster.start_ready(1).await;
        let mut launches = Vec::new();
        for node in 2..=self.size {
            launches.push(cluster.launch(&machine(node), cluster.config(node)));
        }
        for running in try_join_all(launches).await? {
            cluster.adopt(running);
        }
        for node in 2..=self.size {
            cluster.wait_until_ready(node).await;
        }

        self.wait_until_whole().await;
        self.print(format_args!("formed after {:?}", start.elapsed()));
        Ok(())
    }

    /// Waits until every node can fail over quickly, and each zone has a voter.
    async fn wait_until_whole(&self) {
        let sees_all = |node| {
            let view = self.cluster.parts(node).metadata.view();
            let bounded = view.sessions().filter(|live| view.lease_bound(live.session).is_some());
            bounded.count() as u64 == self.size && view.unrecovered().next().is_none()
        };
        until(|| (1..=self.size).all(sees_all)).await;
        self.cluster.wait_for_spread().await;
    }

    /// Drops all packets between two followers. Only their routine probes can find that.
    async fn cut_link(&mut self, load: &Load) -> Result<()> {
        // The nodes have started together, so without this pause every seed would cut at the same point between probes.
        sleep(PROBE_INTERVAL * u32::try_from(self.random.below(self.size))?).await;
        let leader = self.cluster.wait_for_leader().await;
        let ends = self.choose_nodes(2, &[leader]);
        let streams = self.streams_of(&ends, load)?;
        let limit = NodeFault::CutLink.limit() + PROBE_INTERVAL * u32::try_from(self.size - 3)?;

        let start = Instant::now();
        self.cluster.world.cut(&machine(ends[0]), &machine(ends[1]));
        let find_blamed = || {
            let view = self.cluster.parts(leader).metadata.view();
            ends.iter().position(|end| view.set_aside(NodeId(*end)).is_some())
        };
        until(|| find_blamed().is_some()).await;
        let noticed = start.elapsed();

        // The other end can serve the streams of the blamed one only once they have moved.
        let blamed = find_blamed().context("neither end is set aside")?;
        let other = ends[1 - blamed];
        until(|| streams.iter().all(|stream| self.cluster.owner(other, stream) != Some(ends[blamed]))).await;
        self.cluster.check_service_through(&[other], &streams).await?;
        let served = start.elapsed();
        self.print(format_args!("a silent link was noticed after {noticed:?}, and avoided after {served:?}"));
        ensure!(served <= limit, "no service within {limit:?} without the link between nodes {ends:?}");

        self.cluster.world.heal(&machine(ends[0]), &machine(ends[1]));
        Ok(())
    }

    async fn fail_leader(&mut self, load: &Load) -> Result<()> {
        sleep_ms(self.random.below(500)).await;
        let failed = [self.cluster.wait_for_leader().await];
        let streams = self.streams_of(&failed, load)?;
        let witnesses = self.choose_witnesses(&failed);
        let is_silent = self.random.below(2) == 0;
        let limit = if is_silent { NodeFault::Vanished.limit() } else { EXIT_FAILOVER };

        self.cluster.fail_nodes(&failed, is_silent);
        let served = self.cluster.expect_failover(&failed, &witnesses, &streams, limit).await?;
        self.print(format_args!("served {served:?} after the loss of the leader, silent: {is_silent}"));

        self.cluster.repair_zone(&failed).await;
        self.wait_until_whole().await;
        Ok(())
    }

    async fn fail_zone(&mut self, load: &Load) -> Result<()> {
        sleep_ms(self.random.below(500)).await;
        // The earlier faults may have left a zone without streams.
        let stream = &load.streams()[self.random.below(self.size) as usize];
        until(|| self.cluster.owner(1, stream).is_some()).await;
        let owner = self.cluster.owner(1, stream).context("the stream has no owner")?;
        let failed = self.cluster.running_in(self.cluster.zones[&owner]);
        let streams = self.streams_of(&failed, load)?;
        let witnesses = self.choose_witnesses(&failed);
        let is_silent = self.random.below(2) == 0;

        self.cluster.fail_nodes(&failed, is_silent);
        let served = self.cluster.expect_failover(&failed, &witnesses, &streams, ZONE_FAILOVER).await?;
        self.print(format_args!("served {served:?} after the loss of a zone, silent: {is_silent}"));

        self.cluster.repair_zone(&failed).await;
        self.wait_until_whole().await;
        Ok(())
    }

    /// The streams of the load that these nodes have open.
    fn streams_of(&self, nodes: &[u64], load: &Load) -> Result<Vec<String>> {
        let mut streams = load.streams().to_vec();
        streams.retain(|stream| self.cluster.owner(1, stream).is_some_and(|owner| nodes.contains(&owner)));
        ensure!(!streams.is_empty(), "nodes {nodes:?} own no stream");
        Ok(streams)
    }

    fn choose_witnesses(&mut self, failed: &[u64]) -> Vec<u64> {
        self.choose_nodes(WITNESSES, failed)
    }

    /// Chooses `count` different nodes at random.
    fn choose_nodes(&mut self, count: usize, excluded: &[u64]) -> Vec<u64> {
        let mut nodes = Vec::from_iter((1..=self.size).filter(|node| !excluded.contains(node)));
        while nodes.len() > count {
            nodes.remove(self.random.below(nodes.len() as u64) as usize);
        }
        nodes
    }
}
