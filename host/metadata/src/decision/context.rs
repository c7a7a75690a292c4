//! The optional inputs of a policy: the cause of a first use, traffic and groups.

use super::{Config, Verdict};
use crate::model::{Digest, NodeId, Stream};
use crate::placement::Placement;
use crate::records::Needs;
use crate::state::State;
use crate::version::V16;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::{Add, AddAssign, Sub};
use std::sync::Arc;

/// The optional inputs that a configuration uses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Inputs {
    /// Traffic and the load of nodes.
    pub traffic: bool,
    /// Groups.
    pub groups: bool,
    /// Whether a rebalance ignores load, although the policy receives it.
    pub load_moves_nothing: bool,
    /// Whether placement may depend on the labels of the stream. They are not part of a [`Context`].
    pub stream_labels: bool,
}

impl Inputs {
    /// Whether the policy receives a [`Context`].
    pub fn any(self) -> bool {
        self.traffic || self.groups
    }
}

/// The request that needs a stream's first owner.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum PlacementCause {
    /// This is not a first use, or no client request caused it.
    #[default]
    Unknown,
    /// A live read.
    Read,
    /// An append.
    Write,
}

/// An amount of traffic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Rates {
    /// Appends per second.
    pub appends: f64,
    /// Appended bytes per second.
    pub bytes: f64,
    /// Live readers.
    pub readers: f64,
}

impl Rates {
    /// The load in appends per second. The SDK uses the same weights.
    pub fn cost(&self) -> f64 {
        self.appends + self.bytes / 16384.0 + self.readers / 10.0
    }

    fn combine(self, other: Rates, operation: impl Fn(f64, f64) -> f64) -> Rates {
        Rates {
            appends: operation(self.appends, other.appends),
            bytes: operation(self.bytes, other.bytes),
            readers: operation(self.readers, other.readers),
        }
    }
}

impl Add for Rates {
    type Output = Rates;

    fn add(self, other: Rates) -> Rates {
        self.combine(other, f64::add)
    }
}

impl AddAssign for Rates {
    fn add_assign(&mut self, other: Rates) {
        *self = *self + other;
    }
}

/// Saturates at zero, because the operands may have been measured at different times.
impl Sub for Rates {
    type Output = Rates;

    fn sub(self, other: Rates) -> Rates {
        self.combine(other, |a, b| (a - b).max(0.0))
    }
}

/// The traffic of a stream or a group.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Traffic {
    /// All of it.
    pub total: Rates,
    /// By the node that clients sent it to, in id order.
    pub via: Vec<(NodeId, Rates)>,
}

impl Traffic {
    /// What clients sent to one node.
    pub fn through(&self, node: NodeId) -> Rates {
        self.via.iter().find(|(id, _)| *id == node).map(|(_, rates)| *rates).unwrap_or_default()
    }
}

impl AddAssign<&Traffic> for Traffic {
    fn add_assign(&mut self, other: &Traffic) {
        self.total += other.total;
        for &(node, rates) in &other.via {
            match self.via.binary_search_by_key(&node, |(id, _)| *id) {
                Ok(index) => self.via[index].1 += rates,
                Err(index) => self.via.insert(index, (node, rates)),
            }
        }
    }
}

/// The group of the stream that needs an owner.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Group {
    /// Whole segments, without a trailing slash.
    pub prefix: Arc<str>,
    /// Its streams that are placed or open.
    pub streams: u64,
    /// The node that has most of them. Nodes that accept streams come first.
    pub home: Option<NodeId>,
    /// The sum over its streams.
    pub traffic: Option<Traffic>,
}

impl Group {
    /// The reason of a decision that places a stream with this group.
    pub fn reason(&self) -> String {
        reason(&self.prefix)
    }
}

pub(super) fn reason(prefix: &str) -> String {
    format!("with its group {prefix}")
}

