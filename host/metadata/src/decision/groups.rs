//! Where the streams of each group are. This is placement state: fencing never depends on it.

use super::Group;
use crate::digest::{EntryHash, Sums, Table, hash};
use crate::model::{NodeId, Ownership, Stream, StreamId, Transfer};
use crate::records::Node;
use crate::state::State;
use crate::storage::Order;
use crate::version::V19;
use imbl::OrdMap;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

/// How many of a group's names are searched for streams that were placed before the policy was activated.
pub const MAX_SEARCHED: usize = 256;

/// A placed or open stream of a group.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Member {
    pub(crate) prefix: Arc<str>,
    /// The owner, or the target of a pending transfer.
    pub(crate) node: NodeId,
}

impl EntryHash<StreamId> for Member {
    fn hash_entry(&self, stream: &StreamId) -> Sums {
        Sums { placement: hash("group member", &(stream, self)), ..Sums::default() }
    }
}

/// The streams that the active policy placed or moved as part of a group, until they are released.
#[derive(Clone, Debug)]
pub(crate) struct Groups {
    pub(crate) members: Table<StreamId, Member>,
    /// The number of members by group and node.
    streams: OrdMap<(Arc<str>, NodeId), u64>,
    /// The number of groups by node.
    groups: OrdMap<NodeId, u64>,
}

impl Groups {
    pub(crate) fn new() -> Groups {
        Groups { members: Table::new(), streams: OrdMap::new(), groups: OrdMap::new() }
    }

    pub(crate) fn insert(&mut self, stream: StreamId, member: Member) {
        self.remove(stream);
        let streams = self.streams.entry((member.prefix.clone(), member.node)).or_default();
        *streams += 1;
        if *streams == 1 {
            *self.groups.entry(member.node).or_default() += 1;
        }
        self.members.insert(stream, member);
    }

    pub(crate) fn remove(&mut self, stream: StreamId) -> Option<Arc<str>> {
        // Removing from a shared map copies a path even if the key is absent.
        self.members.get(&stream)?;
        let Member { prefix, node } = self.members.remove(&stream)?;
        if decrement(&mut self.streams, &(prefix.clone(), node)) {
            decrement(&mut self.groups, &node);
        }
        Some(prefix)
    }

    /// Follows a change of ownership.
    pub(crate) fn update(&mut self, stream: StreamId, ownership: Ownership, transfer: Option<Transfer>) {
        let node = destination(ownership, transfer);
        if self.members.get(&stream).is_some_and(|member| Some(member.node) != node)
            && let Some((prefix, node)) = self.remove(stream).zip(node)
        {
            self.insert(stream, Member { prefix, node });
        }
    }

    /// The nodes that have members of a group, each with their number.
    pub(crate) fn nodes(&self, prefix: &Arc<str>) -> impl Iterator<Item = (NodeId, u64)> {
        let all = (prefix.clone(), NodeId(0))..=(prefix.clone(), NodeId(u64::MAX));
        self.streams.range(all).map(|((_, node), streams)| (*node, *streams))
    }

    /// The number of groups on a node, without `own`.
    pub(crate) fn others_on(&self, node: NodeId, own: Option<&Arc<str>>) -> u64 {
        let has_own = own.is_some_and(|prefix| self.streams.contains_key(&(prefix.clone(), node)));
        self.groups.get(&node).map_or(0, |groups| groups - u64::from(has_own))
    }
}

/// Returns whether the count reached zero.
fn decrement<K: Ord + Clone>(counts: &mut OrdMap<K, u64>, key: &K) -> bool {
    match counts.get_mut(key) {
        Some(count) if *count > 1 => {
            *count -= 1;
            false
        }
        _ => counts.remove(key).is_some(),
    }
}

fn destination(ownership: Ownership, transfer: Option<Transfer>) -> Option<NodeId> {
    match ownership {
        Ownership::Placed(node) => Some(node),
        Ownership::Opened(session) => Some(transfer.map_or(session.node, |transfer| transfer.target)),
        Ownership::Unplaced | Ownership::Released(_) | Ownership::Refused(_) => None,
    }
}

impl Stream {
    /// The node that has the stream placed or open once a pending transfer completes.
    pub fn destination(&self) -> Option<NodeId> {
        destination(self.ownership, self.transfer)
    }
}

impl State {
    /// The stream named `prefix` and all streams below it, with or without an owner. A policy may put some of them
    /// in another group or in none.
    pub fn group_members(&self, prefix: &str) -> impl Iterator<Item = &Arc<Stream>> + use<'_> {
        self.ids_at_or_below(prefix).filter_map(|id| self.stream(id)).filter(|stream| !stream.deleted)
    }

    pub(crate) fn ids_at_or_below(&self, prefix: &str) -> impl Iterator<Item = StreamId> + use<'_> {
        self.resolve(prefix).into_iter().chain(self.resolve_prefix(
            format!("{prefix}/").into(),
            None,
            Order::Ascending,
        ))
    }

    /// The nodes of the streams among a group's first names that are not recorded as members.
    fn unrecorded_nodes(&self, prefix: &str) -> impl Iterator<Item = NodeId> + use<'_> {
        // Earlier versions skip deleted streams, which takes a read of each stream.
        let counts = |id: &StreamId| self.version >= V19 || self.stream(*id).is_some_and(|it| !it.deleted);
        let searched = self.ids_at_or_below(prefix).filter(counts).take(MAX_SEARCHED);
        let unrecorded = searched.filter(|id| self.groups.members.get(id).is_none());
        unrecorded.filter_map(|id| self.destination_of(id))
    }

    /// Like [`Stream::destination`], but reads nothing from the disk.
    pub fn destination_of(&self, id: StreamId) -> Option<NodeId> {
        match self.streams.loaded_stream(id) {
            Some(stream) => stream.destination(),
            None => {
                self.derived.placed.iter().find(|(_, placed)| placed.contains(&id)).map(|(node, _)| *node)
            }
        }
    }

    /// Where a group is. It has no traffic.
    pub fn group(&self, prefix: Arc<str>) -> Group {
        let accepts = |node: NodeId| self.node(node).is_some_and(Node::takes_streams);
        let mut nodes: BTreeMap<NodeId, u64> = self.groups.nodes(&prefix).collect();
        if !nodes.keys().any(|node| accepts(*node)) {
            for node in self.unrecorded_nodes(&prefix) {
                *nodes.entry(node).or_default() += 1;
            }
        }
        let home = nodes.iter().min_by_key(|(node, streams)| (!accepts(**node), Reverse(**streams)));
        Group { prefix, streams: nodes.values().sum(), home: home.map(|(node, _)| *node), traffic: None }
    }

    /// Records the group of a stream that was just placed or transferred.
    pub(crate) fn join_group(&mut self, stream: StreamId, prefix: Option<Arc<str>>) {
        if let Some(prefix) = prefix
            && let Some(node) = self.stream(stream).and_then(|stream| stream.destination())
        {
            self.groups.insert(stream, Member { prefix, node });
        }
    }
}
