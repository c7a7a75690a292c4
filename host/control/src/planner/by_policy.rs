//! Rebalancing under a custom policy, which is called for every stream or group.

use super::damping::{discount, discount_groups};
use super::evacuation::is_decided;
use super::projection::{Member, Projection, Unit};
use super::spread::{Queue, Tenants};
use super::{Options, Plan, Scope, Settling, Step, movable, without_slots};
use headwater_node_metadata::decision::{Decision, Trigger};
use headwater_node_metadata::{Candidate, NodeId, Ownership, Placement, Stream, StreamId, View};
use std::collections::BTreeMap;

/// Limit on the repetitions of a step whose moves can enable or rule out others.
const MAX_ROUNDS: usize = 8;
/// An exchange may load a node this much more than the busiest one was before.
const EXCHANGE_HEADROOM: f64 = 1.05;

pub(super) fn plan(view: &View, placement: &dyn Placement, options: &Options<'_>, scope: Scope) -> Plan {
    let mut plan = Plan { uses_traffic: view.inputs(placement).traffic, ..Plan::default() };
    let Ok(units) = units(view, placement, options, scope) else { return Plan { timed_out: true, ..plan } };
    let mut tenants = Tenants::default();
    units.iter().flat_map(|unit| &unit.members).for_each(|it| tenants.add(&it.stream.name, it.node, 1));
    let mut nodes = Projection::new(view, placement, options, &units);
    if scope == Scope::Forbidden && view.relabelled_streams().is_some() {
        nodes.add_other_groups(view);
    }
    plan.missing.extend(options.traffic.missing.iter().filter(|_| plan.uses_traffic));
    let mut pass = Pass { view, placement, options, scope, nodes, units, tenants, moved: Vec::new(), plan };
    pass.plan.timed_out = pass.run().is_err();
    pass.finish()
}

struct Timeout;

fn check_time(options: &Options<'_>) -> Result<(), Timeout> {
    if (options.has_time)() { Ok(()) } else { Err(Timeout) }
}

/// The streams that may move, each with its node. Pending transfers count at their target.
fn streams<'a>(
    view: &'a View,
    options: &Options<'_>,
    scope: Scope,
) -> Result<Vec<(&'a Stream, NodeId)>, Timeout> {
    let nodes = match (scope, view.relabelled_streams()) {
        (Scope::All, _) => {
            Vec::from_iter(view.choices().into_iter().map(|it| it.id).chain(without_slots(view)))
        }
        (Scope::Forbidden, None) => Vec::from_iter(view.registered_nodes().map(|node| node.id)),
        (Scope::Forbidden, Some(relabelled)) => return movable_among(view, options, relabelled),
    };

    let mut streams = Vec::new();
    for node in nodes {
        check_time(options)?;
        let coming = view.coming(node).filter_map(|id| view.stream(id));
        streams.extend(movable(view, node).into_iter().chain(coming).map(|stream| (&**stream, node)));
    }
    Ok(streams)
}

/// Like [`streams`], but its cost does not depend on the rest of the cluster.
fn movable_among<'a>(
    view: &'a View,
    options: &Options<'_>,
    ids: impl Iterator<Item = StreamId>,
) -> Result<Vec<(&'a Stream, NodeId)>, Timeout> {
    let mut streams = BTreeMap::new();
    for id in ids {
        check_time(options)?;
        if let Some(node) = view.destination_of(id)
            && view.session_of(node).is_some()
            && let Some(stream) = view.stream(id)
            && !stream.deleted
            && view.waits_for_recovery(stream).is_none()
        {
            streams.insert(id, (&**stream, node));
        }
    }
    Ok(streams.into_values().collect())
}

/// The [`streams`] by group.
fn units<'a>(
    view: &'a View,
    placement: &dyn Placement,
    options: &Options<'_>,
    scope: Scope,
) -> Result<Vec<Unit<'a>>, Timeout> {
    let mut units = Vec::new();
    let mut groups = BTreeMap::new();
    let has_groups = view.inputs(placement).groups;
    for (stream, node) in streams(view, options, scope)? {
        check_time(options)?;
        let named = if has_groups { view.group_of(placement, stream) } else { Ok(None) };
        let is_faulty = named.is_err();
        let group = named.unwrap_or_default();
        let next = units.len();
        let at = group.clone().map_or(next, |prefix| *groups.entry(prefix).or_insert(next));
        if at == next {
            units.push(Unit { group, is_faulty, ..Unit::default() });
        }
        units[at].push(stream, node, options);
    }
    Ok(units)
}

