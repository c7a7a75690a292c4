//! Raises the cluster version. The leader checks every process and appends the upgrade in one term, with
//! membership changes suspended.

use super::status;
use crate::barrier::{self, ReadIndexResponse};
use crate::core::Core;
use crate::types::{LeaderId, Proposal};
use crate::wire;
use headwater_node_metadata::{Entry, Outcome};
use headwater_node_transport::Lane;
use openraft::impls::ProgressResponder;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

pub(crate) const PATH: &str = "/upgrade/finalize";
/// Covers all attempts, including an election.
const TIMEOUT: Duration = Duration::from_secs(15);
/// Limits how long one attempt suspends membership changes.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(8);
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// Why an upgrade was not finalized.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum FinalizeError {
    /// Nodes are unreachable or too old. Each reason names one.
    #[error("cannot finalize the upgrade: {}", .0.join("; "))]
    Blocked(Vec<String>),
    /// The outcome is unknown.
    #[error("finalizing the upgrade did not complete: {0}; it is safe to retry")]
    Unavailable(String),
}

fn unavailable(why: impl ToString) -> FinalizeError {
    FinalizeError::Unavailable(why.to_string())
}

/// Returns `version` once the local view has reached it.
pub(crate) async fn run(core: &Arc<Core>, version: u32) -> Result<u32, FinalizeError> {
    let mut last_error = "timed out".to_owned();
    let attempts = async {
        while core.published.view().version() < version {
            match attempt(core, version).await {
                Ok(index) => core.published.wait_applied(index).await,
                Err(FinalizeError::Unavailable(why)) => {
                    last_error = why;
                    core.env.clock.sleep(RETRY_DELAY).await;
                }
                Err(blocked) => return Err(blocked),
            }
        }
        Ok(version)
    };
    let result = core.env.timeout(TIMEOUT, attempts).await;
    result.unwrap_or_else(|| Err(unavailable(core.root_cause_or(last_error))))
}

async fn attempt(core: &Arc<Core>, version: u32) -> Result<u64, FinalizeError> {
    // Names the offending nodes even if there is no quorum.
    check_nodes(core, version).await?;
    let leader = core.leader().ok_or_else(|| unavailable("there is no leader"))?;
    if leader == core.me.member {
        return on_leader(core.clone(), version).await;
    }
    let call =
        core.client.request(leader, Lane::Control, PATH, core.client.message(&version), ATTEMPT_TIMEOUT);
    let response = call.await.map_err(unavailable)?;
    wire::read_message::<Result<_, String>>(&response).map_err(unavailable)?.map_err(unavailable)?
}

async fn check_nodes(core: &Core, version: u32) -> Result<(), FinalizeError> {
    let status = status::collect(core).await;
    let blockers: Vec<String> = status.nodes.iter().filter_map(|node| node.blocker(version)).collect();
    if blockers.is_empty() || status.version >= version {
        Ok(())
    } else {
        Err(FinalizeError::Blocked(blockers))
    }
}

/// Returns a log index at which the cluster has `version`.
pub(crate) async fn on_leader(core: Arc<Core>, version: u32) -> Result<u64, FinalizeError> {
    // A separate task keeps the membership locked if the caller disconnects.
    let task =
        tokio::spawn(
            async move { core.env.timeout(ATTEMPT_TIMEOUT, check_and_append(&core, version)).await },
        );
    task.await.map_err(unavailable)?.ok_or_else(|| unavailable("timed out waiting for a quorum"))?
}

async fn check_and_append(core: &Arc<Core>, version: u32) -> Result<u64, FinalizeError> {
    let _exclusive = core.membership_lock.write().await;
    let term = core.leader_state().ok_or_else(|| unavailable("the leader has changed"))?.term;
    match barrier::handle_read_index(core).await {
        ReadIndexResponse::Index { index, .. } => core.published.wait_applied(index).await,
        ReadIndexResponse::Rejected(why) => return Err(unavailable(why)),
    }
    let view = core.published.view();
    if view.version() >= version {
        return Ok(view.index());
    }
    check_nodes(core, version).await?;
    headwater_node_env::fail_point!("raft.upgrade.checked");
    // Another leader may have admitted members, so the check is valid only in this term.
    let leader = LeaderId { term, node_id: core.me.member };
    let (responder, written) = ProgressResponder::complete_only();
    let entry = Proposal(Arc::new(Entry::Upgrade(version)));
    core.raft.write(entry).with_leader(leader).responder(responder).await.map_err(unavailable)?;
    let written = written.await.map_err(unavailable)?.map_err(unavailable)?;
    match written.data.outcomes.first() {
        Some(Outcome::Rejected(why)) => Err(FinalizeError::Blocked(vec![why.to_string()])),
        _ => Ok(written.log_id.index),
    }
}

/// The upgrade that must precede the first registration of a new cluster. The bootstrapping member stamps its
/// log first, so that this survives a crash or a leader change.
pub(crate) fn initial_entry(core: &Core) -> Option<Entry> {
    let view = core.published.view();
    let version = core.transport.format().current();
    (view.version() < version && view.nodes().next().is_none()).then_some(Entry::Upgrade(version))
}
