//! Counts decisions by class of requests, in bounded memory.
//!
//! Each operation, name and address has its own class until the table is full. `merge.rs` then makes room.

use super::class::Verdict;
use super::{ClassDecision, ClassKey, EXAMPLE_SECONDS, Network, RequestClass, merge};
use crate::routing::sample::recorded_name;
use crate::routing::{Operation, RequestSource, SampledRequest};
use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::net::IpAddr;
use std::sync::Arc;

/// How many requests of merged classes the index remembers.
pub(super) const MAX_ALIASES: usize = 4096;
/// Long enough for a weekly job.
const KEEP_SECONDS: u64 = 8 * 24 * 3600;

/// What makes two requests equal.
pub(super) struct Identity<'a> {
    operation: Operation,
    name: &'a str,
    client: Option<IpAddr>,
    /// Its host and headers only select a decision within the class.
    request: &'a dyn RequestSource,
    /// A collision would only count a request in another class.
    pub fingerprint: u64,
}

impl<'a> Identity<'a> {
    pub(crate) fn of(operation: Operation, request: &'a dyn RequestSource) -> Identity<'a> {
        let name = recorded_name(request.path());
        let client = request.client();
        let fingerprint =
            BuildHasherDefault::<DefaultHasher>::new().hash_one((name, operation as u8, client));
        Identity { operation, name, client, request, fingerprint }
    }
}

pub(super) struct Table<V> {
    /// The merged classes come first, the narrowest at the front.
    classes: Vec<RequestClass<V>>,
    /// The position of a request's class, by the request's fingerprint. It has all classes that are not merged.
    pub index: BTreeMap<u64, usize>,
    bytes: usize,
    max_bytes: usize,
    /// Counts the activations.
    pub activation: u64,
}

impl<V: Verdict> Table<V> {
    pub(crate) fn new(max_bytes: usize) -> Table<V> {
        Table { classes: Vec::new(), index: BTreeMap::new(), bytes: 0, max_bytes, activation: 0 }
    }

    pub(crate) fn classes(&self) -> &[RequestClass<V>] {
        &self.classes
    }

    /// Counts a request in its class.
    pub(crate) fn record(
        &mut self,
        now: u64,
        identity: &Identity<'_>,
        verdict: &V,
        capture: impl FnOnce() -> Arc<SampledRequest>,
    ) {
        let position = match self.index.get(&identity.fingerprint) {
            Some(position) => *position,
            None => self.find_or_add(identity),
        };

        let activation = self.activation;
        let class = &mut self.classes[position];
        let found = class.find(verdict, |example| example.compare(identity.request, |_| true));
        if let Some(decision) = found.map(|position| &mut class.decisions[position])
            && decision.activation == activation
            && now < decision.example_time + EXAMPLE_SECONDS
        {
            decision.count += 1;
            decision.last = now;
            return;
        }

        let verdict = verdict.clone();
        let example = capture();
        self.bytes -= class.bytes();
        class.add(ClassDecision { verdict, count: 1, last: now, activation, example, example_time: now });
        self.bytes += class.bytes();

        if self.bytes > self.max_bytes {
            self.make_room(now);
        }
    }

    /// The position of the class of a request.
    pub(crate) fn find(&self, identity: &Identity<'_>) -> Option<usize> {
        self.index.get(&identity.fingerprint).copied().or_else(|| self.find_merged(identity))
    }

    fn find_merged(&self, identity: &Identity<'_>) -> Option<usize> {
        self.merged().position(|class| class.key.contains(identity.operation, identity.name, identity.client))
    }

    /// The position of the class of a request that is not in the index.
    fn find_or_add(&mut self, identity: &Identity<'_>) -> usize {
        if self.index.len() >= self.classes.len() + MAX_ALIASES {
            let merged = self.merged().count();
            self.index.retain(|_, position| *position >= merged);
        }

        let position = self.find_merged(identity).unwrap_or_else(|| {
            let key = ClassKey::exact(identity.operation, identity.name, identity.client);
            let class = RequestClass { key, decisions: Vec::new() };
            self.bytes += class.bytes();
            self.classes.push(class);
            self.classes.len() - 1
        });
        self.index.insert(identity.fingerprint, position);
        position
    }

    fn merged(&self) -> impl Iterator<Item = &RequestClass<V>> {
        self.classes.iter().take_while(|class| class.key.is_merged())
    }

    #[cold]
    fn make_room(&mut self, now: u64) {
        drop_expired(&mut self.classes, now);
        loop {
            self.bytes = self.classes.iter().map(RequestClass::bytes).sum();
            if self.bytes <= self.max_bytes {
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
                let identity = Identity::of(key.operation, &decisions[0].example.data);
                self.index.insert(identity.fingerprint, position);
            }
        }
    }
}

/// Also drops the classes that have no decision.
pub(super) fn drop_expired<V>(classes: &mut Vec<RequestClass<V>>, now: u64) {
    classes.retain_mut(|class| {
        class.decisions.retain(|decision| now < decision.last + KEEP_SECONDS);
        !class.decisions.is_empty()
    });
}