/// Units are identified by their position in `units`.
struct Pass<'a> {
    view: &'a View,
    placement: &'a dyn Placement,
    options: &'a Options<'a>,
    scope: Scope,
    nodes: Projection,
    units: Vec<Unit<'a>>,
    tenants: Tenants<'a>,
    /// The units that move, most urgent first.
    moved: Vec<usize>,
    plan: Plan,
}

/// What makes a node the next one to give up a stream.
#[derive(Clone, Copy)]
enum Order {
    Load,
    /// This minimizes transfers under count-based policies and does not affect others.
    Count,
}

impl<'a> Pass<'a> {
    fn run(&mut self) -> Result<(), Timeout> {
        for unit in 0..self.units.len() {
            self.evacuate(unit)?;
        }
        if self.scope == Scope::Forbidden {
            return Ok(());
        }

        for unit in 0..self.units.len() {
            self.reunite(unit)?;
        }
        if self.plan.uses_traffic {
            return self.place_by_traffic();
        }
        self.visit(Order::Load, |unit| unit.cost() > 0.0)?;
        // Moving idle streams would not relieve a loaded node.
        self.nodes.candidates.iter_mut().for_each(|it| it.load = None);
        self.visit(Order::Count, |unit| unit.cost() <= 0.0)
    }

    fn place_by_traffic(&mut self) -> Result<(), Timeout> {
        self.exchange()?;
        // An overloaded node should first lose the streams whose writers are elsewhere.
        let is_away = |unit: &Unit<'_>| unit.writer().is_some_and(|node| unit.on(node).is_empty());
        self.visit(Order::Load, is_away)?;
        self.visit(Order::Count, |unit| !is_away(unit))?;
        let mut seen = 0;
        for _ in 0..MAX_ROUNDS {
            if std::mem::replace(&mut seen, self.moved.len()) == self.moved.len() {
                break;
            }
            self.visit(Order::Load, |unit| unit.cost() > 0.0)?;
        }
        Ok(())
    }

    /// Moves the members that may not stay, and their group with them.
    fn evacuate(&mut self, unit: usize) -> Result<(), Timeout> {
        let others = self.nodes.without(&self.units[unit]);
        for member in 0..self.units[unit].members.len() {
            let it = &self.units[unit].members[member];
            let stream = it.stream;
            let source = it.origin;
            if it.node != source || stream.transfer.is_some() {
                continue;
            }
            if self.may_stay(&others, unit, member)? {
                continue;
            }

            let violates = self.scope == Scope::Forbidden || self.nodes.candidate(source).is_some();
            self.units[unit].is_fixed = true;
            self.units[unit].violates |= violates;
            if self.is_held(stream, violates) {
                continue;
            }

            let home = self.nodes.home(&self.units[unit]);
            let decision = if home != source && self.permits(&others, unit, member, home)? {
                self.joining(unit, home)
            } else {
                let mut candidates = others.candidates.clone();
                candidates.retain(|it| it.id != source);
                self.decide(unit, stream, &others, &candidates, Trigger::Rebalance)?
            };
            // The fallback's choice could be forbidden too.
            let Some(target) = decision.node.filter(|_| !(violates && decision.failed)) else {
                self.plan.blocked.push((stream.id, decision.reason));
                continue;
            };

            let mut members = vec![member];
            for (other, it) in self.units[unit].members.iter().enumerate() {
                let may_move = other != member && it.node != target && it.stream.transfer.is_none();
                if may_move && !self.stays_forced(it.stream) && self.permits(&others, unit, other, target)? {
                    members.push(other);
                }
            }
            self.relocate(unit, &members, target, decision);
        }
        Ok(())
    }