/// A live node, which need not be a candidate.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct NodeContext {
    /// The node.
    pub id: NodeId,
    /// Empty unless the policy requests labels.
    pub labels: BTreeMap<String, String>,
    /// The groups with a stream on it, other than the subject's.
    pub groups: u64,
    /// The traffic of its streams, without the subject and its group.
    pub load: Option<Rates>,
}

/// What a policy that uses [`Inputs`] receives besides the subject and the candidates.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Context {
    /// What caused a first use.
    pub cause: PlacementCause,
    /// The subject's traffic. Only planners have it.
    pub traffic: Option<Traffic>,
    /// The subject's group.
    pub group: Option<Group>,
    /// The live nodes, in id order.
    pub nodes: Vec<NodeContext>,
}

/// The input of a call that names a stream's group.
#[derive(Clone, Copy, Debug)]
pub struct GroupRequest<'a> {
    /// The component.
    pub policy: Digest,
    /// Its configuration.
    pub config: &'a Config,
    /// The stream's canonical name.
    pub name: &'a str,
}

/// Validates the group that a policy returned for `name`, and drops its trailing slashes.
pub fn group_prefix(name: &str, returned: &str) -> Result<Arc<str>, Arc<str>> {
    let prefix = returned.trim_end_matches('/');
    match name.strip_prefix(prefix) {
        Some(rest) if !prefix.is_empty() && (rest.is_empty() || rest.starts_with('/')) => Ok(prefix.into()),
        _ => {
            let shown = &returned[..returned.floor_char_boundary(80)];
            Err(format!("the group {shown:?} is not one or more whole segments at the start of the name")
                .into())
        }
    }
}

impl State {
    /// The optional inputs of the active policy. None below cluster version 16.
    pub fn inputs(&self, placement: &dyn Placement) -> Inputs {
        let settings = self.policy_settings();
        if self.version < V16 || !settings.may_have_inputs() {
            return Inputs::default();
        }
        let policy = self.asked_policy();
        policy.map_or_else(Inputs::default, |policy| placement.inputs(policy.digest, &settings.config))
    }

    /// A stream's group under the active policy. The error is a fault, or a refusal if this node cannot run it.
    pub fn group_of(&self, placement: &dyn Placement, stream: &Stream) -> Result<Option<Arc<str>>, Verdict> {
        if !self.inputs(placement).groups {
            return Ok(None);
        }
        let name = crate::canonical_name(&stream.name);
        let policy = self.active.policy;
        let config = &self.policy_settings().config;
        let group = placement.group(&GroupRequest { policy, config, name: &name })?;
        group.map(|group| group_prefix(&name, &group).map_err(Verdict::Fault)).transpose()
    }

    /// The context that the replicated state gives a stream. Empty if the active policy uses no inputs.
    pub fn context(&self, placement: &dyn Placement, stream: &Stream) -> Result<Context, Verdict> {
        let inputs = self.inputs(placement);
        let Some(policy) = self.asked_policy().filter(|_| inputs.any()) else {
            return Ok(Context::default());
        };
        Ok(self.context_for(policy.needs, inputs, self.group_of(placement, stream)?))
    }

    /// Like [`State::context`], for any policy and a known group. Loads are the nodes' last reports.
    pub fn context_for(&self, needs: Needs, inputs: Inputs, group: Option<Arc<str>>) -> Context {
        let nodes = self.registered_nodes().map(|node| NodeContext {
            id: node.id,
            labels: if needs.labels { (*node.labels).clone() } else { BTreeMap::new() },
            groups: self.groups.others_on(node.id, group.as_ref()),
            load: self.reported(node.id).filter(|_| inputs.traffic).map(|reported| Rates {
                appends: reported.load.appends as f64,
                bytes: reported.load.bytes as f64,
                readers: 0.0,
            }),
        });
        let nodes = nodes.collect();
        Context { nodes, group: group.map(|prefix| self.group(prefix)), ..Context::default() }
    }
}
