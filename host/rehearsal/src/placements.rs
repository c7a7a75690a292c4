//! Places a sample of streams with both policies, and under outages.

use super::moves::Moves;
use super::outages::{OutageOptions, Outages, is_unchanged};
use super::permissions::Permissions;
use super::sample::{self, Case};
use super::situation::{Participants, SITUATIONS, Situation};
use super::{Findings, Harm, hash, labelled};
use headwater_node_admin_api::difference::DecisionChanges;
use headwater_node_admin_api::rehearsal::{RegressionKind, SampleCursor};
use headwater_node_admin_api::stream_groups::{self, StreamGroup};
use headwater_node_metadata::decision::{Decision, Trigger};
use headwater_node_metadata::{NodeId, Placement, Stream, View};
use headwater_node_policy::{Planner, Policies};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Compares the policy of `next` with that of `active`, and tries outages under it, while `has_time` returns true.
/// Both must be compiled. The nodes of `next` may differ too.
pub fn placements(
    policies: &Policies,
    active: &View,
    next: &View,
    options: OutageOptions,
    from: SampleCursor,
    has_time: &dyn Fn() -> bool,
) -> Findings {
    let mut findings = Findings::starting_at(from);
    let nodes = next.choices();
    if nodes.is_empty() {
        findings.gaps.push("no node accepts streams, so none was placed".to_owned());
        return findings;
    }

    let mut cases = sample::to_compare(policies, active, next);
    labelled::add_for_placement(policies, [active, next], &mut cases, &mut findings.gaps);
    findings.is_made_up = cases.iter().all(|case| case.is_made_up);
    let planner = Planner(policies);
    let mut outages = Outages::new(&planner, active, next, options, &cases);
    // A name that only the active configuration suggests stands for no stream that an outage could strand.
    let own_names = sample::made_up_names(next.policy_settings().config.text());
    let may_exist =
        |case: &Case| !case.is_made_up || !case.is_configured || own_names.contains(&*case.stream.name);
    for case in cases.iter().filter(|case| may_exist(case) && hash(name(case)) <= from.last) {
        outages.assume(case);
    }

    let compares = options.drain.is_none() && !is_unchanged(active, next);
    let rule_names = if compares { names_of_rules(policies, next) } else { BTreeSet::new() };
    let label_keys = labelled::keys_of(policies, next).place;
    let mut moves = Moves::default();
    let permissions = Permissions::new(&planner, active, next);
    findings.try_each(cases, name, has_time, |findings, case| {
        let proposer = case.proposer.unwrap_or(nodes[findings.cursor.tried as usize % nodes.len()].id);
        let outage = may_exist(&case).then(|| outages.try_stream(&case, proposer)).flatten();
        let regression =
            compares.then(|| regression(&planner, active, next, &case.stream, proposer)).flatten();

        if regression.as_ref().is_some_and(|(_, decision)| decision.node.is_none()) {
            findings.changes.newly_rejected += 1;
        } else if compares {
            let nodes = [active, next].map(|view| first_node(&planner, view, &case.stream, proposer));
            count_change(&mut findings.changes, &mut moves, &case.stream.name, nodes);
        } else {
            findings.changes.unchanged += 1;
        }

        if compares {
            permissions.try_stream(findings, &case, proposer);
        }

        if let Some((situation, decision)) = regression {
            let is_expected = case.is_labelled || rule_names.contains(&*case.stream.name);
            let lacks_labels = || {
                let mut completed = labelled::completions(next, &case.stream.name, &label_keys);
                completed.any(|view| first_node(&planner, &view, &case.stream, proposer).is_some())
            };
            let is_guess = case.is_made_up && (!is_expected || lacks_labels());
            findings.lacks_labels = findings.lacks_labels || (!case.is_made_up && lacks_labels());
            add_regression(findings, &case, situation, &decision, is_guess);
        } else if let Some((lost, decision)) = outage {
            add_outage(findings, next, &case, &lost, &decision);
        }
    });

    findings.changes.details = moves.lines();
    let (outages, scenario) = outages.finish();
    Findings { outages, scenario, ..findings }
}

/// The made-up names for which the policy of `view` reports a rule. Any other may be one that it is meant to refuse.
fn names_of_rules(policies: &Policies, view: &View) -> BTreeSet<String> {
    let report = policies.report(view.active_policy().policy, &view.policy_settings().config);
    let rules = report.unwrap_or_default().placements;
    rules.iter().map(|rule| sample::made_up_name(&sample::example_prefix(&rule.path))).collect()
}

fn name(case: &Case) -> Arc<str> {
    case.stream.name.clone()
}

/// Where the policy of `view` places a new stream like this one. `None` is a refusal.
fn first_node(placement: &dyn Placement, view: &View, stream: &Stream, proposer: NodeId) -> Option<NodeId> {
    let [first_use, ..] = SITUATIONS;
    first_use.decide(view, placement, &Participants { stream, owner: proposer, receiver: proposer })?.node
}

fn count_change(
    changes: &mut DecisionChanges,
    moves: &mut Moves,
    name: &Arc<str>,
    [now, next]: [Option<NodeId>; 2],
) {
    let Some(node) = next.filter(|_| next != now) else {
        changes.unchanged += 1;
        moves.add_unchanged(name.clone());
        return;
    };

    if now.is_some() {
        changes.sent_elsewhere += 1;
    } else {
        changes.newly_admitted += 1;
    }
    moves.add(name.clone(), now, node);
}

/// `is_guess` tells that the policy may never be asked for such a name with such labels, and so may refuse it.
fn add_regression(
    findings: &mut Findings,
    case: &Case,
    situation: Situation,
    decision: &Decision,
    is_guess: bool,
) {
    if is_guess && !decision.failed {
        let name = &case.stream.name;
        let remark = " (made up)".to_owned();
        let reason = decision.reason.to_string();
        let group = StreamGroup::new(RegressionKind::Refused, "refuses".to_owned(), name, remark, reason);
        stream_groups::add(&mut findings.stream_groups, group);
        return;
    }

    let remark = match situation.trigger {
        Trigger::FirstUse if case.is_made_up => " (if created)",
        _ => situation.remark,
    };
    let kind = if decision.failed { RegressionKind::PlacementFailed } else { RegressionKind::Refused };
    findings.add(kind, format!("{}{remark}", case.stream.name), decision.reason.to_string());
}

fn add_outage(findings: &mut Findings, view: &View, case: &Case, lost: &str, decision: &Decision) {
    let remark = if case.exists(view) { "" } else { "if created, " };
    let input = format!("{} ({remark}after the loss of {lost})", case.stream.name);
    let kind = if decision.failed { RegressionKind::PlacementFailed } else { RegressionKind::Stranded };
    findings.add(kind, input, decision.reason.to_string());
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
