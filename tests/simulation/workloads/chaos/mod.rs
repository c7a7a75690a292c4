//! The chaos workload: random faults under client load, verified by the history checker.
//!
//! A seed determines the whole run. Odd seeds use the object WAL and even seeds the file WAL. Multiples of five set
//! `--evict-after`, and the others fail over as by default. On the file WAL, half of the appends count as large, unless
//! the seed is a multiple of eight.

mod bad_disk;

use crate::harness::{Cluster, NODES, Wal, admin_url, client_url, machine, run_isolated, sleep_ms};
use anyhow::{Context, Result, anyhow, bail, ensure};
use headwater_harness::chaos::Random;
use headwater_harness::load::{Load, Shape};
use headwater_harness::tenant::Tenant;
use headwater_harness::{Admin, Client};
use headwater_node_env::sim::Offsets;
use headwater_node_metadata::NodeId;
use headwater_node_server::Settings;
use headwater_node_store::testing::{Fault as StoreFault, Gate, Op};
use std::collections::BTreeMap;
use std::time::Duration;

/// Faults per run.
const ROUNDS: u64 = 8;

#[derive(Clone, Copy, Debug)]
enum Fault {
    Kill,
    PowerCut,
    ClusterPowerCut,
    Pause,
    Partition,
    OneWayPartition,
    SlowLinks,
    ClockJump,
    Evict,
    Transfers,
    StoreErrors,
}

const FAULTS: [Fault; 12] = [
    Fault::Kill,
    Fault::PowerCut,
    Fault::ClusterPowerCut,
    Fault::Pause,
    Fault::Partition,
    Fault::OneWayPartition,
    Fault::SlowLinks,
    Fault::ClockJump,
    Fault::Evict,
    Fault::Transfers,
    Fault::StoreErrors,
    Fault::StoreErrors,
];

#[derive(Clone, Copy, Default)]
pub struct Options {
    pub trace: bool,
    /// The fail point of a planted bug to enable on every node.
    pub bug: Option<&'static str>,
}

pub struct Report {
    pub result: Result<()>,
    pub trace: Vec<String>,
}

pub fn wal_of(seed: u64) -> Wal {
    if seed.is_multiple_of(2) { Wal::Files } else { Wal::Objects }
}

fn has_default_failover(seed: u64) -> bool {
    !seed.is_multiple_of(5)
}

/// Sets `--evict-after`, unless the seed keeps the default.
pub fn set_evict_after(seed: u64, config: &mut Settings, seconds: u64) {
    if !has_default_failover(seed) {
        config.cluster.evict_after = Duration::from_secs(seconds);
    }
}

/// Runs one seed.
pub fn simulate(seed: u64, options: Options) -> Report {
    report_of(seed, options, async |cluster| Simulation::new(seed, cluster, options.bug).run().await)
}

/// Runs a workload on the seed's empty cluster.
pub fn report_of(
    seed: u64,
    options: Options,
    workload: impl AsyncFnOnce(Cluster) -> Result<()> + Send,
) -> Report {
    // Outlives a panic, so that the trace up to it is kept.
    let mut world = None;
    let result = run_isolated(async || {
        let mut cluster = Cluster::with_wal(seed, wal_of(seed));
        cluster.fast_failover = has_default_failover(seed);
        cluster.has_large_appends = !seed.is_multiple_of(8);
        if options.trace {
            world.insert(cluster.world.clone()).start_trace();
        }
        workload(cluster).await
    });
    Report {
        result: result.unwrap_or_else(|_| Err(anyhow!("the simulation panicked"))),
        trace: world.map(|world| world.take_trace()).unwrap_or_default(),
    }
}

struct Simulation {
    seed: u64,
    bug: Option<&'static str>,
    cluster: Cluster,
    client: Client,
    random: Random,
    offsets: BTreeMap<u64, Offsets>,
}

