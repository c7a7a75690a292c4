//! Divides a full node's live readers evenly among the credentials that want them.
//!
//! Nothing is held back while there is room. Once there is none, a new reader takes the place of one from the holder
//! with the most.

use headwater_node_auth::Holder;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// The live readers of each holder. Readers of public streams count as the holder `None`.
#[derive(Default)]
pub(crate) struct Shares(Mutex<Table>);

#[derive(Default)]
struct Table {
    readers: BTreeMap<Option<Holder>, BTreeMap<Key, CancellationToken>>,
    /// The holders, by their number of readers.
    ranking: BTreeSet<(usize, Option<Holder>)>,
    total: u64,
    last_number: u64,
}

/// Orders a holder's readers for displacement: those that free a connection come first, and then the oldest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    is_multiplexed: bool,
    number: u64,
}

/// One reader's place. Dropping it frees the place.
pub(crate) struct Place {
    shares: Arc<Shares>,
    holder: Option<Holder>,
    key: Key,
    /// Cancelled when another reader takes the place.
    pub displaced: CancellationToken,
}

impl Shares {
    /// The number of readers that have a place.
    pub(crate) fn total(&self) -> u64 {
        self.0.lock().total
    }

    /// Adds a reader. One that `is_multiplexed` shares its connection with other requests.
    pub(crate) fn add(self: &Arc<Self>, holder: Option<Holder>, is_multiplexed: bool) -> Place {
        let mut table = self.0.lock();
        let displaced = CancellationToken::new();
        table.last_number += 1;
        let key = Key { is_multiplexed, number: table.last_number };
        table.change(holder, |readers| readers.insert(key, displaced.clone()));
        Place { shares: self.clone(), holder, key, displaced }
    }

    /// Displaces a reader in favour of `holder`. Returns false if that would not make the shares more even.
    pub(crate) fn make_room(&self, holder: Option<Holder>, needs_connection: bool) -> bool {
        let mut table = self.0.lock();
        let own = table.readers.get(&holder).map_or(0, BTreeMap::len);
        // With a difference of one, two holders would take the same place in turns.
        let Some(&(_, largest)) = table.ranking.last().filter(|(most, _)| *most > own + 1) else {
            return false;
        };
        let displaced = table.change(largest, |readers| {
            let first = readers.first_entry().filter(|it| !(needs_connection && it.key().is_multiplexed));
            first.map(|entry| entry.remove())
        });
        drop(table);
        displaced.inspect(CancellationToken::cancel).is_some()
    }
}

impl Table {
    fn change<T>(
        &mut self,
        holder: Option<Holder>,
        change: impl FnOnce(&mut BTreeMap<Key, CancellationToken>) -> T,
    ) -> T {
        let readers = self.readers.entry(holder).or_default();
        let before = readers.len();
        let result = change(readers);
        let after = readers.len();
        self.total = self.total + after as u64 - before as u64;
        self.ranking.remove(&(before, holder));
        if after == 0 {
            self.readers.remove(&holder);
        } else {
            self.ranking.insert((after, holder));
        }
        result
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.shares.0.lock().change(self.holder, |readers| readers.remove(&self.key));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn holder(number: u64) -> Option<Holder> {
        Some(Holder::Subject(number))
    }

    #[test]
    fn greedy_holders_end_with_even_shares() {
        let shares = Arc::new(Shares::default());
        let mut places: Vec<_> = (0..10).map(|_| shares.add(None, false)).collect();
        for holder in [holder(1), holder(2), None].into_iter().cycle().take(60) {
            if shares.make_room(holder, false) {
                places.push(shares.add(holder, false));
            }
        }
        let held =
            |holder| places.iter().filter(|it| it.holder == holder && !it.displaced.is_cancelled()).count();
        assert_eq!([None, holder(1), holder(2)].map(held), [4, 3, 3]);
        assert_eq!((shares.total(), places.len()), (10, 16), "nobody is displaced once the shares are even");
        drop(places);
        let table = shares.0.lock();
        assert!(table.total == 0 && table.readers.is_empty() && table.ranking.is_empty());
    }

    #[test]
    fn a_multiplexed_reader_frees_no_connection() {
        let shares = Arc::new(Shares::default());
        let places = [true, true, false].map(|is_multiplexed| shares.add(None, is_multiplexed));
        let displaced = || places.each_ref().map(|place| place.displaced.is_cancelled());
        assert!(shares.make_room(holder(1), true) && !shares.make_room(holder(1), true));
        assert_eq!(displaced(), [false, false, true]);
        assert!(shares.make_room(holder(1), false));
        assert_eq!(displaced(), [true, false, true]);
    }
}
