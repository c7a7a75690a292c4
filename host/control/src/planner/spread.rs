//! Selects the streams to move so that each tenant ends up spread over the nodes.
//!
//! A tenant is the first segment of a name. The same applies within it to the second segment, which covers names
//! like `/tenants/acme/orders`.

use headwater_node_metadata::{Candidate, NodeId};
use std::cmp::Reverse;
use std::collections::binary_heap::PeekMut;
use std::collections::{BTreeMap, BinaryHeap, VecDeque};

const LEVELS: usize = 2;

/// A name up to the end of segment `level`, but without its last segment.
fn tenant(name: &str, level: usize) -> &str {
    &name[..name.match_indices('/').take(level + 2).last().map_or(0, |(at, _)| at)]
}

/// How much a move evens out a tenant, and then how many of its streams the source has.
type Gain = (i64, i64);

/// The number of streams by level, tenant and node.
#[derive(Default)]
pub(super) struct Tenants<'a>(BTreeMap<(usize, &'a str, NodeId), i64>);

impl<'a> Tenants<'a> {
    pub(crate) fn add(&mut self, name: &'a str, node: NodeId, streams: i64) {
        for level in 0..LEVELS {
            *self.0.entry((level, tenant(name, level), node)).or_default() += streams;
        }
    }

    pub(crate) fn transfer(&mut self, name: &'a str, source: NodeId, target: NodeId) {
        self.add(name, source, -1);
        self.add(name, target, 1);
    }

    /// Measures how much moving one stream lowers the sum of `streams² / slots`, scaled by the slots of both nodes.
    fn gain(&self, level: usize, tenant: &'a str, source: &Candidate, target: &Candidate) -> Gain {
        let twice = |node: &Candidate| 2 * self.0.get(&(level, tenant, node.id)).copied().unwrap_or(0);
        let slots = |node: &Candidate| i64::from(node.slots.max(1));
        let here = twice(source);
        let there = twice(target);
        ((here - 1) * slots(target) - (there + 1) * slots(source), here / 2)
    }
}

/// Tenants by their gain and their first item.
type Ranking<'a> = BinaryHeap<(Gain, Reverse<usize>, &'a str)>;

/// One node's streams, as indexes into the caller's list. A lower index wins a tie.
#[derive(Default)]
pub(super) struct Queue<'a> {
    /// Filled at the last level only.
    items: VecDeque<usize>,
    /// Each with its first item.
    tenants: BTreeMap<&'a str, (usize, Queue<'a>)>,
    /// One for each target. Moves lower gains, so only the top entry needs an update.
    rankings: BTreeMap<NodeId, Ranking<'a>>,
}

impl<'a> Queue<'a> {
    /// Items must be pushed in ascending order, and before the first [`Queue::pop`].
    pub(crate) fn push(&mut self, name: &'a str, item: usize) {
        let mut queue = self;
        for level in 0..LEVELS {
            queue = &mut queue.tenants.entry(tenant(name, level)).or_insert((item, Queue::default())).1;
        }
        queue.items.push_back(item);
    }

    /// Takes an item of the tenant that gains most from a move to `target`.
    pub(crate) fn pop(
        &mut self,
        counts: &Tenants<'a>,
        source: &Candidate,
        target: &Candidate,
    ) -> Option<usize> {
        self.pop_at(0, target.id, &|level, tenant| counts.gain(level, tenant, source, target))
    }

    fn pop_at(
        &mut self,
        level: usize,
        target: NodeId,
        gain: &dyn Fn(usize, &'a str) -> Gain,
    ) -> Option<usize> {
        let Queue { items, tenants, rankings } = self;
        if level == LEVELS {
            return items.pop_front();
        }
        let ranking = rankings.entry(target).or_insert_with(|| {
            tenants.iter().map(|(&name, (first, _))| (gain(level, name), Reverse(*first), name)).collect()
        });
        loop {
            let mut top = ranking.peek_mut()?;
            let current = gain(level, top.2);
            if current < top.0 {
                top.0 = current;
            } else if let Some(item) = tenants.get_mut(top.2)?.1.pop_at(level + 1, target, gain) {
                return Some(item);
            } else {
                PeekMut::pop(top);
            }
        }
    }
}

#[test]
fn the_last_segment_is_never_a_tenant() {
    for (name, tenants) in [("/a", ["", ""]), ("/a/b", ["/a", "/a"]), ("/a/b/c/d", ["/a", "/a/b"])] {
        assert_eq!([0, 1].map(|level| tenant(name, level)), tenants);
    }
}
