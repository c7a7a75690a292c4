//! The contents of a scenario file, and their validation.

use super::inputs::{CauseSpec, GroupSpec, NodeKey, RatesByNode};
use super::{Expected, OperationSpec, OwnershipSpec, ScenarioError, syntax};
use crate::routing::RequestData;
use crate::trial::Node;
use headwater_node_metadata::check_label;
use headwater_node_metadata::decision::{Config, Trigger};
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};

/// The most streams of a case, whose results are all kept in memory.
const MAX_COUNT: u64 = 100_000;
/// The most streams of all the cases in a file.
const MAX_TOTAL_COUNT: u64 = 1_000_000;

pub(super) const TRIGGERS: [(&str, Trigger); 7] = [
    ("first-use", Trigger::FirstUse),
    ("failover", Trigger::Failover),
    ("revival", Trigger::Revival),
    ("drain", Trigger::Drain),
    ("shutdown", Trigger::Shutdown),
    ("rebalance", Trigger::Rebalance),
    ("check", Trigger::Check),
];

/// The contents of a scenario file.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Suite {
    /// A description for readers.
    pub about: String,
    /// The name of the policy under test. Any policy is accepted if absent.
    pub policy: Option<String>,
    config: String,
    /// The cluster that each case starts from.
    pub nodes: Vec<Node>,
    pub(super) place: Vec<PlaceCase>,
    pub(super) route: Vec<RouteCase>,
}

/// A placement test case, whose streams are placed in sequence.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct PlaceCase {
    pub name: String,
    /// The stream's path. `{n}` is replaced by its number, starting at 1.
    pub stream: String,
    /// The id of one specific stream, whose name is then not a template.
    pub id: Option<u64>,
    /// The labels of each stream.
    #[serde(default)]
    pub stream_labels: BTreeMap<String, String>,
    #[serde(default = "json")]
    pub content_type: String,
    /// Defaults to the first node.
    pub proposer: Option<u64>,
    pub previous: Option<u64>,
    pub trigger: Option<String>,
    /// The number of streams to place. Each placement affects the counts that the next one sees.
    #[serde(default = "once")]
    pub count: u64,
    /// The streams take turns among this many values of `{tenant}`.
    pub tenants: Option<u64>,
    /// The cluster of this case, instead of the file's.
    pub nodes: Option<Vec<Node>>,
    pub cause: Option<CauseSpec>,
    /// Each stream's traffic, by the node that clients send it to.
    pub traffic: Option<RatesByNode>,
    /// The traffic of each node's other streams. Overrides the node's own `load`.
    #[serde(default)]
    pub load: RatesByNode,
    pub group: Option<GroupSpec>,
    /// The number of other groups on each node.
    #[serde(default)]
    pub groups: BTreeMap<NodeKey, u64>,
    pub expect: Expected,
    /// The tolerance for each count.
    #[serde(default)]
    pub within: u64,
    pub fallback: Option<String>,
    /// Text that every reason must contain.
    pub reason: Option<String>,
}

/// A routing test case.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct RouteCase {
    pub name: String,
    pub here: u64,
    pub operation: OperationSpec,
    pub ownership: OwnershipSpec,
    #[serde(default)]
    pub request: RequestData,
    #[serde(default)]
    pub stream_labels: BTreeMap<String, String>,
    pub expect: ActionSpec,
    /// Text that the reason of a rejection must contain.
    pub reason: Option<String>,
}

/// The expected result of routing.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum ActionSpec {
    Here,
    Redirect(u64),
    Forward(u64),
    RedirectTo(u64, String),
    Reject(u16),
    /// Anything but a failure.
    Any,
}

impl Suite {
    /// Parses and validates TOML or JSON.
    pub fn parse(text: &str) -> Result<Suite, ScenarioError> {
        let mut suite: Suite = syntax::parse(text).map_err(ScenarioError::Form)?;
        suite.validate()?;
        for case in &mut suite.route {
            case.request.normalize();
            case.request.labels = case.stream_labels.iter().collect();
        }
        Ok(suite)
    }

    /// The configuration that the cases are written for.
    pub fn config(&self) -> Config {
        Config::new(&self.config)
    }

    fn validate(&self) -> Result<(), ScenarioError> {
        if self.place.is_empty() && self.route.is_empty() {
            return Err(ScenarioError::Form("no [[place]] or [[route]] cases: nothing to test".to_owned()));
        }
        let place = self.place.iter().map(|case| (&case.name, case.validate(&self.nodes)));
        let route = self.route.iter().map(|case| (&case.name, case.validate()));
        place.chain(route).try_for_each(|(name, result)| {
            result.map_err(|what| ScenarioError::Meaning { case: name.clone(), what })
        })?;

        let total: u64 = self.place.iter().map(|case| case.count).sum();
        if total > MAX_TOTAL_COUNT {
            return Err(ScenarioError::Form(format!(
                "the cases place {total} streams, but the limit is {MAX_TOTAL_COUNT}; lower their `count`"
            )));
        }
        Ok(())
    }
}

impl PlaceCase {
    /// Returns `None` for an unknown trigger.
    pub(crate) fn trigger(&self) -> Option<Trigger> {
        let Some(name) = &self.trigger else { return Some(Trigger::FirstUse) };
        TRIGGERS.iter().find(|(known, _)| known == name).map(|(_, trigger)| *trigger)
    }

    fn validate(&self, nodes: &[Node]) -> Result<(), String> {
        let mut ids = BTreeSet::new();
        if let Some(node) = self.nodes.as_deref().unwrap_or(nodes).iter().find(|node| !ids.insert(node.id)) {
            return Err(format!("duplicate node {}", node.id));
        }
        self.expect.validate(&ids, self.count)?;
        self.validate_inputs(&ids)?;
        check_stream_labels(&self.stream_labels)?;
        if self.tenants.is_some_and(|tenants| tenants == 0 || !self.stream.contains("{tenant}")) {
            return Err("`tenants` must be at least 1, and needs {tenant} in `stream`".to_owned());
        }
        if !(1..=MAX_COUNT).contains(&self.count) {
            return Err(format!("`count` must be at least 1, and at most {MAX_COUNT}"));
        }
        if self.count > 1 && self.id.is_some() {
            return Err("`id` names one stream, so `count` must be 1".to_owned());
        }
        if self.trigger().is_none() {
            return Err(format!("`trigger` must be one of {}", TRIGGERS.map(|(name, _)| name).join(", ")));
        }
        if let Some(cause) = &self.fallback
            && crate::Cause::ALL.iter().all(|known| known.as_str() != cause)
        {
            return Err(format!("unknown fallback cause {cause:?}"));
        }
        Ok(())
    }
}

impl RouteCase {
    fn validate(&self) -> Result<(), String> {
        check_stream_labels(&self.stream_labels)?;
        match self.expect {
            ActionSpec::Reject(403 | 429 | 503) => Ok(()),
            ActionSpec::Reject(_) => Err("`reject` must be 403, 429 or 503".to_owned()),
            _ if self.reason.is_some() => Err("`reason` requires `expect = { reject = STATUS }`".to_owned()),
            _ => Ok(()),
        }
    }
}

fn check_stream_labels(labels: &BTreeMap<String, String>) -> Result<(), String> {
    let checked = labels.iter().try_for_each(|(key, value)| check_label(key, value));
    checked.map_err(|error| format!("`stream-labels`: {error}"))
}

fn json() -> String {
    "application/json".to_owned()
}

fn once() -> u64 {
    1
}
