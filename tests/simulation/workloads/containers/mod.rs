//! One container with `--auto-restore`, which is replaced again and again under load. Even seeds have `--single`, so
//! that the replaced one stands by.
//!
//! The platform only starts, stops and restarts containers. No acknowledged append may be lost, and no read may be
//! stale. Each seed then continues with the failed `deployments`, and with faulty containers in `progress`.

mod deployments;
mod progress;

use super::chaos::{Options, Report, report_of};
use crate::harness::{Cluster, Container, Damage, Wal, Writer, client_url, machine, sleep_ms};
use anyhow::{Result, bail, ensure};
use headwater_harness::chaos::Random;
use headwater_harness::load::{Load, Shape};
use headwater_node_admin_api::Exit;
use std::time::Duration;
use tokio::time::sleep;

const ROUNDS: usize = 5;
const HOSTS: u64 = 3;
const WAL_STORE: &str = "s3://wal";

/// What happens to the old container, or between the two.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Event {
    Overlap,
    Stop,
    Kill,
    Freeze,
    KillSuccessor,
    Partition,
    PartitionFromStore,
    SecondSuccessor,
    /// It hangs, and the new one starts on a copy of its disk.
    CopyDisk,
    /// It is killed, and the new one starts on a copy from a moment earlier.
    OlderCopy,
    /// It is killed, and the new one starts on its disk, which is damaged.
    DamageDisk,
}

use Event::*;
const EVENTS: [Event; 11] = [
    Overlap,
    Stop,
    Kill,
    Freeze,
    KillSuccessor,
    SecondSuccessor,
    CopyDisk,
    OlderCopy,
    DamageDisk,
    Partition,
    PartitionFromStore,
];

/// Runs one seed.
pub fn simulate(seed: u64, options: Options) -> Report {
    report_of(seed, options, async |cluster| Platform { cluster, random: Random::new(seed) }.run(seed).await)
}

struct Platform {
    cluster: Cluster,
    random: Random,
}

impl Platform {
    async fn run(mut self, seed: u64) -> Result<()> {
        self.cluster.max_store_latency_ms = self.random.below(60);
        self.cluster.is_single = seed.is_multiple_of(2);
        let mut events = EVENTS.to_vec();
        if self.random.below(3) == 0 {
            self.cluster.add_wal_store(WAL_STORE, Wal::Objects);
            self.cluster.wal_store = Some(WAL_STORE);
            // A successor refuses to seal a WAL store to which its predecessor still writes, unless that one answers.
            events.retain(|event| match event {
                Partition => self.cluster.is_single,
                PartitionFromStore | SecondSuccessor => false,
                _ => true,
            });
        }
        let mut current = self.cluster.deploy(1).await?;
        let shape =
            Shape { streams: 2, writers: 1, producers: 1, readers: 1, pause: Duration::from_millis(250) };
        let load =
            Load::start_at(&self.cluster.client(), (1..=HOSTS).map(client_url).collect(), shape).await?;
        // Unlike the load, it never waits for a frozen container.
        let mut writer = Writer::new(&self.cluster, "/w").await;
        for round in 0..ROUNDS {
            self.pause(2_000).await;
            let event = events[self.random.below(events.len() as u64) as usize];
            println!("seed {seed}: {event:?} on host {}", current.host);
            self.cluster.create(current.host, &format!("/created/{round}")).await;
            current = self.replace(current, event, &mut writer).await?;
            self.cluster.read(current.host, &format!("/created/{round}")).await;
            writer.verify(&self.cluster, current.host).await;
            load.progress(3).await?;
        }
        load.verify_at(&self.cluster.client(), vec![(1, client_url(current.host))]).await?;

        if !self.cluster.is_single {
            let host = current.host;
            current.stop().await?;
            self.cluster.is_single = true;
            current = self.cluster.deploy(host).await?;
        }
        current = self.check_deployments(current, &mut writer).await?;
        self.check_progress(current, &mut writer).await
    }

    async fn pause(&mut self, max_ms: u64) {
        sleep_ms(self.random.below(max_ms)).await;
    }

    /// Mostly with an empty disk, and otherwise with whatever the host's last container has left.
    fn start(&mut self, host: u64) -> Container {
        match self.random.below(4) {
            0 => self.cluster.restart_container(host),
            _ => self.cluster.new_container(host),
        }
    }

    async fn replace(&mut self, old: Container, event: Event, writer: &mut Writer) -> Result<Container> {
        let old_host = old.host;
        let host = old_host % HOSTS + 1;
        let mut new = None;
        if matches!(event, CopyDisk | OlderCopy | DamageDisk) {
            return self.replace_from_disk(old, event, writer).await;
        }
        // The event precedes the start, or interrupts the takeover.
        if self.random.below(2) == 0 {
            new = Some(self.start(host));
            self.pause(400 + 25 * self.cluster.max_store_latency_ms).await;
        }
        let old = self.disturb(old, event, host).await?;
        let mut new = new.unwrap_or_else(|| self.start(host));
        if event == KillSuccessor {
            self.pause(1_500).await;
            new.kill(&self.cluster);
            new = self.start(host);
        }
        if event == SecondSuccessor {
            let rival = self.start(host % HOSTS + 1);
            new = self.winner_of([new, rival]).await?;
        }
        self.finish(old_host, old, new, writer).await
    }

