//! Tries the sampled streams under the loss of each node and each zone.
//!
//! A stream is placed again only in the outages that take its node. That is one node and one zone, so the number of
//! policy calls does not depend on the size of the cluster.

use super::Harm;
use super::layout::Layout;
use super::sample::Case;
use super::situation::adjust_context;
use headwater_node_admin_api::outages::{Outage, Survive};
use headwater_node_admin_api::rehearsal::RegressionExample;
use headwater_node_metadata::decision::{Context, Decision, PlaceRequest, Trigger};
use headwater_node_metadata::{Needs, NodeId, Ownership, Placement, Stream, View, canonical_name};
use headwater_node_policy::scenario::export_outage;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Which outages a rehearsal tries, and which of them must strand no stream.
#[derive(Clone, Copy, Debug, Default)]
pub struct OutageOptions {
    /// The outages that fail the rehearsal. Others are warnings.
    pub survive: Option<Survive>,
    /// Try only the drain of this node.
    pub drain: Option<NodeId>,
}

/// The outages of one step.
pub(super) struct Outages<'a> {
    placement: &'a dyn Placement,
    active: &'a View,
    next: &'a View,
    options: OutageOptions,
    /// While all nodes are up.
    intact: Layout,
    losses: Vec<Loss>,
    scenario: Option<String>,
}

struct Loss {
    nodes: Vec<NodeId>,
    layout: Layout,
    report: Outage,
}

/// The input of one decision.
struct Question {
    stream: Stream,
    proposer: NodeId,
    trigger: Trigger,
    /// `None` if the policy fails to name the stream's group.
    context: Option<Context>,
}

