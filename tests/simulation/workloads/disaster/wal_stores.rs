//! The disaster workload with separate WAL stores that fail independently of the main store.
//!
//! Each process picks one of two WAL stores or none, so restarts move WALs and clusters are mixed. Most seeds
//! restore with the WAL stores and must lose nothing. The others lose one or both for good.

use super::Simulation;
use crate::harness::{Cluster, Wal, client_url, machine};
use crate::workloads::chaos::{Options, Report, report_of};
use anyhow::{Context, Result, ensure};
use headwater_node_store::testing::{Fault, Gate, Op};
use std::time::Duration;
use tokio::time::sleep;

const URLS: [&str; 2] = ["s3://wal-a", "s3://wal-b"];
/// The documented 3 s count on each node from when it applies a change. This adds the delays between nodes.
const WINDOW: Duration = Duration::from_secs(4);

/// Runs one seed.
pub fn simulate(seed: u64, options: Options) -> Report {
    report_of(seed, options, async |cluster: Cluster| {
        let mut simulation = Simulation::new(seed, cluster, options.bug);
        for url in URLS {
            let is_directory = simulation.random.below(4) == 0;
            let store =
                simulation.cluster.add_wal_store(url, if is_directory { Wal::Files } else { Wal::Objects });
            simulation.wal_faults.push(store.faults.clone());
        }
        simulation.cluster.wal_store_latency = simulation.millis_below(8);
        (simulation.churn_pause, simulation.streams) = (Duration::from_millis(250), 1);
        match seed % 3 {
            0 => Box::pin(simulation.run_with_loss()).await,
            _ => Box::pin(simulation.run()).await,
        }
    })
}

impl Simulation {
    /// Chooses the WAL store of the next process.
    pub(super) fn choose_wal_store(&mut self) {
        if !self.wal_faults.is_empty() {
            let choices = [None, Some(URLS[0]), Some(URLS[0]), Some(URLS[0]), Some(URLS[1])];
            self.cluster.wal_store = choices[self.random.below(5) as usize];
        }
    }

    /// Disturbs a store or a node.
    pub(super) async fn upset_wal_stores(&mut self) -> Result<()> {
        sleep(self.millis_below(800)).await;
        for _ in 0..1 + u64::from(self.random.below(4) == 0) {
            let (host, duration) = (self.hosts[self.random.below(3) as usize], self.millis_below(3_500));
            let store = [0, 1, 1, 2][self.random.below(4) as usize];
            let faults = self.all_faults().swap_remove(store);
            match self.random.below(5) {
                0 => {
                    self.log(&format!("store {store} is down for {duration:?}"));
                    for op in [Op::Put, Op::Get, Op::List, Op::Delete] {
                        faults.one_in(1, op, "", Fault::Unavailable);
                    }
                    sleep(duration).await;
                }
                1 => {
                    self.log(&format!("writes to store {store} stall for {duration:?}"));
                    let gate = Gate::default();
                    faults.one_in(2, Op::Put, "", Fault::AnswerLate(gate.clone()));
                    faults.one_in(1, Op::Put, "", Fault::Late(gate.clone()));
                    sleep(duration).await;
                    gate.open();
                }
                2 => {
                    self.log(&format!("pause {host:?} for {duration:?}"));
                    self.cluster.pause(host.node);
                    sleep(duration).await;
                    self.cluster.resume(host.node);
                }
                3 => {
                    self.log(&format!("kill {host:?} for {duration:?}"));
                    self.cluster.kill(host.node);
                    sleep(duration).await;
                    self.start(host).await?;
                }
                _ => {
                    self.log(&format!("stop {host:?}"));
                    self.cluster.stop(host.node).await;
                    self.start(host).await?;
                }
            }
            self.make_store_flaky();
            sleep(self.millis_below(500)).await;
        }
        Ok(())
    }

    async fn run_with_loss(mut self) -> Result<()> {
        self.start_cluster().await?;
        self.make_store_flaky();
        self.upset_wal_stores().await?;
        sleep(self.millis_below(2_000)).await;
        if self.random.below(2) == 0 {
            self.log("the archive stalls");
            self.cluster.faults.one_in(1, Op::Put, "meta/", Fault::Unavailable);
            sleep(self.millis_below(7_000)).await;
        }
        self.cluster.destroy();
        self.churns[0].finish().await?;
        for url in &URLS[..1 + self.random.below(2) as usize] {
            self.log(&format!("{url} is lost"));
            self.cluster.remove_wal_store(url);
        }
        self.make_store_flaky();

        let host = self.hosts[0];
        let plan = self.cluster.plan_restore(&machine(host.machine), host.node).await?;
        let loss =
            self.cluster.run_restore_with_loss(plan.allow_missing_wals()).await.context("restoring")?;
        self.clear_faults();
        (self.wal_faults, self.cluster.wal_store) = (Vec::new(), None);
        self.start(host).await?;
        self.cluster.wait_until_serving(host.node).await;
        let base = client_url(host.machine);
        match loss.causes.is_empty() {
            true => self.churns[0].verify(&base).await?,
            false => {
                self.churns[0].verify_with_loss(&base, |name| loss.streams.contains(name), WINDOW).await?
            }
        }
        let view = self.cluster.parts(host.node).metadata.view();
        ensure!(
            view.all_retired().all(|ended| !view.keeps_log(ended)),
            "recovery found unknown or lost records"
        );
        Ok(())
    }
}
