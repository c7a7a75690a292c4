//! Traffic and groups: the types of `wit/context/context.wit`.

use super::by_ratio;
use super::cluster::{self, Candidate, Label, NodeId};
use std::ops::Add;

/// The optional inputs of [`Policy::place_with`](super::Policy::place_with). They need cluster version 16.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Inputs {
    /// Whether the policy receives traffic and the load of nodes.
    pub traffic: bool,
    /// Whether the host keeps the streams of each [`Policy::group`](super::Policy::group) on one node.
    pub groups: bool,
}

impl Inputs {
    /// No inputs.
    pub const NONE: Self = Self::new(false, false);
    /// Traffic only.
    pub const TRAFFIC: Self = Self::new(true, false);
    /// Groups only.
    pub const GROUPS: Self = Self::new(false, true);

    /// Selects any combination.
    pub const fn new(traffic: bool, groups: bool) -> Self {
        Self { traffic, groups }
    }
}

/// The request that needs a stream's first owner.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Cause {
    /// This is not a first use, or no client request caused it.
    #[default]
    Unknown,
    /// A live read.
    Read,
    /// An append.
    Write,
}

/// An amount of traffic.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Rates {
    /// Appends per second.
    pub appends: f64,
    /// Appended bytes per second.
    pub bytes: f64,
    /// Live readers.
    pub readers: f64,
}

impl Rates {
    /// The load in appends per second, as the host weighs it. 16 KiB per second and ten readers each count as one.
    pub fn cost(&self) -> f64 {
        self.appends + self.bytes / 16384.0 + self.readers / 10.0
    }
}

impl Add for Rates {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            appends: self.appends + other.appends,
            bytes: self.bytes + other.bytes,
            readers: self.readers + other.readers,
        }
    }
}

/// The traffic of a stream or a group.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Traffic {
    /// All of it.
    pub total: Rates,
    /// By the node that clients sent it to, before any redirect or forwarding. Sorted by node.
    pub via: Vec<(NodeId, Rates)>,
}

impl Traffic {
    /// Returns what clients sent to one node.
    pub fn through(&self, node: NodeId) -> Rates {
        self.via.iter().find(|(id, _)| *id == node).map(|(_, rates)| *rates).unwrap_or_default()
    }

    /// Returns the node that receives the most appends, if there are any. Ties go to the lowest id.
    pub fn writer(&self) -> Option<NodeId> {
        let writers = self.via.iter().filter(|(_, rates)| rates.appends > 0.0);
        writers.min_by(|(_, a), (_, b)| b.appends.total_cmp(&a.appends)).map(|(id, _)| *id)
    }
}

/// The group of the stream that needs an owner.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Group {
    /// Its prefix, without a trailing slash.
    pub prefix: String,
    /// Its streams that are placed or open.
    pub streams: u64,
    /// The node that has most of them. It need not be a candidate.
    pub home: Option<NodeId>,
    /// The sum over its streams. Present when [`Context::traffic`] is.
    pub traffic: Option<Traffic>,
}

/// A live node, which need not be a candidate.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct NodeContext {
    /// The node's id.
    pub id: NodeId,
    /// Empty without [`Description::with_labels`](super::Description::with_labels).
    pub labels: Vec<Label>,
    /// The other groups that have a placed or open stream on the node.
    pub groups: u64,
    /// The traffic of its streams, without the subject and its group. `None` without [`Inputs::traffic`].
    pub load: Option<Rates>,
}

impl NodeContext {
    /// Returns the value of one of the node's labels.
    pub fn label(&self, key: &str) -> Option<&str> {
        cluster::label(&self.labels, key)
    }
}

/// The inputs that a policy asked for. Empty if it asked for none.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Context {
    /// What caused a first use. The request arrived at the subject's proposer.
    pub cause: Cause,
    /// The stream's traffic. Present only when a drain or a rebalance considers it.
    pub traffic: Option<Traffic>,
    /// The stream's group.
    pub group: Option<Group>,
    /// The live nodes, sorted by id.
    pub nodes: Vec<NodeContext>,
}

impl Context {
    /// Looks up a live node.
    pub fn node(&self, id: NodeId) -> Option<&NodeContext> {
        self.nodes.binary_search_by_key(&id, |node| node.id).ok().and_then(|index| self.nodes.get(index))
    }

    /// Returns the traffic that follows this decision: that of the group, or else that of the stream.
    pub fn moving(&self) -> Option<&Traffic> {
        self.group.as_ref().and_then(|group| group.traffic.as_ref()).or(self.traffic.as_ref())
    }

    /// Returns the candidate with the fewest other groups per slot. A tie goes to the group's home, so that a
    /// balanced cluster moves nothing, and then to the fewest streams per slot.
    pub fn fewest_groups<'a>(&self, candidates: impl IntoIterator<Item = &'a Candidate>) -> Option<NodeId> {
        let home = self.group.as_ref().and_then(|group| group.home);
        let groups = |it: &Candidate| u128::from(self.node(it.id).map_or(0, |node| node.groups));
        let best = candidates.into_iter().filter(|it| it.slots > 0).min_by(|a, b| {
            (groups(a) * u128::from(b.slots), Some(a.id) != home)
                .cmp(&(groups(b) * u128::from(a.slots), Some(b.id) != home))
                .then_with(|| by_ratio(a, b))
        });
        best.map(|candidate| candidate.id)
    }
}

/// Returns `name` up to the end of the segment after `prefix`, for use as a group.
///
/// ```
/// # use headwater_policy_sdk::v3::segment_after;
/// assert_eq!(segment_after("/rooms/", "/rooms/a/chat"), Some("/rooms/a"));
/// assert_eq!(segment_after("/rooms/", "/rooms/a"), Some("/rooms/a"));
/// assert_eq!(segment_after("/rooms/", "/users/a"), None);
/// ```
pub fn segment_after<'a>(prefix: &str, name: &'a str) -> Option<&'a str> {
    let rest = name.strip_prefix(prefix)?.trim_start_matches('/');
    let segment = rest.split('/').next().filter(|segment| !segment.is_empty())?;
    name.get(..name.len() - rest.len() + segment.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_stays_at_home_unless_another_node_has_fewer() {
        let candidates =
            [1, 2].map(|id| Candidate { id, slots: 1, assigned: id, labels: Vec::new(), load: None });
        let choose = |groups: [u64; 2], home| {
            let nodes =
                (1..).zip(groups).map(|(id, groups)| NodeContext { id, groups, ..Default::default() });
            let group = Some(Group { home, ..Group::default() });
            Context { group, nodes: nodes.collect(), ..Context::default() }.fewest_groups(&candidates)
        };
        assert_eq!(choose([3, 3], None), Some(1));
        assert_eq!(choose([3, 3], Some(2)), Some(2));
        assert_eq!(choose([2, 3], Some(2)), Some(1));
    }

    #[test]
    fn readers_do_not_make_a_node_the_writer() {
        let rates = |appends, readers| Rates { appends, bytes: 0.0, readers };
        let writer = |via| Traffic { via, ..Traffic::default() }.writer();
        assert_eq!(writer(vec![(1, rates(1.0, 50.0)), (2, rates(2.0, 0.0)), (3, rates(2.0, 0.0))]), Some(2));
        assert_eq!(writer(vec![(1, rates(0.0, 50.0))]), None);
    }
}
