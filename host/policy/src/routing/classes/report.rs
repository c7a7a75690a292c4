//! One node's table of request classes, as it reports it. Sent between nodes, so the field order is fixed.

use super::table::drop_expired;
use super::{ClassDecision, RequestClass, RouteVerdict};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// A request is recent for this long.
pub const RECENT_REQUESTS: Duration = Duration::from_secs(3600);

/// Which part of a table to report.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum ClassFilter {
    /// Everything.
    All,
    /// The rejections in the classes that have this name.
    RejectionsOf(String),
}

/// The request classes of one node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ClassReport<V = RouteVerdict> {
    /// The classes, in no order.
    pub classes: Vec<RequestClass<V>>,
    /// How long the node has been recording. Always set: it is an `Option` only on the wire.
    pub recorded_for: Option<Duration>,
    pub(super) now: u64,
    pub(super) activation: u64,
}

impl<V> ClassReport<V> {
    pub(super) fn new(
        mut classes: Vec<RequestClass<V>>,
        started: Duration,
        now: Duration,
        activation: u64,
    ) -> ClassReport<V> {
        drop_expired(&mut classes, now.as_secs());
        ClassReport {
            classes,
            recorded_for: Some(now.saturating_sub(started)),
            now: now.as_secs(),
            activation,
        }
    }

    /// How long ago a decision was last made, if that is known.
    pub fn age(&self, decision: &ClassDecision<V>) -> Option<Duration> {
        self.recorded_for.map(|_| Duration::from_secs(self.now.saturating_sub(decision.last)))
    }

    /// Whether a decision was made within [`RECENT_REQUESTS`].
    pub fn is_recent(&self, decision: &ClassDecision<V>) -> bool {
        self.age(decision).is_none_or(|age| age <= RECENT_REQUESTS)
    }

    /// Whether a decision was made since the node's last activation.
    pub fn is_current(&self, decision: &ClassDecision<V>) -> bool {
        decision.activation == self.activation
    }
}
