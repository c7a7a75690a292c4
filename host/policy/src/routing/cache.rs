//! A direct-mapped cache of routing results, keyed by the complete input of the call.
//!
//! Entering a component and copying strings into it costs more than most decisions, and clients send many
//! requests to the same stream. The cache never blocks: a contended slot is a miss.

use super::{Action, Ownership, RequestSource, RouteRequest};
use parking_lot::RwLock;
use std::net::IpAddr;

const SLOTS: usize = 4096;
/// Longer inputs are not cached.
const MAX_KEY: usize = 384;

/// An unambiguous encoding of a call's input.
pub(super) struct Key {
    bytes: [u8; MAX_KEY],
    len: usize,
}

impl Key {
    pub(super) const EMPTY: Key = Key { bytes: [0; MAX_KEY], len: 0 };

    /// Encodes `input` with the named headers and stream labels. Returns `None` if it is too long.
    pub(super) fn encode(
        &mut self,
        input: RouteRequest<'_>,
        headers: &[String],
        label_keys: &[String],
    ) -> Option<&[u8]> {
        let (state, first, second) = match input.ownership {
            Ownership::Unregistered => (0, 0, 0),
            Ownership::Unplaced => (1, 0, 0),
            Ownership::Placed(node) => (2, node.0, 0),
            Ownership::Opened(node) => (3, node.0, 0),
            Ownership::Transferring { source, target } => (4, source.0, target.0),
            Ownership::Closed(node) => (5, node.0, 0),
        };
        self.len = 0;
        for node in [input.here.0, first, second] {
            self.push(&node.to_le_bytes())?;
        }
        self.push(&[input.operation as u8, state])?;
        if let Some(request) = input.request {
            self.field(Some(request.path().as_bytes()))?;
            self.field(Some(request.host().as_bytes()))?;
            match request.client() {
                Some(IpAddr::V4(client)) => self.field(Some(&client.octets()))?,
                Some(IpAddr::V6(client)) => self.field(Some(&client.octets()))?,
                None => self.field(None)?,
            }
            for name in headers {
                self.field(request.header(name).as_deref().map(str::as_bytes))?;
            }
            if !label_keys.is_empty() {
                self.labels(request, label_keys)?;
            }
        }
        Some(&self.bytes[..self.len])
    }

    /// The values are in the key, so a change of labels needs no flush. Merging the sets would allocate.
    fn labels(&mut self, request: &dyn RequestSource, keys: &[String]) -> Option<()> {
        let mut fits = true;
        request.visit_label_sets(&mut |labels| {
            fits &= keys.iter().all(|key| self.field(labels.get(key).map(str::as_bytes)).is_some());
        });
        fits.then_some(())
    }

    fn field(&mut self, value: Option<&[u8]>) -> Option<()> {
        let prefix = u16::try_from(value.map_or(0, |value| value.len() + 1)).ok()?;
        self.push(&prefix.to_le_bytes())?;
        self.push(value.unwrap_or_default())
    }

    fn push(&mut self, bytes: &[u8]) -> Option<()> {
        let end = self.len + bytes.len();
        self.bytes.get_mut(self.len..end)?.copy_from_slice(bytes);
        self.len = end;
        Some(())
    }
}

#[derive(Default)]
struct Slot {
    key: Vec<u8>,
    action: Option<Action>,
}

pub(super) struct Cache(Box<[RwLock<Slot>]>);

