//! Decides from the peers' responses whether this node uses the cluster's store. Pure.

use headwater_node_metadata::NodeId;
use headwater_node_peer::StoreMatch;
use std::collections::BTreeSet;

/// How one Raft member's store compares with this node's.
pub(crate) struct Comparison {
    pub node: NodeId,
    pub votes: bool,
    /// It serves a registered session, so it has passed this check.
    pub serves: bool,
    pub result: StoreMatch,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// A serving node uses this store.
    InUse,
    /// A majority of the voters uses this store, and no serving node was reached.
    Agreed,
    /// The cluster uses the store of these nodes.
    Different(BTreeSet<NodeId>),
    /// With the cause.
    Undecided(String),
}

impl Comparison {
    /// The verdict, if this response alone decides it.
    pub(crate) fn decides(&self) -> Option<Verdict> {
        match self.result {
            StoreMatch::Same if self.serves => Some(Verdict::InUse),
            StoreMatch::Different if self.serves => Some(Verdict::Different([self.node].into())),
            _ => None,
        }
    }
}

/// Decides by majority, given the comparisons of all members including this one.
pub(crate) fn by_majority(all: &[Comparison]) -> Verdict {
    let voters = || all.iter().filter(|it| it.votes);
    let with = |result: StoreMatch| voters().filter(move |it| it.result == result);
    let different: BTreeSet<NodeId> = with(StoreMatch::Different).map(|it| it.node).collect();
    let is_majority = |result| with(result).count() * 2 > voters().count();
    if is_majority(StoreMatch::Same) {
        return Verdict::Agreed;
    }
    if is_majority(StoreMatch::Different) {
        return Verdict::Different(different);
    }
    let mut causes = Vec::new();
    if !different.is_empty() {
        causes
            .push(format!("it differs from the store of {}: correct --store on one side", list(&different)));
    }
    causes.extend(voters().filter_map(|it| match &it.result {
        StoreMatch::Unknown(cause) => Some(format!("node {}: {cause}", it.node)),
        _ => None,
    }));
    Verdict::Undecided(causes.join("; "))
}

/// Decides for a WAL store when none of its `users` serves. One that does not respond may be serving, unless a
/// majority has seen the marker.
pub(crate) fn among_users(all: &[Comparison], users: &BTreeSet<NodeId>) -> Verdict {
    let unknown = all.iter().filter(|it| users.contains(&it.node)).find_map(|it| match &it.result {
        StoreMatch::Unknown(cause) => Some(format!("node {}: {cause}", it.node)),
        _ => None,
    });
    unknown.filter(|_| by_majority(all) != Verdict::Agreed).map_or(Verdict::Agreed, Verdict::Undecided)
}

/// `node 1, node 2`.
pub(crate) fn list(nodes: &BTreeSet<NodeId>) -> String {
    Vec::from_iter(nodes.iter().map(|node| format!("node {node}"))).join(", ")
}

#[cfg(test)]
mod tests {
    use super::StoreMatch::{Different, Same, Unknown};
    use super::*;

    /// The members are nodes 1, 2 and so on. The first `voters` vote.
    fn decide(voters: u64, results: &[StoreMatch]) -> Verdict {
        let compare = |(node, result): (u64, &StoreMatch)| Comparison {
            node: NodeId(node),
            votes: node <= voters,
            serves: false,
            result: result.clone(),
        };
        by_majority(&Vec::from_iter((1..).zip(results).map(compare)))
    }

    #[test]
    fn a_majority_of_voters_decides() {
        assert_eq!(decide(1, &[Same, Different, Different]), Verdict::Agreed);
        assert_eq!(decide(3, &[Same, Same, Different]), Verdict::Agreed);
        let others = Verdict::Different([NodeId(2), NodeId(3)].into());
        assert_eq!(decide(3, &[Same, Different, Different, Same, Same]), others);
    }

    #[test]
    fn a_tie_names_both_causes() {
        let Verdict::Undecided(cause) = decide(3, &[Same, Different, Unknown("refused".into())]) else {
            panic!("one of three voters decided");
        };
        assert!(cause.contains("store of node 2") && cause.contains("node 3: refused"), "{cause}");
        assert!(matches!(decide(2, &[Same, Different]), Verdict::Undecided(_)));
    }
}
