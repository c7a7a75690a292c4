//! The table of the requests that this node has routed, for operators and rehearsals. In memory only, and never
//! shown to a policy.
//!
//! Each operation, name and address has its own class until the table is full. `merge.rs` then makes room.

mod class;
mod merge;
mod names;
mod network;
mod report;
#[cfg(test)]
mod tests;

pub use class::{ClassDecision, ClassKey, RequestClass, RouteVerdict};
pub use names::Names;
pub use network::Network;
pub use report::{ClassFilter, ClassReport, RECENT_REQUESTS};

use super::sample::{recorded_name, without_header_values};
use super::{Action, Operation, Ownership, RequestSource, SampledRequest};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

/// With the index and spare capacity, the table stays within 2 MiB. It also fits in one RPC response.
const MAX_BYTES: usize = 1536 << 10;
/// How many requests of merged classes the index remembers.
const MAX_ALIASES: usize = 4096;
/// An example is replaced at most this often, so most requests copy nothing.
const EXAMPLE_SECONDS: u64 = 10;
/// Long enough for a weekly job.
const KEEP_SECONDS: u64 = 8 * 24 * 3600;

/// A request and what routing did with it.
#[derive(Clone, Copy)]
pub(super) struct Routed<'a> {
    pub operation: Operation,
    pub ownership: Ownership,
    pub action: &'a Action,
    pub request: &'a dyn RequestSource,
}

pub(crate) struct RequestClasses {
    started: Duration,
    table: Mutex<Table>,
}

#[derive(Default)]
struct Table {
    /// The merged classes come first, the narrowest at the front.
    classes: Vec<RequestClass>,
    /// The position of a request's class, by the request's fingerprint. It has all classes that are not merged.
    index: BTreeMap<u64, usize>,
    bytes: usize,
    /// Counts the activations.
    activation: u64,
}

impl RequestClasses {
    pub(crate) fn new(now: Duration) -> RequestClasses {
        RequestClasses { started: now, table: Mutex::default() }
    }

    /// Counts a request in its class. `headers` names those that an example keeps.
    pub(super) fn record(&self, now: Duration, routed: Routed<'_>, headers: impl Fn() -> Vec<String>) {
        let Routed { operation, ownership, action, request } = routed;
        let now = now.as_secs();
        let name = recorded_name(request.path());
        let client = request.client();
        let fingerprint = fingerprint(operation, name, client);
        let verdict = RouteVerdict::of(action, |text| without_header_values(text, request, &headers()));

        let table = &mut *self.table.lock();
        let position = match table.index.get(&fingerprint) {
            Some(position) => *position,
            None => table.find_or_add(fingerprint, operation, name, client),
        };

        let activation = table.activation;
        let class = &mut table.classes[position];
        if let Some(decision) = class.decisions.iter_mut().find(|decision| decision.verdict == verdict)
            && decision.activation == activation
            && now < decision.example_time + EXAMPLE_SECONDS
        {
            decision.count += 1;
            decision.last = now;
            return;
        }

        let example = Arc::new(SampledRequest::capture(operation, ownership, request, headers()));
        table.bytes -= class.bytes();
        class.add(ClassDecision { verdict, count: 1, last: now, activation, example, example_time: now });
        table.bytes += class.bytes();

        if table.bytes > MAX_BYTES {
            table.make_room(now);
        }
    }

    /// Marks all decisions so far as those of an earlier policy.
    pub(crate) fn policy_changed(&self) {
        self.table.lock().activation += 1;
    }

    pub(crate) fn report(&self, now: Duration, filter: &ClassFilter) -> ClassReport {
        let recorded_for = Some(now.saturating_sub(self.started));
        let now = now.as_secs();

        let table = self.table.lock();
        let activation = table.activation;
        let mut classes = match filter {
            ClassFilter::All => table.classes.clone(),
            ClassFilter::RejectionsOf(name) => table.rejections_of(recorded_name(name)),
        };
        drop(table);

        drop_expired(&mut classes, now);
        ClassReport { classes, recorded_for, now, activation }
    }
}

impl Table {
    /// The position of the class of a request that is not in the index.
    fn find_or_add(
        &mut self,
        fingerprint: u64,
        operation: Operation,
        name: &str,
        client: Option<IpAddr>,
    ) -> usize {
        if self.index.len() >= self.classes.len() + MAX_ALIASES {
            let merged = self.merged().count();
            self.index.retain(|_, position| *position >= merged);
        }

        let found = self.merged().position(|class| class.key.contains(operation, name, client));
        let position = found.unwrap_or_else(|| {
            let class = RequestClass { key: ClassKey::exact(operation, name, client), decisions: Vec::new() };
            self.bytes += class.bytes();
            self.classes.push(class);
            self.classes.len() - 1
        });
        self.index.insert(fingerprint, position);
        position
    }

    fn merged(&self) -> impl Iterator<Item = &RequestClass> {
        self.classes.iter().take_while(|class| class.key.is_merged())
    }

    #[cold]
    fn make_room(&mut self, now: u64) {
        drop_expired(&mut self.classes, now);
        loop {
            self.bytes = self.classes.iter().map(RequestClass::bytes).sum();
            if self.bytes <= MAX_BYTES {
                break;
            }
            merge::merge_flood(&mut self.classes);
        }

        self.classes.sort_by_cached_key(|RequestClass { key, .. }| {
            let narrowness = (key.clients.map(Network::length), key.names.text().len());
            (!key.is_merged(), std::cmp::Reverse(narrowness))
        });

        self.index.clear();
        for (position, RequestClass { key, decisions }) in self.classes.iter().enumerate() {
            if !key.is_merged() {
                let client = decisions[0].example.data.client();
                self.index.insert(fingerprint(key.operation, key.names.text(), client), position);
            }
        }
    }

    fn rejections_of(&self, name: &str) -> Vec<RequestClass> {
        let mut classes =
            Vec::from_iter(self.classes.iter().filter(|it| it.key.names.contains(name)).cloned());
        for class in &mut classes {
            class.decisions.retain(|decision| decision.verdict.is_rejection());
        }
        classes
    }
}

/// Also drops the classes that have no decision.
fn drop_expired(classes: &mut Vec<RequestClass>, now: u64) {
    classes.retain_mut(|class| {
        class.decisions.retain(|decision| now < decision.last + KEEP_SECONDS);
        !class.decisions.is_empty()
    });
}

/// A collision would only count a request in another class.
fn fingerprint(operation: Operation, name: &str, client: Option<IpAddr>) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one((name, operation as u8, client))
}
