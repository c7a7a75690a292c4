//! The interface through which apply calls a placement policy.
//!
//! The result must be a pure function of the arguments. Only placement state depends on it.

use crate::decision::{Config, GroupRequest, Inputs, PlaceRequest, PlacementCause, Verdict};
use crate::model::{Digest, NodeId, Stream, StreamId};
use crate::prefix_labels::StreamLabels;
use crate::records::Reported;
use crate::state::State;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A node that can be assigned streams: registered, not draining and with at least one slot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Candidate {
    /// The node's id. Candidates are sorted by id.
    pub id: NodeId,
    /// Capacity weight, at least 1.
    pub slots: u32,
    /// Streams placed or open on it now.
    pub assigned: u64,
    /// Empty unless the policy requests labels.
    pub labels: BTreeMap<String, String>,
    /// The last reported load; `None` unless the policy requests load and the node has reported.
    pub load: Option<Reported>,
}

impl Candidate {
    /// Accounts for one more stream placed on the node.
    pub fn take(&mut self) {
        self.assigned += 1;
        if let Some(reported) = &mut self.load {
            reported.placed_since += 1;
        }
    }
}

/// The stream that needs an owner.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subject {
    /// Its id.
    pub id: StreamId,
    /// The URL path.
    pub name: Arc<str>,
    /// Content type.
    pub content_type: Arc<str>,
    /// The proposing node. It need not be a candidate.
    pub proposer: NodeId,
    /// Empty unless the policy requests labels.
    pub proposer_labels: BTreeMap<String, String>,
    /// The labels of its prefixes. A policy receives only those that it requests.
    pub labels: StreamLabels,
}

/// The node chosen for a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Chosen {
    /// The node.
    pub node: NodeId,
    /// The policy that chose it, or [`Digest::BUILTIN`] for the built-in rule.
    pub by: Digest,
    /// Whether the built-in rule decided because the policy failed.
    pub failed: bool,
}

/// Runs a policy's placement. Implemented by the Wasm host, and by fakes in tests.
pub trait Placement: Send + Sync {
    /// Calls the policy that the request names. May block until it is compiled. The result must not depend on
    /// node-local conditions.
    fn decide(&self, request: &PlaceRequest<'_>) -> Verdict;

    /// The optional inputs that a configuration uses.
    fn inputs(&self, policy: Digest, config: &Config) -> Inputs;

    /// Names a stream's group. If that fails, the error is the verdict to use for the stream's placement.
    fn group(&self, request: &GroupRequest<'_>) -> Result<Option<Arc<str>>, Verdict>;

    /// Fingerprint of the engine that `decide` runs on.
    fn engine(&self) -> Digest;

    /// Where the notifications about these calls go. `&()` ignores them.
    fn observer(&self) -> &dyn PlacementObserver;
}

/// Receives notifications for node-local bookkeeping. They have no effect on the state, and must return quickly.
pub trait PlacementObserver {
    /// Called while `PutPolicy` is applied, with a component that a placement may need from now on. Any
    /// later notification could be too late during log replay, because a `Place` in the same batch may need it.
    fn arrived(&self, _policy: Digest, _component: &Bytes) {}

    /// The policy chose a node that is not a candidate.
    fn not_a_candidate(&self, _policy: Digest, _named: NodeId) {}

    /// The policy was skipped because it keeps failing.
    fn suspended(&self, _policy: Digest) {}

    /// Called while `Place` is applied, whenever a stream gets an owner, with the state in which it was chosen.
    fn placed(
        &self,
        _state: &State,
        _stream: &Arc<Stream>,
        _proposer: NodeId,
        _candidates: &[Candidate],
        _chosen: Chosen,
        _cause: PlacementCause,
    ) {
    }

    /// Called when a placement, transfer or refusal has entered a stream's history.
    fn decided(&self, _state: &State, _stream: StreamId, _proposer: NodeId) {}
}

impl PlacementObserver for () {}

/// Leaves every placement to the native rule, without running a policy.
pub struct NativePlacement;

impl Placement for NativePlacement {
    fn decide(&self, _: &PlaceRequest<'_>) -> Verdict {
        Verdict::NoPreference("".into())
    }

    fn inputs(&self, _: Digest, _: &Config) -> Inputs {
        Inputs::default()
    }

    fn group(&self, _: &GroupRequest<'_>) -> Result<Option<Arc<str>>, Verdict> {
        Ok(None)
    }

    fn engine(&self) -> Digest {
        Digest::BUILTIN
    }

    fn observer(&self) -> &dyn PlacementObserver {
        &()
    }
}
