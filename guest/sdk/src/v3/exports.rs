//! Implements the exports of `wit/0.3.0`, `wit/context` and `wit/extras` for a [`Policy`].

use super::report::{Condition, Finding, PlacementRule, Report, RouteRule};
use super::{
    Candidate, Cause, Choice, Context, Decision, Group, Inputs, Label, LabelKeys, Load, NodeContext,
    Operation, Ownership, Policy, Rates, Request, Status, StreamLabels, Subject, Traffic, Trigger,
};
use crate::bindings::policy::exports::headwater::context::inputs;
use crate::bindings::policy::exports::headwater::extras::{reporting, stream_labels};
use crate::bindings::policy::exports::headwater::policy::{about, configuration, placement, routing};
use std::cell::{Cell, OnceCell};
use std::mem::ManuallyDrop;
use std::net::IpAddr;

thread_local! {
    /// The context of the next placement.
    static CONTEXT: Cell<Option<Context>> = const { Cell::new(None) };
    /// The stream's labels in the next placement or route.
    static LABELS: Cell<StreamLabels> = const { Cell::new(StreamLabels(Vec::new())) };
}

/// Storage for the loaded policy. `export_policy!` defines it, because statics cannot be generic.
pub trait Instance {
    /// The exported policy.
    type Policy: Policy;

    /// Gives access to the storage.
    fn with<R>(call: impl FnOnce(&OnceCell<Self::Policy>) -> R) -> R;
}

fn with_policy<T: Instance, R>(call: impl FnOnce(&T::Policy) -> R) -> R {
    T::with(|cell| call(cell.get().expect("the host calls `load` first")))
}

impl<T: Instance> about::Guest for T {
    fn describe() -> about::Description {
        use about::Needs;
        let from = T::Policy::describe();
        let flag = |set, flag| if set { flag } else { Needs::empty() };
        let needs = flag(from.needs_labels, Needs::LABELS)
            | flag(from.needs_load, Needs::LOAD)
            | flag(from.needs_request, Needs::REQUEST);
        about::Description { name: from.name, version: from.version, summary: from.summary, needs }
    }
}

impl<T: Instance> configuration::Guest for T {
    fn prepare(text: String) -> Result<configuration::Prepared, String> {
        use configuration::RequestFields as Fields;
        let policy = T::Policy::configure(&text)?;
        let used = policy.request_fields();
        let flag = |set, flag| if set { flag } else { Fields::empty() };
        Ok(configuration::Prepared {
            data: policy.save().unwrap_or_else(|| text.into_bytes()),
            uses_request: used != super::RequestFields::default(),
            fields: flag(used.path, Fields::PATH)
                | flag(used.host, Fields::HOST)
                | flag(used.client, Fields::CLIENT),
            headers: used.headers,
        })
    }

    fn load(data: Vec<u8>) {
        assert!(T::with(|cell| cell.set(T::Policy::load(data)).is_ok()), "the host calls `load` once");
    }
}

impl<T: Instance> placement::Guest for T {
    fn place(subject: placement::Subject, candidates: Vec<placement::Candidate>) -> placement::Verdict {
        let candidates: Vec<Candidate> = candidates.into_iter().map(Into::into).collect();
        // The instance ends with this call, so freeing the context would only cost fuel.
        let context = ManuallyDrop::new(CONTEXT.take().unwrap_or_default());
        let labels = ManuallyDrop::new(LABELS.take());
        let verdict = with_policy::<T, _>(|policy| {
            policy.place_by_labels(&subject.into(), &candidates, &context, &labels)
        });
        let choice = match verdict.choice {
            Choice::Node(node) => placement::Choice::Node(node),
            Choice::NoPreference => placement::Choice::NoPreference,
            Choice::Refuse => placement::Choice::Refuse,
        };
        placement::Verdict { choice, reason: verdict.reason }
    }
}

impl<T: Instance> inputs::Guest for T {
    fn wants(text: String) -> inputs::Wanted {
        use inputs::Wanted;
        let used = T::Policy::configure(&text).map_or(Inputs::NONE, |policy| policy.inputs());
        let flag = |set, flag| if set { flag } else { Wanted::empty() };
        flag(used.traffic, Wanted::TRAFFIC) | flag(used.groups, Wanted::GROUPS)
    }

    fn group_of(name: String) -> Option<String> {
        with_policy::<T, _>(|policy| policy.group(&name).map(str::to_owned))
    }

