//! Finds the groups whose streams are on several nodes.

use headwater_node_policy::Trial;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const MAX_EXAMPLES: usize = 3;

/// The group of each stream. Under a policy without groups, that is its name without the last segment.
pub struct Grouping {
    by_policy: bool,
    groups: Vec<Option<Arc<str>>>,
}

/// How whole the groups are.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Split {
    /// Whether the policy named the groups.
    pub by_policy: bool,
    /// The groups that have a stream with an owner.
    pub total: u64,
    /// Those on several nodes.
    pub split: u64,
    /// The first of those.
    pub examples: Vec<String>,
}

impl Grouping {
    /// Names the groups of these streams.
    pub fn new(policy: &Trial, names: impl Iterator<Item = Arc<str>>) -> Grouping {
        let by_policy = policy.inputs().groups;
        let group = |name: Arc<str>| match by_policy {
            true => policy.group(&name).ok().flatten(),
            false => name.rsplit_once('/').filter(|(parent, _)| !parent.is_empty()).map(|it| it.0.into()),
        };
        Grouping { by_policy, groups: names.map(group).collect() }
    }

    /// Measures the owners of the same streams, in the same order.
    pub fn split(&self, owners: impl Iterator<Item = Option<u64>>) -> Split {
        let mut nodes: BTreeMap<&str, BTreeSet<u64>> = BTreeMap::new();
        for (group, owner) in
            self.groups.iter().zip(owners).filter_map(|(group, owner)| group.as_deref().zip(owner))
        {
            nodes.entry(group).or_default().insert(owner);
        }
        let split = nodes.iter().filter(|(_, nodes)| nodes.len() > 1).map(|(group, _)| (*group).to_owned());
        Split {
            by_policy: self.by_policy,
            total: nodes.len() as u64,
            split: split.clone().count() as u64,
            examples: split.take(MAX_EXAMPLES).collect(),
        }
    }
}
