//! A supervisor that restarts one container, and the faults that a container can have.

use super::{Cluster, Container, machine};
use headwater_node_store::testing::{Fault, Faults, Op};
use std::time::Duration;
use tokio::time::Instant;

/// The fail points after the steps of a start, in their order. A takeover skips those of a restore.
pub const START_STEPS: [&str; 7] = [
    "start.planned",
    "start.declared",
    "start.superseded",
    "start.fenced",
    "start.prepared",
    "start.joined",
    LAST_STEP,
];
const LAST_STEP: &str = "start.registered";

/// What is wrong with one container. It outlasts a restart.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum ContainerFault {
    /// The main store responds 403.
    RefusedStore,
    /// The WAL store responds 403.
    RefusedWalStore,
    /// Requests to both stores wait until the fault ends.
    HangingStores,
    /// Requests to the WAL store are lost.
    HangingWalStore,
    /// The disk has this many free bytes.
    FullDisk(usize),
    /// Each start crashes after this step, or else after the last.
    CrashAfter(&'static str),
    /// Each start hangs after this step.
    HangAfter(&'static str),
    /// Each start is killed after this time, or else after its last step.
    CrashLoop(Duration),
}

impl ContainerFault {
    /// How much longer nobody serves if this container starts during an outage, before a healthy one does. See "Signs
    /// of life" in docs/design/auto-restore.md.
    pub fn added_outage(self) -> Duration {
        // One round to read the start's last answer, and three silent ones.
        const SUSPICION: Duration = Duration::from_secs(16);
        // A start that hangs keeps answering for this long.
        const STAGE_TIMEOUT: Duration = Duration::from_secs(15);

        match self {
            ContainerFault::CrashAfter(_) => SUSPICION,
            ContainerFault::CrashLoop(lifetime) => lifetime + SUSPICION,
            ContainerFault::HangAfter(_) => STAGE_TIMEOUT + SUSPICION,
            // These fail before they replace anybody.
            ContainerFault::RefusedStore
            | ContainerFault::RefusedWalStore
            | ContainerFault::HangingStores
            | ContainerFault::HangingWalStore
            | ContainerFault::FullDisk(_) => Duration::ZERO,
        }
    }
}

pub struct Supervisor {
    pub host: u64,
    pub restart_delay: Duration,
    pub keeps_disk: bool,
    /// How often it has started the container.
    pub starts: u32,
    fault: Option<ContainerFault>,
    container: Option<Container>,
    next_start: Instant,
    kill_at: Option<Instant>,
}

impl Supervisor {
    /// Starts a container at the first [`Supervisor::step`].
    pub fn new(host: u64) -> Supervisor {
        Supervisor {
            host,
            restart_delay: Duration::from_secs(5),
            keeps_disk: false,
            starts: 0,
            fault: None,
            container: None,
            next_start: Instant::now(),
            kill_at: None,
        }
    }

    pub fn adopt(container: Container) -> Supervisor {
        let host = container.host;
        Supervisor { container: Some(container), ..Supervisor::new(host) }
    }

    /// Replaces the fault, also in the running process.
    pub fn set_fault(&mut self, cluster: &mut Cluster, fault: Option<ContainerFault>) {
        self.fault = fault;
        self.kill_at = None;
        let store = cluster.node_faults.entry(self.host).or_default().clone();
        let wal_store = cluster.wal_faults_of(self.host);
        store.clear();
        wal_store.clear();
        match fault {
            Some(ContainerFault::RefusedStore) => fail_all(&store, &Fault::Denied),
            Some(ContainerFault::RefusedWalStore) => fail_all(&wal_store, &Fault::Denied),
            Some(ContainerFault::HangingWalStore) => fail_all(&wal_store, &Fault::Hang),
            _ => {}
        }
        cluster.set_store_cut(self.host, fault == Some(ContainerFault::HangingStores));
        self.apply_to_process(cluster);
    }

    fn apply_to_process(&self, cluster: &Cluster) {
        let Some(container) = &self.container else { return };
        let free_bytes = match self.fault {
            Some(ContainerFault::FullDisk(bytes)) => Some(bytes),
            _ => None,
        };
        cluster.world.disk(&machine(self.host)).set_free_space(free_bytes);
        for step in START_STEPS {
            let action = match self.fault {
                Some(ContainerFault::CrashAfter(last)) if step == last || step == LAST_STEP => "exit",
                Some(ContainerFault::CrashLoop(_)) if step == LAST_STEP => "exit",
                Some(ContainerFault::HangAfter(last)) if step == last => "pause",
                _ => "off",
            };
            container.fail_point(step, action);
        }
    }

    /// Kills or starts the container, if that is due.
    pub fn step(&mut self, cluster: &mut Cluster) {
        let now = Instant::now();
        if let Some(container) = &self.container {
            if container.has_exited() || self.kill_at.is_some_and(|time| now >= time) {
                self.kill(cluster);
            }
        } else if now >= self.next_start {
            if !self.keeps_disk {
                cluster.erase(&machine(self.host));
            }
            self.container = Some(cluster.restart_container(self.host));
            self.starts += 1;
            self.apply_to_process(cluster);
            if let Some(ContainerFault::CrashLoop(lifetime)) = self.fault {
                self.kill_at = Some(now + lifetime);
            }
        }
    }

    /// SIGKILL. A restart follows.
    pub fn kill(&mut self, cluster: &Cluster) {
        if let Some(container) = self.container.take() {
            container.kill(cluster);
            self.next_start = Instant::now() + self.restart_delay;
        }
    }

    pub async fn is_ready(&self, cluster: &Cluster) -> bool {
        match &self.container {
            Some(container) => container.responds(cluster, "/ready").await,
            None => false,
        }
    }
}

fn fail_all(faults: &Faults, fault: &Fault) {
    for operation in [Op::Put, Op::Get, Op::List, Op::Delete] {
        faults.add(operation, "", fault.clone(), u64::MAX);
    }
}