    fn set_context(context: inputs::Context) {
        CONTEXT.set(Some(context.into()));
    }

    fn warnings(candidates: Vec<inputs::Candidate>) -> Vec<String> {
        let candidate = |inputs::Candidate { id, slots, labels }| Candidate {
            id,
            slots,
            assigned: 0,
            labels: labels.into_iter().map(Into::into).collect(),
            load: None,
        };
        let candidates: Vec<_> = candidates.into_iter().map(candidate).collect();
        with_policy::<T, _>(|policy| policy.warnings(&candidates))
    }
}

impl<T: Instance> routing::Guest for T {
    fn route(here: u64, operation: routing::Operation, ownership: routing::Ownership) -> routing::Decision {
        route::<T>(here, operation.into(), ownership.into(), &Request::default()).into()
    }

    fn route_request(
        here: u64,
        operation: routing::Operation,
        ownership: routing::Ownership,
        request: routing::Request,
    ) -> routing::Decision {
        route::<T>(here, operation.into(), ownership.into(), &request.into()).into()
    }
}

fn route<T: Instance>(here: u64, operation: Operation, ownership: Ownership, request: &Request) -> Decision {
    let labels = LABELS.take();
    with_policy::<T, _>(|policy| policy.route_by_labels(here, operation, ownership, request, &labels))
}

impl<T: Instance> stream_labels::Guest for T {
    fn wants(text: String) -> stream_labels::Keys {
        let LabelKeys { place, route } =
            T::Policy::configure(&text).map(|policy| policy.label_keys()).unwrap_or_default();
        stream_labels::Keys { place, route }
    }

    fn set_labels(labels: Vec<stream_labels::Label>) {
        LABELS.set(labels.into_iter().map(|label| (label.key, label.value)).collect());
    }
}

impl<T: Instance> reporting::Guest for T {
    fn get_report(text: String) -> reporting::Report {
        T::Policy::configure(&text).map(|policy| policy.report(&text)).unwrap_or_default().into()
    }

    fn load_moves_streams(text: String) -> bool {
        T::Policy::configure(&text).map_or(true, |policy| policy.load_moves_streams())
    }

    fn placement_rule_of(name: String, labels: Vec<reporting::Label>) -> Option<u32> {
        let labels = labels.into_iter().map(|label| (label.key, label.value)).collect();
        with_policy::<T, _>(|policy| policy.placement_rule(&name, &labels))?.try_into().ok()
    }
}

impl From<Report> for reporting::Report {
    fn from(from: Report) -> Self {
        let placement = |PlacementRule { line, path }| reporting::PlacementRule { line, path };
        let finding = |Finding { line, message }| reporting::Finding { line, message };
        Self {
            placements: from.placements.into_iter().map(placement).collect(),
            routes: from.routes.into_iter().map(Into::into).collect(),
            routes_are_complete: from.routes_are_complete,
            errors: from.errors.into_iter().map(finding).collect(),
            warnings: from.warnings.into_iter().map(finding).collect(),
        }
    }
}

impl From<RouteRule> for reporting::RouteRule {
    fn from(from: RouteRule) -> Self {
        let RouteRule { line, path, operations, clients, when, rejects, address } = from;
        let condition = |Condition { key, values }| reporting::Condition { key, values };
        let operations = operations.into_iter().map(Into::into).collect();
        let when = when.into_iter().map(condition).collect();
        Self { line, path, operations, clients, when, rejects, address }
    }
}

impl From<Operation> for reporting::Operation {
    fn from(from: Operation) -> Self {
        match from {
            Operation::Create => Self::Create,
            Operation::Append => Self::Append,
            Operation::Read => Self::Read,
            Operation::Tail => Self::Tail,
            Operation::Inspect => Self::Inspect,
            Operation::Delete => Self::Delete,
        }
    }
}

fn labels(from: Vec<placement::Label>) -> Vec<Label> {
    from.into_iter().map(|label| Label { key: label.key, value: label.value }).collect()
}

impl From<placement::Candidate> for Candidate {
    fn from(from: placement::Candidate) -> Self {
        let load = from.load.map(|load| {
            let placement::Load { appends, bytes, open, memory, placed_since } = load;
            Load { appends, bytes, open, memory, placed_since }
        });
        Self { id: from.id, slots: from.slots, assigned: from.assigned, labels: labels(from.labels), load }
    }
}

