//! Operator override for fencing divergence with no majority (`headwater keep-state`). Members whose state
//! differs from the chosen one stop, and fetch it at their next start.

use super::ConsistencyStatus;
use super::rpc::{DigestRequest, DigestResponse};
use super::watch::{Comparison, compare, stop_diverged};
use crate::core::Core;
use crate::wire;
use headwater_node_metadata::NodeId;
use headwater_node_transport::Lane;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// Names the member whose state the operator chose.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct KeepStateRequest {
    member: u64,
}

/// What a member does in response to `keep-state`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeepStateAction {
    /// It has the chosen state and keeps running.
    GoesOn,
    /// Its state differs: it stops, and fetches the chosen state at its next start.
    Stops,
}

/// Why `keep-state` failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum KeepError {
    /// There is no divergence to resolve.
    #[error("no divergence to resolve: the nodes' states are consistent, or a majority agrees")]
    Settled,
    /// No member of the node is in the membership.
    #[error("node {0} is not a member of the cluster")]
    NoNode(NodeId),
    /// The chosen node did not confirm.
    #[error("keep-state request to node {0} failed: {1}")]
    Silent(NodeId, String),
}

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Gives the response time to reach the caller before the member stops.
const STOP_DELAY: Duration = Duration::from_millis(200);

/// Notifies all members, `node` first. `None` marks a node that must be notified again.
pub(crate) async fn keep(
    core: &Arc<Core>,
    node: NodeId,
) -> Result<Vec<(NodeId, Option<KeepStateAction>)>, KeepError> {
    let again = node == core.me.node && is_kept(core).await;
    if core.consistency.status() != ConsistencyStatus::Unsettled && !again {
        return Err(KeepError::Settled);
    }
    let (voters, learners) = crate::membership::list(core);
    let mut members = [voters, learners].concat();
    // The address book can know a later process of the node, which was refused and is not a member.
    let epoch = |member| core.transport.book().get(member).map(|peer| peer.epoch);
    let of_node = members.iter().filter(|member| member.node == node);
    let newest = of_node.max_by_key(|member| epoch(member.member));
    let kept = newest.ok_or(KeepError::NoNode(node))?.member;
    members.sort_by_key(|member| member.member != kept);
    let mut done = Vec::new();
    for member in members {
        match send_keep(core, member.member, KeepStateRequest { member: kept }).await {
            Ok(action) => done.push((member.node, Some(action))),
            Err(why) if member.member == kept => return Err(KeepError::Silent(node, why)),
            Err(why) => {
                tracing::warn!(node = %member.node, why, "keep-state request failed");
                done.push((member.node, None));
            }
        }
    }
    Ok(done)
}

/// Whether the operator already chose the local state and some member still differs.
async fn is_kept(core: &Arc<Core>) -> bool {
    if core.consistency.known.lock().kept {
        compare(core).await;
    }
    core.consistency.known.lock().kept
}

async fn send_keep(core: &Arc<Core>, member: u64, keep: KeepStateRequest) -> Result<KeepStateAction, String> {
    if member == core.me.member {
        return handle_keep(core, keep).await;
    }
    let response = core
        .client
        .request(member, Lane::Control, "/state/keep", core.client.message(&keep), REQUEST_TIMEOUT)
        .await;
    wire::read_message::<Result<KeepStateAction, String>>(&response.map_err(|error| error.to_string())?)?
}

/// Applies the operator's choice on this member.
pub(crate) async fn handle_keep(
    core: &Arc<Core>,
    KeepStateRequest { member }: KeepStateRequest,
) -> Result<KeepStateAction, String> {
    let (index, own) = core.published.recent.newest().ok_or("node has no state yet")?;
    if member != core.me.member {
        match core.peers.request(member, DigestRequest::new(index, Some(own))).await {
            Some(DigestResponse::Digests(theirs)) if theirs.fencing == own.fencing => {}
            Some(DigestResponse::Digests(_)) => {
                if compare(core).await != Comparison::NoMajority {
                    return Err("node's state matches the majority".to_owned());
                }
                tracing::error!(member, "operator chose another member's state; stopping");
                let core = core.clone();
                tokio::spawn(async move {
                    core.env.clock.sleep(STOP_DELAY).await;
                    stop_diverged(&core, index, BTreeSet::from([member])).await;
                });
                return Ok(KeepStateAction::Stops);
            }
            _ => return Err(format!("cannot compare state with member {member}")),
        }
    }
    tracing::warn!("operator chose to keep this state");
    core.consistency.known.lock().kept = true;
    core.consistency.set_status(ConsistencyStatus::Sound);
    Ok(KeepStateAction::GoesOn)
}
