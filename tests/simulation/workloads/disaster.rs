//! The disaster workload: a cluster under load loses its data directories and is restored from the store.
//!
//! A seed determines the WAL format, the store's faults, which old nodes survive, where the restore crashes
//! and whether the restored cluster is lost as well.
//!
//! Survivors may serve stale reads, so the old clients stay with them until they have exited. Meanwhile new
//! clients use the restored cluster.

pub mod wal_stores;

use super::chaos::{Options, Report, report_of, set_evict_after, wal_of};
use crate::harness::{Cluster, CrashPoint, Wal, client_url, machine, until};
use anyhow::{Context, Result, ensure};
use futures_util::future::try_join_all;
use headwater_harness::Client;
use headwater_harness::chaos::Random;
use headwater_harness::churn::Churn;
use headwater_harness::load::{Load, Shape};
use headwater_node_admin_api::Exit;
use headwater_node_store::testing::{Fault, Faults, Gate, Op};
use std::ops::RangeInclusive;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// Three for the cluster, and three to replace those on which old nodes survive.
const MACHINES: RangeInclusive<u64> = 1..=6;
/// The documented time within which an old node exits after a restore.
const FENCE_TIMEOUT: Duration = Duration::from_secs(10);

/// A node and the number of its machine.
#[derive(Clone, Copy, Debug)]
struct Host {
    node: u64,
    machine: u64,
}

#[derive(Debug)]
struct Disaster {
    /// How many old nodes keep running. The restore cannot reach them if they are a quorum.
    survivors: usize,
    /// Whether the survivors are paused from before the restore until some time after it.
    paused: bool,
    crashes: Vec<CrashPoint>,
}

/// Runs one seed.
pub fn simulate(seed: u64, options: Options) -> Report {
    report_of(seed, options, async |cluster| Simulation::new(seed, cluster, options.bug).run().await)
}

struct Simulation {
    seed: u64,
    bug: Option<&'static str>,
    cluster: Cluster,
    random: Random,
    hosts: [Host; 3],
    /// The machines that old clients cannot reach.
    hidden: watch::Sender<Vec<String>>,
    /// One for each generation of the cluster.
    churns: Vec<Churn>,
    /// The faults of each separate WAL store. Empty if there is none.
    wal_faults: Vec<Faults>,
    /// The pause between the requests of a churn client.
    churn_pause: Duration,
    /// The number of long-lived streams.
    streams: u64,
}

impl Simulation {
    fn new(seed: u64, mut cluster: Cluster, bug: Option<&'static str>) -> Simulation {
        let mut random = Random::new(seed);
        let snapshot_every = if random.below(2) == 0 { 20 } else { 5_000 };
        // Releasing a stream commits its data and trims the WAL.
        let idle_close = Duration::from_secs(if random.below(2) == 0 { 1 } else { 600 });
        cluster.configure(move |config| {
            set_evict_after(seed, config, 2);
            config.cluster.snapshot_every = snapshot_every;
            config.storage.idle_close = idle_close;
            // Nodes find each other through the store.
            config.cluster.join.clear();
        });
        cluster.max_store_latency_ms = 2 + random.below(60);
        cluster.world.shared_disk().set_slow(Duration::from_millis(random.below(10)));
        for name in MACHINES.map(machine) {
            cluster.world.disk(&name).set_slow(Duration::from_millis(random.below(4)));
            cluster.world.delay("client", &name, Duration::from_millis(10 + random.below(30)));
        }
        let hosts = [1, 2, 3].map(|node| Host { node, machine: node });
        Simulation {
            seed,
            bug,
            cluster,
            random,
            hosts,
            hidden: watch::Sender::default(),
            churns: Vec::new(),
            wal_faults: Vec::new(),
            churn_pause: Duration::from_millis(120),
            streams: 2,
        }
    }