    /// A rebalance also empties the nodes without slots. An evacuation empties only forbidden ones.
    fn may_stay(&self, others: &Projection, unit: usize, member: usize) -> Result<bool, Timeout> {
        let Member { stream, origin, .. } = self.units[unit].members[member];
        match self.scope {
            Scope::Forbidden if is_decided(self.view, stream) => Ok(true),
            Scope::Forbidden if self.nodes.candidate(origin).is_none() => {
                check_time(self.options)?;
                Ok(self.view.permits(self.placement, stream, origin).is_ok())
            }
            Scope::Forbidden | Scope::All => self.permits(others, unit, member, origin),
        }
    }

    /// Only a rebalance that an operator requested undoes a forced transfer.
    fn stays_forced(&self, stream: &Stream) -> bool {
        let is_automatic = self.scope == Scope::Forbidden || self.options.damping.is_some();
        is_automatic && self.view.is_forced(stream)
    }

    /// Brings a split group to the node with most of its streams, and applies cool-downs.
    fn reunite(&mut self, unit: usize) -> Result<(), Timeout> {
        if self.units[unit].is_fixed {
            return Ok(());
        }
        let home = self.nodes.home(&self.units[unit]);
        let mut strays = Vec::new();
        let mut others = None;
        for member in 0..self.units[unit].members.len() {
            let it = &self.units[unit].members[member];
            let stream = it.stream;
            let is_stray = it.node != home;
            let is_held = self.is_held(stream, false);
            self.units[unit].is_fixed |= is_held;
            // Only an operator's transfer keeps a stream from its group. Other strays are left by an interrupted plan.
            let last = self.view.history(stream.id).last().map(|event| event.trigger);
            let is_pinned = is_held && matches!(last, Some(Trigger::Manual | Trigger::Forced));
            if is_stray && !is_pinned {
                let others = others.get_or_insert_with(|| self.nodes.without(&self.units[unit]));
                if self.permits(others, unit, member, home)? {
                    strays.push(member);
                }
            }
        }
        if !strays.is_empty() {
            self.relocate(unit, &strays, home, self.joining(unit, home));
        }
        Ok(())
    }

    /// Finds streams that can only reach their writers if others make room at the same time. All are assumed to
    /// move, and those that the policy would then not move are put back until the rest agree.
    fn exchange(&mut self) -> Result<(), Timeout> {
        let loads = self.nodes.candidates.iter().map(|it| self.nodes.load(it));
        let limit = loads.fold(0.0, f64::max) * EXCHANGE_HEADROOM;

        let mut trials = Vec::new();
        for unit in self.open(|unit| unit.decision.is_none()).into_iter().rev() {
            let it = &mut self.units[unit];
            let home = self.nodes.home(it);
            let writer = it.writer();
            let members = it.on(home);
            let Some(writer) = writer.filter(|node| *node != home && members.len() == it.members.len())
            else {
                continue;
            };
            if self.nodes.candidate(writer).is_some() {
                self.nodes.relocate(it, &members, writer);
                trials.push((unit, members, home, writer));
            }
        }

        let mut agreed = Vec::new();
        for _ in 0..MAX_ROUNDS {
            let asked = trials.len();
            let mut decisions = Vec::new();
            for (unit, members, home, writer) in std::mem::take(&mut trials) {
                let fits = self.nodes.candidate(writer).is_some_and(|it| self.nodes.load(it) <= limit);
                let decision = if fits { self.better_node(unit, home, &members)? } else { None };
                match decision.filter(|it| it.node == Some(writer)) {
                    Some(decision) => {
                        trials.push((unit, members, home, writer));
                        decisions.push(decision);
                    }
                    None => self.nodes.relocate(&mut self.units[unit], &members, home),
                }
            }
            if trials.len() == asked {
                agreed = decisions;
                break;
            }
        }

        for (unit, members, home, writer) in trials.into_iter().rev() {
            self.nodes.relocate(&mut self.units[unit], &members, home);
            if let Some(decision) = agreed.pop() {
                self.units[unit].is_fixed = true;
                self.relocate(unit, &members, writer, decision);
            }
        }
        Ok(())
    }

