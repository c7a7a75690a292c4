//! The placement rule: matches node reservations against a stream name.

use headwater_policy_sdk::v3::{Candidate, NodeId, least_ratio};

/// The node label that lists its reserved path prefixes, separated by commas.
pub const RESERVED: &str = "reserved";

/// Returns the least full of the candidates reserved for the longest prefix of `name`, or else of the
/// unreserved ones. Returns `None` if every candidate is reserved for other prefixes.
pub fn by_prefix(name: &str, candidates: &[Candidate]) -> Option<NodeId> {
    let best = candidates.iter().filter_map(|candidate| fit(name, candidate)).max()?;
    least_ratio(candidates.iter().filter(|candidate| fit(name, candidate) == Some(best)))
}

/// Returns the length of the candidate's longest matching prefix, 0 if the candidate is unreserved, or `None`
/// if it is reserved for other prefixes.
fn fit(name: &str, candidate: &Candidate) -> Option<usize> {
    let Some(prefixes) = candidate.label(RESERVED) else { return Some(0) };
    let mut prefixes = prefixes.split(',').map(|prefix| prefix.trim().trim_matches('/'));
    let longest = prefixes.clone().filter(|prefix| below(name, prefix)).map(str::len).max();
    match longest {
        Some(length) => Some(length),
        None => prefixes.all(str::is_empty).then_some(0),
    }
}

/// Whether `name` equals `prefix` or extends it by whole segments.
fn below(name: &str, prefix: &str) -> bool {
    let rest = name.trim_start_matches('/').strip_prefix(prefix);
    !prefix.is_empty() && rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

#[cfg(test)]
mod tests {
    use super::*;
    use headwater_policy_sdk::v3::Label;
    use proptest::prelude::*;

    fn node(id: NodeId, assigned: u64, reserved: Option<&str>) -> Candidate {
        let label = |value: &str| Label { key: RESERVED.to_owned(), value: value.to_owned() };
        Candidate { id, slots: 1, assigned, labels: reserved.map(label).into_iter().collect(), load: None }
    }

    #[test]
    fn chooses_the_longest_reserved_prefix() {
        let nodes = [
            node(1, 9, None),
            node(2, 8, Some("")),
            node(3, 5, Some("/billing")),
            node(4, 4, Some("/billing/,audit")),
            node(5, 0, Some("/billing/eu")),
        ];
        let cases = [
            ("no reservation: an unreserved node, and an empty label is none", "/orders/1", Some(2)),
            ("the emptier of those reserved for it", "/billing/us/1", Some(4)),
            ("the longest prefix wins", "/billing/eu/1", Some(5)),
            ("the prefix itself", "/billing", Some(4)),
            ("prefixes end with a segment", "/billing2/1", Some(2)),
            ("the second of two", "/audit/x", Some(4)),
        ];
        for (what, name, expected) in cases {
            assert_eq!(by_prefix(name, &nodes), expected, "{what}");
        }
        assert_eq!(by_prefix("/billing/1", &nodes[..2]), Some(2), "its nodes are gone: unreserved ones");
        assert_eq!(by_prefix("/orders/1", &nodes[2..]), None, "all are reserved for others");
        assert_eq!(by_prefix("/orders/1", &[]), None);
    }

    proptest! {
        /// A reserved node receives only matching streams, and a stream with reserved nodes goes only to
        /// them.
        #[test]
        fn reservations_hold(
            nodes in prop::collection::btree_map(any::<u64>(), (0u64..50, 0usize..4), 1..12),
            name in 0usize..4,
        ) {
            const PREFIXES: [Option<&str>; 4] = [None, Some("/a"), Some("/a/b"), Some("/c")];
            const NAMES: [(&str, &[usize]); 4] = [("/x/1", &[0]), ("/a/1", &[1, 0]), ("/a/b/1", &[2, 1, 0]), ("/c", &[3, 0])];
            let candidates: Vec<_> =
                nodes.iter().map(|(id, (assigned, prefix))| node(*id, *assigned, PREFIXES[*prefix])).collect();
            let (name, order) = NAMES[name];
            let kind = |id: NodeId| nodes[&id].1;
            let best = order.iter().find(|prefix| nodes.values().any(|(_, has)| has == *prefix));
            prop_assert_eq!(by_prefix(name, &candidates).map(kind), best.copied());
        }
    }
}
