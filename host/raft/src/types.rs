//! The types that openraft is instantiated with. Nothing outside this crate sees them.

use headwater_node_metadata as metadata;
use openraft::rt::deterministic_rng::DeterministicRng;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::sync::Arc;

// Each task inherits the seed for election timeouts from the task that starts Raft, so `Runtime::scope`
// around `Raft::new` is sufficient.
/// tokio's tasks and time, with seeded randomness.
pub(crate) type Runtime = DeterministicRng<openraft::impls::TokioRuntime>;

openraft::declare_raft_types!(
    /// Raft over the metadata's entries.
    pub(crate) Config:
        D = Proposal,
        R = Applied,
        NodeId = u64,
        Node = MemberInfo,
        AsyncRuntime = Runtime,
);

/// A member's data in the membership. It excludes addresses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MemberInfo {
    pub node: metadata::NodeId,
}

/// The payload of a log entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Proposal(pub Arc<metadata::Entry>);

impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &*self.0 {
            metadata::Entry::Register(register) => write!(f, "register {}", register.session),
            metadata::Entry::Batch(batch) => {
                write!(f, "entry {} of {} ({} commands)", batch.number, batch.session, batch.commands.len())
            }
            metadata::Entry::Silent(session) => write!(f, "evict {session} for missed heartbeats"),
            metadata::Entry::Upgrade(version) => write!(f, "upgrade to version {version}"),
        }
    }
}

/// The result of applying a proposal: one outcome per command.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Applied {
    pub outcomes: Vec<metadata::Outcome>,
}

pub(crate) type Entry = openraft::alias::EntryOf<Config>;
pub(crate) type LogId = openraft::alias::LogIdOf<Config>;

/// The result without openraft types.
pub(crate) fn point(id: LogId) -> metadata::LogPoint {
    metadata::LogPoint { term: id.leader_id.term, index: id.index }
}

/// The leader and its term.
pub(crate) type LeaderId = openraft::alias::CommittedLeaderIdOf<Config>;
pub(crate) type Vote = openraft::alias::VoteOf<Config>;
pub(crate) type StoredMembership = openraft::alias::StoredMembershipOf<Config>;
pub(crate) type SnapshotMeta = openraft::alias::SnapshotMetaOf<Config>;
pub(crate) type Raft = openraft::Raft<Config, crate::state_machine::StateMachine>;
