//! Sums up the requests whose result would change, by tenant and network.

use super::recorded::Recorded;
use headwater_node_admin_api::routes::{describe_operation, describe_requests, last_seen};
use headwater_node_admin_api::stream_groups::{first_segment, shared_directory};
use headwater_node_metadata::NodeId;
use headwater_node_policy::{ClassKey, Network, Operation};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const MAX_LINES: usize = 20;

/// What the new policy does to some requests.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Effect {
    Rejects,
    FailsOn,
    Admits,
    /// They were rejected last time, but the active policy would admit them.
    RejectsAgain,
    RejectsDifferently,
    /// Each way is a group of its own.
    SendsElsewhere(String),
}

impl Effect {
    pub(crate) fn verb(&self) -> &'static str {
        match self {
            Effect::Rejects | Effect::RejectsAgain | Effect::RejectsDifferently => "rejects",
            Effect::FailsOn => "fails on",
            Effect::Admits => "admits",
            Effect::SendsElsewhere(_) => "sends",
        }
    }
}

/// The affected part of each class, by effect, operation, names and clients.
#[derive(Default)]
pub(super) struct Groups(BTreeMap<(Effect, &'static str, String, Option<Network>), Part>);

struct Part {
    /// The narrowest class of its requests. It tells one tenant from the rest of a merged class.
    class: ClassKey,
    age: Option<Duration>,
    reason: String,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct GroupKey {
    first_segment: String,
    subnet: Option<Network>,
    operation: &'static str,
    effect: Effect,
}

struct Group {
    /// The name of all its parts, or else the directory that they share.
    name: String,
    /// The clients of all its parts, or else their subnet.
    clients: Option<Network>,
    age: Option<Duration>,
    reason: String,
}

impl Groups {
    pub(crate) fn add(&mut self, effect: Effect, recorded: &Recorded<'_>, reason: &str) {
        let Recorded { class, request, age, .. } = *recorded;
        let own = ClassKey::of(request);
        let key = (effect, class.operation.as_str(), class.names.to_string(), class.clients);

        let first = || Part { class: own.clone(), age, reason: reason.to_owned() };
        let part = self.0.entry(key).or_insert_with(first);
        part.class.join(&own);
        part.age = part.age.into_iter().chain(age).min();
    }

    /// Such as ``rejects appends to `/billing/` from 10.2.0.0/24, last seen 40 minutes ago: 403 closed``. `verb`
    /// stands for the effects in a last line that counts the omitted ones.
    pub(crate) fn lines(self, verb: &str) -> Vec<String> {
        let mut groups = BTreeMap::new();
        for ((effect, operation, ..), Part { class, age, reason }) in self.0 {
            let name = class.names.to_string();
            let subnet = class.clients.map(Network::subnet);
            let key = GroupKey { first_segment: first_segment(&name).to_owned(), subnet, operation, effect };

            let first = || Group { name: name.clone(), clients: class.clients, age, reason };
            let group = groups.entry(key).or_insert_with(first);
            if group.name != name {
                group.name = shared_directory(&group.name, &name);
            }
            if group.clients != class.clients {
                group.clients = subnet;
            }
            group.age = group.age.into_iter().chain(age).min();
        }

        limit_lines(groups.iter().map(|(key, group)| describe(key, group)).collect(), verb)
    }
}

fn describe(key: &GroupKey, Group { name, clients, age, reason }: &Group) -> String {
    let verb = key.effect.verb();
    let clients = clients.map(|clients| clients.to_string());
    let requests = describe_requests(key.operation, &format!("`{name}`"), clients.as_deref());
    match &key.effect {
        Effect::Rejects | Effect::FailsOn => {
            format!("{verb} {requests}, last seen {}: {reason}", last_seen(age.map(|age| age.as_secs())))
        }
        Effect::Admits => format!("{verb} {requests}, which are rejected now: {reason}"),
        Effect::RejectsAgain => format!("{verb} {requests} again: {reason}"),
        Effect::RejectsDifferently => format!("{verb} {requests} differently: {reason}"),
        Effect::SendsElsewhere(way) => format!("{verb} {requests} elsewhere: {way}"),
    }
}

pub(super) fn limit_lines(mut lines: Vec<String>, verb: &str) -> Vec<String> {
    if lines.len() > MAX_LINES {
        let omitted = lines.len() - MAX_LINES;
        lines.truncate(MAX_LINES);
        lines.push(format!("{verb} {omitted} more kinds of requests"));
    }
    lines
}

/// Such as `appends to, creates of and deletes of`.
pub(super) fn describe_operations(operations: &BTreeSet<&'static str>) -> String {
    if operations.len() == Operation::ALL.len() {
        return "all requests for".to_owned();
    }

    let list = Vec::from_iter(operations.iter().copied().map(describe_operation)).join(", ");
    match list.rsplit_once(", ") {
        Some((others, last)) => format!("{others} and {last}"),
        None => list,
    }
}

pub(super) fn describe_nodes(ids: &BTreeSet<NodeId>) -> String {
    let noun = if ids.len() == 1 { "node" } else { "nodes" };
    format!("{noun} {}", Vec::from_iter(ids.iter().map(NodeId::to_string)).join(", "))
}
