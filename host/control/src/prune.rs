//! Drops the records of recovered sessions from the metadata, and deletes data that they upload afterwards.
//! Also deletes the published addresses of departed nodes.

use crate::Controller;
use crate::orphans::delete_orphans;
use headwater_node_metadata::{Command, NodeId, Session, View};
use headwater_node_store::collect;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(5);
/// How long a record is kept after it becomes prunable, so that uploads in flight land before the last check.
const GRACE_PERIOD: Duration = Duration::from_secs(60);
/// The same by the wall clock, with a margin for its error.
const WALL_GRACE_PERIOD_MS: u64 = 3_600_000;
/// Maximum sessions checked and pruned per round.
const BATCH_SIZE: usize = 32;

/// Prunes sessions while this node is the leader, until cancelled.
pub(crate) async fn run(controller: Arc<Controller>) {
    let mut prunable_since = BTreeMap::new();
    let mut sweep = None;
    let mut unpublished = BTreeSet::new();
    loop {
        controller.env.clock.sleep(INTERVAL).await;
        let view = controller.metadata.view();
        if !controller.metadata.status().is_leader {
            sweep = None;
            continue;
        }
        let nodes = || view.nodes().map(|node| node.id).collect();
        sweep
            .get_or_insert_with(|| Sweep { nodes: nodes(), sessions: VecDeque::new() })
            .step(&controller)
            .await;
        prune(&controller, &mut prunable_since).await;
        unpublish_departed(&controller, &mut unpublished).await;
    }
}

/// Deletes the addresses of departed nodes, which each starting node would read and try. `done` identifies
/// the nodes that need no further attempt by their last sessions.
async fn unpublish_departed(controller: &Controller, done: &mut BTreeSet<Session>) {
    let view = controller.metadata.view();
    let present = controller.metadata.present_nodes();
    let departed = view.nodes().filter(|node| !present.contains(&node.id));
    let departed = BTreeSet::from_iter(departed.map(|node| Session { node: node.id, epoch: node.highest }));
    if departed.is_subset(done) {
        return;
    }
    // A node may return during the listing.
    let present = OnceLock::new();
    let has_departed = |node| {
        view.node(node).is_some()
            && !present.get_or_init(|| controller.metadata.present_nodes()).contains(&node)
    };
    match controller.stores.main.delete_peers(has_departed).await {
        Ok(()) => *done = departed,
        Err(why) => tracing::debug!(%why, "failed to delete the addresses of departed nodes; will retry"),
    }
}

/// Prunes one batch of sessions that are past their grace period and have no garbage in the store.
async fn prune(controller: &Controller, since: &mut BTreeMap<Session, Duration>) {
    let view = controller.metadata.view();
    let now = controller.env.clock.monotonic();
    let prunable = view.all_retired().filter(|ended| view.is_prunable(ended)).map(|ended| ended.session);
    *since = prunable.map(|session| (session, since.get(&session).copied().unwrap_or(now))).collect();
    let now_ms = controller.env.now_ms();
    let due = since.iter().filter(|(session, since)| {
        now.saturating_sub(**since) >= GRACE_PERIOD || ended_long_ago(&view, **session, now_ms)
    });
    let due: Vec<Session> = due.map(|(session, _)| *session).take(BATCH_SIZE).collect();
    let mut sessions = Vec::new();
    for session in due {
        if delete_orphans(controller, session).await {
            sessions.push(session);
        } else {
            since.remove(&session);
        }
    }
    if !sessions.is_empty()
        && let Err(why) = controller.metadata.propose(Command::PruneSessions { sessions }).await
    {
        tracing::debug!(%why, "failed to prune recovered sessions");
    }
}

/// Whether the last erasure shows that a session's grace period is over. A container that scales to zero may never run
/// for that long, and adds a session at each start.
fn ended_long_ago(view: &View, session: Session, now_ms: u64) -> bool {
    let Some(erased) = view.last_erasure() else { return false };
    let Some(ended) = view.retired(session) else { return false };
    ended.retired_index <= erased.index && now_ms.saturating_sub(erased.started_ms) >= WALL_GRACE_PERIOD_MS
}

/// A new leader's pass over the pruned sessions that have data in the store. A paused process can finish an
/// upload at any time.
struct Sweep {
    /// Nodes whose sessions are not listed yet.
    nodes: VecDeque<NodeId>,
    /// Sessions that are not known to be clean yet.
    sessions: VecDeque<Session>,
}

impl Sweep {
    /// Lists one node and cleans one session.
    async fn step(&mut self, controller: &Controller) {
        if let Some(node) = self.nodes.pop_front() {
            match collect::sessions(&controller.stores.main, node).await {
                Ok(sessions) => {
                    let view = controller.metadata.view();
                    self.sessions.extend(sessions.into_iter().filter(|session| view.is_pruned(*session)));
                }
                Err(why) => {
                    tracing::debug!(%node, %why, "failed to list the sessions of a node; will retry");
                    self.nodes.push_back(node);
                }
            }
        }
        if let Some(session) = self.sessions.pop_front()
            && !delete_orphans(controller, session).await
        {
            self.sessions.push_back(session);
        }
    }
}
