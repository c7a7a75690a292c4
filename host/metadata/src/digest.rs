//! Incremental state digests.
//!
//! A digest is the sum modulo 2^256 of one SHA-256 per entry, so an update subtracts the old hash and adds
//! the new one. One digest covers fencing state and one covers placement state. `Table` is a persistent map
//! that maintains both; all changes go through it.

use crate::model::Digest;
use imbl::OrdMap;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

/// The two digests of a state: equal on nodes that applied the same log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Digests {
    /// Covers sessions, epochs, opens and releases, ranges, transfers, ids and all other state that no policy
    /// decides.
    pub fencing: Digest,
    /// Covers stream placements, cached placement outcomes and the active policy.
    pub placement: Digest,
}

/// A sum of hashes modulo 2^256, in four words, least significant first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Sum([u64; 4]);

impl Sum {
    pub(crate) fn add(&mut self, other: Sum) {
        let mut carry = false;
        for (word, more) in self.0.iter_mut().zip(other.0) {
            let (sum, one) = word.overflowing_add(more);
            let (sum, two) = sum.overflowing_add(u64::from(carry));
            (*word, carry) = (sum, one | two);
        }
    }

    pub(crate) fn sub(&mut self, other: Sum) {
        let mut borrow = false;
        for (word, less) in self.0.iter_mut().zip(other.0) {
            let (difference, one) = word.overflowing_sub(less);
            let (difference, two) = difference.overflowing_sub(u64::from(borrow));
            (*word, borrow) = (difference, one | two);
        }
    }

    fn digest(&self) -> Digest {
        let mut bytes = [0; 32];
        for (chunk, word) in bytes.as_chunks_mut().0.iter_mut().zip(self.0) {
            *chunk = word.to_le_bytes();
        }
        Digest(bytes)
    }
}

/// Both sums.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Sums {
    pub(crate) fencing: Sum,
    pub(crate) placement: Sum,
}

impl Sums {
    pub(crate) fn fencing(fencing: Sum) -> Sums {
        Sums { fencing, placement: Sum::default() }
    }

    pub(crate) fn add(&mut self, other: Sums) {
        self.fencing.add(other.fencing);
        self.placement.add(other.placement);
    }

    pub(crate) fn sub(&mut self, other: Sums) {
        self.fencing.sub(other.fencing);
        self.placement.sub(other.placement);
    }

    pub(crate) fn digests(&self) -> Digests {
        Digests { fencing: self.fencing.digest(), placement: self.placement.digest() }
    }
}

/// SHA-256 of an encoded value, with a tag for domain separation.
pub(crate) fn hash(tag: &'static str, value: &impl Serialize) -> Sum {
    let bytes = sha(tag, value);
    let mut words = [0; 4];
    for (word, chunk) in words.iter_mut().zip(bytes.as_chunks().0) {
        *word = u64::from_le_bytes(*chunk);
    }
    Sum(words)
}

/// Identifies a value by the SHA-256 of its encoding.
pub(crate) fn digest_of(tag: &'static str, value: &impl Serialize) -> Digest {
    Digest(sha(tag, value))
}

/// SHA-256 of plain bytes, as any tool computes it.
pub fn sha256(bytes: &[u8]) -> Digest {
    Digest(Sha256::digest(bytes).into())
}

pub(crate) fn sha(tag: &'static str, value: &impl Serialize) -> [u8; 32] {
    let mut sha = Sha256::new_with_prefix(tag);
    sha.update([0]);
    let mut buffer = [0; 768];
    match postcard::to_slice(value, &mut buffer) {
        Ok(bytes) => sha.update(bytes),
        Err(_) => sha.update(postcard::to_vec(value).expect("serializing to memory cannot fail")),
    }
    sha.finalize().into()
}

/// A `Table` entry's contribution to the digests.
pub(crate) trait EntryHash<K> {
    fn hash_entry(&self, key: &K) -> Sums;
}

/// A persistent map with the sums of its entries.
#[derive(Clone, Debug)]
pub(crate) struct Table<K: Ord, V> {
    map: OrdMap<K, V>,
    sums: Sums,
}

impl<K: Ord + Clone, V: Clone + EntryHash<K>> Table<K, V> {
    pub(crate) fn new() -> Self {
        Table { map: OrdMap::new(), sums: Sums::default() }
    }

    pub(crate) fn map(&self) -> &OrdMap<K, V> {
        &self.map
    }

    pub(crate) fn sums(&self) -> Sums {
        self.sums
    }

    pub(crate) fn get(&self, key: &K) -> Option<&V> {
        self.map.get(key)
    }

    /// Inserts or replaces an entry.
    pub(crate) fn insert(&mut self, key: K, value: V) {
        self.sums.add(value.hash_entry(&key));
        if let Some(old) = self.map.insert(key.clone(), value) {
            self.sums.sub(old.hash_entry(&key));
        }
    }

    pub(crate) fn remove(&mut self, key: &K) -> Option<V> {
        let value = self.map.remove(key)?;
        self.sums.sub(value.hash_entry(key));
        Some(value)
    }

    /// Changes an entry.
    pub(crate) fn modify<R>(&mut self, key: &K, change: impl FnOnce(&mut V) -> R) -> Option<R> {
        let value = self.map.get_mut(key)?;
        self.sums.sub(value.hash_entry(key));
        let result = change(value);
        self.sums.add(value.hash_entry(key));
        Some(result)
    }

    /// The sums, computed from scratch.
    #[cfg(test)]
    pub(crate) fn recomputed(&self) -> Sums {
        let mut sums = Sums::default();
        for (key, value) in &self.map {
            sums.add(value.hash_entry(key));
        }
        sums
    }
}

impl<K: Ord + Clone, V: Clone + EntryHash<K>> FromIterator<(K, V)> for Table<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        let mut table = Table::new();
        for (key, value) in entries {
            table.insert(key, value);
        }
        table
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sums_carry_and_borrow_across_words() {
        let most = Sum([u64::MAX; 4]);
        let one = Sum([1, 0, 0, 0]);
        let mut sum = most;
        sum.add(one);
        assert_eq!(sum, Sum::default());
        sum.sub(one);
        assert_eq!(sum, most);
    }

    #[test]
    fn sums_are_order_independent() {
        let a = hash("t", &1u8);
        let b = hash("t", &2u8);
        let c = hash("u", &1u8);
        assert_ne!(a, c, "the tag affects the hash");
        let mut one = Sum::default();
        [a, b, c].into_iter().for_each(|h| one.add(h));
        let mut two = Sum::default();
        [c, a, b].into_iter().for_each(|h| two.add(h));
        assert_eq!(one, two);
        two.sub(b);
        one.sub(b);
        assert_eq!(one, two);
    }
}