impl<'a> Outages<'a> {
    pub(crate) fn new(
        placement: &'a dyn Placement,
        active: &'a View,
        next: &'a View,
        options: OutageOptions,
        cases: &[Case],
    ) -> Outages<'a> {
        let owners = Vec::from_iter(cases.iter().filter_map(|case| owner(next, &case.stream)));
        let intact = Layout::new(next.choices(), &owners);
        let losses = match options.drain {
            Some(node) => vec![Loss::new(&intact, None, vec![node])],
            None => all_losses(next, &intact),
        };
        Outages { placement, active, next, options, intact, losses, scenario: None }
    }

    /// Accounts for a stream of an earlier step, whose decisions are not kept, by the native rule. Otherwise every
    /// step would fill the same survivors first.
    pub(crate) fn assume(&mut self, case: &Case) {
        let owner = owner(self.next, &case.stream);
        let Some(node) = self.intact.assume(owner, owner) else { return };
        for loss in &mut self.losses {
            let target = if loss.nodes.contains(&node) { None } else { Some(node) };
            loss.layout.assume(owner, target);
        }
    }

    /// Tries a stream in every outage. Returns the first that it must survive and does not, with the decision.
    pub(crate) fn try_stream(&mut self, case: &Case, receiver: NodeId) -> Option<(String, Decision)> {
        let stream = &*case.stream;
        let owner = owner(self.next, stream);
        let context = self.next.context(self.placement, stream).ok();
        let group = context.as_ref().and_then(|context| Some(context.group.as_ref()?.prefix.clone()));
        let group = group.as_ref();
        self.intact.remove(owner);
        let node = self.node_before(stream, receiver, context.as_ref(), group)?;
        self.intact.add(node, group);

        let mut failure = None;
        let mut losses = std::mem::take(&mut self.losses);
        for loss in &mut losses {
            loss.report.streams += 1;
            loss.layout.remove(owner);
            if !loss.nodes.contains(&node) {
                loss.place(node, group);
                continue;
            }
            let question = self.question_after(loss, stream, node, receiver, context.clone());
            let decision = self.decide(&loss.layout, &question);
            if !loss.report.ends_probation {
                loss.report.ends_probation = self.active_does_better(loss, &question, &decision);
            }
            loss.record(self.next, case, group, &decision);
            if Harm::of(&decision) == Harm::None {
                continue;
            }
            let is_required = loss.is_required(self.options.survive);
            if is_required && failure.is_none() {
                failure = Some((loss.report.lost.clone(), decision));
            }
            if self.scenario.is_none() && (is_required || self.options.survive.is_none()) {
                self.scenario = self.export(loss, &question);
            }
        }
        self.losses = losses;
        failure
    }

    /// The reports, and a scenario of the first stream that is stranded or that the policy fails on.
    pub(crate) fn finish(self) -> (Vec<Outage>, Option<String>) {
        let mut reports = Vec::from_iter(self.losses.into_iter().map(|loss| loss.report));
        for report in &mut reports {
            report.find_busiest();
        }
        (reports, self.scenario)
    }

    /// The node that has a stream once the policy has taken effect and the stream is in use.
    fn node_before(
        &self,
        stream: &Stream,
        receiver: NodeId,
        context: Option<&Context>,
        group: Option<&Arc<str>>,
    ) -> Option<NodeId> {
        let owner = owner(self.next, stream);
        let trigger = match owner {
            None => self.next.trigger_for(stream),
            Some(owner) if self.stays(stream, owner) => return Some(owner),
            // A rebalance chooses once for a whole group, and the other streams follow.
            Some(_) if self.intact.has_home(group) => Trigger::Revival,
            Some(_) => Trigger::Rebalance,
        };
        let proposer = owner.unwrap_or(receiver);
        let mut context = context.cloned();
        if let Some(context) = &mut context {
            let previous = stream.ownership.last_node().unwrap_or(receiver);
            adjust_context(context, trigger, previous, self.next.inputs(self.placement).traffic);
            self.intact.describe_groups(context, owner);
        }
        let question = Question { stream: stream.clone(), proposer, trigger, context };
        // A refusal does not take a stream from its owner.
        self.decide(&self.intact, &question).node.or(owner)
    }

    fn stays(&self, stream: &Stream, owner: NodeId) -> bool {
        is_unchanged(self.active, self.next) && self.next.permits(self.placement, stream, owner).is_ok()
    }

    /// What the policy is asked when a stream has lost `node`.
    fn question_after(
        &self,
        loss: &Loss,
        stream: &Stream,
        node: NodeId,
        receiver: NodeId,
        mut context: Option<Context>,
    ) -> Question {
        let trigger = if self.options.drain.is_some() { Trigger::Drain } else { Trigger::Failover };
        let survivors = &loss.layout.candidates;
        let proposer = if trigger == Trigger::Drain || survivors.is_empty() {
            node
        } else if loss.nodes.contains(&receiver) {
            survivors[stream.id.0 as usize % survivors.len()].id
        } else {
            receiver
        };
        if let Some(context) = &mut context {
            adjust_context(context, trigger, node, self.next.inputs(self.placement).traffic);
            if trigger == Trigger::Failover {
                context.nodes.retain(|other| !loss.nodes.contains(&other.id));
            }
            loss.layout.describe_groups(context, Some(node));
        }
        let stream = Stream { ownership: Ownership::Released(node), ..stream.clone() };
        Question { stream, proposer, trigger, context }
    }

    fn decide(&self, layout: &Layout, question: &Question) -> Decision {
        let Question { stream, proposer, trigger, context } = question;
        let candidates = &layout.candidates;
        match context {
            Some(context) => {
                self.next.decide_with(self.placement, *proposer, stream, candidates, *trigger, context)
            }
            // This repeats the failure and applies the failure mode.
            None => self.next.decide(self.placement, *proposer, stream, candidates, *trigger),
        }
    }

    /// The test of a probation.
    fn active_does_better(&self, loss: &Loss, question: &Question, decision: &Decision) -> bool {
        if Harm::of(decision) == Harm::None || is_unchanged(self.active, self.next) {
            return false;
        }
        let mut survivors = self.active.choices();
        survivors.retain(|candidate| !loss.nodes.contains(&candidate.id));
        let Question { stream, proposer, trigger, .. } = question;
        let before = self.active.decide(self.placement, *proposer, stream, &survivors, *trigger);
        Harm::of(&before) < Harm::of(decision)
    }

    /// `None` if no node is left, because the policy is then not called.
    fn export(&self, loss: &Loss, question: &Question) -> Option<String> {
        if loss.layout.candidates.is_empty() {
            return None;
        }
        let needs = self.next.asked_policy().map_or_else(Needs::default, |policy| policy.needs);
        let mut subject = self.next.subject(needs, question.proposer, &question.stream);
        subject.name = canonical_name(&question.stream.name).into();
        let has_context = self.next.inputs(self.placement).any();
        let request = PlaceRequest {
            policy: self.next.active_policy().policy,
            config: &self.next.policy_settings().config,
            subject: &subject,
            candidates: &loss.layout.candidates,
            previous: question.stream.ownership.last_node(),
            trigger: question.trigger,
            context: if has_context { question.context.as_ref() } else { None },
        };
        Some(export_outage(&request, &loss.report.lost))
    }
}

