//! Runs a policy against described nodes, without a cluster but with the same limits and fallback. Used by
//! `scenario/` and `simulate/`.

use crate::bindings::PolicyPre;
use crate::check::{CheckError, Description, load_for_trial};
use crate::counters::{Cause, Counters};
use crate::engine::{Guest, Limits};
use crate::placement::{self, PlaceError};
use crate::routing::{
    Decision, Memory, Operation, Ownership, Pool, RouteRequest, native_route, validate_decision,
};
use headwater_metadata::{Candidate, Load, NodeId, Reported, Subject, least_ratio};
use serde::Deserialize;
use std::collections::BTreeMap;

/// A node as a person describes it.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Node {
    /// Its id.
    pub id: u64,
    /// Capacity weight; with 0 it is no candidate.
    #[serde(default = "one")]
    pub slots: u32,
    /// Streams placed or open on it.
    #[serde(default)]
    pub assigned: u64,
    /// Its labels.
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    /// What it carries; a policy that asks for load sees nothing of a node that has not said it.
    #[serde(default)]
    pub load: Option<NodeLoad>,
    /// It is no candidate, but requests arrive at it.
    #[serde(default)]
    pub draining: bool,
}

/// What a node carries, as a person describes it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct NodeLoad {
    /// Appends a second.
    pub appends: u64,
    /// Bytes a second that they bring.
    pub bytes: u64,
    /// Streams that are open.
    pub open: u64,
    /// Memory of the process in bytes.
    pub memory: u64,
    /// Streams placed on it since it said so.
    pub placed_since: u64,
}

impl From<NodeLoad> for Reported {
    fn from(from: NodeLoad) -> Reported {
        let NodeLoad { appends, bytes, open, memory, placed_since } = from;
        Reported { load: Load { appends, bytes, open, memory }, placed_since }
    }
}

impl From<Reported> for NodeLoad {
    fn from(from: Reported) -> NodeLoad {
        let Reported { load: Load { appends, bytes, open, memory }, placed_since } = from;
        NodeLoad { appends, bytes, open, memory, placed_since }
    }
}

fn one() -> u32 {
    1
}

impl Node {
    /// One that takes streams, with nothing on it.
    pub fn new(id: u64, slots: u32) -> Node {
        Node { id, slots, assigned: 0, labels: BTreeMap::new(), load: None, draining: false }
    }

    /// Gives it so many streams more, or fewer.
    pub fn give(&mut self, streams: i64) {
        self.assigned = self.assigned.saturating_add_signed(streams);
        if let Some(load) = &mut self.load {
            load.placed_since = load.placed_since.saturating_add_signed(streams);
        }
    }

    /// May be given streams.
    pub fn is_candidate(&self) -> bool {
        self.slots > 0 && !self.draining
    }
}

/// Who takes a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Placed {
    /// The node; `None` when there is no candidate.
    pub node: Option<NodeId>,
    /// Why it was the native rule that decided, when it was.
    pub fallback: Option<Cause>,
}

/// The host has no memory or free instance for the policy. The policy is not at fault.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot allocate {0}")]
pub struct ResourceError(String);

/// A policy to try out.
pub struct Trial {
    placement: PolicyPre<Guest>,
    routing: Pool,
    counters: Counters,
    description: Description,
}

impl Trial {
    /// Loads a component. Blocks: it compiles.
    pub fn load(component: &[u8]) -> Result<Trial, CheckError> {
        let (placement, description) = load_for_trial(component)?;
        Ok(Trial::new(placement, description))
    }

    pub(crate) fn new(placement: PolicyPre<Guest>, description: Description) -> Trial {
        let routing = Pool::new(placement.clone(), Limits::STANDARD, 1);
        Trial { placement, routing, counters: Counters::default(), description }
    }

    /// The policy's self-description.
    pub fn description(&self) -> &Description {
        &self.description
    }

    /// The candidates among these nodes, as this policy sees them: in id order, labels only if it asks.
    pub fn candidates(&self, nodes: &[Node]) -> Vec<Candidate> {
        let mut candidates: Vec<_> = nodes
            .iter()
            .filter(|node| node.is_candidate())
            .map(|node| Candidate {
                id: NodeId(node.id),
                slots: node.slots,
                assigned: node.assigned,
                labels: self.visible(&node.labels),
                load: node.load.filter(|_| self.description.needs.load).map(Reported::from),
            })
            .collect();
        candidates.sort_by_key(|candidate| candidate.id);
        candidates
    }

    /// Labels as this policy sees them.
    pub fn visible(&self, labels: &BTreeMap<String, String>) -> BTreeMap<String, String> {
        if self.description.needs.labels { labels.clone() } else { BTreeMap::new() }
    }

    /// Asks for an owner as apply does: without candidates nobody is asked, and when the policy fails the
    /// native rule decides.
    pub fn place(&self, subject: &Subject, candidates: &[Candidate]) -> Result<Placed, ResourceError> {
        if candidates.is_empty() {
            return Ok(Placed { node: None, fallback: None });
        }
        let cause = match placement::place(&self.placement, Limits::STANDARD, subject, candidates) {
            Ok(result) => match result.node {
                Some(node) if candidates.iter().any(|candidate| candidate.id == node) => {
                    return Ok(Placed { node: Some(node), fallback: None });
                }
                Some(_) => Cause::NotACandidate,
                None => Cause::NoAnswer,
            },
            Err(PlaceError::Guest(cause)) => cause,
            Err(PlaceError::Host(missing)) => return Err(ResourceError(missing)),
        };
        Ok(Placed { node: least_ratio::choose(candidates), fallback: Some(cause) })
    }

    /// Asks where a request goes, among these nodes.
    pub fn route(
        &self,
        here: NodeId,
        operation: Operation,
        ownership: Ownership,
        is_node: impl Fn(NodeId) -> bool,
    ) -> (Decision, Option<Cause>) {
        let request = RouteRequest { here, operation, ownership, memory: Memory::Kept };
        let result = self.routing.route(&self.counters, request);
        match result.and_then(|decision| validate_decision(decision, here, is_node)) {
            Ok(decision) => (decision, None),
            Err(cause) => (native_route(here, ownership), Some(cause)),
        }
    }
}
