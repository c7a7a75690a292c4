//! Rebalancing under a custom policy, which is called for every stream.

use super::damping::discount;
use super::{Options, Plan, Step, fuller, movable, projected_candidates, without_slots};
use headwater_metadata::decision::{Decision, Trigger};
use headwater_metadata::{Candidate, NodeId, Ownership, Placement, Reported, Stream, StreamId, View};
use headwater_node_stream::StreamLoad;
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;

pub(super) fn plan(view: &View, placement: &dyn Placement, options: &Options<'_>) -> Plan {
    let nodes = projected_candidates(view);
    let mut pass =
        Pass { view, placement, options, nodes, violators: BTreeSet::new(), plan: Plan::default() };
    pass.plan.timed_out = pass.run().is_err();
    pass.plan
}

struct Timeout;

struct Pass<'a> {
    view: &'a View,
    placement: &'a dyn Placement,
    options: &'a Options<'a>,
    /// The candidates after the transfers planned so far.
    nodes: Vec<Candidate>,
    violators: BTreeSet<StreamId>,
    plan: Plan,
}

impl<'a> Pass<'a> {
    fn run(&mut self) -> Result<(), Timeout> {
        if self.view.is_enforced() {
            self.move_violators()?;
        }
        for source in without_slots(self.view) {
            for stream in movable(self.view, source) {
                self.evacuate(stream, source, false)?;
            }
        }
        self.place_busy_streams()?;
        self.place_idle_streams()
    }

    fn move_violators(&mut self) -> Result<(), Timeout> {
        for at in 0..self.nodes.len() {
            let source = self.nodes[at].id;
            for stream in movable(self.view, source) {
                // With projected counts, a node over a policy's limit loses only its excess.
                let mut node = self.nodes[at].clone();
                node.assigned = node.assigned.saturating_sub(1);
                if self.decide(stream, source, &[node], Trigger::Check)?.node.is_none() {
                    self.violators.insert(stream.id);
                    self.evacuate(stream, source, true)?;
                }
            }
        }
        Ok(())
    }

    /// Finds another node for a stream that must leave `source`.
    fn evacuate(&mut self, stream: &Stream, source: NodeId, violates: bool) -> Result<(), Timeout> {
        if self.is_held(stream, violates) {
            return Ok(());
        }
        let others: Vec<_> = self.nodes.iter().filter(|it| it.id != source).cloned().collect();
        let decision = self.decide(stream, source, &others, Trigger::Rebalance)?;
        // The fallback's choice could be forbidden too.
        match decision.node.filter(|_| !(violates && decision.failed)) {
            Some(target) => self.push(stream, source, target, decision.reason),
            None => self.plan.blocked.push((stream.id, decision.reason)),
        }
        Ok(())
    }

    /// Busiest first. To prevent oscillation, a stream moves only if the target would then carry less than the
    /// source does now.
    fn place_busy_streams(&mut self) -> Result<(), Timeout> {
        let on_node = |at| self.streams(at, true).into_iter().map(move |stream| (at, stream));
        let mut streams: Vec<_> = (0..self.nodes.len()).flat_map(on_node).collect();
        streams.sort_by_key(|(_, stream)| (Reverse(self.load(stream).cost()), stream.id));
        for (at, stream) in streams {
            let Some((mut target, reason)) = self.better_node(stream, at)? else { continue };
            shift(&mut target, self.load(stream), true);
            if carries_less(&target, &self.nodes[at]) {
                self.push(stream, self.nodes[at].id, target.id, reason);
            }
        }
        Ok(())
    }

    /// Fullest node first, which minimizes transfers for count-based policies and does not affect others.
    fn place_idle_streams(&mut self) -> Result<(), Timeout> {
        // Moving idle streams would not relieve a loaded node.
        self.nodes.iter_mut().for_each(|it| it.load = None);
        let mut left: Vec<_> = (0..self.nodes.len()).map(|at| self.streams(at, false).into_iter()).collect();
        loop {
            let unvisited = (0..left.len()).filter(|at| left[*at].len() > 0);
            let fullest = unvisited.reduce(|a, b| if fuller(&self.nodes[b], &self.nodes[a]) { b } else { a });
            let Some((at, stream)) = fullest.and_then(|at| Some((at, left[at].next()?))) else {
                return Ok(());
            };
            if let Some((target, reason)) = self.better_node(stream, at)? {
                self.push(stream, self.nodes[at].id, target.id, reason);
            }
        }
    }

