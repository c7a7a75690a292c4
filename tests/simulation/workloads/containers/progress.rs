//! Checks progress: if one container with `--single` has working stores and a working disk, some container serves
//! within the time that `docs/design/auto-restore.md` states, whatever is wrong with the others.
//!
//! All containers have the same settings. The platform restarts those that exit, and sends appends to those that are
//! ready.

use super::{HOSTS, Platform};
use crate::harness::{Container, ContainerFault, START_STEPS, Supervisor, Writer, machine};
use anyhow::{Result, ensure};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

const EPISODES: usize = 2;
/// With one faulty container.
const MAX_OUTAGE: Duration = Duration::from_secs(60);
/// What each further one adds.
const CRASH_DELAY: Duration = Duration::from_secs(16);
const HANG_DELAY: Duration = Duration::from_secs(31);
/// An episode ends once one container has served for this long. A crash loop would have displaced it by then.
const STABLE_SERVICE: Duration = Duration::from_secs(20);
const MAX_EPISODE: Duration = Duration::from_secs(180);
const STEP: Duration = Duration::from_millis(500);
const APPEND_TIMEOUT: Duration = Duration::from_secs(1);

fn max_outage(faults: &[ContainerFault]) -> Duration {
    let delay = |fault: &ContainerFault| match fault {
        ContainerFault::HangAfter(_) | ContainerFault::HangingStores | ContainerFault::HangingWalStore => {
            HANG_DELAY
        }
        _ => CRASH_DELAY,
    };
    let mut delays = Vec::from_iter(faults.iter().map(delay));
    delays.sort();
    MAX_OUTAGE + delays.iter().skip(1).sum::<Duration>()
}

impl Platform {
    pub(super) async fn check_progress(&mut self, current: Container, writer: &mut Writer) -> Result<()> {
        let mut supervisors = vec![Supervisor::adopt(current)];
        for _ in 0..EPISODES {
            let last = supervisors[supervisors.len() - 1].host;
            supervisors.push(Supervisor::new(last % HOSTS + 1));
            let faults = self.draw_faults(&mut supervisors);
            let host = self.wait_for_stable_service(&mut supervisors, writer, max_outage(&faults)).await?;
            writer.verify(&self.cluster, host).await;
        }
        Ok(())
    }

    fn draw_faults(&mut self, supervisors: &mut [Supervisor]) -> Vec<ContainerFault> {
        let mut faults = Vec::new();
        for supervisor in supervisors.iter() {
            self.cluster.rejoin(supervisor.host);
        }
        let healthy = self.random.below(supervisors.len() as u64) as usize;
        for (index, supervisor) in supervisors.iter_mut().enumerate() {
            let host = supervisor.host;
            let fault = (index != healthy).then(|| self.draw_fault());
            faults.extend(fault);
            supervisor.set_fault(&mut self.cluster, fault);
            supervisor.keeps_disk = self.random.below(3) == 0;
            supervisor.restart_delay = Duration::from_secs(1 + self.random.below(10));
            let is_killed = fault.is_some() && self.random.below(3) == 0;
            if is_killed {
                supervisor.kill(&self.cluster);
            }
            let has_peer_port = self.random.below(3) > 0;
            if !has_peer_port {
                for other in (1..=HOSTS).filter(|other| *other != host) {
                    self.cluster.world.cut(&machine(host), &machine(other));
                }
            }
            println!(
                "host {host}: {fault:?}, killed: {is_killed}, peer port: {has_peer_port}, volume: {}, restart: {:?}",
                supervisor.keeps_disk, supervisor.restart_delay
            );
        }
        faults
    }

    fn draw_fault(&mut self) -> ContainerFault {
        let step = START_STEPS[self.random.below(START_STEPS.len() as u64) as usize];
        let kinds = if self.cluster.wal_store.is_some() { 9 } else { 7 };
        match self.random.below(kinds) {
            0 => ContainerFault::RefusedStore,
            1 => ContainerFault::HangingStores,
            2 => ContainerFault::FullDisk((1 << self.random.below(23)) - 1),
            3 | 4 => ContainerFault::CrashAfter(step),
            5 => ContainerFault::HangAfter(step),
            6 => ContainerFault::CrashLoop(Duration::from_millis(self.random.below(8_000))),
            7 => ContainerFault::RefusedWalStore,
            _ => ContainerFault::HangingWalStore,
        }
    }

    /// Returns the host that serves.
    async fn wait_for_stable_service(
        &mut self,
        supervisors: &mut [Supervisor],
        writer: &mut Writer,
        max_outage: Duration,
    ) -> Result<u64> {
        let start = Instant::now();
        let mut last_served = start;
        let mut longest_outage = Duration::ZERO;
        let mut serving = None;
        let mut unchanged_since = start;
        loop {
            for supervisor in supervisors.iter_mut() {
                supervisor.step(&mut self.cluster);
            }
            let host = self.append_anywhere(supervisors, writer).await;
            longest_outage = longest_outage.max(last_served.elapsed());
            ensure!(longest_outage <= max_outage, "no container has served for {longest_outage:?}");
            ensure!(start.elapsed() <= MAX_EPISODE, "the containers keep displacing each other");
            if host != serving {
                serving = host;
                unchanged_since = Instant::now();
            }
            if let Some(host) = serving {
                last_served = Instant::now();
                if unchanged_since.elapsed() >= STABLE_SERVICE {
                    println!("host {host} serves, after an outage of {} s", longest_outage.as_secs());
                    return Ok(host);
                }
            }
            sleep(STEP).await;
        }
    }

    /// Returns the host that has acknowledged an append.
    async fn append_anywhere(&self, supervisors: &[Supervisor], writer: &mut Writer) -> Option<u64> {
        for supervisor in supervisors {
            if supervisor.is_ready(&self.cluster).await {
                let response = timeout(APPEND_TIMEOUT, writer.append(&self.cluster, supervisor.host)).await;
                if response.is_ok_and(|response| response.status == 204) {
                    return Some(supervisor.host);
                }
            }
        }
        None
    }
}
