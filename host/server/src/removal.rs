//! Stops a node that was removed from the cluster.

use crate::{Components, NodeError};
use headwater_node_admin_api::Exit;
use headwater_node_metadata::NodeId;
use headwater_node_raft::{NODE_REMOVED, StartError};
use std::pin::pin;
use std::time::Duration;

/// Time for the admin API to respond, in case this node received the request for its own removal.
const LINGER: Duration = Duration::from_secs(1);
/// How long a node with `--no-rejoin` keeps voting after its removal has ended its session.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(15);
/// A node that was evicted may be unable to reach the leader.
const BARRIER_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs `serving` until it ends or the leader confirms that this node was removed.
pub(crate) async fn exit_when_removed(
    parts: &Components,
    serving: impl Future<Output = Result<Exit, NodeError>>,
) -> Result<Exit, NodeError> {
    let node = parts.node;
    let mut removed = pin!(async {
        parts.metadata.wait_removed(node).await;
        parts.env.clock.sleep(LINGER).await;
    });
    tokio::select! {
        biased;
        () = &mut removed => {}
        ended = serving => {
            if !matches!(ended, Ok(Exit::Fenced)) || !is_removed(parts).await {
                return ended;
            }
            parts.env.timeout(HANDOVER_TIMEOUT, removed).await;
        }
    }
    Ok(exit(node))
}

/// The response to a heartbeat can end the session before this node has applied its removal.
async fn is_removed(parts: &Components) -> bool {
    parts.env.timeout(BARRIER_TIMEOUT, parts.metadata.barrier()).await;
    parts.metadata.view().is_removed(parts.node)
}

/// Turns the startup error of a removed node into the exit of a node that is removed while it runs.
pub(crate) fn exit_if_removed(node: NodeId, error: NodeError) -> Result<Exit, NodeError> {
    match error {
        NodeError::Start(StartError::Refused(why)) if why == NODE_REMOVED => Ok(exit(node)),
        error => Err(error),
    }
}

fn exit(node: NodeId) -> Exit {
    tracing::error!(
        "exiting: node {node} was removed from the cluster; to use it again, run `headwater readmit {node}` \
         and restart it"
    );
    Exit::Fenced
}