impl Simulation {
    fn new(seed: u64, mut cluster: Cluster, bug: Option<&'static str>) -> Simulation {
        let mut random = Random::new(seed);
        // With `--evict-after`, one node mostly has a longer timeout than the others.
        let slow_to_evict = NodeId(random.below(4));
        cluster.configure(move |config| {
            let seconds = if config.node_id() == slow_to_evict { 4 } else { 1 };
            set_evict_after(seed, config, seconds);
        });
        // Without latency, no fault would ever hit an operation in flight.
        cluster.max_store_latency_ms = random.below(30);
        cluster.world.shared_disk().set_slow(Duration::from_millis(random.below(10)));
        for node in NODES.map(machine) {
            cluster.world.disk(&node).set_slow(Duration::from_millis(random.below(4)));
            cluster.world.delay("client", &node, Duration::from_millis(5 + random.below(30)));
            cluster.world.delay(&node, "client", Duration::from_millis(5 + random.below(30)));
        }
        Simulation { seed, bug, client: cluster.client(), cluster, random, offsets: BTreeMap::new() }
    }

    async fn run(mut self) -> Result<()> {
        NODES.into_iter().for_each(|node| self.plant_bug(node));
        self.cluster.bootstrap(3).await;
        self.cluster.open_on_create(if self.seed % 4 < 2 { "/load/" } else { "/ballast/" }).await;
        let shape =
            Shape { streams: 3, writers: 1, producers: 1, readers: 1, pause: Duration::from_millis(100) };
        let writers = self.client.clone().with_batches();
        let load = Load::start_at(&writers, NODES.map(client_url).into(), shape).await?;
        let admins = NODES.map(|node| Admin::new(self.client.clone(), admin_url(node))).into();
        let tenant =
            Tenant::start(&self.client, NODES.map(client_url).into(), admins, "/", Duration::ZERO).await?;
        for _ in 0..ROUNDS {
            self.round(&load).await?;
            for node in NODES {
                if let Some(exit) = self.cluster.exit_result(node).await {
                    bail!("node {node} exited unexpectedly: {exit:?}");
                }
                self.cluster.wait_until_serving(node).await;
            }
            load.progress(10).await?;
        }
        let ballast = self.damage_metadata().await?;
        load.progress(10).await?;
        // First, so that the load's last reads cover what the purges have rewritten.
        let purges = tenant.finish().await;
        let history = load.history().clone();
        let verdict = load.verify_at(&self.client, NODES.map(|node| (node, client_url(node))).into()).await;
        for entry in history.by_stream().into_values().flatten() {
            self.cluster.world.record(format_args!("history {entry:?}"), &[]);
        }
        verdict?;
        self.expect_intact(&ballast).await?;
        println!("seed {}: {:?}", self.seed, purges?);
        // On a bucket, a stalled copy of an upload can arrive after a purge. It then stays until its session ends.
        if wal_of(self.seed) == Wal::Files {
            self.cluster.expect_no_leak().await?;
        }
        self.cluster.assert_converged().await;
        Ok(())
    }

    fn plant_bug(&self, node: u64) {
        if let Some(bug) = self.bug {
            self.cluster.fail_point(node, bug, "error");
        }
    }

