//! Replaces a damaged engine at startup, with a peer's state or the archive's. The log and the vote are unaffected.

use super::StateMachine;
use super::snapshots::StateWithEngine;
use super::space::FetchError;
use crate::membership::Members;
use headwater_node_env::BoxFuture;
use headwater_node_metadata::State;
use headwater_node_metadata::storage::Sink;
use openraft::RaftSnapshotBuilder;
use openraft::storage::RaftStateMachine;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Loads the archived state into an empty sink.
pub(crate) type ArchiveLoader =
    Arc<dyn Fn(Arc<dyn Sink>) -> BoxFuture<'static, Result<State, FetchError>> + Send + Sync>;

impl StateMachine {
    /// Does nothing unless the engine is damaged. No attempt starts after `patience`.
    pub(crate) async fn recover(
        &mut self,
        archive: Option<ArchiveLoader>,
        patience: Duration,
    ) -> Result<(), String> {
        let Some(damage) = self.damage.take() else { return Ok(()) };
        tracing::warn!(damage, "the local metadata is damaged; fetching it from a peer or the archive");

        let deadline = self.env.clock.monotonic() + patience;
        while let Err(why) = self.try_recover(archive.as_ref()).await {
            // The damaged file stays until there is a source, which a full disk shows.
            if why.is_local_disk_full() {
                if self.remove_damaged().await? {
                    continue;
                }
                return Err(format!(
                    "the metadata is damaged ({damage}) and there is no room to repair it: {why}"
                ));
            }
            // Without another member, nothing extends the archive.
            if matches!(why, FetchError::Purged) && Members::of(&self.membership).all.len() == 1 {
                return Err(format!(
                    "the metadata is damaged ({damage}), and the log does not reach back to the archive. Run \
                     `headwater restore` with an empty data directory, which loses no acknowledged change"
                ));
            }
            if self.env.clock.monotonic() >= deadline {
                return Err(format!(
                    "the metadata is damaged ({damage}) and cannot be repaired: {why}. Start the other nodes or \
                     restore access to the store, and then start this node again"
                ));
            }
            self.env.clock.sleep(RETRY_DELAY).await;
        }

        self.remove_damaged().await?;
        self.get_snapshot_builder().await.build_snapshot().await.map_err(|error| error.to_string())?;
        // A state that is ahead of the log gets a snapshot that others accept once the log has caught up.
        self.published.snapshot_due.send_replace(self.state.index());
        tracing::warn!(index = self.state.index(), "repaired the local metadata");
        Ok(())
    }

    async fn remove_damaged(&mut self) -> Result<bool, String> {
        let snapshots = self.snapshots.clone();
        let removed = self.env.blocking(move || snapshots.remove_damaged()).await;
        removed.map_err(|error| format!("cannot remove the damaged metadata: {error}"))
    }

    async fn try_recover(&mut self, archive: Option<&ArchiveLoader>) -> Result<(), FetchError> {
        let members = Members::of(&self.membership);
        let index = self.last_applied.map_or(0, |id| id.index);
        // A peer also has the placements of the policy, which the archive is replayed without.
        let fetched = self.peers.fetch_state(&self.snapshots, &members, &BTreeSet::new(), index).await;
        let loaded = match (fetched, archive) {
            (Err(FetchError::Source(why)), Some(archive)) => {
                let engine_file = self.snapshots.new_engine();
                let mut state =
                    archive(Arc::new(engine_file.engine.clone())).await.map_err(|error| match error {
                        FetchError::Source(error) => FetchError::Source(format!("{why}; {error}")),
                        local => local,
                    })?;
                state.clear_decisions();
                StateWithEngine { state, engine_file }
            }
            (fetched, _) => fetched?,
        };
        let Err(error) = self.adopt(loaded).await else { return Ok(()) };
        Err(error.downcast::<FetchError>().unwrap_or_else(|error| FetchError::Local(error.to_string())))
    }
}
