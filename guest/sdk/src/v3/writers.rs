//! Places a stream or a group near its writers, within a limit on the load of each node.
//!
//! A policy that calls [`follow`] needs [`Inputs::traffic`](super::Inputs::traffic) and node labels.

use super::{Candidate, Cause, Context, NodeId, Subject, Trigger, by_ratio};

/// A node with less load is never overloaded, because ratios mean little in a nearly idle cluster.
const LIGHT_LOAD: f64 = 20.0;
/// Lower rates, about one append per minute, are treated as none.
const MIN_RATE: f64 = 0.02;
/// The share of its appends that a stream must bring closer by moving.
const MIN_GAIN: f64 = 1.0 / 3.0;
/// The value of an append that arrives elsewhere in a node's zone, relative to one that arrives at the node.
const ZONE_WEIGHT: f64 = 0.5;

/// The settings of [`follow`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Limits {
    /// How far a node's load per slot may exceed the mean, in percent. The default is 10.
    pub max_imbalance: u32,
    /// The label that names a node's zone. The default is `zone`.
    pub zone_label: String,
}

impl Default for Limits {
    fn default() -> Self {
        Self { max_imbalance: 10, zone_label: "zone".into() }
    }
}

/// Chooses among `nodes` and gives the reason. Returns `None` if none of them has slots.
pub fn follow(
    subject: &Subject,
    nodes: &[&Candidate],
    context: &Context,
    limits: &Limits,
) -> Option<(NodeId, String)> {
    let cluster = Cluster::new(subject, nodes, context, limits);
    let may_stay = matches!(subject.trigger, Trigger::Rebalance | Trigger::Revival);
    let owner = subject.previous.filter(|_| may_stay).and_then(|id| cluster.node(id));
    let limit = f64::from(limits.max_imbalance) / 100.0;
    // A move may use only half of the limit, so that noise does not undo it.
    let room = if owner.is_some() { limit / 2.0 } else { limit };
    let best = cluster.closest(room)?;
    let is_idle = context.moving().is_some() && cluster.own_load < MIN_RATE;
    let overloaded = owner.filter(|owner| !is_idle && !cluster.fits(owner, limit));
    let chosen = match owner {
        Some(owner) if overloaded.is_none() && best.closeness - owner.closeness < MIN_GAIN => owner,
        _ => best,
    };
    Some((chosen.candidate.id, cluster.reason(chosen, overloaded, room)))
}

/// A candidate as it would be with the stream.
struct Node<'a> {
    candidate: &'a Candidate,
    slots: f64,
    load: f64,
    /// From 0 to 1, which means that all appends arrive here.
    closeness: f64,
}

impl Node<'_> {
    fn load_per_slot(&self) -> f64 {
        self.load / self.slots
    }
}

struct Cluster<'a> {
    context: &'a Context,
    limits: &'a Limits,
    nodes: Vec<Node<'a>>,
    /// The share of the appends that arrives at each node.
    writers: Vec<(NodeId, f64)>,
    own_load: f64,
    /// Load per slot.
    mean: f64,
    /// The load per slot that limits refer to. It exceeds the mean if the stream is too busy for an even split.
    baseline: f64,
}

impl<'a> Cluster<'a> {
    fn new(subject: &Subject, nodes: &[&'a Candidate], context: &'a Context, limits: &'a Limits) -> Self {
        let own_load = context.moving().map_or(0.0, |traffic| traffic.total.cost());
        let writers = writers(subject, context);
        let zones: Vec<_> = writers.iter().map(|(id, _)| zone(context, limits, *id)).collect();
        let (mut total, mut total_slots, mut lightest) = (own_load, 0.0, f64::INFINITY);
        let mut weighed = Vec::with_capacity(nodes.len());
        for &candidate in nodes.iter().filter(|it| it.slots > 0) {
            let others = context.node(candidate.id).and_then(|it| it.load).map_or(0.0, |it| it.cost());
            let here = zone(context, limits, candidate.id);
            let closeness = writers.iter().zip(&zones).map(|(&(id, share), zone)| match zone {
                _ if id == candidate.id => share,
                Some(_) if *zone == here => share * ZONE_WEIGHT,
                _ => 0.0,
            });
            let slots = f64::from(candidate.slots);
            let node = Node { candidate, slots, load: others + own_load, closeness: closeness.sum() };
            total += others;
            total_slots += slots;
            lightest = lightest.min(node.load_per_slot());
            weighed.push(node);
        }
        let mean = total / total_slots;
        Cluster { context, limits, nodes: weighed, writers, own_load, mean, baseline: mean.max(lightest) }
    }

    fn node(&self, id: NodeId) -> Option<&Node<'a>> {
        self.nodes.iter().find(|node| node.candidate.id == id)
    }

