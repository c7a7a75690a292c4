//! A bounded record of recent decisions, so that any node can explain a stream's owner.

use super::{Decision, Groups, Trigger};
use crate::digest::{EntryHash, Sums, Table, hash};
use crate::model::{Digest, NodeId, StreamId};
use crate::state::State;
use imbl::OrdSet;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Events kept per stream.
pub(crate) const MAX_EVENTS: usize = 5;
/// Streams whose events are kept.
pub(crate) const MAX_HISTORIES: usize = 10_000;

/// A placement, transfer or refusal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// The log index.
    pub index: u64,
    /// The proposer's wall clock, in milliseconds since 1970.
    pub at_ms: u64,
    /// Why a decision was needed.
    pub trigger: Trigger,
    /// The previous owner.
    pub from: Option<NodeId>,
    /// The policy that was active.
    pub policy: Digest,
    /// The log index of its activation.
    pub activation: u64,
    /// The result.
    pub decision: Decision,
}

impl Event {
    fn is_move(&self) -> bool {
        self.decision.node.is_some() && self.decision.node != self.from
    }
}

impl EntryHash<StreamId> for Arc<[Event]> {
    fn hash_entry(&self, stream: &StreamId) -> Sums {
        Sums { placement: hash("history", &(stream, self)), ..Sums::default() }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct History {
    pub(crate) events: Table<StreamId, Arc<[Event]>>,
    /// Streams by the index of their last event.
    by_age: OrdSet<(u64, StreamId)>,
}

impl History {
    pub(crate) fn new() -> History {
        History { events: Table::new(), by_age: OrdSet::new() }
    }

    pub(crate) fn push(&mut self, stream: StreamId, event: Event) {
        let mut events = self.remove(stream);
        // Repeated refusals and revivals must not displace the moves.
        events.pop_if(|last| !last.is_move() && last.decision.node == event.decision.node);
        events.push(event);
        self.insert(stream, events[events.len().saturating_sub(MAX_EVENTS)..].into());
        if self.by_age.len() > MAX_HISTORIES
            && let Some(&(_, oldest)) = self.by_age.get_min()
        {
            self.remove(oldest);
        }
    }

    /// Drops the event of a transfer that was cancelled.
    pub(crate) fn retract(&mut self, stream: StreamId) {
        let mut events = self.remove(stream);
        events.pop();
        self.insert(stream, events.into());
    }

    pub(crate) fn insert(&mut self, stream: StreamId, events: Arc<[Event]>) {
        if let Some(last) = events.last() {
            self.by_age.insert((last.index, stream));
            self.events.insert(stream, events);
        }
    }

    pub(crate) fn remove(&mut self, stream: StreamId) -> Vec<Event> {
        let events = self.events.remove(&stream).unwrap_or_default();
        if let Some(last) = events.last() {
            self.by_age.remove(&(last.index, stream));
        }
        events.to_vec()
    }
}

impl State {
    /// The recent decisions about a stream, oldest first. Includes a pending transfer. Empty at version 14.
    pub fn history(&self, stream: StreamId) -> &[Event] {
        self.history.events.get(&stream).map_or(&[], |events| events)
    }

    /// The recorded decisions after a log index.
    pub fn decided_after(&self, index: u64) -> impl Iterator<Item = (StreamId, &Event)> {
        let streams = self.history.by_age.range((index.saturating_add(1), StreamId(0))..);
        let events = streams.flat_map(|&(_, stream)| self.history(stream).iter().map(move |it| (stream, it)));
        events.filter(move |(_, event)| event.index > index)
    }

    /// Discards approvals, forced transfers, groups and history that may not be the policy's own.
    pub fn clear_decisions(&mut self) {
        self.approvals = Table::new();
        self.forced = Table::new();
        self.groups = Groups::new();
        self.history = History::new();
    }
}