impl From<placement::Subject> for Subject {
    fn from(from: placement::Subject) -> Self {
        Self {
            id: from.id,
            name: from.name,
            content_type: from.content_type,
            proposer: from.proposer,
            proposer_labels: labels(from.proposer_labels),
            previous: from.previous,
            trigger: from.trigger.into(),
        }
    }
}

impl From<placement::Trigger> for Trigger {
    fn from(from: placement::Trigger) -> Self {
        match from {
            placement::Trigger::FirstUse => Self::FirstUse,
            placement::Trigger::Failover => Self::Failover,
            placement::Trigger::Revival => Self::Revival,
            placement::Trigger::Drain => Self::Drain,
            placement::Trigger::Shutdown => Self::Shutdown,
            placement::Trigger::Rebalance => Self::Rebalance,
            placement::Trigger::Check => Self::Check,
        }
    }
}

impl From<inputs::Label> for Label {
    fn from(from: inputs::Label) -> Self {
        Self { key: from.key, value: from.value }
    }
}

impl From<inputs::Rates> for Rates {
    fn from(from: inputs::Rates) -> Self {
        Self { appends: from.appends, bytes: from.bytes, readers: from.readers }
    }
}

impl From<inputs::Traffic> for Traffic {
    fn from(from: inputs::Traffic) -> Self {
        let via = from.via.into_iter().map(|arrival| (arrival.node, arrival.rates.into())).collect();
        Self { total: from.total.into(), via }
    }
}

impl From<inputs::Context> for Context {
    fn from(from: inputs::Context) -> Self {
        let cause = match from.cause {
            inputs::Cause::Unknown => Cause::Unknown,
            inputs::Cause::Read => Cause::Read,
            inputs::Cause::Write => Cause::Write,
        };
        let group = from.group.map(|inputs::Group { prefix, streams, home, traffic }| Group {
            prefix,
            streams,
            home,
            traffic: traffic.map(Into::into),
        });
        let nodes = from.nodes.into_iter().map(|node| NodeContext {
            id: node.id,
            labels: node.labels.into_iter().map(Into::into).collect(),
            groups: node.groups,
            load: node.load.map(Into::into),
        });
        Self { cause, traffic: from.traffic.map(Into::into), group, nodes: nodes.collect() }
    }
}

impl From<routing::Operation> for Operation {
    fn from(from: routing::Operation) -> Self {
        match from {
            routing::Operation::Create => Self::Create,
            routing::Operation::Append => Self::Append,
            routing::Operation::Read => Self::Read,
            routing::Operation::Tail => Self::Tail,
            routing::Operation::Inspect => Self::Inspect,
            routing::Operation::Delete => Self::Delete,
        }
    }
}

impl From<routing::Ownership> for Ownership {
    fn from(from: routing::Ownership) -> Self {
        match from {
            routing::Ownership::Unregistered => Self::Unregistered,
            routing::Ownership::Unplaced => Self::Unplaced,
            routing::Ownership::Placed(node) => Self::Placed(node),
            routing::Ownership::Opened(node) => Self::Opened(node),
            routing::Ownership::Closed(node) => Self::Closed(node),
            routing::Ownership::Transferring(routing::Transfer { source, target }) => {
                Self::Transferring { source, target }
            }
        }
    }
}

impl From<routing::Request> for Request {
    fn from(from: routing::Request) -> Self {
        let client = from.client.map(|address| match address {
            routing::IpAddress::V4(bits) => IpAddr::V4(bits.into()),
            routing::IpAddress::V6((high, low)) => {
                IpAddr::V6((u128::from(high) << 64 | u128::from(low)).into())
            }
        });
        let headers = from.headers.into_iter().map(|header| (header.name, header.value)).collect();
        Self { path: from.path, host: from.host, client, headers }
    }
}

impl From<Status> for routing::Status {
    fn from(from: Status) -> Self {
        match from {
            Status::Forbidden => Self::Forbidden,
            Status::TooManyRequests => Self::TooManyRequests,
            Status::Unavailable => Self::Unavailable,
        }
    }
}

impl From<Decision> for routing::Decision {
    fn from(from: Decision) -> Self {
        match from {
            Decision::ServeHere => Self::ServeHere,
            Decision::Redirect(node) => Self::Redirect(node),
            Decision::Forward(node) => Self::Forward(node),
            Decision::RedirectTo(node, name) => Self::RedirectTo(routing::NamedAddress { node, name }),
            Decision::Reject(status, reason) => {
                Self::Reject(routing::Rejection { status: status.into(), reason })
            }
        }
    }
}
