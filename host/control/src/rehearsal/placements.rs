//! Places a sample of streams with both policies.

use super::sample::{self, Case};
use super::situation::{Participants, SITUATIONS, Situation};
use super::{Findings, Harm};
use headwater_metadata::decision::{Decision, Trigger};
use headwater_metadata::{NodeId, Placement, Stream, View};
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
    findings.is_made_up = cases.iter().all(|case| case.is_made_up);
    let name = |case: &Case| case.stream.name.clone();
    findings.try_each(cases, name, has_time, |findings, Case { stream, proposer, is_made_up }| {
        let proposer = proposer.unwrap_or(nodes[findings.cursor.tried as usize % nodes.len()].id);
        let Some((situation, decision)) = regression(&Planner(policies), active, next, &stream, proposer)
        else {
            return;
        };
        let remark = match situation.trigger {
            Trigger::FirstUse if is_made_up => " (if created)",
            _ => situation.remark,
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
) -> Option<(Situation, Decision)> {
    let last_owner = stream.ownership.last_node();
    let mut participants = Participants { stream, owner: last_owner.unwrap_or(proposer), receiver: proposer };
    for situation in SITUATIONS {
        let Some(decision) = situation.decide(next, placement, &participants) else { continue };
        let counts_refusal = match situation.trigger {
            Trigger::FirstUse => true,
            Trigger::Revival => last_owner.is_some(),
            // Refusing the nodes that are left is what a constraint asks for.
            _ => false,
        };
        let harm = |it: &Decision| if it.failed || counts_refusal { Harm::of(it) } else { Harm::None };
        if harm(&decision) != Harm::None {
            let before = situation.decide(active, placement, &participants);
            if before.is_none_or(|before| harm(&decision) > harm(&before)) {
                return Some((situation, decision));
            }
        }
        if situation.trigger == Trigger::FirstUse {
            // A stream that never gets an owner is in no other situation.
            participants.owner = last_owner.or(decision.node)?;
        }
    }
    None
}
