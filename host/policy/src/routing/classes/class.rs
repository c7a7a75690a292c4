//! A class of requests, and the policy's decisions on it. Sent between nodes, so the field order is fixed.

use super::{Names, Network};
use crate::routing::sample::Likeness;
use crate::routing::{Action, Decision, Operation, SampledRequest};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

/// A policy may give each request another reason.
const MAX_VERDICTS: usize = 6;
/// The decisions of one verdict, whose examples differ in their headers or hosts.
const MAX_EXAMPLES: usize = 8;
/// Those of them that have the same headers. A header may have another value in each request.
const MAX_VALUES: usize = 3;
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

/// The requests of a class that got one verdict. Admitted ones also have like headers.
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
    /// Whether requests with other headers get decisions of their own, for a rehearsal to try.
    fn tells_headers_apart(&self) -> bool {
        false
    }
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
    /// The position of the decision that counts a request, unless it needs a new one. `compare` compares the request
    /// with an example.
    pub(super) fn find(&self, verdict: &V, compare: impl Fn(&SampledRequest) -> Likeness) -> Option<usize> {
        let mut examples = 0;
        let mut values = 0;
        let mut last = None;
        let mut last_with_same_headers = None;
        for (position, decision) in self.decisions.iter().enumerate() {
            if decision.verdict != *verdict {
                continue;
            }

            let likeness =
                if verdict.tells_headers_apart() { compare(&decision.example) } else { Likeness::Equal };
            match likeness {
                Likeness::Equal => return Some(position),
                Likeness::OtherValues => {
                    values += 1;
                    last_with_same_headers = Some(position);
                }
                Likeness::OtherHeaders => {}
            }
            examples += 1;
            last = Some(position);
        }

        if values >= MAX_VALUES || examples >= MAX_EXAMPLES { last_with_same_headers.or(last) } else { None }
    }

    /// Adds to the decision that counts such requests, if there is one. Otherwise it may displace the oldest rejection.
    pub(super) fn add(&mut self, mut decision: ClassDecision<V>) {
        if let Some(position) =
            self.find(&decision.verdict, |example| example.compare_recorded(&decision.example))
        {
            let same = &mut self.decisions[position];
            if (decision.last, decision.activation) > (same.last, same.activation) {
                std::mem::swap(same, &mut decision);
            }
            same.count += decision.count;
            return;
        }

        self.decisions.reserve_exact(1);
        self.decisions.push(decision);
        while self.count_verdicts() > MAX_VERDICTS {
            self.decisions.sort_by_key(|it| (!it.verdict.is_displaced_first(), it.last));
            self.decisions.remove(0);
        }
    }

    fn count_verdicts(&self) -> usize {
        let is_first = |(position, decision): &(usize, &ClassDecision<V>)| {
            self.decisions[..*position].iter().all(|earlier| earlier.verdict != decision.verdict)
        };
        self.decisions.iter().enumerate().filter(is_first).count()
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

    fn tells_headers_apart(&self) -> bool {
        !self.is_rejection()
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
