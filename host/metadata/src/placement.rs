//! The interface through which apply calls a placement policy.
//!
//! The result must be a pure function of the arguments. Only placement state depends on it.

use crate::decision::{PlaceRequest, Verdict};
use crate::model::{Digest, NodeId, Stream, StreamId};
use crate::records::Reported;
use crate::state::State;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A node that may be given streams: registered, not draining, with at least one slot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Candidate {
    /// Its id. Candidates come in id order.
    pub id: NodeId,
    /// Capacity weight, at least 1.
    pub slots: u32,
    /// Streams placed or open on it now.
    pub assigned: u64,
    /// Empty unless the policy asks for labels.
    pub labels: BTreeMap<String, String>,
    /// The last reported load; `None` unless the policy requests load and the node has reported.
    pub load: Option<Reported>,
}

impl Candidate {
    /// Counts one more stream in.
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
    /// The node that proposes; it need not be a candidate.
    pub proposer: NodeId,
    /// Empty unless the policy asks for labels.
    pub proposer_labels: BTreeMap<String, String>,
}

/// A policy's placement result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Choice {
    /// This node. Apply checks that it is a candidate.
    Node(NodeId),
    /// Left to the built-in rule.
    None,
    /// The policy failed; the built-in rule decides.
    Fault,
}

/// A node that a stream is given to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Chosen {
    /// The node.
    pub node: NodeId,
    /// The policy that chose it; [`Digest::BUILTIN`] when the built-in rule did.
    pub by: Digest,
    /// The built-in rule did because the policy fails.
    pub failed: bool,
}

/// Runs a policy's placement. Implemented by the Wasm host, by fakes in tests.
pub trait Placement: Send + Sync {
    /// Calls the policy with this digest. May block until it is compiled. The result must not depend on
    /// node-local conditions.
    fn place(&self, policy: Digest, subject: &Subject, candidates: &[Candidate]) -> Choice;

    /// Like `place`, with a configuration, refusals and reasons. A wrapper must forward this method.
    #[doc(hidden)]
    fn decide(&self, request: &PlaceRequest<'_>) -> Verdict {
        self.place(request.policy, request.subject, request.candidates).into()
    }

    /// A component that `place` may be asked to run from now on, told while `PutPolicy` is applied. Only
    /// so does it come in time when the log is replayed: the `Place` that needs it may follow in the
    /// same batch, before anybody else can hear of it.
    fn arrived(&self, _policy: Digest, _component: &Bytes) {}

    /// The policy chose a node that is not a candidate. Counted by the implementation.
    fn not_a_candidate(&self, policy: Digest, named: NodeId);

    /// The policy was not asked, since it keeps failing; counted by the implementation.
    fn suspended(&self, _policy: Digest) {}

    /// A stream got an owner, whoever chose it: told while `Place` is applied, with the state that it was
    /// chosen in, for what a node keeps of its own. Nothing comes of it, and it must be quick.
    fn placed(
        &self,
        _state: &State,
        _stream: &Arc<Stream>,
        _proposer: NodeId,
        _candidates: &[Candidate],
        _chosen: Chosen,
    ) {
    }

    /// Fingerprint of the engine that `place` runs on.
    fn engine(&self) -> Digest;
}
