//! After a change of the constraints, the leader moves streams off the nodes that are now forbidden.

use super::Trigger;
use crate::digest::{EntryHash, Sums, hash};
use crate::model::{NodeId, Stream, StreamId};
use crate::state::State;
use crate::version::V23;
use serde::{Deserialize, Serialize};

/// The target of a forced transfer. The history has it too, but only for recent streams.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Forced(NodeId);

impl EntryHash<StreamId> for Forced {
    fn hash_entry(&self, stream: &StreamId) -> Sums {
        Sums { placement: hash("forced", &(stream, self)), ..Sums::default() }
    }
}

impl State {
    /// Whether streams may still have to leave nodes that the last change of the policy or of a label forbids.
    /// Never below cluster version 23.
    pub fn is_evacuating(&self) -> bool {
        self.deployment.added.is_evacuating
    }

    /// Whether an operator has forced the stream onto its node since that change.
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
