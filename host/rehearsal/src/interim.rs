//! Tries a stream in the states between the changes that lead from one view to another.
//!
//! Each must treat it as the first or the last view does. Even forbidding a node is unsafe, because the stream may be
//! moved, and because the remaining changes would then seem to lift a rule.

use super::Findings;
use super::situation::{Participants, SITUATIONS};
use headwater_node_admin_api::rehearsal::RegressionKind;
use headwater_node_metadata::{NodeId, Placement, Stream, View};

pub(super) struct Interim<'a> {
    pub placement: &'a dyn Placement,
    pub ends: [&'a View; 2],
    pub states: &'a [View],
}

impl Interim<'_> {
    /// Adds a regression for the first state that treats the stream unlike both ends.
    pub(crate) fn try_stream(
        &self,
        findings: &mut Findings,
        stream: &Stream,
        proposer: NodeId,
        nodes: &[NodeId],
    ) {
        if self.states.is_empty() {
            return;
        }

        let is_placed = self.ends.iter().all(|view| self.refusal(view, stream, proposer).is_none());
        let agreed = Vec::from_iter(nodes.iter().filter_map(|&node| {
            let [first, last] = self.ends.map(|view| view.permits(self.placement, stream, node).is_ok());
            (first == last).then_some((node, first))
        }));

        let harm = |view: &View| {
            let refusal = is_placed.then(|| self.refusal(view, stream, proposer)).flatten();
            refusal.or_else(|| {
                agreed.iter().find_map(|&(node, verdict)| self.reversal(view, stream, node, verdict))
            })
        };
        let found = self.states.iter().enumerate().find_map(|(index, view)| Some((index, harm(view)?)));
        let Some((index, reason)) = found else { return };

        findings.unsafe_change = Some(findings.unsafe_change.map_or(index, |other| other.min(index)));
        findings.add(RegressionKind::Interim, stream.name.to_string(), reason);
    }

    fn refusal(&self, view: &View, stream: &Stream, proposer: NodeId) -> Option<String> {
        let [first_use, ..] = SITUATIONS;
        let participants = Participants { stream, owner: proposer, receiver: proposer };
        match first_use.decide(view, self.placement, &participants) {
            Some(decision) if decision.node.is_some() => None,
            Some(decision) => Some(format!("it would have no node: {}", decision.reason)),
            None => Some("no node would accept streams".to_owned()),
        }
    }

    fn reversal(&self, view: &View, stream: &Stream, node: NodeId, is_permitted: bool) -> Option<String> {
        match view.permits(self.placement, stream, node) {
            Ok(()) if !is_permitted => Some(format!("node {node} would be permitted for a while")),
            Err(reason) if is_permitted => {
                Some(format!("node {node} would be forbidden for a while: {reason}"))
            }
            _ => None,
        }
    }
}
