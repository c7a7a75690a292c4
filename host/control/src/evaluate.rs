//! Calls the active policy outside the state machine.

use crate::Controller;
use headwater_node_metadata::{Command, Digest, LabelChange, Placement, Session, View};
use headwater_node_peer::ClusterTraffic;
use headwater_node_policy::{LivePlanner, Planner, Purpose};
use std::sync::Arc;

/// Why the policy could not be called. This is neither a permission nor a refusal.
#[derive(Clone, Copy, Debug, thiserror::Error)]
pub enum EvaluateError {
    /// Compilation is in progress.
    #[error("the active policy is not compiled on this node yet: retry")]
    NotCompiled,
    /// The task panicked.
    #[error("the policy evaluation task failed")]
    Panicked,
}

impl Controller {
    /// Runs short `work` with the view's policy. Calls are serialized, because they share a pool of instances with
    /// the state machine. Faults count against the policy.
    pub async fn evaluate<T: Send + 'static>(
        &self,
        view: &Arc<View>,
        work: impl FnOnce(&View, &dyn Placement) -> T + Send + 'static,
    ) -> Result<T, EvaluateError> {
        self.evaluate_for(Purpose::Live, view, work).await
    }

    /// Like [`Controller::evaluate`], but `purpose` decides whether faults count.
    pub async fn evaluate_for<T: Send + 'static>(
        &self,
        purpose: Purpose,
        view: &Arc<View>,
        work: impl FnOnce(&View, &dyn Placement) -> T + Send + 'static,
    ) -> Result<T, EvaluateError> {
        let guard = self.movement.evaluation.clone().lock_owned().await;
        let work = move |view: &View, placement: &dyn Placement| {
            let _guard = guard;
            work(view, placement)
        };
        self.evaluate_concurrently(purpose, view, work).await
    }

    /// The command for a change of labels. It starts no evacuation if the view's policy ignores them and is still active.
    pub async fn label_command(
        &self,
        view: &Arc<View>,
        change: LabelChange,
        basis: Option<Digest>,
    ) -> Command {
        let mut ignored_by = None;
        if view.is_enforced() && view.has_streams_below(&change.prefix) {
            let inputs =
                self.evaluate_concurrently(Purpose::DryRun, view, |view, policy| view.inputs(policy));
            if inputs.await.is_ok_and(|inputs| !inputs.stream_labels) {
                ignored_by = Some(view.active_policy().index);
            }
        }
        Command::SetLabels { change, ignored_by, basis }
    }

    /// Collects the cluster's traffic if the view's policy uses it.
    pub async fn traffic(&self, view: &Arc<View>) -> Result<ClusterTraffic, EvaluateError> {
        let is_used = view.policy_settings().may_have_inputs()
            && self.evaluate_concurrently(Purpose::DryRun, view, |view, it| view.inputs(it).traffic).await?;
        Ok(self.traffic_if(is_used).await)
    }

    /// Asks the other nodes only if the result is used.
    pub(crate) async fn traffic_if(&self, is_used: bool) -> ClusterTraffic {
        if is_used { self.peers.traffic().await } else { ClusterTraffic::default() }
    }

    /// Like [`Controller::evaluate_for`], for callers that bound their own concurrency.
    pub(crate) async fn evaluate_concurrently<T: Send + 'static>(
        &self,
        purpose: Purpose,
        view: &Arc<View>,
        work: impl FnOnce(&View, &dyn Placement) -> T + Send + 'static,
    ) -> Result<T, EvaluateError> {
        let view = view.clone();
        let policies = self.policies.clone();
        if !Planner(&policies).is_ready(&view) {
            return Err(EvaluateError::NotCompiled);
        }
        let task = self.env.spawn_blocking(move || match purpose {
            Purpose::Live => work(&view, &LivePlanner(&policies)),
            Purpose::DryRun => work(&view, &Planner(&policies)),
        });
        task.await.map_err(|_| EvaluateError::Panicked)
    }
}

/// The inputs of a policy other than stream counts and load. A change makes earlier results obsolete.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Topology {
    constraints_index: u64,
    candidates: Vec<(Option<Session>, u32)>,
}

impl Topology {
    pub(crate) fn of(view: &View) -> Topology {
        let candidates = view.candidates(Default::default());
        let candidates = candidates.iter().map(|it| (view.session_of(it.id), it.slots)).collect();
        Topology { constraints_index: view.constraints_index(), candidates }
    }
}
