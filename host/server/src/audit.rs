//! Checks that the store still has the metadata intact, and repairs it. A single node has the only other copy.

use crate::Components;
use headwater_node_archive::{Archiver, LostObject, Scrub};
use headwater_node_store::{Generation, IdObject};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;

const INTERVAL: Duration = Duration::from_secs(180);
/// How long a stop waits for the check, so that neither a large archive nor a store that is down delays it.
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a stop waits for a repair.
const REPAIR_TIMEOUT: Duration = Duration::from_secs(60);
/// One repair for each kind of object, and one in case it fails.
const MAX_REPAIRS: u32 = 6;

/// Cheap to clone.
#[derive(Clone)]
pub(crate) struct Audit {
    parts: Arc<Components>,
    archiver: Archiver,
    generation: Generation,
    /// Held during a repair.
    repairing: Arc<Mutex<()>>,
}

impl Audit {
    pub(crate) fn new(parts: Arc<Components>, archiver: Archiver, generation: Generation) -> Audit {
        Audit { parts, archiver, generation, repairing: Arc::default() }
    }

    /// Checks while this node is the leader, until cancelled. Needs a session.
    pub(crate) async fn run(self) {
        let mut scrub = Scrub::gradual(&self.parts.stores.main);
        loop {
            self.parts.env.clock.sleep(INTERVAL).await;
            if !self.parts.metadata.status().is_leader {
                self.parts.notices.set_unrepaired(None);
            } else if let Some(lost) = self.find_loss(&mut scrub).await {
                self.repair(lost).await;
            }
        }
    }

    /// Checks once more, if no other voter has a copy. Needs a session.
    pub(crate) async fn before_stop(&self) {
        let env = &self.parts.env;
        if self.parts.metadata.is_sole_voter()
            && let Some(lost) = self.find_any_loss().await
            && env.timeout(REPAIR_TIMEOUT, self.repair(lost)).await.is_none()
        {
            tracing::error!("timed out repairing the metadata in the store; keep the data directory");
        }
    }

    /// Waits for a repair that is in progress.
    pub(crate) async fn finish_repair(&self) {
        self.parts.env.timeout(REPAIR_TIMEOUT, self.repairing.lock()).await;
    }

    /// Reads as much of the archive as time allows.
    async fn find_any_loss(&self) -> Option<LostObject> {
        let mut scrub = Scrub::complete();
        self.parts.env.timeout(CHECK_TIMEOUT, self.find_loss(&mut scrub)).await.flatten()
    }

    async fn find_loss(&self, scrub: &mut Scrub) -> Option<LostObject> {
        let ids = IdObject::all(&self.parts.stores, self.generation);
        match self.archiver.find_loss(ids, scrub).await {
            Ok(Some(lost)) => return Some(lost),
            Ok(None) => self.parts.notices.set_unrepaired(None),
            Err(error) => tracing::debug!(%error, "failed to check the metadata in the store"),
        }
        None
    }

    async fn repair(&self, mut lost: LostObject) {
        let notices = &self.parts.notices;
        let _repairing = self.repairing.lock().await;
        for _ in 0..MAX_REPAIRS {
            // Only the barrier shows that no other leader has pruned the archive.
            if self.parts.metadata.barrier().await.is_err() || !self.parts.metadata.status().is_leader {
                return;
            }

            notices.set_unrepaired(Some(lost.to_string()));
            match self.archiver.repair(&lost).await {
                Ok(true) => {
                    tracing::warn!(
                        object = %lost,
                        "repaired the metadata in the store, in which an object was missing or corrupt; make sure \
                         that nothing else changes it"
                    );
                    notices.set_unrepaired(None);
                }
                Ok(false) => return notices.set_unrepaired(None),
                Err(error) => tracing::error!(
                    object = %lost, %error,
                    "a metadata object in the store is missing or corrupt, and the repair has failed; keep the data \
                     directory"
                ),
            }

            notices.object_lost(&lost.to_string());
            let Some(next) = self.find_any_loss().await else { return };
            lost = next;
        }
    }
}
