//! Routes requests without a cluster.

use super::{Action, Operation, Ownership, RequestData, RouteRequest, native_route, validate_action};
use crate::fault::Fault;
use crate::trial::Trial;
use headwater_node_metadata::NodeId;

impl Trial {
    /// Returns the policy's action, or the native one and the fault that caused the fallback.
    pub(crate) fn route(
        &self,
        here: NodeId,
        operation: Operation,
        ownership: Ownership,
        request: &RequestData,
        is_node: impl Fn(NodeId) -> bool,
    ) -> (Action, Option<Fault>) {
        let input = RouteRequest::new(here, operation, ownership, Some(request));
        let program = self.routing.program();
        program.print("route", |store, instance| super::call(store, instance, program, input));
        let result = self.routing.invoke(&self.counters, input);
        match result.and_then(|action| Ok(validate_action(action, here, is_node)?)) {
            Ok(action) => (action, None),
            Err(fault) => (Action::Route(native_route(here, ownership)), Some(fault)),
        }
    }
}
