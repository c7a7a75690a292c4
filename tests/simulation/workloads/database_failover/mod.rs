//! The database failover workload: under client load, a primary falls silent and its replica is promoted. Only what
//! the replica lacked may be lost.
//!
//! A seed determines how the database is used, the statement at which the primary falls silent, how far the replica
//! lags, and what becomes of the statements in flight. An operator then follows `docs/stores.md`.

mod clients;

use super::chaos::{Options, Report, report_of};
use crate::harness::{Cluster, Container, Database, Held, Lag, NODES, machine, sleep_ms};
use anyhow::{Context, Result, bail, ensure};
use clients::{Acknowledgement, Clients};
use futures_util::future::join_all;
use headwater_harness::chaos::Random;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The statements at which the primary can fall silent. The first is any.
const TRIGGERS: [&str; 9] = [
    "",
    "insert wal/",
    "insert data/",
    "/log/0",
    "reached/",
    "delete wal/",
    "delete data/",
    "delete data/",
    PRUNING,
];
/// The archive is pruned after about 500 segments.
const PRUNING: &str = "/snapshots";
const RESTORE_TRIGGERS: [&str; 6] =
    ["insert wal/", "/snapshots/0", "insert generations/", "insert data/", "delete meta/", "delete wal/"];
const TRIGGER_PATIENCE: Duration = Duration::from_secs(90);

/// How long clients go on after the promotion.
const AFTERMATH: Duration = Duration::from_secs(40);
/// How long a node may acknowledge appends on a server that has lost a part of its archive.
const STOP_LIMIT: Duration = Duration::from_secs(12);

#[derive(Clone, Copy, Debug, PartialEq)]
enum Layout {
    /// A container with `--single`.
    Single,
    /// The same, but the primary falls silent while a new container restores the cluster.
    Restoring,
    /// Three nodes.
    Cluster,
    /// Three nodes whose main store is a bucket.
    WalStore,
}

#[derive(Debug)]
struct Plan {
    layout: Layout,
    warm_up: Duration,
    trigger: &'static str,
    lag: Lag,
    silence: Duration,
    held: Held,
}

impl Plan {
    fn draw(seed: u64, random: &mut Random) -> Plan {
        let layouts = [Layout::WalStore, Layout::Single, Layout::Cluster, Layout::Restoring, Layout::Single];
        let layout = layouts[seed as usize % layouts.len()];
        let trigger = match layout {
            Layout::Single | Layout::Cluster => choose(random, &TRIGGERS),
            Layout::Restoring => choose(random, &RESTORE_TRIGGERS),
            Layout::WalStore => choose(random, &["", "insert wal/", "delete wal/"]),
        };

        let lags = [
            Lag::Commits(0),
            Lag::Commits(1 + random.below(2) as usize),
            Lag::Commits(1 + random.below(12) as usize),
            Lag::Time(Duration::from_millis(random.below(15_000))),
            Lag::Time(Duration::from_millis(random.below(180_000))),
        ];
        Plan {
            layout,
            warm_up: Duration::from_millis(5_000 + random.below(30_000)),
            trigger,
            lag: choose(random, &lags),
            silence: Duration::from_millis(random.below(15_000)),
            held: choose(random, &[Held::Reset, Held::Stuck, Held::Forwarded]),
        }
    }
}

fn choose<T: Copy>(random: &mut Random, choices: &[T]) -> T {
    choices[random.below(choices.len() as u64) as usize]
}

/// What a failover has done to the database.
struct Failover {
    promoted: Instant,
    /// The number of commits that the replica had.
    replicated: usize,
    /// The keys of the inserts that it lacked.
    lost: Vec<String>,
}

/// Runs one seed.
pub fn simulate(seed: u64, options: Options) -> Report {
    report_of(seed, options, async |mut cluster| {
        let mut random = Random::new(seed);
        let plan = Plan::draw(seed, &mut random);
        println!("seed {seed}: {plan:?}");

        let database = Database::new();
        cluster.database = Some(database.clone());
        cluster.max_store_latency_ms = random.below(8);
        let is_single = matches!(plan.layout, Layout::Single | Layout::Restoring);
        cluster.is_single = is_single;
        if plan.layout == Layout::WalStore {
            cluster.wal_store = Some("postgres://database/wal");
        }

        let clients = Clients::new(cluster.client(), database.clone(), if is_single { 1 } else { 3 });
        let simulation = Simulation { plan, bug: options.bug, cluster, database, clients, container: None };
        Box::pin(simulation.run()).await
    })
}

struct Simulation {
    plan: Plan,
    bug: Option<&'static str>,
    cluster: Cluster,
    database: Database,
    clients: Clients,
    container: Option<Container>,
}

