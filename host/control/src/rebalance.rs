//! Runs a rebalance with bounded concurrency.
//!
//! Each transfer is recorded in the metadata log first and performed by its source node. If this process
//! dies, started transfers complete and the rest never start.

use super::assignment::{self, Move};
use super::movement;
use super::plan::MAX_CONCURRENT_TRANSFERS;
use crate::Controller;
use headwater_metadata::{Candidate, Choice, Digest, NodeId, Ownership, Placement, StreamId, Subject};
use headwater_policy::Planner;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use tokio::task::JoinSet;

/// Alias of [`PlanError`].
pub use self::PlanError as NotPlanned;

/// How long to wait for a transfer. After that it stays pending until its source releases the stream.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The progress of a rebalance.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// Whether it is still running.
    pub running: bool,
    /// Transfers planned.
    pub planned: u64,
    /// Transfers completed.
    pub done: u64,
    /// Failed transfers by reason.
    pub failed: BTreeMap<String, u64>,
}

/// The rebalance state of a process, which runs one at a time.
#[derive(Clone, Default)]
pub struct Rebalance(Arc<Mutex<Progress>>);

impl Rebalance {
    /// Returns the progress of the latest rebalance.
    pub fn progress(&self) -> Progress {
        self.0.lock().clone()
    }

    fn ended(&self, result: Result<(), String>) {
        let mut progress = self.0.lock();
        match result {
            Ok(()) => progress.done += 1,
            Err(why) => *progress.failed.entry(why).or_default() += 1,
        }
    }
}

/// Serializes plans and simulations, which share policy instances with the metadata state machine.
pub static ONE_AT_A_TIME: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

/// An error planning a rebalance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PlanError {
    /// The planning task panicked.
    #[error("rebalance planning task failed")]
    BrokeOff,
    /// Planning timed out.
    #[error("planning with the active policy timed out: activate least-ratio to balance by slots")]
    TooSlow,
}

/// Plans the transfers that restore the policy's proportions. Gives up when `has_time` returns false.
pub async fn plan(
    controller: &Arc<Controller>,
    has_time: impl Fn() -> bool + Send + Sync + 'static,
) -> Result<Vec<Move>, PlanError> {
    let lock = ONE_AT_A_TIME.lock().await;
    let (view, policies) = (controller.metadata.view(), controller.policies.clone());
    let busy = match view.asked_policy() {
        Some(policy) if policy.needs.load => controller.peers.busiest().await,
        _ => BTreeMap::new(),
    };
    let (built_in, _) = headwater_policy::builtin();
    // Calling the policy for every stream is slow.
    let plan = move || {
        let _lock = lock;
        with_time_limit(Planner(&policies), has_time, |placement| {
            assignment::rebalance(&view, placement, built_in, &busy)
        })
    };
    let planned = controller.env.spawn_blocking(plan);
    planned.await.map_err(|_| PlanError::BrokeOff)?
}

fn with_time_limit(
    placement: impl Placement,
    has_time: impl Fn() -> bool + Send + Sync,
    plan: impl FnOnce(&dyn Placement) -> Vec<Move>,
) -> Result<Vec<Move>, PlanError> {
    let placement = TimeLimited { placement, has_time, timed_out: AtomicBool::new(false) };
    let moves = plan(&placement);
    if placement.timed_out.into_inner() { Err(PlanError::TooSlow) } else { Ok(moves) }
}

/// Calls a policy until time runs out. After that it makes no more calls, and the plan must be discarded.
struct TimeLimited<P, T> {
    placement: P,
    has_time: T,
    timed_out: AtomicBool,
}

impl<P: Placement, T: Fn() -> bool + Send + Sync> Placement for TimeLimited<P, T> {
    fn place(&self, policy: Digest, subject: &Subject, candidates: &[Candidate]) -> Choice {
        if self.timed_out.load(Relaxed) || !(self.has_time)() {
            self.timed_out.store(true, Relaxed);
            return Choice::None;
        }
        self.placement.place(policy, subject, candidates)
    }

