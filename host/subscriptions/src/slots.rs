//! Limits the deliveries of a node, so that one tenant's slow webhooks do not delay another's. Pure.
//!
//! A tenant can spread its subscriptions over any roots below its prefix, whose depth the node does not know. So
//! each busy prefix of a root lowers the limit for that root, and a quiet neighbour always has a higher one.

use std::collections::BTreeMap;

/// Deliveries that may run at once, whatever their roots.
const SHARED: usize = 512;
/// Further deliveries, of which a root with `n` busy prefixes may use one part in `n + 1`.
const RESERVE: usize = 512;
/// The deliveries from which a prefix is busy.
const BUSY: usize = 4;

/// A path prefix, or with `true` only the root that equals it.
type Key = (String, bool);

/// The deliveries in progress.
#[derive(Default)]
pub(crate) struct Slots {
    total: usize,
    by_prefix: BTreeMap<Key, usize>,
}

impl Slots {
    /// Takes a slot for a subscription of `root`, if it may have one.
    pub(crate) fn try_take(&mut self, root: &str) -> bool {
        if self.total >= SHARED {
            let is_busy = |key: &Key| self.by_prefix.get(key).is_some_and(|count| *count >= BUSY);
            if self.total >= SHARED + RESERVE / (keys(root).take_while(is_busy).count() + 1) {
                return false;
            }
        }
        self.total += 1;
        keys(root).for_each(|key| *self.by_prefix.entry(key).or_default() += 1);
        true
    }

    /// Returns a slot that was taken for `root`.
    pub(crate) fn release(&mut self, root: &str) {
        self.total -= 1;
        for key in keys(root) {
            if let Some(count) = self.by_prefix.remove(&key).filter(|count| *count > 1) {
                self.by_prefix.insert(key, count - 1);
            }
        }
    }
}

/// Shortest first. Deeper prefixes would lower the limit by almost nothing.
fn keys(root: &str) -> impl Iterator<Item = Key> {
    let prefixes = root.match_indices('/').take(8).map(|(at, _)| (root[..at].to_owned(), false));
    prefixes.chain([(root.to_owned(), true)])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tenant_cannot_take_the_slots_of_its_neighbours() {
        let layouts: [fn(usize) -> String; 3] =
            [|_| "/t/slow/".into(), |number| format!("/t/slow/{number}/"), |_| "/t/".into()];
        for root in layouts {
            let mut slots = Slots::default();
            let taken: Vec<String> = (0..2_000).map(root).filter(|root| slots.try_take(root)).collect();
            assert!((SHARED..SHARED + RESERVE / 2).contains(&taken.len()), "{}", taken.len());
            let neighbours: Vec<String> = (0..20).map(|number| format!("/t/{number}/")).collect();
            assert!(neighbours.iter().all(|root| slots.try_take(root)));
            taken.iter().chain(&neighbours).for_each(|root| slots.release(root));
            assert!(slots.total == 0 && slots.by_prefix.is_empty());
        }
    }
}