    fn choose<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[self.random.below(choices.len() as u64) as usize].clone()
    }

    /// Injects one fault, keeps it up for a while and repairs it.
    async fn round(&mut self, load: &Load) -> Result<()> {
        let (fault, node) = (self.choose(&FAULTS), self.choose(&NODES));
        let duration = Duration::from_millis(100 + self.random.below(2_500));
        // Some faults strike while the store is already failing.
        let overlap = self.random.below(4) == 0;
        let description = format!("{fault:?} node={node} duration={duration:?} store_errors={overlap}");
        println!("seed {}: {description}", self.seed);
        self.cluster.world.record(format_args!("fault {description}"), &[]);
        if overlap {
            self.inject_store_errors();
            sleep_ms(200).await;
        }
        self.inject(fault, node, load).await?;
        tokio::time::sleep(duration).await;
        self.repair(fault, node).await
    }

    async fn inject(&mut self, fault: Fault, node: u64, load: &Load) -> Result<()> {
        let (target, world) = (machine(node), self.cluster.world.clone());
        match fault {
            Fault::Kill => self.cluster.kill(node),
            Fault::PowerCut => self.cluster.power_cut(node),
            Fault::ClusterPowerCut => {
                NODES.into_iter().for_each(|node| self.cluster.power_cut(node));
                world.crash_shared_disk();
            }
            Fault::Pause => self.cluster.pause(node),
            Fault::Partition => self.cluster.isolate(node),
            Fault::OneWayPartition => peers(node).for_each(|peer| world.cut_one_way(&target, &peer)),
            Fault::SlowLinks => {
                let latency = Duration::from_millis(20 + self.random.below(400));
                peers(node).for_each(|peer| world.delay(&peer, &target, latency));
            }
            Fault::ClockJump => {
                let offsets = self.offsets.entry(node).or_default();
                offsets.wall_ms += i64::try_from(self.random.below(100_000))?;
                offsets.slept += Duration::from_millis(self.random.below(20_000));
                world.set_offsets(&target, *offsets);
            }
            Fault::Evict => {
                self.admin(1 + node % 3, "DELETE", &format!("nodes/{node}"), String::new()).await?
            }
            Fault::Transfers => {
                for _ in 0..4 {
                    let (via, to, stream) =
                        (self.choose(&NODES), self.choose(&NODES), self.choose(load.streams()));
                    self.admin(via, "POST", "transfer", format!(r#"{{"stream":"{stream}","to":{to}}}"#))
                        .await?;
                }
            }
            Fault::StoreErrors => self.inject_store_errors(),
        }
        Ok(())
    }

    async fn repair(&mut self, fault: Fault, node: u64) -> Result<()> {
        self.cluster.faults.clear();
        match fault {
            Fault::Kill | Fault::PowerCut => self.restart(&[node]).await?,
            Fault::ClusterPowerCut => self.restart(&NODES).await?,
            Fault::Pause => self.cluster.resume(node),
            Fault::Partition | Fault::OneWayPartition => self.cluster.rejoin(node),
            Fault::SlowLinks => {
                peers(node).for_each(|peer| self.cluster.world.delay(&peer, &machine(node), Duration::ZERO));
            }
            Fault::ClockJump | Fault::Evict | Fault::Transfers | Fault::StoreErrors => {}
        }
        Ok(())
    }

    async fn restart(&mut self, nodes: &[u64]) -> Result<()> {
        for &node in nodes {
            self.plant_bug(node);
            let config = self.cluster.config(node);
            self.cluster.try_start(config).await.with_context(|| format!("restarting node {node}"))?;
        }
        Ok(())
    }

    /// Sends an admin request. The cluster's state may rule it out, but it must not be rejected as invalid:
    /// the fault would then never be exercised.
    async fn admin(&self, node: u64, method: &str, path: &str, body: String) -> Result<()> {
        let request = self.client.request(method, format!("{}/admin/{path}", admin_url(node)));
        let response = request.content_type("application/json").body(body).send().await?;
        ensure!(matches!(response.status.as_u16(), 200 | 202 | 404 | 409 | 503), "{}", response.describe());
        Ok(())
    }

    fn inject_store_errors(&mut self) {
        let prefix = self.choose(&["wal/", "data/", ""]);
        let times = 1 + self.random.below(20);
        let faults = &self.cluster.faults;
        match self.random.below(6) {
            0 => faults.add(Op::Put, prefix, StoreFault::Unavailable, times),
            1 => faults.add(Op::Put, prefix, StoreFault::AnswerLost, times),
            2 => faults.add(Op::Put, prefix, StoreFault::DoneThenConflict, times),
            3 => faults.add(Op::Get, prefix, StoreFault::Unavailable, times),
            4 => faults.add(Op::Put, prefix, StoreFault::DoneThenHang, 1 + times % 3),
            _ => {
                // Puts that arrive long after their sender timed out.
                let gate = Gate::default();
                faults.add(Op::Put, prefix, StoreFault::Late(gate.clone()), 1 + times % 4);
                let delay = Duration::from_millis(self.random.below(20_000));
                tokio::spawn(async move {
                    tokio::time::sleep(delay).await;
                    gate.open();
                });
            }
        }
    }
}

fn peers(node: u64) -> impl Iterator<Item = String> {
    NODES.into_iter().filter(move |peer| *peer != node).map(machine)
}