    /// The node that the policy prefers to candidate `at`. If the policy fails or refuses, the stream stays.
    fn better_node(&mut self, stream: &Stream, at: usize) -> Result<Option<(Candidate, Arc<str>)>, Timeout> {
        if self.is_held(stream, false) {
            return Ok(None);
        }
        let (before, load) = (self.nodes[at].clone(), self.load(stream));
        shift(&mut self.nodes[at], load, false);
        if self.options.damping.is_some() {
            self.nodes[at].assigned = discount(self.nodes[at].assigned);
        }
        let decision = self.decide(stream, before.id, &self.nodes, Trigger::Rebalance)?;
        let target = match decision.node.filter(|node| *node != before.id && !decision.failed) {
            Some(node) if self.is_stable(stream, node)? => {
                self.nodes.iter().find(|it| it.id == node).cloned()
            }
            _ => None,
        };
        self.nodes[at] = before;
        Ok(target.map(|target| (target, decision.reason)))
    }

    /// Whether the policy would leave the stream on `target` once it is there.
    fn is_stable(&mut self, stream: &Stream, target: NodeId) -> Result<bool, Timeout> {
        if self.options.damping.is_none() {
            return Ok(true);
        }
        let moved = Stream { ownership: Ownership::Placed(target), ..stream.clone() };
        let next = self.decide(&moved, target, &self.nodes, Trigger::Rebalance)?.node;
        let Some(next) = next.filter(|next| *next != target) else { return Ok(true) };
        let reason = format!("the policy would move it to node {target}, and from there to node {next}");
        self.plan.unstable.push(stream.id, &reason);
        Ok(false)
    }

    fn is_held(&mut self, stream: &Stream, violates: bool) -> bool {
        self.options.damping.is_some_and(|it| it.holds(self.view, stream.id, violates, &mut self.plan))
    }

    fn decide(
        &self,
        stream: &Stream,
        owner: NodeId,
        nodes: &[Candidate],
        trigger: Trigger,
    ) -> Result<Decision, Timeout> {
        if !(self.options.has_time)() {
            return Err(Timeout);
        }
        Ok(self.view.decide(self.placement, owner, stream, nodes, trigger))
    }

    fn push(&mut self, stream: &Stream, source: NodeId, target: NodeId, reason: Arc<str>) {
        let load = self.load(stream);
        for node in self.nodes.iter_mut().filter(|it| it.id == source || it.id == target) {
            shift(node, load, node.id == target);
        }
        let step = Step::new(self.view, stream, source, target, Trigger::Rebalance, reason);
        self.plan.steps.push(Step { fixes_violation: self.violators.contains(&stream.id), ..step });
    }

    /// The busy or the idle streams that may stay on candidate `at`.
    fn streams(&self, at: usize, busy: bool) -> Vec<&'a Arc<Stream>> {
        let mut streams = movable(self.view, self.nodes[at].id);
        streams
            .retain(|it| self.options.busy.contains_key(&it.id) == busy && !self.violators.contains(&it.id));
        streams
    }

    fn load(&self, stream: &Stream) -> StreamLoad {
        self.options.busy.get(&stream.id).copied().unwrap_or_default()
    }
}

/// Adds an open stream and its load to a node, or removes them.
fn shift(node: &mut Candidate, work: StreamLoad, gain: bool) {
    let by = |old: u64, by: u64| if gain { old.saturating_add(by) } else { old.saturating_sub(by) };
    node.assigned = by(node.assigned, 1);
    if let Some(Reported { load, .. }) = &mut node.load {
        load.appends = by(load.appends, work.appends);
        load.bytes = by(load.bytes, work.bytes);
        load.open = by(load.open, 1);
    }
}

fn carries_less(a: &Candidate, b: &Candidate) -> bool {
    let cost = |it: &Candidate| {
        let load = it.load.unwrap_or_default().load;
        u128::from(StreamLoad { appends: load.appends, bytes: load.bytes }.cost())
    };
    cost(a) * u128::from(b.slots) < cost(b) * u128::from(a.slots)
}
