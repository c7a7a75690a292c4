//! Places a sample of streams after a change of a node's slots or labels.
//!
//! Each stream is tried as it would be placed after its next release.

use super::layout::Layout;
use super::outages::report_decision;
use super::sample::{self, Case};
use super::{Findings, hash};
use headwater_node_admin_api::outages::Outage;
use headwater_node_admin_api::rehearsal::SampleCursor;
use headwater_node_metadata::decision::Trigger;
use headwater_node_metadata::{Effective, NodeId, Ownership, Placement, Stream, View};
use headwater_node_policy::{Planner, Policies};

/// Reports, as one outage, the streams that get a node in `before` and none in `after`, in which `node` differs.
/// It also counts the open streams that `after` forbids where they are.
pub fn node_change(
    policies: &Policies,
    before: &View,
    after: &View,
    node: NodeId,
    from: SampleCursor,
    has_time: &dyn Fn() -> bool,
) -> Findings {
    let planner = Planner(policies);
    let cases = sample::cases(before, &[before.policy_settings().config.text()], &policies.placements());
    let name = |case: &Case| case.stream.name.clone();
    let mut layout = Layout::new(after.choices(), &[]);
    for _ in cases.iter().filter(|case| hash(name(case)) <= from.last) {
        layout.assume(None, None);
    }

    let mut report = Outage { lost: format!("node {node}"), nodes: vec![node.0], ..Outage::default() };
    for candidate in &layout.candidates {
        report.add_streams(candidate.id.0, 0);
    }

    let candidates_before = before.choices();
    let mut findings = Findings::starting_at(from);
    findings.is_made_up = cases.iter().all(|case| case.is_made_up);
    findings.try_each(cases, name, has_time, |_, case| {
        report.forbidden += u64::from(becomes_forbidden(&planner, before, after, &case.stream));

        let (stream, trigger) = as_released(&case.stream);
        let proposer = case.proposer.or(stream.ownership.last_node()).unwrap_or(node);
        let decision = after.decide(&planner, proposer, &stream, &layout.candidates, trigger);
        if let Some(chosen) = decision.node {
            layout.add(chosen, None);
        } else if before.decide(&planner, proposer, &stream, &candidates_before, trigger).node.is_none() {
            return;
        }
        report.streams += 1;
        report_decision(&mut report, before, &case, &decision);
    });

    report.find_busiest();
    Findings { outages: vec![report], ..findings }
}

/// The stream after its next release, and why it is then placed.
pub(super) fn as_released(stream: &Stream) -> (Stream, Trigger) {
    let previous = stream.ownership.last_node();
    let ownership = previous.map_or(Ownership::Unplaced, Ownership::Released);
    let trigger = if previous.is_some() { Trigger::Revival } else { Trigger::FirstUse };
    (Stream { ownership, ..stream.clone() }, trigger)
}

/// Any owner counts, because a policy may judge a node by the labels of the others.
fn becomes_forbidden(placement: &dyn Placement, before: &View, after: &View, stream: &Stream) -> bool {
    let Effective::Opened(owner) = before.effective(stream) else { return false };
    after.permits(placement, stream, owner.node).is_err()
        && before.permits(placement, stream, owner.node).is_ok()
}
