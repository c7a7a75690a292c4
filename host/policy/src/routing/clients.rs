//! Tells whether the active policy's admission of a request depends on who has sent it.

use super::request::Masked;
use super::{Action, Operation, RouteRequest};
use crate::policies::Policies;
use crate::rules::depends_on_address;
use headwater_node_metadata::decision::OnFailure;

impl Policies {
    /// Whether the active policy would reject this request from an unknown address. Nobody has sent that request, so a
    /// failure does not count against the policy.
    pub fn rejects_unknown_address(&self, input: RouteRequest<'_>) -> bool {
        let active = self.active.load();
        let Some((active, request)) = active.as_deref().zip(input.request) else { return false };
        let pool = &active.routing;
        let mut fields = pool.program().fields();
        if !pool.program().needs_request() || !fields.client {
            return false;
        }

        fields.client = false;
        let unknown = Masked(request, fields);
        let input = RouteRequest { request: Some(&unknown), ..input };
        match pool.cached(input, || pool.invoke(&self.counters, input)) {
            Ok(action) => matches!(action, Action::Reject(..)),
            Err(_) => active.settings.on_failure == OnFailure::Refuse,
        }
    }

    /// Whether another address or other headers could get a read of this stream rejected.
    pub fn reads_depend_on_client(&self, name: &str) -> bool {
        let active = self.active.load();
        let Some(active) = active.as_deref() else { return false };
        let program = active.routing.program();
        if !program.needs_request() {
            return false;
        }

        match &active.routes {
            Some(routes) => {
                [Operation::Read, Operation::Tail].into_iter().any(|it| depends_on_address(routes, it, name))
            }
            None => program.fields().client || !program.headers().is_empty(),
        }
    }
}
