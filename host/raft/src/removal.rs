//! Node removal: checks that the quorum survives it, and tells a removed member when it may stop.
//!
//! `membership/` makes the changes. A removed member keeps voting until the leader rejects its hello. Its own
//! state cannot decide this: replication to it ends, so it sees neither the last change nor a readmission.

use crate::core::Core;
use crate::dir::Member;
use crate::membership;
use crate::peer::hello;
use futures_util::future::join_all;
use headwater_node_metadata::NodeId;
use openraft::ReadPolicy;
use std::collections::BTreeSet;
use std::convert::Infallible;

/// The leader's response to the hello of a removed node. Peers match on this text, so it is part of the wire
/// format.
pub const NODE_REMOVED: &str = "the node was removed from the cluster";

/// Why a removal would leave the cluster without a quorum.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RemovalError {
    /// No other member could take over.
    #[error("it is the last running node of the cluster")]
    LastNode,
    /// Too many of the remaining voters do not respond.
    #[error(
        "the remaining voters would have no quorum (unreachable: {}); start or remove those nodes first",
        .0.iter().map(|node| format!("node {node}")).collect::<Vec<_>>().join(", ")
    )]
    QuorumLoss(BTreeSet<NodeId>),
}

/// Checks that the members that respond now form a quorum without `node`.
pub(crate) async fn check(core: &Core, node: NodeId) -> Result<(), RemovalError> {
    let (mut voters, mut learners) = membership::list(core);
    if voters.iter().all(|voter| voter.node != node) {
        return Ok(());
    }
    let view = core.published.view();
    let stays = |member: &Member| member.node != node && !view.is_removed(member.node);
    voters.retain(stays);
    if voters.is_empty() {
        // The only voter hands its vote to a registered learner.
        learners.retain(|learner| stays(learner) && view.session_of(learner.node).is_some());
        let has_successor = unreachable(core, &learners).await.len() < learners.len();
        return if has_successor { Ok(()) } else { Err(RemovalError::LastNode) };
    }
    let down = unreachable(core, &voters).await;
    if down.len() * 2 >= voters.len() {
        return Err(RemovalError::QuorumLoss(down.into_iter().collect()));
    }
    Ok(())
}

/// The node of each member that does not respond.
async fn unreachable(core: &Core, members: &[Member]) -> Vec<NodeId> {
    let responses = join_all(members.iter().map(|member| hello::ping(core, member.member))).await;
    members.iter().zip(responses).filter(|(_, responded)| !responded).map(|(member, _)| member.node).collect()
}

/// On the leader, fails if `node` may not join.
pub(crate) async fn admit(core: &Core, node: NodeId) -> Result<(), String> {
    if !core.published.view().is_removed(node) {
        return Ok(());
    }
    // A deposed or newly elected leader may have missed a readmission.
    let read = core.raft.get_read_log_id(ReadPolicy::ReadIndex).await;
    let (read, _) = read.map_err(|error| error.to_string())?;
    core.published.wait_applied(read.index()).await;
    if core.published.view().is_removed(node) { Err(NODE_REMOVED.to_owned()) } else { Ok(()) }
}

/// Waits until a removed node is no longer a Raft member.
pub(crate) async fn wait(core: &Core, node: NodeId) {
    if node == core.me.node {
        let mut removed = core.removed.subscribe();
        tokio::select! {
            biased;
            _ = removed.wait_for(|removed| *removed) => return,
            never = poll_leader(core) => match never {},
        }
    }
    while is_member(core, node) {
        core.env.clock.sleep(core.settings.raft_heartbeat).await;
    }
}

fn is_member(core: &Core, node: NodeId) -> bool {
    let (voters, learners) = membership::list(core);
    voters.iter().chain(&learners).any(|member| member.node == node)
}

/// Sends hellos while this node is being removed. The regular ones resume only seconds after replication ends.
async fn poll_leader(core: &Core) -> Infallible {
    loop {
        core.env.clock.sleep(core.settings.raft_heartbeat * 3).await;
        if core.published.view().is_removed(core.me.node)
            && let Some(leader) = core.leader()
        {
            hello::ping(core, leader).await;
        }
    }
}
