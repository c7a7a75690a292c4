//! The background control loops, called with a node's [`Parts`].

use headwater_metadata::Session;
use headwater_node_control as control;
use headwater_node_server::compat::{Parts, controller};
use headwater_node_stream::Streams;
use std::sync::Arc;

pub use headwater_node_control::{Action, Facts, Movement, Rebalance, plan};

/// Runs the control loops of a session.
pub async fn run(parts: Arc<Parts>, streams: Streams, me: Session) {
    control::run(controller(&parts), streams, me).await;
}

/// Reports store health to the leader until cancelled.
pub async fn watch_store(parts: Arc<Parts>, streams: Streams) {
    control::watch_store(controller(&parts), streams).await;
}

/// Deletes the orphan objects of an earlier session of this process.
pub async fn collect_after(parts: Arc<Parts>, session: Session) {
    control::collect_after(controller(&parts), session).await;
}

/// Sends a session's first load report.
pub async fn report_first(parts: &Parts) {
    control::report_first(&controller(parts)).await;
}

/// Resident memory of this process in bytes, or 0 if unknown.
pub fn memory(parts: &Parts) -> u64 {
    control::memory(&parts.env)
}

/// Stream transfers.
pub mod movement {
    use super::{Arc, Parts, assignment::Move, control, controller};
    use headwater_metadata::StreamId;

    pub use headwater_node_control::movement::{CounterSnapshot, Counters, Movement, Progress};

    /// Proposes transfers concurrently and returns how many were accepted.
    pub async fn start(parts: &Arc<Parts>, moves: Vec<Move>) -> usize {
        control::movement::start(&controller(parts), moves.into_iter().map(Into::into).collect()).await
    }

    /// Proposes one transfer.
    pub async fn start_one(parts: &Parts, transfer: &Move) -> Result<(), String> {
        control::movement::start_one(&controller(parts), &transfer.clone().into()).await
    }

    /// Cancels pending transfers and returns how many there were.
    pub async fn cancel(parts: &Arc<Parts>, streams: Vec<StreamId>) -> usize {
        control::movement::cancel(&controller(parts), streams).await
    }
}

/// Rebalancing.
pub mod rebalance {
    use super::{Arc, Parts, assignment::Move, control, controller};

    pub use headwater_node_control::rebalance::{NotPlanned, ONE_AT_A_TIME, Progress, Rebalance};

    /// Plans a rebalance. Gives up when `has_time` returns false.
    pub async fn plan(
        parts: &Arc<Parts>,
        has_time: impl Fn() -> bool + Send + Sync + 'static,
    ) -> Result<Vec<Move>, NotPlanned> {
        Ok(control::rebalance::plan(&controller(parts), headwater_policy::Purpose::DryRun, has_time)
            .await?
            .into_moves())
    }

    /// Runs the transfers in the background. Returns false if a rebalance is already running.
    pub fn start(parts: &Arc<Parts>, moves: Vec<Move>) -> bool {
        control::rebalance::start(&controller(parts), moves.into_iter().map(Into::into).collect())
    }
}

/// The transfers of drains and rebalances, and the streams that a drain has yet to move.
pub mod assignment {
    pub use headwater_node_control::assignment::{Left, Move, Remaining, away, left, rebalance};
}
