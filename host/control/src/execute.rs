//! Executes planned actions, with at most one task per action.
//!
//! A failed action is retried after a delay for as long as the plan includes it.

use super::maintenance::Job;
use super::plan::{Action, Facts, plan};
use super::{auto_rebalance, drain, gc, prune, recheck, recovery, report, rollback, shadow, violations};
use crate::Controller;
use futures_util::FutureExt;
use headwater_node_env::task::critical;
use headwater_node_env::{BoxFuture, count};
use headwater_node_metadata::decision::PlacementCause;
use headwater_node_metadata::{Command, Effective, Outcome, Ownership, Session, StreamId, View};
use headwater_node_stream::{Streams, TransferOutcome};
use std::collections::{BTreeMap, BTreeSet};
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;

/// Maximum interval between planning rounds.
const TICK: Duration = Duration::from_millis(250);
/// Delay after a view change, to limit the planning rate.
const DEBOUNCE: Duration = Duration::from_millis(10);
/// Delay before retrying a failed action.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// A transfer that takes longer is reported as blocked.
const SLOW_TRANSFER: Duration = Duration::from_secs(10);

/// Plans and acts for one session, until it is dropped.
pub fn run(controller: Arc<Controller>, streams: Streams, me: Session) -> BoxFuture<'static, ()> {
    Box::pin(run_session(controller, streams, me))
}

async fn run_session(controller: Arc<Controller>, streams: Streams, me: Session) {
    let mut views = controller.metadata.views();

    let mut background = JoinSet::new();
    background.spawn(critical("gc", gc::run(controller.clone())));
    background.spawn(critical("orphans", crate::orphans::run(controller.clone())));
    background.spawn(critical("seal-watch", recovery::watch_for_seal(controller.clone(), streams.clone())));
    background.spawn(critical("prune", prune::run(controller.clone())));
    background.spawn(critical("relocation", gc::relocate(controller.clone(), streams.clone())));
    background.spawn(critical("erasure", crate::erasure::run(controller.clone(), streams.clone())));
    for work in [Job::Sweep, Job::Trim, Job::DropRuns] {
        background.spawn(critical("maintenance", work.run(controller.clone(), streams.clone())));
    }
    background.spawn(critical("pin-expiry", crate::pins::expire(controller.clone())));
    background.spawn(critical("rollback", rollback::run(controller.clone(), me.node)));
    background.spawn(critical("shadow", shadow::run(controller.clone())));
    background.spawn(critical("load-report", report::run(controller.clone(), streams.clone(), me.node)));
    background.spawn(critical("transfer-recheck", recheck::transfers(controller.clone())));
    background.spawn(critical("refusal-recheck", recheck::refusals(controller.clone(), me.node)));
    background.spawn(critical("violations", violations::run(controller.clone())));
    background.spawn(critical("auto-rebalance", auto_rebalance::run(controller.clone())));

    let mut executor = Executor {
        retired_at: BTreeMap::new(),
        waits: BTreeMap::new(),
        busy: BTreeSet::new(),
        tasks: JoinSet::new(),
        before: controller.metadata.view(),
        arrived: BTreeSet::new(),
        controller,
        streams,
        me,
    };

    loop {
        views.borrow_and_update();
        executor.tick();

        let clock = executor.controller.env.clock.clone();
        tokio::select! {
            biased;
            Some(done) = executor.tasks.join_next() => {
                // Transfers that share a commit end together, and need only one new plan.
                let mut next = Some(done);
                while let Some(done) = next {
                    if let Ok((action, done)) = done {
                        executor.finished(action, done);
                    }
                    next = executor.tasks.try_join_next();
                }
            }
            changed = views.changed() => {
                if changed.is_err() {
                    return;
                }
                clock.sleep(DEBOUNCE).await;
            }
            () = clock.sleep(TICK) => {}
        }
    }
}

struct Executor {
    controller: Arc<Controller>,
    streams: Streams,
    me: Session,
    /// Monotonic time at which this process saw each session retire.
    retired_at: BTreeMap<Session, Duration>,
    /// Failed actions and their earliest retry times.
    waits: BTreeMap<Action, Duration>,
    busy: BTreeSet<Action>,
    tasks: JoinSet<(Action, bool)>,
    /// The view of the previous round.
    before: Arc<View>,
    /// Streams that were transferred to this node.
    arrived: BTreeSet<StreamId>,
}

