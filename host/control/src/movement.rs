//! What a process does and knows about streams that move: counters, drains it has seen begin, why a
//! stream cannot leave, and the proposals themselves.

use crate::Controller;
use crate::assignment::{self, Left, Move};
use headwater_env::count;
use headwater_metadata::{Command, NodeId, Outcome, StreamId, View};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::task::JoinSet;

headwater_env::counters! {
    /// Counters of moves, of one process.
    Counters, CounterSnapshot {
        /// Moves that this process asked for and that were taken.
        started,
        /// Moves that this process asked for and that were refused.
        refused,
        /// Streams that this node flushed, closed and so gave to the target of their move.
        completed,
        /// Moves that this process took back because somebody asked for it.
        cancelled,
        /// Moves that this node took back because the target takes nothing any more.
        withdrawn,
        /// Streams that this node opened when their source had let go, before anybody asked for them.
        preopened,
        /// Streams that were placed here, never opened, and placed again while this node was emptied.
        placed_again,
    }
}

/// What this process knows of streams that move.
#[derive(Default)]
pub struct Movement {
    /// What was done.
    pub counters: Counters,
    /// Nodes that are being emptied, with the streams that they had when this process first saw it.
    begun: Mutex<BTreeMap<NodeId, u64>>,
    /// Streams of this node that could not be handed over, and why; tried again as long as they are here.
    held: Mutex<BTreeMap<StreamId, String>>,
}

/// How far emptying a node has come, as one process knows it.
pub struct Progress {
    /// Streams that have left since this process has known of it.
    pub moved: u64,
    /// What is left.
    pub left: Left,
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

    /// Takes in a view: nodes that are emptied from now on, or not any more.
    pub fn look(&self, view: &View) {
        let mut begun = self.begun.lock();
        begun.retain(|node, _| view.node(*node).is_some_and(headwater_metadata::Node::empties));
        for node in view.nodes().filter(|node| node.empties()) {
            begun.entry(node.id).or_insert_with(|| view.assigned(node.id).total());
        }
        let mut held = self.held.lock();
        held.retain(|id, _| view.stream(*id).is_some_and(|stream| stream.transfer.is_some()));
    }

    /// Notes why a stream could not be handed over, or that it was.
    pub fn note(&self, stream: StreamId, why: Option<String>) {
        let mut held = self.held.lock();
        match why {
            Some(why) => held.insert(stream, why),
            None => held.remove(&stream),
        };
    }

    /// Why a stream of this node could not be handed over at the last attempt.
    pub fn why(&self, stream: StreamId) -> Option<String> {
        self.held.lock().get(&stream).cloned()
    }

    /// How many streams of this node could not be handed over at the last attempt, by why.
    pub fn held(&self) -> BTreeMap<String, u64> {
        let mut held = BTreeMap::new();
        for why in self.held.lock().values() {
            *held.entry(why.clone()).or_default() += 1;
        }
        held
    }

    /// How far emptying a node has come.
    pub fn progress(&self, view: &View, node: NodeId) -> Progress {
        let left = assignment::left(view, node);
        let begun = self.begun.lock().get(&node).copied().unwrap_or(left.left);
        Progress { moved: begun.saturating_sub(left.left), left }
    }
}

/// Asks for moves, all at once; how many were taken. A refused one is no harm: the stream moved, was
/// deleted, or the target takes nothing any more.
pub async fn start(controller: &Arc<Controller>, moves: Vec<Move>) -> usize {
    let mut proposals = JoinSet::new();
    for it in moves {
        let controller = controller.clone();
        proposals.spawn(async move { start_one(&controller, &it).await.is_ok() });
    }
    proposals.join_all().await.into_iter().filter(|taken| *taken).count()
}

/// Asks for one move; why it was not taken, otherwise.
pub async fn start_one(controller: &Controller, it: &Move) -> Result<(), String> {
    let counters = &controller.movement.counters;
    let why = match controller.metadata.propose(it.command()).await {
        Ok(Outcome::Applied(_)) => {
            count(&counters.started);
            return Ok(());
        }
        Ok(Outcome::Redundant(_)) => return Ok(()),
        Ok(Outcome::Rejected(why)) => why.to_string(),
        Err(why) => why.to_string(),
    };
    count(&counters.refused);
    tracing::debug!(stream = %it.name, source = %it.source, target = %it.target, %why, "a move was refused");
    Err(why)
}

/// Takes back the pending moves of these streams; how many there were.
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
    headwater_env::add(&controller.movement.counters.cancelled, cancelled as u64);
    cancelled
}
