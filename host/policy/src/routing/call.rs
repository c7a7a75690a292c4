//! Calls the routing export of either interface version.

use super::request::Masked;
use super::{Action, Decision, Operation, Ownership, RequestData, RequestSource, RouteRequest};
use crate::bindings::v3::routing as wit;
use crate::engine::Guest;
use crate::labels;
use crate::program::{Instance, Program};
use headwater_node_metadata::NodeId;
use std::net::IpAddr;
use std::sync::Arc;
use wasmtime::Store;

/// Strings that a policy returns are truncated to this many bytes.
const MAX_TEXT: usize = 200;

/// Calls `instance`. The caller sets and checks the fuel.
pub(crate) fn call(
    store: &mut Store<Guest>,
    instance: &Instance,
    program: &Program,
    input: RouteRequest<'_>,
) -> wasmtime::Result<Action> {
    let RouteRequest { here: NodeId(here), operation, ownership, request, .. } = input;
    match instance {
        Instance::V2(policy) => {
            let routing = policy.headwater_policy_routing();
            Ok(Action::Route(routing.call_route(store, here, operation.into(), ownership.into())?.into()))
        }
        Instance::V3(policy) => {
            let routing = policy.headwater_policy_routing();
            let keys = &program.label_keys().route;
            if !keys.is_empty() {
                labels::set(program, store, keys, &request.map(RequestSource::labels).unwrap_or_default())?;
            }

            let decision = if program.calls_route_request() {
                let request = lower(request.unwrap_or(&RequestData::default()), program);
                routing.call_route_request(store, here, operation.into(), ownership.into(), &request)?
            } else {
                routing.call_route(store, here, operation.into(), ownership.into())?
            };
            Ok(lift(decision))
        }
    }
}

fn lower(source: &dyn RequestSource, program: &Program) -> wit::Request {
    let source = Masked(source, program.fields());
    let header =
        |name: &String| Some(wit::Header { value: source.header(name)?.into_owned(), name: name.clone() });
    wit::Request {
        path: source.path().to_owned(),
        host: source.host().into_owned(),
        client: source.client().map(|client| match client {
            IpAddr::V4(ip) => wit::IpAddress::V4(ip.to_bits()),
            IpAddr::V6(ip) => wit::IpAddress::V6(((ip.to_bits() >> 64) as u64, ip.to_bits() as u64)),
        }),
        headers: program.headers().iter().filter_map(header).collect(),
    }
}

fn lift(decision: wit::Decision) -> Action {
    let truncate = |text: &str| Arc::from(&text[..text.floor_char_boundary(MAX_TEXT)]);
    match decision {
        wit::Decision::ServeHere => Action::Route(Decision::Here),
        wit::Decision::Redirect(node) => Action::Route(Decision::Redirect(NodeId(node))),
        wit::Decision::Forward(node) => Action::Route(Decision::Forward(NodeId(node))),
        wit::Decision::RedirectTo(to) => Action::RedirectTo(NodeId(to.node), truncate(&to.name)),
        wit::Decision::Reject(rejection) => {
            let status = match rejection.status {
                wit::Status::Forbidden => 403,
                wit::Status::TooManyRequests => 429,
                wit::Status::Unavailable => 503,
            };
            Action::Reject(status, truncate(&rejection.reason))
        }
    }
}

impl From<Operation> for wit::Operation {
    fn from(operation: Operation) -> Self {
        match operation {
            Operation::Create => Self::Create,
            Operation::Append => Self::Append,
            Operation::Read => Self::Read,
            Operation::Tail => Self::Tail,
            Operation::Inspect => Self::Inspect,
            Operation::Delete => Self::Delete,
        }
    }
}

impl From<Ownership> for wit::Ownership {
    fn from(ownership: Ownership) -> Self {
        match ownership {
            Ownership::Unregistered => Self::Unregistered,
            Ownership::Unplaced => Self::Unplaced,
            Ownership::Placed(node) => Self::Placed(node.0),
            Ownership::Opened(node) => Self::Opened(node.0),
            Ownership::Transferring { source, target } => {
                Self::Transferring(wit::Transfer { source: source.0, target: target.0 })
            }
            Ownership::Closed(node) => Self::Closed(node.0),
        }
    }
}