    async fn replace_from_disk(
        &mut self,
        old: Container,
        event: Event,
        writer: &mut Writer,
    ) -> Result<Container> {
        let old_host = old.host;
        let host = old_host % HOSTS + 1;
        // Its first open is acknowledged before it is archived.
        let fresh = format!("/fresh/{}", self.random.below(u64::MAX));
        self.cluster.create(old_host, &fresh).await;
        if event == OlderCopy {
            self.cluster.copy_disk(old_host, host);
        }
        self.cluster.append(old_host, &fresh, "first").await;
        self.pause(1_500).await;
        old.set_frozen(true);
        if event != OlderCopy {
            self.cluster.copy_disk(old_host, host);
        }
        if event == DamageDisk {
            let all = Vec::from_iter(Damage::all());
            self.cluster.damage_disk(host, all[self.random.below(all.len() as u64) as usize]);
        }
        let old = self.disturb(old, event, host).await?;
        let new = self.cluster.restart_container(host);
        let new = self.finish(old_host, old, new, writer).await?;
        ensure!(self.cluster.read(new.host, &fresh).await == "first");
        Ok(new)
    }

    /// Waits for the new container, and then lets the old one find out.
    async fn finish(
        &mut self,
        old_host: u64,
        old: Option<Container>,
        mut new: Container,
        writer: &mut Writer,
    ) -> Result<Container> {
        new.ready(&self.cluster).await?;
        writer.run(&self.cluster, new.host, Duration::from_secs(1)).await;

        self.cluster.rejoin(old_host);
        self.cluster.set_store_cut(old_host, false);
        if let Some(old) = old {
            old.set_frozen(false);
            self.pause(3_000).await;
            if self.cluster.is_single {
                return self.keep_one(old, new, writer).await;
            }
            // It may have lost its quorum in the middle of the handover, or find out only while it stops.
            let exit = old.stop().await?;
            ensure!(matches!(exit, Exit::Replaced | Exit::Fenced | Exit::Done), "{exit:?}");
        }
        Ok(new)
    }

    /// Lets a standby and its successor run side by side, and then ends one of them.
    async fn keep_one(
        &mut self,
        mut standby: Container,
        active: Container,
        writer: &mut Writer,
    ) -> Result<Container> {
        standby.wait_for_standby(&self.cluster).await?;
        self.pause(30_000).await;
        ensure!(standby.is_standby(&self.cluster).await, "it has displaced a healthy successor");
        match self.random.below(4) {
            0 => active.kill(&self.cluster),
            1 => ensure!(active.stop().await? == Exit::Done),
            _ => {
                ensure!(standby.stop().await? == Exit::Done);
                return Ok(active);
            }
        }
        standby.ready(&self.cluster).await?;
        writer.run(&self.cluster, standby.host, Duration::from_secs(1)).await;
        Ok(standby)
    }

    /// Returns the old container, unless it has ended.
    async fn disturb(&mut self, old: Container, event: Event, successor: u64) -> Result<Option<Container>> {
        let is_killed = matches!(event, Kill | OlderCopy | DamageDisk)
            || (matches!(event, KillSuccessor | SecondSuccessor) && self.random.below(2) == 0);
        if is_killed {
            old.kill(&self.cluster);
            return Ok(None);
        }
        match event {
            Stop => return old.stop().await.map(|_| None),
            Freeze | CopyDisk => old.set_frozen(true),
            Partition | PartitionFromStore => {
                self.cluster.world.cut(&machine(old.host), &machine(successor));
                self.cluster.set_store_cut(old.host, event == PartitionFromStore);
            }
            Overlap | Kill | KillSuccessor | SecondSuccessor | OlderCopy | DamageDisk => {}
        }
        Ok(Some(old))
    }

    async fn winner_of(&self, mut rivals: [Container; 2]) -> Result<Container> {
        if self.cluster.is_single {
            sleep(Duration::from_secs(25)).await;
            if rivals[0].is_standby(&self.cluster).await {
                rivals.reverse();
            }
            let [winner, loser] = rivals;
            ensure!(loser.is_standby(&self.cluster).await, "both successors keep serving");
            loser.stop().await?;
            return Ok(winner);
        }
        for _ in 0..90 {
            sleep(Duration::from_secs(1)).await;
            rivals.sort_by_key(Container::has_exited);
            if rivals[1].has_exited() {
                let [winner, mut loser] = rivals;
                let exit = loser.wait().await?;
                ensure!(matches!(exit, Exit::Replaced | Exit::Fenced), "the loser has ended with {exit:?}");
                return Ok(winner);
            }
        }
        bail!("both successors keep running")
    }
}
