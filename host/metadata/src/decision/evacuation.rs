//! After a change of the constraints, the leader moves streams off the nodes that are now forbidden.

use super::Trigger;
use crate::canonical::canonical_name;
use crate::digest::{EntryHash, Sums, Table, hash};
use crate::model::{NodeId, Stream, StreamId};
use crate::prefix_labels::prefixes_of;
use crate::state::State;
use crate::version::V23;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// If more prefixes await an evacuation, the root replaces them. One stream without a permitted node keeps them all.
const MAX_RELABELLED: usize = if cfg!(test) { 4 } else { 10_000 };

/// The target of a forced transfer. The history has it too, but only for recent streams.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Forced(NodeId);

impl EntryHash<StreamId> for Forced {
    fn hash_entry(&self, stream: &StreamId) -> Sums {
        Sums { placement: hash("forced", &(stream, self)), ..Sums::default() }
    }
}

/// The log index at which a prefix that awaits an evacuation got its labels.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Relabelled(u64);

impl EntryHash<Arc<str>> for Relabelled {
    fn hash_entry(&self, prefix: &Arc<str>) -> Sums {
        Sums::fencing(hash("relabelled", &(prefix, self)))
    }
}

impl State {
    /// Whether streams may still have to leave nodes that a change of the policy or of a label forbids. Never below
    /// cluster version 23.
    pub fn is_evacuating(&self) -> bool {
        self.is_evacuating_through(u64::MAX)
    }

    /// Like [`State::is_evacuating`], for the changes up to a log index.
    pub fn is_evacuating_through(&self, index: u64) -> bool {
        let mut changes = self.relabelled.map().values();
        self.deployment.added.is_evacuating || changes.any(|Relabelled(changed)| *changed <= index)
    }

    /// The log index of the last change that may have forbidden the node of any stream.
    pub fn evacuation_index(&self) -> u64 {
        self.constraints_index().max(self.deployment.added.relabelled_index)
    }

    /// The same for one stream. It forgets the removal of a prefix's last label once the evacuation has ended.
    pub fn constraints_index_of(&self, stream: &Stream) -> u64 {
        let name = canonical_name(&stream.name);
        let pending = prefixes_of(&name).filter_map(|prefix| self.relabelled.map().get(prefix));
        let changes = pending.map(|Relabelled(changed)| *changed).chain(self.labels_changed_at(&name));
        changes.fold(self.constraints_index(), u64::max)
    }

    /// The streams that the evacuation concerns, if only prefixes have changed. It may repeat some.
    pub fn relabelled_streams(&self) -> Option<impl Iterator<Item = StreamId>> {
        let prefixes = self.relabelled.map();
        if prefixes.is_empty() || self.deployment.added.is_evacuating {
            return None;
        }
        Some(prefixes.keys().flat_map(|prefix| self.ids_at_or_below(prefix)))
    }

    /// Records a change of a prefix's labels. Its streams then leave the nodes that are forbidden.
    pub(crate) fn evacuate_prefix(&mut self, index: u64, prefix: &str) {
        self.deployment.added.relabelled_index = index;
        self.relabelled.insert(prefix.into(), Relabelled(index));
        if self.relabelled.map().len() > MAX_RELABELLED {
            self.relabelled = Table::from_iter([("".into(), Relabelled(index))]);
        }

        for id in Vec::from_iter(self.forced.map().keys().copied()) {
            let Some(stream) = self.stream(id) else { continue };
            let name = canonical_name(&stream.name).into_owned();
            if prefixes_of(&name).any(|covering| covering == prefix) {
                self.forced.remove(&id);
            }
        }
    }

    /// Ends the evacuation for the changes up to a log index, which must not precede the constraints index.
    pub(crate) fn end_evacuation(&mut self, index: u64) {
        self.deployment.added.is_evacuating = false;
        let pending = self.relabelled.map().clone().into_iter();
        self.relabelled = pending.filter(|(_, Relabelled(changed))| *changed > index).collect();
    }

    /// Whether an operator has forced the stream onto its node since its constraints changed.
    pub fn is_forced(&self, stream: &Stream) -> bool {
        self.forced.get(&stream.id).is_some_and(|Forced(node)| stream.destination() == Some(*node))
    }

    /// Records whether the latest decision about a stream was forced.
    pub(crate) fn track_forced(&mut self, stream: StreamId, trigger: Trigger, node: Option<NodeId>) {
        match (trigger, node) {
            (Trigger::Forced, Some(node)) if self.version >= V23 => self.forced.insert(stream, Forced(node)),
            _ => {
                self.forced.remove(&stream);
            }
        }
    }
}
