//! The placement rule, as a pure function in integer arithmetic.
//!
//! Load reports are a few seconds old, so always choosing the least loaded node would send every stream to
//! one node until the next report, and then to another. Two measures prevent this oscillation. Streams placed
//! since a node's report are assumed to have average load, and nodes with similar load are compared only by
//! their number of streams.

use headwater_policy_sdk::v3::{Candidate, NodeId, least_ratio};

/// The number of bytes that cost about as much as one append.
const BYTES: u64 = 4096;
/// The margin, in appends per second per slot, by which loads may differ beyond 25% and still be similar.
const NOISE: u128 = 20;
/// A cap above any real load, and small enough to be multiplied by slots.
const MOST: u128 = 1 << 80;

/// A candidate with its expected load once its new streams are in use.
struct Weighed<'a> {
    candidate: &'a Candidate,
    work: u128,
}

impl Weighed<'_> {
    /// The load multiplied by the slots of `other`, to compare ratios without division.
    fn for_slots_of(&self, other: &Weighed<'_>) -> u128 {
        self.work * u128::from(other.candidate.slots)
    }

    /// Whether the load per slot is similar to that of the least loaded node, or negligible.
    fn is_near(&self, lightest: &Weighed<'_>) -> bool {
        let slots = u128::from(self.candidate.slots) * u128::from(lightest.candidate.slots);
        self.for_slots_of(lightest) * 4 <= lightest.for_slots_of(self) * 5 + NOISE * 4 * slots
    }
}

/// Among the candidates within 25% of the lowest load per slot, returns the one with the fewest streams per
/// slot. Ties go to the proposer, then to the lowest id.
pub fn least_loaded(proposer: NodeId, candidates: &[Candidate]) -> Option<NodeId> {
    let average = average(candidates);
    let weigh = |candidate| Weighed { candidate, work: work(candidate, average) };
    let able: Vec<_> = candidates.iter().filter(|it| it.slots > 0).map(weigh).collect();
    let lightest = able.iter().reduce(|a, b| if b.for_slots_of(a) < a.for_slots_of(b) { b } else { a })?;
    let near: Vec<_> = able.iter().filter(|it| it.is_near(lightest)).map(|it| it.candidate).collect();
    let chosen = least_ratio(near.iter().copied())?;
    // The proposer wins a tie, so that the stream stays where it was requested.
    let find = |id| near.iter().find(|it| it.id == id);
    let ties = |a: &Candidate, b: &Candidate| {
        u128::from(a.assigned) * u128::from(b.slots) == u128::from(b.assigned) * u128::from(a.slots)
    };
    let stays = find(proposer).zip(find(chosen)).is_some_and(|(asks, best)| ties(asks, best));
    Some(if stays { proposer } else { chosen })
}

/// A node's reported load, in appends per second.
fn said(candidate: &Candidate) -> Option<u128> {
    candidate.load.map(|load| u128::from(load.appends) + u128::from(load.bytes / BYTES))
}

/// The average load of an open stream.
fn average(candidates: &[Candidate]) -> u128 {
    let work: u128 = candidates.iter().filter_map(said).sum();
    let open: u128 = candidates.iter().filter_map(|it| it.load).map(|load| u128::from(load.open)).sum();
    work / open.max(1)
}

fn work(candidate: &Candidate, average: u128) -> u128 {
    let unheard = candidate.load.map_or(candidate.assigned, |load| load.placed_since);
    said(candidate).unwrap_or(0).saturating_add(average.saturating_mul(u128::from(unheard))).min(MOST)
}

#[cfg(test)]
mod tests {
    use super::*;
    use headwater_policy_sdk::v3::Load;
    use proptest::prelude::*;

    fn node(id: NodeId, assigned: u64, appends: u64) -> Candidate {
        let load = Load { appends, open: assigned, ..Load::default() };
        Candidate { id, slots: 1, assigned, labels: Vec::new(), load: Some(load) }
    }

