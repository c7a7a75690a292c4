//! Sums up the classes of requests that a policy would break, by tenant and network.

use headwater_node_api::routes::describe_requests;
use headwater_policy::{ClassKey, Network};
use std::collections::BTreeMap;
use std::time::Duration;

const MAX_LINES: usize = 20;

/// The classes that get one problem.
#[derive(Default)]
pub(super) struct Lockouts(BTreeMap<GroupKey, Group>);

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct GroupKey {
    first_segment: String,
    subnet: Option<Network>,
    operation: &'static str,
    verb: &'static str,
}

struct Group {
    /// The name of all its classes, or else the directory that they share.
    name: String,
    /// The clients of all its classes, or else their subnet.
    clients: Option<Network>,
    age: Option<Duration>,
    reason: String,
}

impl Lockouts {
    /// `verb` is what the policy does to the class, such as `rejects`.
    pub(super) fn add(&mut self, verb: &'static str, class: &ClassKey, age: Option<Duration>, reason: &str) {
        let name = class.names.to_string();
        let subnet = class.clients.map(Network::subnet);
        let first_segment = name.split_inclusive('/').take(2).collect();
        let key = GroupKey { first_segment, subnet, operation: class.operation.as_str(), verb };

        let first = || Group { name: name.clone(), clients: class.clients, age, reason: reason.to_owned() };
        let group = self.0.entry(key).or_insert_with(first);
        if group.name != name {
            group.name = shared_directory(&group.name, &name);
        }
        if group.clients != class.clients {
            group.clients = subnet;
        }
        group.age = group.age.into_iter().chain(age).min();
    }

    /// Such as ``rejects appends to `/billing/` from 10.2.0.0/24, last seen 40 minutes ago: 403 closed``.
    pub(super) fn lines(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for (GroupKey { operation, verb, .. }, group) in self.0.iter().take(MAX_LINES) {
            let name = format!("`{}`", group.name);
            let clients = group.clients.map(|clients| clients.to_string());
            let age = group.age.map(|age| age.as_secs());
            let requests = describe_requests(operation, &name, clients.as_deref(), age);
            lines.push(format!("{verb} {requests}: {}", group.reason));
        }

        if self.0.len() > MAX_LINES {
            lines.push(format!("breaks {} more kinds of requests", self.0.len() - MAX_LINES));
        }
        lines
    }
}

fn shared_directory(first: &str, second: &str) -> String {
    let pairs = first.split_inclusive('/').zip(second.split_inclusive('/'));
    pairs.take_while(|(mine, theirs)| mine == theirs).map(|(segment, _)| segment).collect()
}