impl Executor {
    fn tick(&mut self) {
        let view = self.controller.metadata.view();
        let now = self.controller.env.clock.monotonic();
        let unrecovered: BTreeSet<Session> = view.unrecovered().map(|ended| ended.session).collect();
        self.retired_at.retain(|session, _| unrecovered.contains(session));
        for session in unrecovered {
            self.retired_at.entry(session).or_insert(now);
        }

        self.controller.movement.look(&view);
        self.controller.movement.refusals.send_modify(|it| it.clear_if_idle(&view, self.me.node));
        self.track_arrivals(&view);

        let known_for =
            self.retired_at.iter().map(|(s, retired_at)| (*s, now.saturating_sub(*retired_at))).collect();
        let facts = Facts {
            view: &view,
            me: self.me,
            lock: &self.controller.lock,
            known_for: &known_for,
            arrived: &self.arrived,
        };

        self.waits.retain(|_, until| *until > now);
        for action in plan(&facts) {
            if !self.waits.contains_key(&action) && self.busy.insert(action) {
                let controller = self.controller.clone();
                let streams = self.streams.clone();
                self.tasks.spawn(async move {
                    (action, catch_panic(perform(&controller, &streams, action)).await)
                });
            }
        }
    }

    /// Adds streams transferred here since the last round, and drops those that are now open or elsewhere.
    fn track_arrivals(&mut self, view: &Arc<View>) {
        let me = self.me.node;
        let came = view.newly_placed(&self.before, me);
        let handed = came.filter(|(_, owner)| matches!(owner, Some(Ownership::Opened(s)) if s.node != me));
        self.arrived.extend(handed.map(|(id, _)| id));
        let waits = |id: &StreamId| {
            view.stream(*id).is_some_and(|stream| view.effective(stream) == Effective::Placed(me))
        };
        self.arrived.retain(waits);
        self.before = view.clone();
    }

    fn finished(&mut self, action: Action, done: bool) {
        self.busy.remove(&action);
        if !done {
            self.waits.insert(action, self.controller.env.clock.monotonic() + RETRY_DELAY);
        }
    }
}

/// Treats a panic as a failure so that the action is retried. Nothing else would perform it.
async fn catch_panic(performing: impl Future<Output = bool>) -> bool {
    AssertUnwindSafe(performing).catch_unwind().await.unwrap_or(false)
}

/// Performs an action. Returns false if it must be retried.
async fn perform(controller: &Arc<Controller>, streams: &Streams, action: Action) -> bool {
    match action {
        Action::Recover(session) => recovery::run(controller, streams, session).await,
        Action::Disown(session) => {
            let proposed = controller.metadata.propose(Command::Disown { session }).await;
            matches!(proposed, Ok(Outcome::Applied(_) | Outcome::Redundant(_)))
        }
        Action::HandOver(stream) => hand_over(controller, streams, stream).await,
        Action::Withdraw(stream) => {
            let Some(epoch) = controller.metadata.view().stream(stream).map(|it| it.epoch) else {
                return true;
            };
            let proposed = controller.metadata.propose(Command::CancelTransfer { stream, epoch }).await;
            if matches!(proposed, Ok(Outcome::Applied(_))) {
                tracing::info!(%stream, "cancelled a transfer: the target no longer accepts streams");
                count(&controller.movement.counters.withdrawn);
            }
            proposed.is_ok()
        }
        Action::Empty => drain::round(controller, streams.session().node).await,
        Action::PlaceAgain(stream) => {
            let _shared = controller.movement.draining.read().await;
            let command = controller.metadata.view().place_command(stream, PlacementCause::Unknown);
            let proposed = controller.metadata.propose(command).await;
            if matches!(proposed, Ok(Outcome::Applied(_))) {
                count(&controller.movement.counters.placed_again);
            }
            proposed.is_ok()
        }
        Action::PreOpen(stream) => pre_open(controller, streams, stream).await,
    }
}

async fn hand_over(controller: &Controller, streams: &Streams, stream: StreamId) -> bool {
    headwater_node_env::fail_point!("transfer.pending");
    let mut handing = pin!(streams.hand_over(stream));
    let handed = match controller.env.timeout(SLOW_TRANSFER, handing.as_mut()).await {
        Some(handed) => handed,
        None => {
            let why = "its data is not committed yet: the shared store is slow, or the cluster has no quorum";
            controller.movement.note(stream, Some(why.to_owned()));
            handing.await
        }
    };
    let why = match handed {
        Ok(handed) => {
            if handed == TransferOutcome::Moved {
                count(&controller.movement.counters.completed);
            }
            None
        }
        Err(why) => {
            tracing::warn!(%stream, %why, "stream transfer failed; will retry");
            Some(why.to_string())
        }
    };
    let done = why.is_none();
    controller.movement.note(stream, why);
    done
}

/// Opens a transferred stream ahead of its next request. At the open stream limit this is left to the
/// request, which evicts other streams.
async fn pre_open(controller: &Controller, streams: &Streams, stream: StreamId) -> bool {
    if streams.open_count() >= controller.max_open {
        return false;
    }
    match streams.open(stream).await {
        Ok(()) => {
            count(&controller.movement.counters.preopened);
            true
        }
        Err(why) => {
            tracing::debug!(%stream, %why, "failed to pre-open a transferred stream");
            false
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn panicking_action_counts_as_failed() {
        assert!(catch_panic(async { true }).await);
        assert!(!catch_panic(async { panic!("a bug") }).await);
    }
}
