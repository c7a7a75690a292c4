//! Routes sampled requests again, without effect on the node's counters or routing instances.

use super::request::Masked;
use super::sample::without_header_values;
use super::{Action, Memory, Pool, RouteRequest, SampledRequest, validate_action};
use crate::counters::Counters;
use crate::engine::Limits;
use crate::program::Program;
use headwater_node_metadata::NodeId;
use std::collections::BTreeSet;

/// A configured policy that routes [`SampledRequest`]s.
pub struct RouteReplay {
    pool: Pool,
    counters: Counters,
}

impl RouteReplay {
    pub(crate) fn new(program: Program) -> RouteReplay {
        RouteReplay { pool: Pool::new(program, Limits::STANDARD, 1), counters: Counters::default() }
    }

    /// Whether the policy sees requests. Only then can a failed route fail the request.
    pub fn reads_requests(&self) -> bool {
        self.pool.program().needs_request()
    }

    /// Whether the policy is given the requested host.
    pub fn reads_host(&self) -> bool {
        self.reads_requests() && self.pool.program().fields().host
    }

    /// Whether the policy is given the client's address.
    pub fn reads_client(&self) -> bool {
        self.reads_requests() && self.pool.program().fields().client
    }

    /// Whether the policy is given labels of the stream.
    pub fn reads_labels(&self) -> bool {
        !self.label_keys().is_empty()
    }

    /// The stream labels that the policy reads in routing.
    pub fn label_keys(&self) -> &[String] {
        &self.pool.program().label_keys().route
    }

    /// The headers that the policy reads.
    pub fn headers(&self) -> &[String] {
        self.pool.program().headers()
    }

    /// The headers that the policy reads and that were not recorded with `request`. They are absent in a replay.
    pub fn unknown_headers(&self, request: &SampledRequest) -> BTreeSet<&str> {
        let headers = self.pool.program().headers().iter();
        headers.filter(|name| !request.known_headers.contains(name)).map(String::as_str).collect()
    }

    /// The policy's action on node `here`, or the message of its failure.
    pub fn route(
        &self,
        here: NodeId,
        request: &SampledRequest,
        is_node: impl Fn(NodeId) -> bool,
    ) -> Result<Action, String> {
        let SampledRequest { operation, ownership, .. } = *request;
        let masked = Masked(&request.data, self.pool.program().fields());
        let input = RouteRequest { here, operation, ownership, memory: Memory::Kept, request: Some(&masked) };
        let action = self.pool.invoke(&self.counters, input).map_err(|fault| fault.to_string())?;
        match validate_action(action, here, is_node) {
            Ok(Action::Reject(status, reason)) => {
                let headers = self.pool.program().headers();
                Ok(Action::Reject(status, without_header_values(&reason, &masked, headers)))
            }
            Ok(action) => Ok(action),
            Err(_) => Err("it routes to the same node or to an unknown one".to_owned()),
        }
    }
}
