//! Encodes keys so that their bytes sort as the keys do.

use crate::model::{Epoch, NodeId, ObjectKey, Position, Session, StreamId};
use crate::objects::ObjectRange;
use std::sync::Arc;

/// The first byte of a key. The numbers are part of the format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Tag {
    Head = 0,
    Components = 1,
    Streams = 2,
    Runs = 3,
    Cursors = 4,
    Unread = 5,
    Names = 6,
    Usage = 7,
    References = 8,
    Dead = 9,
    Sparse = 10,
    Unlinked = 11,
    Unchecked = 12,
    Remnants = 13,
    Retentions = 14,
    DefaultTtls = 15,
    EarlierCheckpoints = 16,
    Forks = 17,
    Expiring = 18,
    DueTrims = 19,
    WatchedTrims = 20,
    Trimmed = 21,
    Closings = 22,
    DueCloses = 23,
    Metered = 24,
}

/// What all keys of one table begin with.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Prefix {
    tag: Tag,
    /// The stream or subscription that the table belongs to. Their ids are never reused.
    owner: Option<u64>,
}

impl Tag {
    pub(crate) fn prefix(self) -> Prefix {
        Prefix { tag: self, owner: None }
    }

    pub(crate) fn of(self, owner: u64) -> Prefix {
        Prefix { tag: self, owner: Some(owner) }
    }
}

impl Prefix {
    pub(crate) fn bytes(self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(32);
        bytes.push(self.tag as u8);
        self.owner.into_iter().for_each(|owner| owner.write(&mut bytes));
        bytes
    }

    pub(crate) fn key<K: WriteKey + ?Sized>(self, key: &K) -> Vec<u8> {
        let mut bytes = self.bytes();
        key.write(&mut bytes);
        bytes
    }

    /// Above every key of the table, since neither a number nor UTF-8 begins with this byte.
    pub(crate) fn end(self) -> Vec<u8> {
        [&self.bytes()[..], &[u8::MAX]].concat()
    }
}

pub(crate) trait WriteKey {
    fn write(&self, out: &mut Vec<u8>);
}

pub(crate) trait Key: WriteKey + Ord + Clone {
    /// Takes a key from the start of `bytes`.
    fn read(bytes: &mut &[u8]) -> Option<Self>;
}

/// The number of significant bytes, and then those bytes.
impl WriteKey for u64 {
    fn write(&self, out: &mut Vec<u8>) {
        let significant = &self.to_be_bytes()[self.leading_zeros() as usize / 8..];
        out.push(significant.len() as u8);
        out.extend_from_slice(significant);
    }
}

impl Key for u64 {
    fn read(bytes: &mut &[u8]) -> Option<u64> {
        let len = usize::from(*bytes.split_off_first()?);
        let significant = bytes.split_off(..len).filter(|_| len <= size_of::<u64>())?;
        Some(significant.iter().fold(0, |number, byte| number << 8 | u64::from(*byte)))
    }
}

/// Text has no terminator, so it cannot be followed by another field.
impl WriteKey for str {
    fn write(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(self.as_bytes());
    }
}

impl WriteKey for Arc<str> {
    fn write(&self, out: &mut Vec<u8>) {
        str::write(self, out);
    }
}

impl Key for Arc<str> {
    fn read(bytes: &mut &[u8]) -> Option<Arc<str>> {
        str::from_utf8(std::mem::take(bytes)).ok().map(Arc::from)
    }
}

/// The fields must be listed in the order in which they are compared.
macro_rules! struct_keys {
    ($($type:ident { $($field:tt),* })*) => {$(
        impl WriteKey for $type {
            fn write(&self, out: &mut Vec<u8>) {
                $(self.$field.write(out);)*
            }
        }

        impl Key for $type {
            #[allow(clippy::init_numbered_fields, reason = "one syntax serves both kinds of struct")]
            fn read(bytes: &mut &[u8]) -> Option<$type> {
                Some($type { $($field: Key::read(bytes)?),* })
            }
        }
    )*};
}

struct_keys! {
    StreamId { 0 }
    Position { 0 }
    NodeId { 0 }
    Epoch { 0 }
    Session { node, epoch }
    ObjectKey { session, number }
    ObjectRange { first, last }
}

macro_rules! tuple_keys {
    ($(($($type:ident $field:tt),*))*) => {$(
        impl<$($type: Key),*> WriteKey for ($($type,)*) {
            fn write(&self, out: &mut Vec<u8>) {
                $(self.$field.write(out);)*
            }
        }

        impl<$($type: Key),*> Key for ($($type,)*) {
            fn read(bytes: &mut &[u8]) -> Option<Self> {
                Some(($($type::read(bytes)?,)*))
            }
        }
    )*};
}

tuple_keys! { (A 0, B 1) (A 0, B 1, C 2) }

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn range() -> impl Strategy<Value = ObjectRange> {
        let number = (any::<u64>(), 0..=64u32).prop_map(|(bits, shift)| bits.checked_shr(shift).unwrap_or(0));
        [number.clone(), number.clone(), number.clone(), number].prop_map(|[node, epoch, number, last]| {
            let session = Session { node: NodeId(node % 2), epoch: Epoch(epoch) };
            ObjectRange { first: ObjectKey { session, number }, last }
        })
    }

    proptest! {
        #[test]
        fn bytes_sort_as_their_keys_and_decode_again(a in range(), b in range()) {
            let prefix = Tag::Unchecked.prefix();
            let [a_bytes, b_bytes] = [a, b].map(|range| prefix.key(&range));
            prop_assert_eq!(a_bytes.cmp(&b_bytes), a.cmp(&b));
            prop_assert!(a_bytes < prefix.end());
            prop_assert_eq!(ObjectRange::read(&mut &a_bytes[1..]), Some(a));
        }
    }
}