    /// Always true for the node with the least load.
    fn fits(&self, node: &Node<'_>, limit: f64) -> bool {
        node.load <= LIGHT_LOAD * (1.0 + limit) || node.load_per_slot() <= self.baseline * (1.0 + limit)
    }

    /// The node that is closest to the writers among those that fit.
    fn closest(&self, limit: f64) -> Option<&Node<'a>> {
        // Load reports lag, so streams whose load is unknown would all go to the same node.
        let weight = |node: &Node<'_>| match &self.context.group {
            _ if self.own_load >= MIN_RATE => node.load_per_slot(),
            Some(_) => self.context.node(node.candidate.id).map_or(0, |it| it.groups) as f64 / node.slots,
            None => 0.0,
        };
        self.nodes.iter().filter(|node| self.fits(node, limit)).min_by(|a, b| {
            let by_closeness = b.closeness.total_cmp(&a.closeness);
            by_closeness.then(weight(a).total_cmp(&weight(b))).then(by_ratio(a.candidate, b.candidate))
        })
    }

    fn reason(&self, chosen: &Node<'_>, overloaded: Option<&Node<'_>>, room: f64) -> String {
        let id = chosen.candidate.id;
        let excess = |node: &Node<'_>| percent(node.load_per_slot() / self.mean - 1.0);
        let busiest = self.writers.iter().copied().min_by(|a, b| b.1.total_cmp(&a.1));
        let mut text = match (busiest, self.context.moving()) {
            (Some((writer, share)), Some(traffic)) => {
                let appends = rate(traffic.total.appends);
                format!("{}% of {appends} appends/s arrive at node {writer}", percent(share))
            }
            (Some((writer, _)), None) => format!("the first append arrived at node {writer}"),
            (None, Some(_)) => "no recent appends".to_owned(),
            (None, None) => "its writers are not known yet".to_owned(),
        };
        let other_writer = busiest.map(|(writer, _)| writer).filter(|writer| *writer != id);
        match other_writer.map(|writer| self.node(writer)) {
            Some(None) => text += ", which is not eligible",
            Some(Some(node)) if !self.fits(node, room) => {
                text += &format!(", which would be {}% above the mean", excess(node));
            }
            Some(Some(_)) => text += ", too few to decide",
            None => {}
        }
        if let Some(node) = overloaded.filter(|node| Some(node.candidate.id) != other_writer) {
            text += &format!("; node {} is {}% above the mean", node.candidate.id, excess(node));
        }
        let zone = |id| zone(self.context, self.limits, id);
        let is_near = zone(id).is_some() && other_writer.is_some_and(|writer| zone(writer) == zone(id));
        let near = if is_near { " in that zone" } else { "" };
        let (load, mean) = (rate(chosen.load), rate(self.mean * chosen.slots));
        format!("{text}; node {id}{near} has load {load}, mean {mean}")
    }
}

fn writers(subject: &Subject, context: &Context) -> Vec<(NodeId, f64)> {
    let Some(traffic) = context.moving() else {
        return if context.cause == Cause::Write { vec![(subject.proposer, 1.0)] } else { Vec::new() };
    };
    let total: f64 = traffic.via.iter().map(|(_, rates)| rates.appends).sum();
    let via = traffic.via.iter().filter(|(_, rates)| total >= MIN_RATE && rates.appends > 0.0);
    via.map(|(id, rates)| (*id, rates.appends / total)).collect()
}

fn zone<'a>(context: &'a Context, limits: &Limits, node: NodeId) -> Option<&'a str> {
    context.node(node)?.label(&limits.zone_label)
}

fn percent(share: f64) -> u64 {
    (share * 100.0 + 0.5) as u64
}