    async fn run(mut self) -> Result<()> {
        self.start_cluster().await?;
        self.cluster.open_on_create(if self.seed % 4 < 2 { "/churn/" } else { "/load/" }).await;
        let client = self.client();
        let shape = Shape {
            streams: self.streams,
            writers: 1,
            producers: 1,
            readers: 1,
            pause: Duration::from_millis(200),
        };
        let load = Load::start_at(&client, MACHINES.map(client_url).collect(), shape).await?;
        for generation in 0..1 + usize::from(self.random.below(4) == 0) {
            self.make_store_flaky();
            if self.wal_faults.is_empty() {
                self.churns[generation].wait_for_deletes(3).await?;
                self.disturb().await?;
            } else {
                self.upset_wal_stores().await?;
                self.disturb().await?;
                // Its open is likely to be in neither the archive nor a recent segment.
                let _ = timeout(Duration::from_secs(1), self.churns[generation].next_append()).await;
            }
            self.lose_and_restore().await?;
        }
        self.clear_faults();
        self.churns[self.churns.len() - 1].wait_for_deletes(1).await?;
        self.churns.iter().for_each(Churn::stop);
        let base = client_url(self.hosts[2].machine);
        try_join_all(self.churns.iter_mut().map(|churn| churn.verify(&base))).await?;
        load.progress(4).await?;
        load.verify_at(&client, self.hosts.map(|host| (host.node, client_url(host.machine))).into()).await?;
        ensure!(self.cluster.running().len() == 3, "a node of the restored cluster exited");
        self.cluster.expect_no_leak().await?;
        self.cluster.assert_converged().await;
        Ok(())
    }

    /// A client that can reach the current machines, until the next disaster hides some.
    fn client(&self) -> Client {
        let hidden = self.hidden.subscribe();
        self.cluster.client_where(move |host| {
            let hidden = hidden.borrow();
            !(hidden.has_changed() && hidden.iter().any(|name| name == host))
        })
    }

    fn log(&self, event: &str) {
        println!("seed {} ({:?}): {event}", self.seed, wal_of(self.seed));
        self.cluster.world.record(format_args!("fault {event}"), &[]);
    }

    fn millis_below(&mut self, limit: u64) -> Duration {
        Duration::from_millis(self.random.below(limit))
    }

    /// Plants the bug in the node's next process.
    fn plant_bug(&self, node: u64) {
        if let Some(bug) = self.bug {
            self.cluster.fail_point(node, bug, "error");
        }
    }

    async fn start(&mut self, host: Host) -> Result<()> {
        self.plant_bug(host.node);
        self.choose_wal_store();
        let mut config = self.cluster.config(host.node);
        config.client.advertise = Some(client_url(host.machine));
        self.cluster
            .try_start_on(&machine(host.machine), config)
            .await
            .with_context(|| format!("starting {host:?}"))
    }

    async fn start_cluster(&mut self) -> Result<()> {
        for host in self.hosts {
            self.start(host).await?;
        }
        for host in self.hosts {
            self.cluster.wait_until_serving(host.node).await;
        }
        until(|| self.cluster.parts(self.hosts[0].node).metadata.status().voters.len() == 3).await;
        let (bases, prefix) =
            (self.hosts.map(|host| client_url(host.machine)), format!("/churn/{}", self.churns.len()));
        self.churns.push(Churn::start(&self.client(), bases.into(), &prefix, self.churn_pause));
        Ok(())
    }

    /// The faults of the main store, and then those of the WAL stores.
    fn all_faults(&self) -> Vec<Faults> {
        std::iter::once(&self.cluster.faults).chain(&self.wal_faults).cloned().collect()
    }

    fn clear_faults(&self) {
        self.all_faults().iter().for_each(Faults::clear);
    }

    /// Replaces the faults of all stores with occasional errors, which also affect the restore.
    fn make_store_flaky(&mut self) {
        self.clear_faults();
        for (faults, prefix) in self.all_faults().into_iter().zip(["meta/", "wal/", "wal/"]) {
            for (op, prefix, fault) in [
                (Op::Put, "", Fault::Unavailable),
                (Op::Put, "", Fault::AnswerLost),
                (Op::Put, prefix, Fault::DoneThenConflict),
                (Op::Put, prefix, Fault::Conflict),
                (Op::Get, "", Fault::Unavailable),
            ] {
                faults.one_in(7 + self.random.below(40), op, prefix, fault);
            }
        }
    }

