//! Runs a rebalance with bounded concurrency.
//!
//! Each transfer is recorded in the metadata log first and performed by its source node. If this process
//! dies, started transfers complete and the rest never start.

use super::movement;
use super::plan::MAX_CONCURRENT_TRANSFERS;
use crate::planner::{self, Damping, Options, Plan, Scope, Step};
use crate::{Controller, EvaluateError};
use headwater_node_metadata::{NodeId, Ownership, StreamId, View};
use headwater_node_policy::Purpose;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;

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
    /// The planning task panicked, or the policy is not compiled yet.
    #[error("rebalance planning task failed")]
    BrokeOff,
    /// Planning timed out.
    #[error("planning with the active policy timed out: activate least-ratio to balance by slots")]
    TooSlow,
}

/// Plans the transfers that restore the policy's proportions. Gives up when `has_time` returns false.
pub async fn plan(
    controller: &Arc<Controller>,
    purpose: Purpose,
    has_time: impl Fn() -> bool + Send + Sync + 'static,
) -> Result<Plan, PlanError> {
    let lock = ONE_AT_A_TIME.lock().await;
    // The planning thread holds the lock, because it can outlive this future.
    let has_time = move || {
        let _lock = &lock;
        has_time()
    };
    match plan_with(controller, purpose, &controller.metadata.view(), Scope::All, None, has_time).await {
        Ok(plan) if plan.timed_out => Err(PlanError::TooSlow),
        Ok(plan) => Ok(plan),
        Err(_) => Err(PlanError::BrokeOff),
    }
}

/// Like [`plan`], but returns a partial plan on timeout.
pub(crate) async fn plan_with(
    controller: &Controller,
    purpose: Purpose,
    view: &Arc<View>,
    scope: Scope,
    damping: Option<Damping>,
    has_time: impl Fn() -> bool + Send + 'static,
) -> Result<Plan, EvaluateError> {
    let inputs = controller.evaluate_concurrently(Purpose::DryRun, view, |view, placement| {
        (planner::uses_load(view, placement), view.inputs(placement).traffic)
    });
    let (uses_load, uses_traffic) = inputs.await?;
    let busy = if uses_load { controller.peers.busiest().await } else { BTreeMap::new() };
    let traffic = controller.traffic_if(uses_traffic).await;

    let planning = controller.evaluate_concurrently(purpose, view, move |view, placement| {
        let options =
            Options { busy: &busy, traffic: &traffic, damping: damping.as_ref(), has_time: &has_time };
        planner::plan(view, placement, &options, scope)
    });
    planning.await
}

/// Runs the transfers in the background. Returns false if a rebalance is already running here.
pub fn start(controller: &Arc<Controller>, moves: Vec<Step>) -> bool {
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
pub(crate) async fn transfer(controller: &Controller, step: Step) -> Result<(), String> {
    headwater_node_env::fail_point!("rebalance.move");
    let started = movement::start_one(controller, &step).await;
    let it = step.transfer;
    if let Err(why) = started {
        // An evacuation and an operator's rebalance may both have planned to move it.
        let destination =
            controller.metadata.view().stream(it.stream).and_then(|stream| stream.destination());
        let has_left = destination.is_some_and(|node| node != it.source);
        return if has_left { Ok(()) } else { Err(why) };
    }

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
