//! One node's table of request classes, as it reports it. Sent between nodes, so the field order is fixed.

use super::table::drop_expired;
use super::{ClassDecision, ClassKey, RequestClass, RouteVerdict};
use crate::routing::SampledRequest;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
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
    /// How long the node has been recording. `None` for the sample of an earlier release, whose requests are all
    /// recent, but have no times or counts.
    pub recorded_for: Option<Duration>,
    pub(super) now: u64,
    pub(super) activation: u64,
}

impl ClassReport {
    /// Converts the sample of an earlier release.
    pub fn from_sample(sample: Vec<SampledRequest>) -> ClassReport {
        let mut classes = Vec::new();
        for request in sample {
            let key = ClassKey::of(&request);
            let decision = ClassDecision {
                verdict: RouteVerdict::Admit,
                count: 0,
                last: 0,
                activation: 0,
                example: Arc::new(request),
                example_time: 0,
            };
            classes.push(RequestClass { key, decisions: vec![decision] });
        }
        ClassReport { classes, recorded_for: None, now: 0, activation: 0 }
    }

    /// The sample that an earlier release expects: recent requests that were admitted.
    pub fn to_sample(&self) -> Vec<SampledRequest> {
        let decisions = self.classes.iter().flat_map(|class| &class.decisions);
        let recent =
            decisions.filter(|decision| !decision.verdict.is_rejection() && self.is_recent(decision));
        recent.map(|decision| SampledRequest::clone(&decision.example)).collect()
    }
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