    /// The selected units that may still move, busiest first.
    fn open(&self, select: impl Fn(&Unit<'a>) -> bool) -> Vec<usize> {
        let open = self.units.iter().enumerate().filter(|(_, unit)| !unit.is_fixed && select(unit));
        let mut open: Vec<_> = open.map(|(at, unit)| (at, unit.cost())).collect();
        open.sort_by(|a, b| b.1.total_cmp(&a.1));
        open.into_iter().map(|(at, _)| at).collect()
    }

    /// Offers each selected unit to the policy. Those that are settling go first, so that noise does not make
    /// successive plans select different ones.
    fn visit(&mut self, order: Order, select: impl Fn(&Unit<'a>) -> bool) -> Result<(), Timeout> {
        let is_settling = |unit: &usize| {
            self.options.damping.is_some_and(|it| it.settling.contains(&identity(&self.units[*unit])))
        };
        let (settling, others): (Vec<_>, Vec<_>) = self.open(select).into_iter().partition(is_settling);
        self.visit_in_order(order, &settling)?;
        self.visit_in_order(order, &others)
    }

    fn visit_in_order(&mut self, order: Order, units: &[usize]) -> Result<(), Timeout> {
        let mut queues = BTreeMap::<NodeId, Queue<'a>>::new();
        for (at, unit) in units.iter().map(|unit| &self.units[*unit]).enumerate() {
            let stream: &'a Stream = unit.members[0].stream;
            queues.entry(self.nodes.home(unit)).or_default().push(&stream.name, at);
        }
        loop {
            let weight = |node: &Candidate| match order {
                Order::Load => self.nodes.load(node),
                Order::Count => node.assigned as f64 / f64::from(node.slots),
            };
            let sources = self.nodes.candidates.iter().filter(|it| queues.contains_key(&it.id));
            let Some(source) = sources.min_by(|a, b| weight(b).total_cmp(&weight(a))) else { return Ok(()) };
            // The policy chooses the target, but most choose this one.
            let target = self.nodes.candidates.iter().min_by(|a, b| weight(a).total_cmp(&weight(b)));
            let home = source.id;
            match queues.get_mut(&home).and_then(|it| it.pop(&self.tenants, source, target.unwrap_or(source)))
            {
                Some(at) => self.consider(units[at], home)?,
                None => drop(queues.remove(&home)),
            }
        }
    }

    fn consider(&mut self, unit: usize, home: NodeId) -> Result<(), Timeout> {
        let members = self.units[unit].on(home);
        let Some(decision) = self.better_node(unit, home, &members)? else { return Ok(()) };
        let Some(target) = decision.node else { return Ok(()) };
        // Load reports lag, so a stream would oscillate unless the target then carries less than the source does now.
        if !self.plan.uses_traffic && self.units[unit].cost() > 0.0 {
            let load = |nodes: &Projection, node| nodes.candidate(node).map(|it| nodes.load(it));
            let mut after = self.nodes.clone();
            after.relocate(&mut self.units[unit], &members, target);
            members.iter().for_each(|at| self.units[unit].members[*at].node = home);
            if load(&after, target) >= load(&self.nodes, home) {
                return Ok(());
            }
        }
        self.units[unit].is_fixed = true;
        self.relocate(unit, &members, target, decision);
        Ok(())
    }

    /// The policy's decision if it prefers another node to `home` for these members. They stay if it fails, or
    /// refuses any of them.
    fn better_node(
        &mut self,
        unit: usize,
        home: NodeId,
        members: &[usize],
    ) -> Result<Option<Decision>, Timeout> {
        let it = &self.units[unit];
        let asked = members.iter().copied().find(|at| it.members[*at].origin == home);
        let Some(asked) = asked.filter(|_| !it.is_fixed) else { return Ok(None) };

        let stream = it.members[asked].stream;
        let mut nodes = self.nodes.without(it);
        if self.options.damping.is_some() {
            nodes
                .candidates
                .iter_mut()
                .filter(|it| it.id == home)
                .for_each(|it| it.assigned = discount(it.assigned));
            nodes
                .contexts
                .iter_mut()
                .filter(|it| it.id == home)
                .for_each(|it| it.groups = discount_groups(it.groups));
        }

        let decision = self.decide(unit, stream, &nodes, &nodes.candidates, Trigger::Rebalance)?;
        let Some(target) = decision.node.filter(|node| *node != home && !decision.failed) else {
            return Ok(None);
        };

        if self.options.damping.is_some() {
            let moved = Stream { ownership: Ownership::Placed(target), ..stream.clone() };
            let next = self.decide(unit, &moved, &nodes, &nodes.candidates, Trigger::Rebalance)?.node;
            if let Some(next) = next.filter(|next| *next != target) {
                let reason =
                    format!("the policy would move it to node {target}, and from there to node {next}");
                self.plan.unstable.push(stream.id, &reason);
                self.units[unit].is_fixed = true;
                return Ok(None);
            }
        }

        for member in members.iter().filter(|at| **at != asked) {
            if !self.permits(&nodes, unit, *member, target)? {
                return Ok(None);
            }
        }
        Ok(Some(decision))
    }

    /// With projected counts, a node over a policy's limit loses only its excess.
    fn permits(
        &self,
        others: &Projection,
        unit: usize,
        member: usize,
        node: NodeId,
    ) -> Result<bool, Timeout> {
        if !self.view.is_enforced() {
            return Ok(self.nodes.candidate(node).is_some());
        }
        let it = &self.units[unit];
        let Some(mut candidate) = others.candidate(node).cloned() else { return Ok(false) };
        candidate.assigned += it.members.len() as u64 - 1;
        Ok(self.decide(unit, it.members[member].stream, others, &[candidate], Trigger::Check)?.node.is_some())
    }

    /// `nodes` must not include the unit.
    fn decide(
        &self,
        unit: usize,
        stream: &Stream,
        nodes: &Projection,
        candidates: &[Candidate],
        trigger: Trigger,
    ) -> Result<Decision, Timeout> {
        check_time(self.options)?;
        let unit = &self.units[unit];
        let owner = stream.ownership.last_node().unwrap_or(unit.members[0].origin);
        if unit.is_faulty {
            return Ok(self.view.decide(self.placement, owner, stream, candidates, trigger));
        }
        let context = nodes.context(unit, self.options.traffic.streams.get(&stream.id), Some(owner));
        Ok(self.view.decide_with(self.placement, owner, stream, candidates, trigger, &context))
    }

    fn joining(&self, unit: usize, home: NodeId) -> Decision {
        let reason = format!("with its group {}", self.units[unit].group.as_deref().unwrap_or_default());
        Decision {
            node: Some(home),
            by: self.view.active_policy().policy,
            failed: false,
            reason: reason.into(),
        }
    }

    fn is_held(&mut self, stream: &Stream, violates: bool) -> bool {
        self.stays_forced(stream)
            || self.options.damping.is_some_and(|it| it.holds(self.view, stream.id, violates, &mut self.plan))
    }

    fn relocate(&mut self, unit: usize, members: &[usize], target: NodeId, decision: Decision) {
        let it = &mut self.units[unit];
        for member in members.iter().map(|at| &it.members[*at]) {
            let stream: &'a Stream = member.stream;
            self.tenants.transfer(&stream.name, member.node, target);
        }
        self.nodes.relocate(it, members, target);
        if it.decision.replace(decision).is_none() {
            self.moved.push(unit);
        }
    }

    fn finish(mut self) -> Plan {
        for unit in self.moved.iter().map(|unit| &self.units[*unit]) {
            let Some(decision) = &unit.decision else { continue };
            let settles_alone = unit.group.is_some() || (self.plan.uses_traffic && unit.cost() > 0.0);
            for member in unit.members.iter().filter(|it| it.node != it.origin) {
                let stream = member.stream;
                let group = unit.group.clone();
                let step = Step::new(
                    self.view,
                    stream,
                    member.origin,
                    member.node,
                    Trigger::Rebalance,
                    decision,
                    group,
                );
                let settling = if settles_alone { identity(unit) } else { Settling::Node(member.origin) };
                self.plan.steps.push(Step { fixes_violation: unit.violates, settling, ..step });
            }
        }
        self.plan
    }
}

fn identity(unit: &Unit<'_>) -> Settling {
    unit.group.clone().map_or(Settling::Stream(unit.members[0].stream.id), Settling::Group)
}
