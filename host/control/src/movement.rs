//! Proposes stream transfers and tracks their counters, drain progress and failure reasons.

use crate::Controller;
use crate::assignment::{self, Remaining};
use crate::drain::Refusals;
use crate::planner::Step;
use headwater_node_env::count;
use headwater_node_metadata::{Command, NodeId, Outcome, StreamId, View};
use headwater_node_peer::BalanceReport;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use tokio::sync::watch;
use tokio::task::JoinSet;

headwater_node_env::counters! {
    /// Transfer counters of one process.
    Counters, CounterSnapshot {
        /// Stream transfers that this node started.
        started,
        /// Stream transfers that this node proposed but could not start.
        refused,
        /// Streams that this node flushed and released to the target of a transfer.
        completed,
        /// Stream transfers cancelled by an operator.
        cancelled,
        /// Transfers cancelled because the target no longer accepts streams or is no longer permitted.
        withdrawn,
        /// Transferred streams opened before their first request.
        preopened,
        /// Unopened streams that were placed again because this node is draining.
        placed_again,
    }
}

/// This process's view of transfers.
#[derive(Default)]
pub struct Movement {
    /// The transfer counters.
    pub counters: Counters,
    /// Each draining node's stream count when this process first saw the drain.
    drain_start: Mutex<BTreeMap<NodeId, u64>>,
    /// Local streams whose transfer is blocked, with the reason. They are retried while they remain here.
    held: Mutex<BTreeMap<StreamId, String>>,
    pub(crate) refusals: watch::Sender<Refusals>,
    pub(crate) balance: Mutex<BalanceReport>,
    pub(crate) automatic: AtomicU64,
    /// Keeps a drain's transfers and its placements of unopened streams from giving a group two homes.
    pub(crate) draining: tokio::sync::RwLock<()>,
    /// Held during [`Controller::evaluate`].
    pub(crate) evaluation: Arc<tokio::sync::Mutex<()>>,
}

/// The progress of a drain, as seen by one process.
pub struct Progress {
    /// Streams that have left since this process first saw the drain.
    pub moved: u64,
    /// The remaining streams.
    pub left: Remaining,
}

impl Movement {
    /// Counts a transfer that an operator started.
    pub fn count_started(&self) {
        count(&self.counters.started);
    }

    /// Counts a transfer that an operator cancelled.
    pub fn count_cancelled(&self) {
        count(&self.counters.cancelled);
    }

    /// Updates the tracked drains and transfers from a view.
    pub fn look(&self, view: &View) {
        let mut drain_start = self.drain_start.lock();
        drain_start.retain(|node, _| view.node(*node).is_some_and(headwater_node_metadata::Node::empties));
        for node in view.nodes().filter(|node| node.empties()) {
            drain_start.entry(node.id).or_insert_with(|| view.assigned(node.id).total());
        }
        let mut held = self.held.lock();
        held.retain(|id, _| view.stream(*id).is_some_and(|stream| stream.transfer.is_some()));
    }

    /// Sets or clears the reason why a stream's transfer is blocked.
    pub fn note(&self, stream: StreamId, why: Option<String>) {
        let mut held = self.held.lock();
        match why {
            Some(why) => held.insert(stream, why),
            None => held.remove(&stream),
        };
    }

    /// Why the last attempt to transfer a local stream failed.
    pub fn why(&self, stream: StreamId) -> Option<String> {
        self.held.lock().get(&stream).cloned()
    }

    /// Counts blocked local transfers by reason.
    pub fn held(&self) -> BTreeMap<String, u64> {
        let mut held = self.refusals.borrow().by_reason();
        for why in self.held.lock().values() {
            *held.entry(why.clone()).or_default() += 1;
        }
        held
    }

    /// Returns the progress of a node's drain.
    pub fn progress(&self, view: &View, node: NodeId) -> Progress {
        let left = assignment::left(view, node);
        let drain_start = self.drain_start.lock().get(&node).copied().unwrap_or(left.left);
        Progress { moved: drain_start.saturating_sub(left.left), left }
    }
}

impl Movement {
    /// Watches the streams that the policy keeps on this draining node.
    pub fn watch_refusals(&self) -> watch::Receiver<Refusals> {
        self.refusals.subscribe()
    }

    /// Policy violations and the state of automatic rebalancing. Empty except on the leader.
    pub fn balance(&self) -> BalanceReport {
        self.balance.lock().clone()
    }

    /// The number of automatic transfers that this process has completed as the leader.
    pub fn automatic_transfers(&self) -> u64 {
        self.automatic.load(Relaxed)
    }
}

/// Proposes transfers concurrently and returns how many were accepted. A rejection is harmless: the stream
/// moved or was deleted, or the target no longer accepts streams.
pub async fn start(controller: &Arc<Controller>, steps: Vec<Step>) -> usize {
    let mut proposals = JoinSet::new();
    for it in steps {
        let controller = controller.clone();
        proposals.spawn(async move { start_one(&controller, &it).await.is_ok() });
    }
    proposals.join_all().await.into_iter().filter(|accepted| *accepted).count()
}

/// Proposes one transfer.
pub(crate) async fn start_one(controller: &Controller, step: &Step) -> Result<(), String> {
    let it = &step.transfer;
    let counters = &controller.movement.counters;
    let why = match controller.metadata.propose(step.command.clone()).await {
        Ok(Outcome::Applied(_)) => {
            count(&counters.started);
            return Ok(());
        }
        Ok(Outcome::Redundant(_)) => return Ok(()),
        Ok(Outcome::Rejected(why)) => why.to_string(),
        Err(why) => why.to_string(),
    };
    count(&counters.refused);
    tracing::debug!(stream = ?it.name, source = %it.source, target = %it.target, %why, "transfer was rejected");
    Err(why)
}

/// Cancels the pending transfers of these streams and returns how many there were.
pub async fn cancel(controller: &Arc<Controller>, streams: Vec<StreamId>) -> usize {
    let view = controller.metadata.view();
    let mut proposals = JoinSet::new();
    for stream in streams.into_iter().filter_map(|id| view.stream(id)) {
        let command = Command::CancelTransfer { stream: stream.id, epoch: stream.epoch };
        let controller = controller.clone();
        proposals.spawn(async move {
            matches!(controller.metadata.propose(command).await, Ok(Outcome::Applied(_)))
        });
    }
    let cancelled = proposals.join_all().await.into_iter().filter(|done| *done).count();
    headwater_node_env::add(&controller.movement.counters.cancelled, cancelled as u64);
    cancelled
}