    fn not_a_candidate(&self, policy: Digest, named: NodeId) {
        self.placement.not_a_candidate(policy, named);
    }

    fn engine(&self) -> Digest {
        self.placement.engine()
    }
}

/// Runs the transfers in the background. Returns false if a rebalance is already running here.
pub fn start(controller: &Arc<Controller>, moves: Vec<Move>) -> bool {
    {
        let mut progress = controller.rebalance.0.lock();
        if progress.running {
            return false;
        }
        *progress =
            Progress { running: !moves.is_empty(), planned: moves.len() as u64, ..Progress::default() };
    }
    let controller = controller.clone();
    tokio::spawn(async move {
        let mut in_flight = JoinSet::new();
        for it in moves {
            if in_flight.len() >= MAX_CONCURRENT_TRANSFERS
                && let Some(Ok(result)) = in_flight.join_next().await
            {
                controller.rebalance.ended(result);
            }
            let controller = controller.clone();
            in_flight.spawn(async move { transfer(&controller, it).await });
        }
        while let Some(ended) = in_flight.join_next().await {
            controller.rebalance.ended(ended.unwrap_or_else(|_| Err("the transfer task failed".to_owned())));
        }
        controller.rebalance.0.lock().running = false;
        tracing::info!(progress = ?controller.rebalance.progress(), "rebalance finished");
    });
    true
}

/// Proposes a transfer and waits for it to finish.
async fn transfer(controller: &Controller, it: Move) -> Result<(), String> {
    headwater_env::fail_point!("rebalance.move");
    movement::start_one(controller, &it).await?;
    let began = controller.env.clock.monotonic();
    loop {
        let view = controller.metadata.view();
        match view.stream(it.stream) {
            Some(stream) if stream.transfer.is_none() => {
                return arrived(it.stream, stream.ownership, it.target);
            }
            None => return Err("the stream was deleted during the transfer".to_owned()),
            Some(_) => {}
        }
        if controller.env.clock.monotonic().saturating_sub(began) > TRANSFER_TIMEOUT {
            return Err("the transfer is still in progress".to_owned());
        }
        controller.env.clock.sleep(POLL_INTERVAL).await;
    }
}

fn arrived(stream: StreamId, ownership: Ownership, target: NodeId) -> Result<(), String> {
    match ownership {
        Ownership::Placed(node) if node == target => Ok(()),
        Ownership::Opened(session) if session.node == target => Ok(()),
        other => {
            tracing::debug!(%stream, ?other, %target, "transfer did not reach its target");
            Err("the transfer was cancelled".to_owned())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use headwater_metadata::testing::{Native, session, three};
    use headwater_metadata::{Command, Needs, sha256};

    #[test]
    fn a_policy_is_asked_while_there_is_time() {
        let mut cluster = three();
        let by = session(1, 10);
        for number in 0..9 {
            cluster.open_stream(by, &format!("/{number}"));
        }
        let plan = |cluster: &headwater_metadata::testing::Cluster, has_time: bool| {
            let view = cluster.state.view();
            with_time_limit(
                Native,
                move || has_time,
                |placement| assignment::rebalance(&view, placement, Digest::BUILTIN, &BTreeMap::new()),
            )
        };
        assert_eq!(plan(&cluster, false).map(|moves| moves.len()), Ok(6), "nobody is asked");
        let (name, version, needs) = ("p".into(), "1".into(), Needs::default());
        cluster.propose(by, Command::PutPolicy { name, version, needs, component: b"p".as_slice().into() });
        cluster.propose(by, Command::ActivatePolicy { policy: sha256(b"p"), after: None });
        assert_eq!(plan(&cluster, true).map(|moves| moves.len()), Ok(6));
        assert_eq!(plan(&cluster, false), Err(PlanError::TooSlow));
    }
}