impl Loss {
    fn new(intact: &Layout, zone: Option<&str>, nodes: Vec<NodeId>) -> Loss {
        let lost = match zone {
            None => format!("node {}", nodes[0]),
            Some("") => "the nodes without a zone".to_owned(),
            Some(zone) => format!("zone {zone}"),
        };
        let mut report = Outage {
            lost,
            zone: zone.map(str::to_owned),
            nodes: nodes.iter().map(|node| node.0).collect(),
            ..Outage::default()
        };
        let layout = intact.without(&nodes);
        for candidate in &layout.candidates {
            report.add_streams(candidate.id.0, 0);
        }
        Loss { nodes, layout, report }
    }

    fn place(&mut self, node: NodeId, group: Option<&Arc<str>>) {
        self.layout.add(node, group);
        self.report.add_streams(node.0, 1);
    }

    fn record(&mut self, view: &View, case: &Case, group: Option<&Arc<str>>, decision: &Decision) {
        if let Some(node) = decision.node {
            self.layout.add(node, group);
        }
        report_decision(&mut self.report, view, case, decision);
    }

    fn is_required(&self, survive: Option<Survive>) -> bool {
        survive.is_some_and(|survive| self.report.is_among(survive))
    }
}

/// Counts a stream for its new node, or as stranded.
pub(super) fn report_decision(report: &mut Outage, view: &View, case: &Case, decision: &Decision) {
    if let Some(node) = decision.node {
        report.add_streams(node.0, 1);
        report.fallbacks += u64::from(decision.failed);
        return;
    }
    let remark = if case.exists(view) { "" } else { " (if created)" };
    let input = format!("{}{remark}", case.stream.name);
    report.stranded += 1;
    report.add_example(RegressionExample { input, reason: decision.reason.to_string() });
}

/// Each node, then each zone. As for voters, the nodes without a zone count as one, unless no node has a zone.
fn all_losses(view: &View, intact: &Layout) -> Vec<Loss> {
    let mut losses = Vec::new();
    let mut zones = BTreeMap::<&str, Vec<NodeId>>::new();
    for node in view.registered_nodes() {
        losses.push(Loss::new(intact, None, vec![node.id]));
        zones.entry(node.zone()).or_default().push(node.id);
    }
    if has_zones(view) {
        losses.extend(zones.into_iter().map(|(zone, nodes)| Loss::new(intact, Some(zone), nodes)));
    }
    losses
}

/// Whether a running node has a zone.
pub fn has_zones(view: &View) -> bool {
    view.registered_nodes().any(|node| !node.zone().is_empty())
}

/// Whether both views have the same policy and settings, and their nodes the same slots and labels.
pub(super) fn is_unchanged(active: &View, next: &View) -> bool {
    active.is_active(next.active_policy().policy, next.policy_settings())
        && active
            .nodes()
            .zip(next.nodes())
            .all(|(old, new)| old.slots == new.slots && old.labels == new.labels)
}

/// The running node that has a stream placed or open.
fn owner(view: &View, stream: &Stream) -> Option<NodeId> {
    stream.destination().filter(|node| view.session_of(*node).is_some())
}

#[cfg(test)]
#[path = "outages_test.rs"]
mod tests;
