//! Routes sampled requests again, without effect on the node's counters or routing instances.

use super::request::Masked;
use super::{Action, Memory, Pool, RouteRequest, SampledRequest, validate_action};
use crate::counters::Counters;
use crate::engine::Limits;
use crate::program::Program;
use headwater_metadata::NodeId;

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

    /// A header that the policy reads and that was not recorded with `request`.
    pub fn unknown_header(&self, request: &SampledRequest) -> Option<&str> {
        let mut headers = self.pool.program().headers().iter();
        headers.find(|name| !request.known_headers.contains(name)).map(String::as_str)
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
        validate_action(action, here, is_node)
            .map_err(|_| "it routes to the same node or to an unknown one".to_owned())
    }
}
