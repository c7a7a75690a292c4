//! The traffic, groups and cause that a placement case states.

use super::file::PlaceCase;
use headwater_node_metadata::NodeId;
use headwater_node_metadata::decision::{Context, Inputs, PlacementCause, Rates, Traffic};
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};

/// A node id as the key of a table, where TOML and JSON allow only strings.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(try_from = "String")]
pub(super) struct NodeKey(pub u64);

impl TryFrom<String> for NodeKey {
    type Error = String;

    fn try_from(text: String) -> Result<NodeKey, String> {
        let invalid = |_| format!("invalid node id {text:?}; the keys of this table are node ids");
        text.parse().map(NodeKey).map_err(invalid)
    }
}

#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum CauseSpec {
    Read,
    Write,
}

#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct RatesSpec {
    appends: f64,
    bytes: f64,
    readers: f64,
}

impl From<RatesSpec> for Rates {
    fn from(RatesSpec { appends, bytes, readers }: RatesSpec) -> Rates {
        Rates { appends, bytes, readers }
    }
}

pub(super) type RatesByNode = BTreeMap<NodeKey, RatesSpec>;

/// The stream's group as it is before the case. The policy names it.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct GroupSpec {
    home: Option<u64>,
    streams: Option<u64>,
    traffic: Option<RatesByNode>,
}

fn traffic(by_node: &RatesByNode) -> Traffic {
    let via: Vec<_> = by_node.iter().map(|(node, rates)| (NodeId(node.0), Rates::from(*rates))).collect();
    Traffic { total: via.iter().fold(Rates::default(), |total, (_, rates)| total + *rates), via }
}

impl PlaceCase {
    pub(super) fn validate_inputs(&self, nodes: &BTreeSet<u64>) -> Result<(), String> {
        if self.traffic.is_some() && self.trigger.is_none() {
            return Err("a stream has no `traffic` at first use; add `trigger = \"rebalance\"`".to_owned());
        }
        let of_group = self.group.as_ref().and_then(|group| group.traffic.as_ref());
        let rates = self.traffic.iter().chain(of_group).chain([&self.load]).flatten();
        let mut values = rates.clone().flat_map(|(_, it)| [it.appends, it.bytes, it.readers]);
        if let Some(value) = values.find(|value| !value.is_finite() || *value < 0.0) {
            return Err(format!("invalid rate {value}: expected a number of 0 or more"));
        }
        match rates.map(|(node, _)| node).chain(self.groups.keys()).find(|node| !nodes.contains(&node.0)) {
            Some(NodeKey(node)) => {
                Err(format!("`traffic`, `load` or `groups` refers to unknown node {node}"))
            }
            None => Ok(()),
        }
    }

    /// The traffic of each of the case's streams.
    pub(super) fn total_traffic(&self) -> Rates {
        self.traffic.as_ref().map(|by_node| traffic(by_node).total).unwrap_or_default()
    }

    /// Adds what the case states, as far as the policy asks for it. `gained` is the traffic of its earlier streams
    /// by owner.
    pub(super) fn state(&self, inputs: Inputs, gained: &BTreeMap<NodeId, Rates>, context: &mut Context) {
        context.cause = match self.cause {
            Some(CauseSpec::Read) => PlacementCause::Read,
            Some(CauseSpec::Write) => PlacementCause::Write,
            None => PlacementCause::Unknown,
        };
        let stated = |by_node: Option<&RatesByNode>| by_node.filter(|_| inputs.traffic).map(traffic);
        context.traffic = stated(self.traffic.as_ref()).or(context.traffic.take());
        if let Some(group) = &mut context.group {
            let spec = self.group.clone().unwrap_or_default();
            group.home = group.home.or(spec.home.map(NodeId));
            group.streams = group.streams.saturating_add(spec.streams.unwrap_or(spec.home.is_some().into()));
            group.traffic = stated(spec.traffic.as_ref()).or_else(|| context.traffic.clone());
        }
        let gained = (context.group.is_none() && self.traffic.is_some()).then_some(gained);
        for node in &mut context.nodes {
            let key = NodeKey(node.id.0);
            node.groups = node.groups.saturating_add(self.groups.get(&key).copied().unwrap_or(0));
            let load = self.load.get(&key).copied().map(Rates::from).or(node.load);
            let gained = gained.and_then(|gained| gained.get(&node.id)).copied();
            node.load = load.into_iter().chain(gained).reduce(|a, b| a + b).filter(|_| inputs.traffic);
        }
    }

    /// The stated inputs, for the description of a failed case.
    pub(super) fn describe_inputs(&self) -> String {
        let mut text = String::new();
        text.extend(self.cause.map(|cause| format!(", caused by a {cause:?}").to_lowercase()));
        let arrivals = self.traffic.iter().flatten();
        text.extend(arrivals.map(|(node, it)| format!(", {} appends/s through node {}", it.appends, node.0)));
        let home = self.group.as_ref().and_then(|group| group.home);
        text.extend(home.map(|node| format!(", its group on node {node}")));
        text
    }
}