/// Uses integers, because formatting a float takes much code and fuel.
fn rate(value: f64) -> String {
    match (value * 100.0 + 0.5) as u64 {
        0 => "0".to_owned(),
        hundredths @ ..100 => format!("0.{hundredths:02}"),
        hundredths @ ..1000 => format!("{}.{}", hundredths / 100, hundredths / 10 % 10),
        _ => ((value + 0.5) as u64).to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::v3::{Label, NodeContext, Rates, Traffic};

    fn appends(appends: f64) -> Rates {
        Rates { appends, ..Rates::default() }
    }

    /// Three nodes with these loads, of which 2 and 3 share a zone.
    fn context(loads: [f64; 3]) -> Context {
        let node = |(id, load): (u64, f64)| NodeContext {
            id,
            labels: vec![Label { key: "zone".into(), value: if id == 1 { "a" } else { "b" }.into() }],
            groups: 0,
            load: Some(appends(load)),
        };
        Context { nodes: (1..).zip(loads).map(node).collect(), ..Context::default() }
    }

    fn choose(subject: &Subject, context: &Context) -> (NodeId, String) {
        let nodes =
            [1, 2, 3].map(|id| Candidate { id, slots: 1, assigned: id, labels: Vec::new(), load: None });
        follow(subject, &nodes.each_ref(), context, &Limits::default()).expect("there are nodes")
    }

    /// Reconsiders a stream on `owner` whose appends arrive at the three nodes at the rates in `via`.
    fn rebalance(owner: NodeId, via: [f64; 3], loads: [f64; 3]) -> (NodeId, String) {
        let traffic =
            Traffic { total: appends(via.iter().sum()), via: (1..).zip(via.map(appends)).collect() };
        let subject = Subject { previous: Some(owner), trigger: Trigger::Rebalance, ..Subject::default() };
        choose(&subject, &Context { traffic: Some(traffic), ..context(loads) })
    }

    #[test]
    fn a_first_append_decides_and_a_first_read_does_not() {
        let subject = Subject { proposer: 3, ..Subject::default() };
        let first = |cause, loads| choose(&subject, &Context { cause, ..context(loads) }).0;
        assert_eq!(first(Cause::Write, [0.0; 3]), 3);
        assert_eq!(first(Cause::Read, [0.0; 3]), 1);
        assert_eq!(first(Cause::Write, [100.0, 100.0, 150.0]), 2);
    }

    #[test]
    fn a_stream_moves_to_its_writers_or_their_zone() {
        let (node, reason) = rebalance(1, [0.0, 0.0, 5.0], [95.0, 100.0, 100.0]);
        assert_eq!(node, 3);
        assert_eq!(reason, "100% of 5.0 appends/s arrive at node 3; node 3 has load 105, mean 100");
        let (node, reason) = rebalance(1, [0.0, 0.0, 5.0], [95.0, 92.0, 108.0]);
        assert_eq!(node, 2);
        assert!(reason.contains("13% above the mean; node 2 in that zone has load 97"), "{reason}");
    }

    #[test]
    fn a_small_gain_moves_nothing() {
        assert_eq!(rebalance(1, [2.0, 3.0, 0.0], [100.0; 3]).0, 1);
        assert_eq!(rebalance(1, [1.0, 4.0, 0.0], [100.0; 3]).0, 2);
        assert_eq!(rebalance(1, [0.0, 0.01, 0.0], [100.0; 3]).0, 1);
    }

    #[test]
    fn a_node_between_half_the_limit_and_the_limit_neither_gains_nor_loses() {
        for owner in [1, 2] {
            assert_eq!(rebalance(owner, [1.0, 0.0, 0.0], [107.0, 96.0, 96.0]).0, owner);
        }
        assert_eq!(rebalance(1, [1.0, 0.0, 0.0], [111.0, 95.0, 93.0]).0, 3);
    }

    #[test]
    fn a_nearly_idle_cluster_and_a_lone_busy_stream_ignore_the_mean() {
        assert_eq!(rebalance(2, [1.0, 0.0, 0.0], [15.0, 0.0, 0.0]).0, 1);
        assert_eq!(rebalance(2, [5000.0, 0.0, 0.0], [15.0, 0.0, 0.0]).0, 1);
    }

    #[test]
    fn an_idle_stream_stays_on_an_overloaded_node() {
        assert_eq!(rebalance(3, [0.0; 3], [0.0, 0.0, 900.0]).0, 3);
    }
}
