//! The arguments and results of a policy's functions.

use super::cluster::{self, Label, NodeId, Ownership};
use std::net::IpAddr;

/// A policy's name and the inputs it needs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Description {
    /// Letters, digits, `-`, `_` and `.`.
    pub name: String,
    /// The policy's own version.
    pub version: String,
    /// What it does, in one sentence.
    pub summary: String,
    /// Whether `place` receives node labels.
    pub needs_labels: bool,
    /// Whether `place` receives load reports.
    pub needs_load: bool,
    /// Whether `route` receives the request.
    pub needs_request: bool,
}

impl Description {
    /// Describes a policy that needs no optional input.
    pub fn new(name: &str, version: &str, summary: &str) -> Self {
        Self { name: name.into(), version: version.into(), summary: summary.into(), ..Self::default() }
    }

    /// Passes node labels to `place`.
    pub fn with_labels(self) -> Self {
        Self { needs_labels: true, ..self }
    }

    /// Passes load reports to `place`.
    pub fn with_load(self) -> Self {
        Self { needs_load: true, ..self }
    }

    /// Passes the request to `route`.
    pub fn with_request(self) -> Self {
        Self { needs_request: true, ..self }
    }
}

/// Why `place` is called.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Trigger {
    /// The stream has never had an owner.
    #[default]
    FirstUse,
    /// Its owner failed.
    Failover,
    /// Its owner released it, and it is needed again.
    Revival,
    /// Its owner is being drained.
    Drain,
    /// Its owner is shutting down.
    Shutdown,
    /// A rebalance may move it.
    Rebalance,
    /// Checks whether the only candidate may serve it. Any verdict but a refusal permits that.
    Check,
}

/// A stream that needs an owner.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Subject {
    /// The stream's id.
    pub id: u64,
    /// The percent-encoded URL path.
    pub name: String,
    /// The stream's content type.
    pub content_type: String,
    /// The node that requested the placement. It need not be a candidate.
    pub proposer: NodeId,
    /// Empty without [`Description::with_labels`].
    pub proposer_labels: Vec<Label>,
    /// The current or last owner. It need not be a candidate.
    pub previous: Option<NodeId>,
    /// Why the policy is called.
    pub trigger: Trigger,
}

impl Subject {
    /// Returns the value of one of the proposer's labels.
    pub fn proposer_label(&self, key: &str) -> Option<&str> {
        cluster::label(&self.proposer_labels, key)
    }
}

/// The outcome of a placement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Choice {
    /// One of the candidates.
    Node(NodeId),
    /// The host picks the candidate with the fewest streams per slot.
    NoPreference,
    /// No candidate may serve the stream.
    Refuse,
}

/// A choice and its reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verdict {
    /// The outcome.
    pub choice: Choice,
    /// Shown by `headwater explain`. The host truncates it to 200 bytes.
    pub reason: String,
}

impl Verdict {
    /// Chooses a candidate.
    pub fn node(node: NodeId, reason: impl Into<String>) -> Self {
        Self { choice: Choice::Node(node), reason: reason.into() }
    }

    /// Chooses a candidate, or has no preference if there is none.
    pub fn prefer(node: Option<NodeId>, reason: impl Into<String>) -> Self {
        node.map_or_else(|| Self::no_preference(""), |node| Self::node(node, reason))
    }

    /// Lets the host choose among all candidates.
    pub fn no_preference(reason: impl Into<String>) -> Self {
        Self { choice: Choice::NoPreference, reason: reason.into() }
    }

    /// Refuses all candidates. Clients get 503 with the reason.
    pub fn refuse(reason: impl Into<String>) -> Self {
        Self { choice: Choice::Refuse, reason: reason.into() }
    }
}

/// The parts of a [`Request`] that a policy reads. The host may leave the others empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RequestFields {
    /// Selects [`Request::path`].
    pub path: bool,
    /// Selects [`Request::host`].
    pub host: bool,
    /// Selects [`Request::client`].
    pub client: bool,
    /// Header names. Credentials are never passed.
    pub headers: Vec<String>,
}

/// The request to route.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Request {
    /// The percent-encoded URL path, without the query.
    pub path: String,
    /// The requested host, in lower case and without the port.
    pub host: String,
    /// The client's address, resolved through trusted proxies.
    pub client: Option<IpAddr>,
    /// Names and values of the selected headers that the request has.
    pub headers: Vec<(String, String)>,
}

impl Request {
    /// Returns the value of a header. The name is case-insensitive.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| value.as_str())
    }
}

/// The HTTP status of a rejection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    /// 403.
    Forbidden,
    /// 429.
    TooManyRequests,
    /// 503.
    Unavailable,
}

/// Where a request goes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    /// Serve it on this node.
    ServeHere,
    /// Respond with 307 to a node's default address.
    Redirect(NodeId),
    /// Proxy it to a node.
    Forward(NodeId),
    /// Respond with 307 to a node's named address. The host forwards if the node has no such address.
    RedirectTo(NodeId, String),
    /// Respond with an error status and a reason.
    Reject(Status, String),
}

impl Decision {
    /// Applies `send` to the owner if that is another node, and serves locally otherwise.
    pub fn to_owner(here: NodeId, ownership: Ownership, send: impl FnOnce(NodeId) -> Self) -> Self {
        ownership.owner().filter(|owner| *owner != here).map_or(Self::ServeHere, send)
    }
}