impl Simulation {
    async fn run(mut self) -> Result<()> {
        self.start().await?;
        let load = self.clients.start(if self.plan.trigger == PRUNING { 100 } else { 2_500 });
        let failover = self.fail_over().await;
        sleep(AFTERMATH).await;
        drop(load);
        println!("the replica lacked {} inserts, from {:?}", failover.lost.len(), failover.lost.first());

        self.check_reaction(&failover)?;
        self.recover().await.context("recovering from the failover")?;

        // Nodes that keep running commit what a WAL store has lost.
        let loses_nothing = failover.lost.is_empty() || self.plan.layout == Layout::WalStore;
        let must_survive = |change: &Acknowledgement| {
            loses_nothing || (change.promotions == 0 && change.position <= failover.replicated)
        };
        self.clients.verify(must_survive).await?;

        // Running nodes could hide damage in the store.
        self.restore_from_the_store().await.context("restoring from the promoted server")?;
        self.clients.verify(must_survive).await.context("after a restore")
    }

    async fn start(&mut self) -> Result<()> {
        if self.cluster.is_single {
            self.replace_container();
            return self.container.as_mut().expect("it was started").ready(&self.cluster).await;
        }

        for node in NODES {
            self.bug.into_iter().for_each(|bug| self.cluster.fail_point(node, bug, "error"));
        }
        self.cluster.bootstrap(3).await;
        Ok(())
    }

    fn replace_container(&mut self) {
        let container = self.cluster.new_container(1);
        self.bug.into_iter().for_each(|bug| container.fail_point(bug, "error"));
        self.container = Some(container);
    }

    async fn fail_over(&mut self) -> Failover {
        // The replica was made from a cluster that was set up.
        sleep_ms(2_000).await;
        let base = self.database.position();
        sleep(self.plan.warm_up).await;
        if self.plan.layout == Layout::Restoring {
            self.replace_container();
        }

        self.database.fall_silent(self.plan.trigger, TRIGGER_PATIENCE).await;
        sleep(self.plan.silence).await;

        let replicated = self.database.replicated(self.plan.lag).max(base);
        let lost = self.database.inserted_after(replicated);
        self.database.promote(replicated, self.plan.held);
        Failover { promoted: Instant::now(), replicated, lost }
    }

    fn has_exited(&self) -> bool {
        match &self.container {
            Some(container) => container.has_exited(),
            None => self.cluster.running().len() < NODES.len(),
        }
    }

    /// Checks that nodes outlast a failover without loss, and that a single one stops soon after losing metadata.
    fn check_reaction(&self, failover: &Failover) -> Result<()> {
        let last_append = self.clients.last_append().context("no append was acknowledged")?;
        let serving = last_append.saturating_duration_since(failover.promoted);

        if failover.lost.is_empty() && self.plan.layout != Layout::Restoring {
            ensure!(!self.has_exited(), "a node has exited after a failover without loss");
            ensure!(serving > AFTERMATH / 2, "appends have not resumed after a failover without loss");
        }

        let lost_segments = failover.lost.iter().filter(|key| key.contains("/log/")).count();
        // The node may not know of the last one, and then writes it again.
        if lost_segments > 1 && self.plan.layout == Layout::Single {
            ensure!(serving < STOP_LIMIT, "doomed appends were acknowledged for {serving:?}");
            ensure!(self.has_exited(), "the node runs on an older state of its store");
        }
        Ok(())
    }

    async fn recover(&mut self) -> Result<()> {
        // A container may still be restoring.
        if let Some(container) = &mut self.container {
            return if container.ready(&self.cluster).await.is_ok() { Ok(()) } else { self.redeploy().await };
        }

        if self.plan.layout == Layout::WalStore {
            self.restart_exited_nodes().await?;
        } else if self.has_exited() {
            self.restore_older_copy().await?;
        }
        Ok(())
    }

    /// With an empty directory, `--single` restores by itself or asks for `--older-copy`.
    async fn redeploy(&mut self) -> Result<()> {
        self.replace_container();
        let started = self.container.as_mut().expect("it was started").ready(&self.cluster).await;
        let Err(error) = started else { return Ok(()) };

        let error = format!("{error:#}");
        if !error.contains("--older-copy") || error.contains("archive is incomplete") {
            bail!(error);
        }
        self.restore_older_copy().await
    }

    async fn restore_older_copy(&mut self) -> Result<()> {
        self.container = None;
        self.cluster.destroy();
        self.cluster.erase(&machine(1));

        let plan = self.cluster.plan_restore(&machine(1), 1).await?;
        self.cluster.run_restore(plan.older_copy()).await?;
        self.cluster.start(1).await;
        Ok(())
    }

    async fn restart_exited_nodes(&mut self) -> Result<()> {
        let running = self.cluster.running();
        let mut starts = Vec::new();
        for node in NODES.into_iter().filter(|node| !running.contains(node)) {
            self.cluster.discard(node);
            let config = self.cluster.config(node);
            starts.push(self.cluster.launch(&machine(node), config));
        }

        for started in join_all(starts).await {
            self.cluster.adopt(started?);
        }
        for node in NODES {
            self.cluster.wait_until_ready(node).await;
        }
        Ok(())
    }

    async fn restore_from_the_store(&mut self) -> Result<()> {
        self.container = None;
        self.cluster.destroy();
        self.cluster.erase(&machine(1));
        // Requests in flight still arrive.
        sleep_ms(100).await;

        self.cluster.restore(1).await?;
        self.cluster.start(1).await;
        Ok(())
    }
}
