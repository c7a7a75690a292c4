//! Tells whether the active policy's admission of a request depends on who has sent it.

use super::request::{Masked, RequestSource};
use super::{Action, Operation, RouteRequest};
use crate::policies::Policies;
use crate::program::Program;
use crate::report::depends_on_address;
use headwater_node_metadata::StreamLabels;
use headwater_node_metadata::decision::OnFailure;
use std::borrow::Cow;
use std::net::IpAddr;

/// Bounds the calls that a forged list causes. A longer one counts as rejected, because it could hide any address.
const MAX_CLIENTS: usize = 16;

/// A request as another client would have sent it.
struct SentBy<'a> {
    request: Masked<'a>,
    client: Option<IpAddr>,
}

impl RequestSource for SentBy<'_> {
    fn path(&self) -> &str {
        self.request.path()
    }

    fn host(&self) -> Cow<'_, str> {
        self.request.host()
    }

    fn client(&self) -> Option<IpAddr> {
        self.client
    }

    fn header(&self, name: &str) -> Option<Cow<'_, str>> {
        self.request.header(name)
    }

    fn labels(&self) -> StreamLabels {
        self.request.labels()
    }
}

impl Program {
    /// Whether routing receives the client's address or a header.
    pub(crate) fn sees_client(&self) -> bool {
        self.needs_request() && (self.fields().client || !self.headers().is_empty())
    }
}

impl Policies {
    /// Whether the active policy would reject this request from any of these clients, where `None` is an unknown
    /// address. Nobody has sent those requests, so a failure does not count against the policy.
    pub fn rejects_any_client(
        &self,
        input: RouteRequest<'_>,
        mut clients: impl Iterator<Item = Option<IpAddr>>,
    ) -> bool {
        let active = self.active.load();
        let Some((active, request)) = active.as_deref().zip(input.request) else { return false };
        let pool = &active.routing;
        let fields = pool.program().fields();
        let may_reject =
            |routes: &[_]| depends_on_address(routes, input.operation, request.path(), &request.labels());
        if !pool.program().needs_request()
            || !fields.client
            || !active.routes.as_deref().is_none_or(may_reject)
        {
            return false;
        }

        let is_rejected = |client| {
            let request = SentBy { request: Masked(request, fields), client };
            let input = RouteRequest { request: Some(&request), ..input };
            match pool.cached(input, || pool.invoke(&self.counters, input)) {
                Ok(action) => matches!(action, Action::Reject(..)),
                Err(_) => active.settings.on_failure == OnFailure::Refuse,
            }
        };
        clients.by_ref().take(MAX_CLIENTS).any(is_rejected) || clients.next().is_some()
    }

    /// Whether another address or other headers could get a read of this stream rejected.
    pub fn reads_depend_on_client(&self, name: &str, labels: impl FnOnce() -> StreamLabels) -> bool {
        let active = self.active.load();
        let Some(active) = active.as_deref() else { return false };
        let program = active.routing.program();
        let Some(routes) = &active.routes else { return program.sees_client() };

        let labels = if program.label_keys().route.is_empty() { StreamLabels::default() } else { labels() };
        let depends = |operation| depends_on_address(routes, operation, name, &labels);
        depends(Operation::Read) || depends(Operation::Tail)
    }
}