    /// Arranges for the disaster to strike during a failover or while the archive is behind.
    async fn disturb(&mut self) -> Result<()> {
        self.hosts.rotate_left(self.random.below(3) as usize);
        if self.random.below(3) == 0 {
            let host = self.hosts[self.random.below(3) as usize];
            self.log(&format!("restart {host:?}"));
            self.cluster.power_cut(host.node);
            self.start(host).await?;
        }
        sleep(self.millis_below(1_500)).await;
        if self.random.below(2) == 0 {
            // These writes arrive before, during or after the restore.
            let (gate, delay) = (Gate::default(), self.millis_below(8_000));
            self.log(&format!("archive writes are delayed by {delay:?}"));
            self.cluster.faults.add(Op::Put, "meta/", Fault::Late(gate.clone()), u64::MAX);
            tokio::spawn(async move {
                sleep(delay).await;
                gate.open();
            });
            sleep(self.millis_below(600)).await;
            self.make_store_flaky();
        }
        Ok(())
    }

    fn choose_disaster(&mut self) -> Disaster {
        // Sealing an object WAL takes dozens of requests.
        let requests = if wal_of(self.seed) == Wal::Objects { 100 } else { 35 };
        let random = &mut self.random;
        Disaster {
            survivors: [0, 0, 0, 1, 1, 2, 3, 3][random.below(8) as usize],
            paused: random.below(3) == 0,
            crashes: (0..random.below(4).saturating_sub(1))
                .map(|_| match random.below(2) {
                    0 => CrashPoint::Sync(random.below(5)),
                    _ => CrashPoint::StoreRequest(1 + random.below(requests)),
                })
                .collect(),
        }
    }

    async fn lose_and_restore(&mut self) -> Result<()> {
        let (disaster, old) = (self.choose_disaster(), self.hosts);
        self.log(&format!("{disaster:?} on {old:?}"));
        let mut survivors = Vec::new();
        for host in &mut self.hosts[..disaster.survivors] {
            if disaster.paused {
                self.cluster.pause(host.node);
            }
            survivors.push((*host, self.cluster.detach(host.node)));
            host.machine = 1 + (host.machine + 2) % 6;
            // The replacement has either a new node id or that of the survivor.
            host.node += 10 * self.random.below(2);
        }
        self.cluster.destroy();
        if !survivors.is_empty() {
            self.hidden.send_replace(self.hosts.map(|host| machine(host.machine)).into());
        }
        self.hosts.rotate_left(self.random.below(3) as usize);

        let (world, target) = (self.cluster.world.clone(), machine(self.hosts[0].machine));
        if survivors.len() > 1 {
            survivors.iter().for_each(|(host, _)| world.cut(&target, &machine(host.machine)));
        }
        self.restore(&disaster.crashes).await?;
        let mut exits = JoinSet::new();
        for (host, mut process) in survivors {
            world.heal(&target, &machine(host.machine));
            let pause = if disaster.paused { self.millis_below(4_000) } else { Duration::ZERO };
            exits.spawn(async move {
                sleep(pause).await;
                process.resume();
                (host, timeout(FENCE_TIMEOUT, process.wait()).await)
            });
        }
        self.start_cluster().await?;
        for (host, exit) in exits.join_all().await {
            ensure!(matches!(exit, Ok(Ok(Exit::Fenced))), "the survivor {host:?} was not fenced: {exit:?}");
            self.cluster.erase(&machine(host.machine));
        }
        self.hidden.send_replace(Vec::new());
        self.churns.iter().rev().skip(1).for_each(Churn::stop);
        Ok(())
    }

    async fn restore(&mut self, crashes: &[CrashPoint]) -> Result<()> {
        let (target, node) = (machine(self.hosts[0].machine), self.hosts[0].node);
        for &point in crashes {
            self.plant_bug(node);
            let plan = self.cluster.plan_restore(&target, node).await.context("planning the restore")?;
            let interrupted = self.cluster.crash_restore(plan, point).await;
            self.log(&format!("restore interrupted={interrupted} at {point:?}"));
            if !interrupted {
                return Ok(());
            }
            // Sometimes the operator starts over with an empty directory.
            if self.random.below(4) == 0 {
                self.cluster.erase(&target);
            }
        }
        self.plant_bug(node);
        let plan = self.cluster.plan_restore(&target, node).await.context("planning the restore")?;
        self.cluster.run_restore(plan).await.context("running the restore")
    }
}