impl Cache {
    pub(super) fn new() -> Cache {
        Cache((0..SLOTS).map(|_| RwLock::default()).collect())
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<Action> {
        self.slot(key).try_read().filter(|slot| slot.key == key)?.action.clone()
    }

    pub(super) fn insert(&self, key: &[u8], action: &Action) {
        if let Some(mut slot) = self.slot(key).try_write() {
            key.clone_into(&mut slot.key);
            slot.action = Some(action.clone());
        }
    }

    /// A collision only costs a call, so the hash need not resist chosen inputs.
    fn slot(&self, key: &[u8]) -> &RwLock<Slot> {
        let mix = |hash: u64, word: u64| (hash.rotate_left(26) ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let (words, rest) = key.as_chunks();
        let hash = words.iter().map(|word| u64::from_le_bytes(*word)).fold(0, mix);
        let hash = mix(hash, rest.iter().fold(0, |word, byte| word << 8 | u64::from(*byte)));
        &self.0[(hash >> (u64::BITS - SLOTS.ilog2())) as usize]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::routing::{Decision, Memory, Operation, RequestData};
    use headwater_node_metadata::NodeId;
    use std::collections::BTreeSet;

    const INPUT: RouteRequest<'static> = RouteRequest {
        here: NodeId(1),
        operation: Operation::Read,
        ownership: Ownership::Unplaced,
        memory: Memory::Kept,
        request: None,
    };

    fn key(input: RouteRequest<'_>) -> Option<Vec<u8>> {
        let mut key = Key::EMPTY;
        let names = ["a".to_owned(), "b".to_owned()];
        key.encode(input, &names, &names).map(<[u8]>::to_vec)
    }

    #[test]
    fn every_input_is_part_of_the_key() {
        let requests = [
            "",
            "path = 'x'",
            "host = 'x'",
            "client = '0.0.0.0'",
            "client = '0.0.0.1'",
            "client = '::1'",
            "headers.a = ''",
            "headers.a = 'x'",
            "headers.b = 'x'",
        ]
        .map(|text| toml::from_str::<RequestData>(text).unwrap());
        let labelled = [("a", "x"), ("a", "y"), ("b", "x")]
            .map(|label| RequestData { labels: [label].into_iter().collect(), ..RequestData::default() });
        let mut inputs = vec![
            INPUT,
            RouteRequest { here: NodeId(2), ..INPUT },
            RouteRequest { operation: Operation::Delete, ..INPUT },
            RouteRequest { ownership: Ownership::Unregistered, ..INPUT },
        ];
        for node in [NodeId(1), NodeId(2)] {
            let states = [
                Ownership::Placed(node),
                Ownership::Opened(node),
                Ownership::Closed(node),
                Ownership::Transferring { source: node, target: NodeId(3) },
                Ownership::Transferring { source: NodeId(3), target: node },
            ];
            inputs.extend(states.map(|ownership| RouteRequest { ownership, ..INPUT }));
        }
        inputs.extend(
            requests.iter().chain(&labelled).map(|request| RouteRequest { request: Some(request), ..INPUT }),
        );
        let keys: BTreeSet<_> = inputs.iter().map(|input| key(*input).unwrap()).collect();
        assert_eq!(keys.len(), inputs.len());

        let unread = RequestData { labels: [("c", "x")].into_iter().collect(), ..RequestData::default() };
        let key_of = |request: &RequestData| key(RouteRequest { request: Some(request), ..INPUT });
        assert_eq!(key_of(&unread), key_of(&RequestData::default()));

        let long = RequestData { path: "x".repeat(MAX_KEY), ..RequestData::default() };
        assert_eq!(key(RouteRequest { request: Some(&long), ..INPUT }), None);

        let labels = [("b", "x".repeat(MAX_KEY))].into_iter().collect();
        assert_eq!(key_of(&RequestData { labels, ..RequestData::default() }), None);
    }

    #[test]
    fn a_collision_is_a_miss() {
        let cache = Cache::new();
        let entry = |n| (format!("/streams/{n}").into_bytes(), Action::Route(Decision::Forward(NodeId(n))));
        let entries: Vec<_> = (0..2 * SLOTS as u64).map(entry).collect();
        entries.iter().for_each(|(key, action)| cache.insert(key, action));
        let hits: Vec<_> =
            entries.iter().filter_map(|(key, action)| Some((cache.get(key)?, action))).collect();
        assert!(hits.iter().all(|(cached, action)| cached == *action));
        assert!(hits.len() > SLOTS / 2, "only {} slots are used", hits.len());
    }
}
