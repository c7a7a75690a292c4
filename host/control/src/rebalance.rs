//! Carries a balancing out: so many moves at a time, one after another, until all were asked for.
//!
//! Every move is a pending transfer in the metadata log before anything happens, and its source carries
//! it out. So when the process that runs this dies, what was begun ends and the rest is not begun.

use super::assignment::{self, Move};
use super::movement;
use super::plan::AT_A_TIME;
use crate::Controller;
use headwater_metadata::{Candidate, Choice, Digest, NodeId, Ownership, Placement, StreamId, Subject};
use headwater_policy::Planner;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use tokio::task::JoinSet;

/// A move that takes longer is left to itself: it stays pending until its source lets go.
const PATIENCE: Duration = Duration::from_secs(60);
const LOOK: Duration = Duration::from_millis(50);

/// How far a balancing has come.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// Whether it goes on.
    pub running: bool,
    /// Moves in all.
    pub planned: u64,
    /// Streams that are where they should be.
    pub done: u64,
    /// Moves that were not made, by why.
    pub failed: BTreeMap<String, u64>,
}

/// The balancing of one process: one at a time.
#[derive(Clone, Default)]
pub struct Rebalance(Arc<Mutex<Progress>>);

impl Rebalance {
    /// How far the last one has come.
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

/// Plans and simulations share the instances of placement with the log: they are made one after the other.
pub static ONE_AT_A_TIME: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

/// Why there is no plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotPlanned {
    /// A bug.
    #[error("planning broke off")]
    BrokeOff,
    /// The time was up.
    #[error("the active policy takes too long for so many streams: activate least-ratio to balance by slots")]
    TooSlow,
}

/// The moves that would bring the assignment back to the policy's proportions, if they are found while there is
/// `time`.
pub async fn plan(
    controller: &Arc<Controller>,
    time: impl Fn() -> bool + Send + Sync + 'static,
) -> Result<Vec<Move>, NotPlanned> {
    let turn = ONE_AT_A_TIME.lock().await;
    let (view, policies) = (controller.metadata.view(), controller.policies.clone());
    let busy = match view.asked_policy() {
        Some(policy) if policy.needs.load => controller.peers.busiest().await,
        _ => BTreeMap::new(),
    };
    let (built_in, _) = headwater_policy::builtin();
    // A policy that is asked for every stream takes its time.
    let plan = move || {
        let _turn = turn;
        in_time(Planner(&policies), time, |asked| assignment::rebalance(&view, asked, built_in, &busy))
    };
    let planned = tokio::task::spawn_blocking(plan);
    planned.await.map_err(|_| NotPlanned::BrokeOff)?
}

fn in_time(
    asked: impl Placement,
    time: impl Fn() -> bool + Send + Sync,
    plan: impl FnOnce(&dyn Placement) -> Vec<Move>,
) -> Result<Vec<Move>, NotPlanned> {
    let asked = InTime { asked, time, is_up: AtomicBool::new(false) };
    let moves = plan(&asked);
    if asked.is_up.into_inner() { Err(NotPlanned::TooSlow) } else { Ok(moves) }
}

/// Asks a policy while there is time. Then nobody is asked any more, and the plan is worth nothing.
struct InTime<P, T> {
    asked: P,
    time: T,
    is_up: AtomicBool,
}

impl<P: Placement, T: Fn() -> bool + Send + Sync> Placement for InTime<P, T> {
    fn place(&self, policy: Digest, subject: &Subject, candidates: &[Candidate]) -> Choice {
        if self.is_up.load(Relaxed) || !(self.time)() {
            self.is_up.store(true, Relaxed);
            return Choice::None;
        }
        self.asked.place(policy, subject, candidates)
    }

    fn not_a_candidate(&self, policy: Digest, named: NodeId) {
        self.asked.not_a_candidate(policy, named);
    }

    fn engine(&self) -> Digest {
        self.asked.engine()
    }
}

/// Starts these moves in the background; false when a balancing runs here.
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
        let mut under_way = JoinSet::new();
        for it in moves {
            if under_way.len() >= AT_A_TIME
                && let Some(Ok(result)) = under_way.join_next().await
            {
                controller.rebalance.ended(result);
            }
            let controller = controller.clone();
            under_way.spawn(async move { carry_out(&controller, it).await });
        }
        while let Some(ended) = under_way.join_next().await {
            controller.rebalance.ended(ended.unwrap_or_else(|_| Err("the move broke off".to_owned())));
        }
        controller.rebalance.0.lock().running = false;
        tracing::info!(progress = ?controller.rebalance.progress(), "balanced");
    });
    true
}

/// Asks for a move and waits until it is over.
async fn carry_out(controller: &Controller, it: Move) -> Result<(), String> {
    headwater_env::fail_point!("rebalance.move");
    movement::start_one(controller, &it).await?;
    let began = controller.env.clock.monotonic();
    loop {
        let view = controller.metadata.view();
        match view.stream(it.stream) {
            Some(stream) if stream.transfer.is_none() => {
                return arrived(it.stream, stream.ownership, it.target);
            }
            None => return Err("the stream was deleted meanwhile".to_owned()),
            Some(_) => {}
        }
        if controller.env.clock.monotonic().saturating_sub(began) > PATIENCE {
            return Err("the move is still under way".to_owned());
        }
        controller.env.clock.sleep(LOOK).await;
    }
}

fn arrived(stream: StreamId, ownership: Ownership, target: NodeId) -> Result<(), String> {
    match ownership {
        Ownership::Placed(node) if node == target => Ok(()),
        Ownership::Opened(session) if session.node == target => Ok(()),
        other => {
            tracing::debug!(%stream, ?other, %target, "a move ended elsewhere");
            Err("the move was taken back".to_owned())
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
        let plan = |cluster: &headwater_metadata::testing::Cluster, time: bool| {
            let view = cluster.state.view();
            in_time(
                Native,
                move || time,
                |asked| assignment::rebalance(&view, asked, Digest::BUILTIN, &BTreeMap::new()),
            )
        };
        assert_eq!(plan(&cluster, false).map(|moves| moves.len()), Ok(6), "nobody is asked");
        let (name, version, needs) = ("p".into(), "1".into(), Needs::default());
        cluster.propose(by, Command::PutPolicy { name, version, needs, component: b"p".as_slice().into() });
        cluster.propose(by, Command::ActivatePolicy { policy: sha256(b"p"), after: None });
        assert_eq!(plan(&cluster, true).map(|moves| moves.len()), Ok(6));
        assert_eq!(plan(&cluster, false), Err(NotPlanned::TooSlow));
    }
}
