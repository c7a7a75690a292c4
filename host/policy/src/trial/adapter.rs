//! Lets a state machine outside a cluster call a trial.

use super::Trial;
use crate::engine::Limits;
use crate::placement::{self, PlaceInput};
use headwater_node_metadata::decision::{Config, GroupRequest, Inputs, PlaceRequest, Trigger, Verdict};
use headwater_node_metadata::{Digest, Placement, PlacementObserver};
use std::sync::Arc;

/// Runs a trial's policy and configuration, whichever the request names.
pub struct TrialPlacement<'a>(pub &'a Trial);

impl TrialPlacement<'_> {
    /// Whether the policy's interface has refusals.
    pub fn can_refuse(&self) -> bool {
        self.0.placement.linked().is_configurable()
    }
}

impl Placement for TrialPlacement<'_> {
    fn decide(&self, request: &PlaceRequest<'_>) -> Verdict {
        let subject = self.0.labelled(request.subject);
        let input = PlaceInput { subject: &subject, ..request.into() };
        let result = placement::place(&self.0.placement, Limits::STANDARD, input);
        let verdict =
            result.as_ref().map_or_else(|fault| Verdict::Fault(fault.message.clone()), |it| it.verdict());
        // Refusing one node in a check is no problem for the stream.
        if request.trigger == Trigger::Check && matches!(verdict, Verdict::Refuse(_)) {
            return verdict;
        }
        // Records the first refusal and the first failure.
        if let Err(error) = self.0.interpret(request.subject, request.candidates, result) {
            self.0.first_failure.get_or_init(|| format!("first failure: {error}"));
        }
        verdict
    }

    fn inputs(&self, _: Digest, _: &Config) -> Inputs {
        self.0.inputs()
    }

    fn group(&self, request: &GroupRequest<'_>) -> Result<Option<Arc<str>>, Verdict> {
        self.0.group(request.name).map_err(Verdict::Fault)
    }

    fn observer(&self) -> &dyn PlacementObserver {
        &()
    }

    fn engine(&self) -> Digest {
        Digest::BUILTIN
    }
}
