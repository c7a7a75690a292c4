//! Places a sample of streams with both policies.

use super::sample::{self, Case};
use super::{Findings, Harm};
use headwater_metadata::decision::{Decision, Trigger};
use headwater_metadata::{NodeId, Ownership, Placement, Stream, View};
use headwater_node_api::rehearsal::{RegressionKind, SampleCursor};
use headwater_policy::{Planner, Policies};

/// Compares the policy of `next` with that of `active` while `has_time` returns true. Both must be compiled.
pub fn placements(
    policies: &Policies,
    active: &View,
    next: &View,
    from: SampleCursor,
    has_time: &dyn Fn() -> bool,
) -> Findings {
    let (mut findings, nodes) = (Findings::starting_at(from), next.choices());
    if nodes.is_empty() {
        findings.gaps.push("no node accepts streams, so none was placed".to_owned());
        return findings;
    }
    let cases = sample::cases(active, next.policy_settings().config.text(), &policies.placements());
    let name = |case: &Case| case.stream.name.clone();
    findings.try_each(cases, name, has_time, |findings, Case { stream, proposer, is_made_up }| {
        let proposer = proposer.unwrap_or(nodes[findings.cursor.tried as usize % nodes.len()].id);
        let Some((trigger, decision)) = regression(&Planner(policies), active, next, &stream, proposer)
        else {
            return;
        };
        let remark = match trigger {
            Trigger::Revival => " (when reopened)",
            Trigger::Failover => " (in a failover)",
            _ if is_made_up => " (if created)",
            _ => "",
        };
        let kind = if decision.failed { RegressionKind::PlacementFailed } else { RegressionKind::Refused };
        findings.add(kind, format!("{}{remark}", stream.name), decision.reason.to_string());
    });
    findings
}

/// The first situation in which `next` does worse.
fn regression(
    placement: &dyn Placement,
    active: &View,
    next: &View,
    stream: &Stream,
    proposer: NodeId,
) -> Option<(Trigger, Decision)> {
    [Trigger::FirstUse, Trigger::Revival, Trigger::Failover].into_iter().find_map(|trigger| {
        let owner = if trigger == Trigger::FirstUse { None } else { Some(stream.ownership.last_node()?) };
        let stream =
            Stream { ownership: owner.map_or(Ownership::Unplaced, Ownership::Closed), ..stream.clone() };
        let decide = |view: &View| {
            let mut candidates = view.choices();
            candidates.retain(|it| trigger != Trigger::Failover || Some(it.id) != owner);
            view.decide(placement, proposer, &stream, &candidates, trigger)
        };
        let decision = decide(next);
        // Waiting for the only permitted node is what a constraint asks for.
        let is_intended = trigger == Trigger::Failover && !decision.failed;
        let harm = if is_intended { Harm::None } else { Harm::of(&decision) };
        (harm != Harm::None && harm > Harm::of(&decide(active))).then_some((trigger, decision))
    })
}
