//! What a configuration does, for the host's checks, rehearsals and caching. See [`Policy::report`](super::Policy::report).

use super::Operation;

/// The rules of a configuration, and what is wrong with them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// The rules of placement. [`Policy::placement_rule`](super::Policy::placement_rule) says which one applies.
    pub placements: Vec<PlacementRule>,
    /// The first that matches a request applies. Rehearsals make up requests for them.
    pub routes: Vec<RouteRule>,
    /// Whether `routes` show every way in which a rejection depends on the client. If not, all reads are private
    /// under a configuration that sees the client's address or a header.
    pub routes_are_complete: bool,
    /// Rules that would not hold. They stop a deployment, but a stored configuration still loads.
    pub errors: Vec<Finding>,
    /// Shown to the operator.
    pub warnings: Vec<Finding>,
}

/// A rule of placement.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PlacementRule {
    /// Where it starts in the configuration, counted from 1.
    pub line: u32,
    /// The start of the names that it is about. A segment `*` stands for any segment.
    pub path: String,
}

/// A rule of routing. It matches the requests that meet all of its conditions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RouteRule {
    /// Where it starts in the configuration, counted from 1.
    pub line: u32,
    /// The start of the names that it is about. A segment `*` stands for any segment.
    pub path: String,
    /// Empty for all operations.
    pub operations: Vec<Operation>,
    /// Networks such as `10.0.0.0/8`, or addresses. Empty for all clients.
    pub clients: Vec<String>,
    /// The labels that the stream must have.
    pub when: Vec<Condition>,
    /// Whether it rejects the requests.
    pub rejects: bool,
    /// The named address that it redirects to.
    pub address: Option<String>,
}

/// Met by a stream that has this label with one of the values.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Condition {
    /// The label's key.
    pub key: String,
    /// The values that meet it.
    pub values: Vec<String>,
}

/// An error or a warning.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Finding {
    /// The line of the configuration, counted from 1.
    pub line: u32,
    /// What is wrong, and how to correct it.
    pub message: String,
}
