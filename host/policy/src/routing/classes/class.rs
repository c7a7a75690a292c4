//! A class of requests, and the policy's decisions on it. Sent between nodes, so the field order is fixed.

use super::{Names, Network};
use crate::routing::{Action, Decision, Operation, SampledRequest};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

/// A policy may give each request another reason.
const MAX_DECISIONS: usize = 6;
/// What the allocator and the table's index add to a class.
const OVERHEAD_BYTES: usize = 64;

/// The requests with one operation on some names from some clients.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RequestClass<V = RouteVerdict> {
    /// Which requests belong to it.
    pub key: ClassKey,
    /// What the policy did with them. In a report, a merged class also has its sampled requests, which come last and
    /// have a count of 0. Release 0.1.6 takes them for further decisions.
    pub decisions: Vec<ClassDecision<V>>,
}

/// Identifies a [`RequestClass`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ClassKey {
    /// The operation.
    pub operation: Operation,
    /// The stream names.
    pub names: Names,
    /// `None` if the address is unknown.
    pub clients: Option<Network>,
}

/// The requests of a class that got one verdict.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ClassDecision<V = RouteVerdict> {
    /// What the policy decided.
    pub verdict: V,
    /// How often it did.
    pub count: u64,
    /// When it last did, in seconds of the node's monotonic clock.
    pub last: u64,
    /// The number of activations on the node until then.
    pub(super) activation: u64,
    /// One of the requests.
    pub example: Arc<SampledRequest>,
    pub(super) example_time: u64,
}

/// What a table counts requests by.
pub trait Verdict: Clone + PartialEq {
    /// Whether it makes room for other verdicts, even older ones.
    fn is_displaced_first(&self) -> bool;
    /// The length of its texts.
    fn text_bytes(&self) -> usize;
}

/// An [`Action`] without its node, which differs from stream to stream.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum RouteVerdict {
    /// Rejected with this status and reason.
    Reject(u16, Arc<str>),
    /// Served by the node that received it.
    Serve,
    /// Forwarded.
    Forward,
    /// Redirected to this named address, or to the default one.
    Redirect(Option<Arc<str>>),
    /// Never recorded. It keeps the positions of the other variants on the wire.
    Admit,
}

impl<V: Verdict> RequestClass<V> {
    /// Adds to the decision with the same verdict, if there is one. Otherwise it may displace the oldest rejection.
    pub(super) fn add(&mut self, mut decision: ClassDecision<V>) {
        if let Some(same) = self.decisions.iter_mut().find(|it| it.verdict == decision.verdict) {
            if (decision.last, decision.activation) > (same.last, same.activation) {
                std::mem::swap(same, &mut decision);
            }
            same.count += decision.count;
            return;
        }

        self.decisions.reserve_exact(1);
        self.decisions.push(decision);
        if self.decisions.len() > MAX_DECISIONS {
            self.decisions.sort_by_key(|it| (!it.verdict.is_displaced_first(), it.last));
            self.decisions.remove(0);
        }
    }

    /// An estimate of its memory.
    pub(super) fn bytes(&self) -> usize {
        let mut bytes = size_of::<Self>() + OVERHEAD_BYTES + self.key.names.text().len();
        bytes += self.decisions.capacity() * size_of::<ClassDecision<V>>();
        bytes + self.decisions.iter().map(ClassDecision::heap_bytes).sum::<usize>()
    }
}

impl<V: Verdict> ClassDecision<V> {
    pub(super) fn heap_bytes(&self) -> usize {
        self.example.bytes() + self.verdict.text_bytes()
    }
}

impl ClassKey {
    pub(super) fn exact(operation: Operation, name: &str, client: Option<IpAddr>) -> ClassKey {
        ClassKey { operation, names: Names::single(name), clients: client.map(Network::single) }
    }

    /// The class of one request.
    pub fn of(request: &SampledRequest) -> ClassKey {
        ClassKey::exact(request.operation, request.path(), request.client())
    }

    /// Widens it to the narrowest class that also has the requests of `other`. Both must have one operation, number
    /// of segments and address family, as the parts of a merged class do.
    pub fn join(&mut self, other: &ClassKey) {
        self.names = self.names.join(&other.names);
        self.clients = self.clients.zip(other.clients).map(|(mine, theirs)| mine.join(theirs));
    }

    /// Whether it stands for several names or addresses.
    pub fn is_merged(&self) -> bool {
        !self.names.is_single() || self.clients.is_some_and(|clients| !clients.is_single())
    }

    pub(super) fn contains(&self, operation: Operation, name: &str, client: Option<IpAddr>) -> bool {
        let has_client = || match (self.clients, client) {
            (Some(clients), Some(client)) => clients.contains(client),
            (clients, client) => clients.is_none() && client.is_none(),
        };
        self.operation == operation && self.names.contains(name) && has_client()
    }
}

impl RouteVerdict {
    /// Whether the request was rejected.
    pub fn is_rejection(&self) -> bool {
        matches!(self, RouteVerdict::Reject(..))
    }

    /// The reason of a rejection, or the named address of a redirect.
    pub fn text(&self) -> Option<&str> {
        match self {
            RouteVerdict::Reject(_, text) | RouteVerdict::Redirect(Some(text)) => Some(text),
            _ => None,
        }
    }

    /// `shown` gives the part of a policy's text that may be kept.
    pub fn of(action: &Action, shown: impl FnOnce(&Arc<str>) -> Arc<str>) -> RouteVerdict {
        match action {
            Action::Route(Decision::Here) => RouteVerdict::Serve,
            Action::Route(Decision::Forward(_)) => RouteVerdict::Forward,
            Action::Route(Decision::Redirect(_)) => RouteVerdict::Redirect(None),
            Action::RedirectTo(_, address) => RouteVerdict::Redirect(Some(shown(address))),
            Action::Reject(status, reason) => RouteVerdict::Reject(*status, shown(reason)),
        }
    }
}

impl Verdict for RouteVerdict {
    fn is_displaced_first(&self) -> bool {
        self.is_rejection()
    }

    fn text_bytes(&self) -> usize {
        self.text().map_or(0, str::len)
    }
}

impl fmt::Display for RouteVerdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RouteVerdict::Reject(status, reason) => write!(f, "reject {status}: {reason}"),
            RouteVerdict::Serve => f.write_str("serve"),
            RouteVerdict::Forward => f.write_str("forward"),
            RouteVerdict::Redirect(None) => f.write_str("redirect"),
            RouteVerdict::Redirect(Some(address)) => write!(f, "redirect to {address}"),
            RouteVerdict::Admit => f.write_str("admit"),
        }
    }
}