    fn place(proposer: NodeId, nodes: &mut [Candidate]) -> NodeId {
        let chosen = least_loaded(proposer, nodes).expect("there are candidates");
        let it = nodes.iter_mut().find(|it| it.id == chosen).expect("a candidate");
        it.assigned += 1;
        it.load.as_mut().expect("it has reported").placed_since += 1;
        chosen
    }

    #[test]
    fn skips_busy_node_with_few_streams() {
        let nodes = [node(1, 2, 5000), node(2, 50, 100), node(3, 40, 110)];
        assert_eq!(least_loaded(1, &nodes), Some(3), "the other two have similar load");
        assert_eq!(least_loaded(1, &[]), None);
        assert_eq!(least_loaded(1, &[Candidate { slots: 0, ..node(1, 0, 0) }]), None);
    }

    #[test]
    fn accounts_for_bytes_and_slots() {
        let mut nodes = [node(1, 1, 0), node(2, 9, 0)];
        nodes[0].load = Some(Load { bytes: 100 << 20, open: 1, ..Load::default() });
        assert_eq!(least_loaded(1, &nodes), Some(2));
        let mut nodes = [node(1, 9, 1000), node(2, 9, 3000)];
        nodes[1].slots = 4;
        assert_eq!(least_loaded(1, &nodes), Some(2));
    }

    #[test]
    fn idle_nodes_rank_by_count_then_proposer() {
        let mut nodes = [node(1, 0, 0), node(2, 0, 0), node(3, 0, 0)];
        let chosen: Vec<_> = (0..6).map(|_| place(2, &mut nodes)).collect();
        assert_eq!(chosen, [2, 1, 3, 2, 1, 3]);
        nodes.iter_mut().for_each(|it| it.load = None);
        assert_eq!(least_loaded(3, &nodes), Some(3));
    }

    /// With 1,000 placements between two reports, the least loaded node receives only its share.
    #[test]
    fn bursts_spread_across_nodes() {
        let mut nodes = [node(1, 100, 1000), node(2, 100, 1000), node(3, 50, 200)];
        for _ in 0..1000 {
            place(1, &mut nodes);
        }
        let counts = nodes.each_ref().map(|it| it.assigned);
        assert_eq!(counts.iter().sum::<u64>(), 1250);
        assert!(counts.iter().all(|count| (350..=500).contains(count)), "{counts:?}");
    }

    proptest! {
        /// Placing a stream again, with its own load subtracted, does not move it.
        #[test]
        fn placement_is_stable(loads in prop::collection::vec((0u64..60, 0u64..5000), 1..8), proposer in 1u64..9) {
            let nodes: Vec<_> = (1..).zip(loads).map(|(id, (assigned, work))| node(id, assigned, work)).collect();
            let chosen = least_loaded(proposer, &nodes).expect("there are candidates");
            prop_assert_eq!(least_loaded(chosen, &nodes), Some(chosen));
        }

        /// For any input, the chosen node has slots and does not depend on the order of the candidates.
        #[test]
        fn handles_arbitrary_inputs(
            nodes in prop::collection::btree_map(any::<u64>(), (any::<u32>(), any::<u64>(), any::<u64>(), any::<u64>()), 0..9),
            proposer in any::<u64>(),
        ) {
            let of = |(id, (slots, assigned, appends, since)): (&u64, &(u32, u64, u64, u64))| {
                let load = Load { appends: *appends, bytes: *since, open: *assigned / 2, memory: 0, placed_since: *since };
                let load = (id % 3 > 0).then_some(load);
                Candidate { id: *id, slots: *slots, assigned: *assigned, labels: Vec::new(), load }
            };
            let mut candidates: Vec<_> = nodes.iter().map(of).collect();
            let chosen = least_loaded(proposer, &candidates);
            prop_assert_eq!(chosen.is_some(), candidates.iter().any(|it| it.slots > 0));
            prop_assert!(candidates.iter().all(|it| Some(it.id) != chosen || it.slots > 0));
            candidates.reverse();
            let again = least_loaded(proposer, &candidates);
            prop_assert_eq!(chosen, again);
        }
    }
}
