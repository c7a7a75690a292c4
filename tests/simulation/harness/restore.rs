//! Runs `headwater restore` as a simulated process, and inspects the store.

use super::executor::Process;
use super::{Cluster, machine, sleep_ms};
use anyhow::Result;
use bytes::Bytes;
use futures_util::TryStreamExt;
use headwater_node_metadata::NodeId;
use headwater_node_restore::{Loss, Restore, RestoreOptions};
use headwater_node_store::testing::Op;
use object_store::{ObjectStore, ObjectStoreExt};
use std::collections::BTreeMap;

/// A restore that has been planned. Dropping it makes it a dry run.
pub struct PlannedRestore {
    machine: String,
    node: u64,
    restore: Restore,
    process: Process,
}

impl PlannedRestore {
    /// `--older-copy`.
    pub fn older_copy(mut self) -> PlannedRestore {
        self.restore.treat_as_older_copy();
        self
    }

    /// `--allow-missing-wals`.
    pub fn allow_missing_wals(mut self) -> PlannedRestore {
        self.restore.allow_missing_wals();
        self
    }
}

/// Where a restore loses power.
#[derive(Clone, Copy, Debug)]
pub enum CrashPoint {
    /// After this many store requests. Those in flight still arrive.
    StoreRequest(u64),
    /// After this many syncs of the data directory.
    Sync(u64),
}

impl Cluster {
    /// Kills every node and erases its disk.
    pub fn destroy(&mut self) {
        for running in std::mem::take(&mut self.running).into_values() {
            self.erase(&running.machine);
        }
    }

    /// Erases a machine's disk and cuts off its process.
    pub fn erase(&self, machine: &str) {
        self.world.kill(machine);
        self.world.disk(machine).wipe();
    }

    /// Restores the cluster into the data directory on the node's machine.
    pub async fn restore(&mut self, node: u64) -> Result<()> {
        let plan = self.plan_restore(&machine(node), node).await?;
        self.run_restore(plan).await
    }

    pub async fn plan_restore(&mut self, machine: &str, node: u64) -> Result<PlannedRestore> {
        self.plan_restore_at(machine, node, None).await
    }

    /// Plans a restore with `--at`.
    pub async fn plan_restore_at(
        &mut self,
        machine: &str,
        node: u64,
        at_ms: Option<u64>,
    ) -> Result<PlannedRestore> {
        let (process, env, stores) = self.process(machine, node);
        let options =
            RestoreOptions { data: self.config(node).node.data, node: NodeId(node), secret: Vec::new() };
        let restore =
            process.spawn(async move { Restore::plan(env, stores, options, at_ms, &|_| {}).await }).await??;
        Ok(PlannedRestore { machine: machine.to_owned(), node, restore, process })
    }

    pub async fn run_restore(&self, plan: PlannedRestore) -> Result<()> {
        self.run_restore_with_loss(plan).await.map(drop)
    }

    /// Runs a restore and returns what it gave up.
    pub async fn run_restore_with_loss(&self, plan: PlannedRestore) -> Result<Loss> {
        let PlannedRestore { machine, restore, process, .. } = plan;
        let result = process.spawn(async move { restore.run(&|_| {}).await }).await?;
        self.world.crash(&machine);
        result
    }

    /// Runs a restore up to `point`, or to its end, and cuts the power. Returns whether it was interrupted.
    pub async fn crash_restore(&self, plan: PlannedRestore, point: CrashPoint) -> bool {
        let (machine, faults) = (plan.machine.clone(), self.faults_of(plan.node));
        let requests =
            || [Op::Put, Op::Get, Op::List, Op::Delete].map(|op| faults.asked(op)).iter().sum::<u64>();
        let limit = match point {
            CrashPoint::StoreRequest(count) => requests() + count,
            CrashPoint::Sync(count) => {
                self.world.disk(&machine).fail_sync("", count);
                return self.run_restore(plan).await.is_err();
            }
        };
        let reached = async {
            while requests() < limit {
                sleep_ms(1).await;
            }
        };
        let interrupted = tokio::select! {
            biased;
            result = self.run_restore(plan) => result.map(|()| false).expect("restore failed before its crash"),
            () = reached => true,
        };
        self.world.crash(&machine);
        // The machine takes longer to reboot than its requests take to arrive.
        sleep_ms(self.max_store_latency_ms + 1).await;
        interrupted
    }

    /// The objects and WAL files whose key starts with `prefix`.
    pub async fn stored(&self, prefix: &str) -> BTreeMap<String, Bytes> {
        let mut stored = BTreeMap::new();
        // Nodes must not run between the listing and the reads.
        tokio::task::unconstrained(async {
            for object in self.objects.list(None).try_collect::<Vec<_>>().await.unwrap() {
                let bytes = self.objects.get(&object.location).await.unwrap().bytes().await.unwrap();
                stored.insert(object.location.to_string(), bytes);
            }
        })
        .await;
        let files = self.world.shared_disk().image().into_iter();
        stored.extend(files.map(|(path, bytes)| (path.display().to_string(), bytes.into())));
        stored.retain(|key, _| key.starts_with(prefix));
        stored
    }
}
