//! Carries the plan out: each action in a task of its own, one task for each action at a time.
//!
//! Decides nothing. What fails is tried again after a pause, as long as the plan still asks for it.

use super::plan::{AT_A_TIME, Action, Facts, plan};
use super::upkeep::Upkeep;
use super::{assignment, collect, guard, movement, report, shadow};
use crate::Controller;
use futures_util::FutureExt;
use headwater_env::count;
use headwater_metadata::{Command, Effective, Outcome, Ownership, Session, StreamId, View};
use headwater_node_stream::{HandedOver, Streams};
use headwater_policy::Planner;
use std::collections::{BTreeMap, BTreeSet};
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;

/// The plan is made at least this often.
const TICK: Duration = Duration::from_millis(250);
/// And at most this often.
const PAUSE: Duration = Duration::from_millis(10);
/// What failed is tried again after this time.
const RETRY: Duration = Duration::from_secs(1);
/// A stream that cannot be handed over in this time is said to be held up.
const SLOW: Duration = Duration::from_secs(10);

/// Plans and acts for one session, until it is dropped.
pub async fn run(controller: Arc<Controller>, streams: Streams, me: Session) {
    let mut views = controller.metadata.views();
    let mut keepers = JoinSet::new();
    keepers.spawn(collect::run(controller.clone()));
    keepers.spawn(collect::relocate(controller.clone(), streams.clone()));
    for work in [Upkeep::Sweep, Upkeep::Trim] {
        keepers.spawn(work.run(controller.clone(), streams.clone()));
    }
    keepers.spawn(guard::run(controller.clone()));
    keepers.spawn(shadow::run(controller.clone()));
    keepers.spawn(report::run(controller.clone(), streams.clone(), me.node));
    let mut control = Control {
        heard: BTreeMap::new(),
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
        control.turn();
        let clock = control.controller.env.clock.clone();
        tokio::select! {
            biased;
            Some(done) = control.tasks.join_next() => {
                if let Ok((action, done)) = done {
                    control.finished(action, done);
                }
            }
            changed = views.changed() => {
                if changed.is_err() {
                    return;
                }
                clock.sleep(PAUSE).await;
            }
            () = clock.sleep(TICK) => {}
        }
    }
}

struct Control {
    controller: Arc<Controller>,
    streams: Streams,
    me: Session,
    /// When this process heard of the end of a session, monotonic.
    heard: BTreeMap<Session, Duration>,
    /// Actions that failed, and when they may be tried again.
    waits: BTreeMap<Action, Duration>,
    busy: BTreeSet<Action>,
    tasks: JoinSet<(Action, bool)>,
    /// The view of the turn before.
    before: Arc<View>,
    /// Streams that another node has let go of for this one.
    arrived: BTreeSet<StreamId>,
}

impl Control {
    fn turn(&mut self) {
        let (view, now) = (self.controller.metadata.view(), self.controller.env.clock.monotonic());
        let unrecovered: BTreeSet<Session> = view.unrecovered().map(|ended| ended.session).collect();
        self.heard.retain(|session, _| unrecovered.contains(session));
        for session in unrecovered {
            self.heard.entry(session).or_insert(now);
        }
        self.controller.movement.look(&view);
        self.receive(&view);
        let known_for = self.heard.iter().map(|(s, heard)| (*s, now.saturating_sub(*heard))).collect();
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
                let (controller, streams) = (self.controller.clone(), self.streams.clone());
                self.tasks.spawn(async move { (action, done(perform(&controller, &streams, action)).await) });
            }
        }
    }

    /// Notes what came here from another node since the last turn, and forgets what is not here or open.
    fn receive(&mut self, view: &Arc<View>) {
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
            self.waits.insert(action, self.controller.env.clock.monotonic() + RETRY);
        }
    }
}

/// What came of an action. One that panics has failed and is tried again like any other: nobody else does what
/// it is for.
async fn done(performing: impl Future<Output = bool>) -> bool {
    AssertUnwindSafe(performing).catch_unwind().await.unwrap_or(false)
}

/// Does it; false when it has to be tried again.
async fn perform(controller: &Arc<Controller>, streams: &Streams, action: Action) -> bool {
    match action {
        Action::Recover(session) => recover(controller, streams, session).await,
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
                tracing::info!(%stream, "took a move back: its target takes nothing any more");
                count(&controller.movement.counters.withdrawn);
            }
            proposed.is_ok()
        }
        Action::Empty => empty(controller, streams.session()).await,
        Action::PlaceAgain(stream) => {
            let proposed = controller.metadata.propose(Command::Place { stream }).await;
            if matches!(proposed, Ok(Outcome::Applied(_))) {
                count(&controller.movement.counters.placed_again);
            }
            proposed.is_ok()
        }
        Action::PreOpen(stream) => pre_open(controller, streams, stream).await,
    }
}

async fn hand_over(controller: &Controller, streams: &Streams, stream: StreamId) -> bool {
    headwater_env::fail_point!("transfer.pending");
    let mut handing = pin!(streams.hand_over(stream));
    let handed = match controller.env.timeout(SLOW, handing.as_mut()).await {
        Some(handed) => handed,
        None => {
            let why =
                "what it holds is not committed yet: the shared store is slow, or the cluster has no quorum";
            controller.movement.note(stream, Some(why.to_owned()));
            handing.await
        }
    };
    let why = match handed {
        Ok(handed) => {
            if handed == HandedOver::Moved {
                count(&controller.movement.counters.completed);
            }
            None
        }
        Err(why) => {
            tracing::warn!(%stream, %why, "a stream cannot be handed over yet");
            Some(why.to_string())
        }
    };
    let done = why.is_none();
    controller.movement.note(stream, why);
    done
}

/// Asks for moves of what is open here, as many as may be under way.
async fn empty(controller: &Arc<Controller>, me: Session) -> bool {
    let (view, policies) = (controller.metadata.view(), controller.policies.clone());
    let room = AT_A_TIME.saturating_sub(view.leaving(me.node).count());
    let plan = move || assignment::away(&view, me.node, &Planner(&policies), room);
    let planned = tokio::task::spawn_blocking(plan).await;
    // Asked now: whoever wanted the node empty may have changed their mind.
    if !controller.metadata.view().gives_away(me.node) {
        return true;
    }
    movement::start(controller, planned.unwrap_or_default()).await > 0
}

/// Opens a stream that came here, so that its next request finds it open. A node that is full leaves that
/// to the request, which will have others closed.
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
            tracing::debug!(%stream, %why, "a stream that came here is not open yet");
            false
        }
    }
}

async fn recover(controller: &Controller, streams: &Streams, session: Session) -> bool {
    // Where its log is sealed follows from the state: not from one that no other node has.
    if let Err(why) = controller.metadata.barrier().await {
        tracing::warn!(%session, %why, "the recovery is not begun yet");
        return false;
    }
    tracing::info!(%session, "recovers an ended session");
    match streams.recover(session).await {
        Ok(_) => {
            collect::leftovers(controller, session).await;
            true
        }
        Err(why) => {
            tracing::warn!(%session, %why, "the recovery is not done; it is tried again");
            false
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_action_that_panics_has_failed() {
        assert!(done(async { true }).await);
        assert!(!done(async { panic!("a bug") }).await);
    }
}
