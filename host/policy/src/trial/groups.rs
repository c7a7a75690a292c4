//! Builds the optional inputs of a policy for described nodes, as a cluster does from its state.

use super::{Decided, Node, ResourceError, Trial};
use crate::context;
use crate::engine::Limits;
use headwater_node_metadata::decision::{
    Context, Group, NodeContext, PlacementCause, Rates, Traffic, Trigger,
};
use headwater_node_metadata::{NodeId, Subject};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Where the streams of each group are.
#[derive(Clone, Default)]
pub struct Groups {
    /// The number of streams by group and node.
    streams: BTreeMap<Arc<str>, BTreeMap<u64, u64>>,
    /// The number of groups by node.
    groups: BTreeMap<u64, u64>,
}

impl Groups {
    /// Adds streams of a group to a node, or removes them if `streams` is negative.
    pub fn give(&mut self, prefix: &Arc<str>, node: u64, streams: i64) {
        let nodes = self.streams.entry(prefix.clone()).or_default();
        let before = nodes.remove(&node).unwrap_or(0);
        let after = before.saturating_add_signed(streams);
        nodes.extend((after > 0).then_some((node, after)));
        let groups = self.groups.entry(node).or_default();
        *groups = *groups + u64::from(after > 0) - u64::from(before > 0);
    }

    fn nodes(&self, prefix: &str) -> impl Iterator<Item = (u64, u64)> {
        self.streams.get(prefix).into_iter().flatten().map(|(node, streams)| (*node, *streams))
    }

    fn find(&self, prefix: Arc<str>, nodes: &[Node]) -> Group {
        let accepts = |id: u64| nodes.iter().any(|node| node.id == id && node.is_candidate());
        let home = self.nodes(&prefix).min_by_key(|(node, streams)| (!accepts(*node), Reverse(*streams)));
        let streams = self.nodes(&prefix).map(|(_, streams)| streams).sum();
        Group { prefix, streams, home: home.map(|(node, _)| NodeId(node)), traffic: None }
    }

    fn others_on(&self, node: u64, own: Option<&str>) -> u64 {
        let has_own = own.is_some_and(|prefix| self.nodes(prefix).any(|(id, _)| id == node));
        self.groups.get(&node).map_or(0, |groups| groups - u64::from(has_own))
    }
}

/// A placement among described nodes.
pub struct Situation<'a> {
    /// The stream.
    pub subject: &'a Subject,
    /// All nodes, with their streams.
    pub nodes: &'a [Node],
    /// Where the groups have their streams.
    pub groups: &'a Groups,
    /// The stream's last owner.
    pub previous: Option<NodeId>,
    /// Why it is placed.
    pub trigger: Trigger,
}

impl Trial {
    /// Decides with the context that `situation` implies, after `adjust` has changed it. Also returns the stream's
    /// group.
    pub fn decide_in(
        &self,
        situation: &Situation<'_>,
        adjust: impl FnOnce(&mut Context),
    ) -> Result<(Decided, Option<Arc<str>>), ResourceError> {
        let Situation { subject, nodes, previous, trigger, .. } = *situation;
        let candidates = self.candidates(nodes);
        if candidates.is_empty() || !self.inputs().any() {
            return Ok((self.decide(subject, &candidates, previous, trigger, &Context::default())?, None));
        }
        let prefix = match context::group(&self.placement, Limits::STANDARD, &subject.name) {
            Ok(prefix) => prefix,
            Err(fault) => return Ok((self.interpret(subject, &candidates, Err(fault))?, None)),
        };
        let mut context = self.context(situation, prefix.clone());
        adjust(&mut context);
        Ok((self.decide(subject, &candidates, previous, trigger, &context)?, prefix))
    }

    fn context(&self, situation: &Situation<'_>, prefix: Option<Arc<str>>) -> Context {
        let Situation { nodes, groups, trigger, .. } = *situation;
        let has_traffic = self.inputs().traffic;
        let describe = |node: &Node| NodeContext {
            id: NodeId(node.id),
            labels: self.visible(&node.labels),
            groups: groups.others_on(node.id, prefix.as_deref()),
            load: node.load.filter(|_| has_traffic).map(|load| Rates {
                appends: load.appends as f64,
                bytes: load.bytes as f64,
                readers: 0.0,
            }),
        };
        let mut described: Vec<_> = nodes.iter().map(describe).collect();
        described.sort_by_key(|node| node.id);
        let traffic = (has_traffic && trigger == Trigger::Rebalance).then(Traffic::default);
        let group = prefix.map(|prefix| Group { traffic: traffic.clone(), ..groups.find(prefix, nodes) });
        Context { cause: PlacementCause::Unknown, traffic, group, nodes: described }
    }
}
