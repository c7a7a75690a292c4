//! Decisions about streams one at a time. Unlike a rebalance, these do not look at all other streams.

use super::{Plan, Step, measured_loads, projected_candidates};
use headwater_node_metadata::decision::{Context, Decision, Rates, Traffic, Trigger};
use headwater_node_metadata::{Candidate, NodeId, Placement, Stream, StreamId, View};
use headwater_node_peer::ClusterTraffic;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// How many names of a group are searched for its traffic and for streams to move along.
const MAX_SEARCHED: usize = 1024;
/// How many streams may follow the first of their group in one round. The others find it in later rounds.
const MAX_FOLLOWERS: usize = 64;

/// Plans transfers of `streams` away from `node`, and starts no further stream or group after `limit`.
pub fn drain(
    view: &View,
    node: NodeId,
    placement: &dyn Placement,
    traffic: &ClusterTraffic,
    streams: impl Iterator<Item = StreamId>,
    limit: usize,
) -> Plan {
    let mut round = Round::new(view, placement, traffic);
    round.candidates.retain(|it| it.id != node);
    let mut plan = Plan::default();
    let mut seen = BTreeSet::new();
    for first in streams.filter_map(|id| view.stream(id)) {
        if plan.steps.len() >= limit || round.candidates.is_empty() {
            break;
        }
        if !seen.insert(first.id) {
            continue;
        }
        let Some(group) = round.evacuate(first, node, &mut plan) else { continue };
        let is_here = |it: &&Arc<Stream>| it.ownership == first.ownership && it.transfer.is_none();
        let followers = members(view, &group).filter(is_here).filter(|it| seen.insert(it.id));
        for stream in followers.take(MAX_FOLLOWERS) {
            round.evacuate(stream, node, &mut plan);
        }
    }
    plan
}

/// What the policy decides for a stream that has an owner when a rebalance considers it.
pub fn explain(
    view: &View,
    placement: &dyn Placement,
    stream: &Stream,
    traffic: &ClusterTraffic,
) -> Option<Decision> {
    let owner = stream.destination().and(stream.ownership.last_node())?;
    let mut round = Round::new(view, placement, traffic);
    let context = round.context(stream);
    let owners: Vec<_> = match context.as_ref().and_then(|it| it.group.as_ref()) {
        Some(group) => members(view, &group.prefix).filter_map(|it| it.destination()).collect(),
        None => Vec::from_iter(stream.destination()),
    };
    for node in &mut round.candidates {
        node.assigned =
            node.assigned.saturating_sub(owners.iter().filter(|it| **it == node.id).count() as u64);
    }
    Some(round.decide(stream, owner, view.trigger_for(stream), context.as_ref()))
}

fn members<'a>(view: &'a View, group: &str) -> impl Iterator<Item = &'a Arc<Stream>> + use<'a> {
    view.group_members(group).take(MAX_SEARCHED)
}

/// The cluster after the transfers planned so far.
struct Round<'a> {
    view: &'a View,
    placement: &'a dyn Placement,
    traffic: &'a ClusterTraffic,
    candidates: Vec<Candidate>,
    loads: BTreeMap<NodeId, Rates>,
    /// The groups that get a new home.
    homes: BTreeMap<Arc<str>, NodeId>,
}

impl<'a> Round<'a> {
    fn new(view: &'a View, placement: &'a dyn Placement, traffic: &'a ClusterTraffic) -> Self {
        let candidates = projected_candidates(view);
        let loads = measured_loads(view, traffic);
        Round { view, placement, traffic, candidates, loads, homes: BTreeMap::new() }
    }

    /// Returns the stream's group if the stream moves.
    fn evacuate(&mut self, stream: &Stream, source: NodeId, plan: &mut Plan) -> Option<Arc<str>> {
        let context = self.context(stream);
        let trigger = self.view.trigger_for(stream);
        let decision = self.decide(stream, source, trigger, context.as_ref());
        let Some(target) = decision.node else {
            plan.blocked.push((stream.id, decision.reason));
            return None;
        };
        self.candidates.iter_mut().filter(|it| it.id == target).for_each(Candidate::take);
        if let Some((load, traffic)) = self.loads.get_mut(&target).zip(self.traffic.streams.get(&stream.id)) {
            *load += traffic.total;
        }
        let group = context.and_then(|it| it.group);
        if let Some(group) = group.as_ref().filter(|it| it.home != Some(target)) {
            self.homes.entry(group.prefix.clone()).or_insert(target);
        }
        let prefix = group.map(|it| it.prefix);
        plan.steps.push(Step::new(self.view, stream, source, target, trigger, &decision, prefix.clone()));
        prefix
    }

    fn decide(
        &self,
        stream: &Stream,
        owner: NodeId,
        trigger: Trigger,
        context: Option<&Context>,
    ) -> Decision {
        let Round { view, placement, candidates, .. } = self;
        match context {
            Some(context) => view.decide_with(*placement, owner, stream, candidates, trigger, context),
            None => view.decide(*placement, owner, stream, candidates, trigger),
        }
    }

    /// `None` if the policy fails to name the stream's group.
    fn context(&self, stream: &Stream) -> Option<Context> {
        let mut context = self.view.context(self.placement, stream).ok()?;
        for node in &mut context.nodes {
            node.groups += self.homes.values().filter(|home| **home == node.id).count() as u64;
        }
        if let Some(group) = &mut context.group {
            group.home = self.homes.get(&group.prefix).copied().or(group.home);
        }
        if !self.view.inputs(self.placement).traffic {
            return Some(context);
        }

        let moving: Vec<&Stream> = match &context.group {
            Some(group) => members(self.view, &group.prefix).map(|it| &**it).collect(),
            None => vec![stream],
        };
        context.nodes.iter_mut().for_each(|node| node.load = self.loads.get(&node.id).copied().or(node.load));

        let mut sum = Traffic::default();
        for member in moving {
            let Some(traffic) = self.traffic.streams.get(&member.id) else { continue };
            sum += traffic;
            for node in context.nodes.iter_mut().filter(|node| Some(node.id) == member.destination()) {
                node.load = node.load.map(|load| load - traffic.total);
            }
        }

        if let Some(group) = &mut context.group {
            group.traffic = Some(sum);
        }
        context.traffic = Some(self.traffic.streams.get(&stream.id).cloned().unwrap_or_default());
        Some(context)
    }
}
