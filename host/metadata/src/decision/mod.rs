//! Placement decisions with configuration, refusals and reasons. See `docs/design/placement.md`.

mod approvals;
mod context;
mod evacuation;
mod evaluate;
mod groups;
mod harm;
pub(crate) mod history;
mod preview;
pub(crate) mod settings;

pub(crate) use approvals::Approval;
pub use context::{
    Context, Group, GroupRequest, Inputs, NodeContext, PlacementCause, Rates, Traffic, group_prefix,
};
pub(crate) use evacuation::{Forced, Relabelled};
pub use groups::MAX_SEARCHED;
pub(crate) use groups::{Groups, Member};
pub use harm::Harm;
pub use history::Event;
pub(crate) use history::History;
pub(crate) use settings::Deployment;
pub use settings::{Config, MAX_CONFIG, OnFailure, Probation, Settings};

use crate::extension::extension;
use crate::model::{Digest, NodeId};
use crate::placement::{Candidate, Subject};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Size limit of a reason, in bytes.
pub const MAX_REASON: usize = 200;
/// How the reason of a failed placement starts.
pub const POLICY_FAILED: &str = "the policy failed";
/// How the message of a fuel fault starts. Below cluster version 16, a reason has nothing after it.
pub const OUT_OF_FUEL: &str = "out of fuel";
/// The reason that is recorded when a node opens a stream that no placement gave it.
pub const OPENED_BY_RECEIVER: &str = "opened by the node that received the request";

/// Why a stream needs a decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Trigger {
    /// It never had an owner.
    FirstUse,
    /// Its node is no longer registered.
    Failover,
    /// It was released and is needed again.
    Revival,
    /// Its node is draining.
    Drain,
    /// Its node is shutting down.
    Shutdown,
    /// The cluster is rebalancing, or its node is no longer permitted.
    Rebalance,
    /// Checks whether the only candidate is permitted. Anything but a refusal permits it.
    Check,
    /// An operator transferred it. Never passed to a policy.
    Manual,
    /// An operator transferred it against the policy. Never passed to a policy.
    Forced,
}

impl Trigger {
    /// Whether a stream goes to its group's home before the policy is asked to choose.
    pub fn follows_group(self) -> bool {
        !matches!(self, Trigger::Rebalance | Trigger::Check)
    }
}

/// The input of one policy call.
#[derive(Clone, Copy, Debug)]
pub struct PlaceRequest<'a> {
    /// The component.
    pub policy: Digest,
    /// Its configuration.
    pub config: &'a Config,
    /// The stream.
    pub subject: &'a Subject,
    /// The nodes to choose from, in id order. Never empty.
    pub candidates: &'a [Candidate],
    /// The node that has the stream or had it last.
    pub previous: Option<NodeId>,
    /// Why the policy is called.
    pub trigger: Trigger,
    /// The optional inputs. `None` if the policy uses none.
    pub context: Option<&'a Context>,
}

/// The result of one policy call, with its reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// This node, which must be a candidate.
    Node(NodeId, Arc<str>),
    /// Any candidate.
    NoPreference(Arc<str>),
    /// None of the candidates.
    Refuse(Arc<str>),
    /// The policy failed.
    Fault(Arc<str>),
}

/// A verdict after validation and fallback.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Decision {
    /// The chosen node, or `None` for a refusal.
    pub node: Option<NodeId>,
    /// The policy that decided, or [`Digest::BUILTIN`] for the native rule.
    pub by: Digest,
    /// Whether the policy failed.
    pub failed: bool,
    /// One line of text. May be empty unless this is a refusal or a failure.
    pub reason: Arc<str>,
}

extension! {
    /// What a proposer adds to its decision from cluster version 16.
    #[derive(Eq)]
    pub struct DecisionExtension {
        /// The stream's group.
        1 => pub group: Option<Arc<str>>,
        /// For a placement: the nodes on which the proposer saw the group.
        2 => pub seen: Vec<NodeId>,
        /// For a transfer: whether the native rule chose the target.
        3 => pub native: bool,
    }
}

/// Truncates a reason and makes it a single line.
pub(crate) fn clean_reason(reason: &str) -> Arc<str> {
    reason[..reason.floor_char_boundary(MAX_REASON)].replace(char::is_control, " ").into()
}
