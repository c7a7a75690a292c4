//! `/admin/policies/{policy}/rehearse`.

use crate::difference::RehearsalDifference;
use crate::outages::{Outage, Survive};
use crate::policies::FailureMode;
use crate::query::{distinct_parameters, unknown_parameter};
use crate::schema;
use crate::stream_groups::{self, StreamGroup};
use crate::string_enum::string_enum;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;
use utoipa::{IntoParams, ToSchema};

/// The value of [`RehearsalQuery::step`] for the first step.
pub const FIRST_STEP: &str = "first";

/// Selects one step of a rehearsal.
#[derive(Clone, Debug, Default, PartialEq, Eq, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct RehearsalQuery {
    /// Respond after about 3 s. Pass `first`, and then `next_step` of the last response until that is null.
    #[param(value_type = Option<String>, nullable = false)]
    pub step: Option<RehearsalStep>,
}

impl FromStr for RehearsalQuery {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut parameters = distinct_parameters(text)?;
        let step = parameters.remove("step").map(|step| step.parse()).transpose()?;
        match parameters.keys().next() {
            Some(name) => Err(unknown_parameter(name)),
            None => Ok(RehearsalQuery { step }),
        }
    }
}

/// Where a step begins. Its text is opaque to clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RehearsalStep {
    /// In the sample of streams.
    pub streams: SampleCursor,
    /// In the sample of requests.
    pub requests: SampleCursor,
    /// Whether an earlier step has warned about requests. The text then starts with an extra zero.
    pub has_warned: bool,
}

/// A position in a sample that is ordered by hash.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SampleCursor {
    /// How many items have been tried.
    pub tried: u64,
    /// The hash of the last of them.
    pub last: u64,
}

impl FromStr for RehearsalStep {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text == FIRST_STEP {
            return Ok(RehearsalStep::default());
        }
        let cursor = |text: &str| {
            let (tried, last) = text.split_once('-')?;
            Some(SampleCursor { tried: tried.parse::<u32>().ok()?.into(), last: last.parse().ok()? })
        };
        let has_warned = text.starts_with('0') && !text.starts_with("0-");
        let step = text.split_once('.').and_then(|(streams, requests)| {
            Some(RehearsalStep { streams: cursor(streams)?, requests: cursor(requests)?, has_warned })
        });
        step.ok_or_else(|| {
            format!("invalid step `{text}`: expected `first`, or `next_step` of the last response")
        })
    }
}

impl fmt::Display for RehearsalStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let RehearsalStep { streams, requests, has_warned } = self;
        let mark = if *has_warned { "0" } else { "" };
        write!(f, "{mark}{}-{}.{}-{}", streams.tried, streams.last, requests.tried, requests.last)
    }
}

/// The settings to rehearse. They default as in an activation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RehearsalRequest {
    /// The configuration, up to 64 KiB.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub config: Option<String>,
    /// What happens when the policy fails.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub on_failure: Option<FailureMode>,
    /// The limit of faults for an automatic rollback.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rollback_after: Option<u32>,
    /// Pass even if the policy admits a request or permits a node that the active one does not.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_looser: bool,
    /// Fail if such an outage would leave a stream without a node, even if it would under the active policy too.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub survive: Option<Survive>,
    /// Try nothing but the drain of this node, and report it as the only outage.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub drain: Option<u64>,
    /// Try nothing but this change, and report it as the only outage.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub change: Option<NodeChange>,
    /// Try the policy together with these changes of nodes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<NodeChange>,
}

/// A node's slots and labels. In a change, omitted fields keep their value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NodeChange {
    /// Node id.
    pub node: u64,
    /// Placement weight.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub slots: Option<u32>,
    /// Replaces all labels.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(schema_with = schema::labels)]
    pub labels: Option<BTreeMap<String, String>>,
}

/// What a policy would break that works under the active one, and what else it would change.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Rehearsal {
    /// Policy digest.
    pub digest: String,
    /// Whether the whole sample was tried without a regression.
    pub passed: bool,
    /// The verdict in one sentence.
    pub summary: String,
    /// The name, version and digest prefix of the active policy.
    pub active: String,
    /// The `settings.version` of the active policy. Pass it to the activation as `replaces`.
    pub active_version: Option<u64>,
    /// The slots and labels that the nodes had. Pass them to the activation as `replaces_nodes`. Empty before cluster
    /// version 23.
    #[serde(default)]
    pub active_nodes: Vec<NodeChange>,
    /// The configuration that was tried, which may be inherited.
    pub config: Option<String>,
    /// The failure mode that was tried.
    pub on_failure: Option<FailureMode>,
    /// The limit of faults that the activation would have, or 0 for none. Null in a preview.
    pub rollback_after: Option<u32>,
    /// The number of stream names that were tried.
    pub streams: u64,
    /// The number of requests that were tried.
    pub requests: u64,
    /// What would stop working, or no longer be stopped, by kind.
    pub regressions: Vec<Regression>,
    /// Whose requests of the last hour the policy would reject.
    #[serde(default)]
    pub lockouts: Vec<String>,
    /// Which requests the policy would newly admit, and which nodes it would newly permit.
    #[serde(default)]
    pub lifted: Vec<String>,
    /// The sampled streams that lines of `lifted` and `warnings` describe, so that steps can be added up.
    #[serde(default)]
    pub stream_groups: Vec<StreamGroup>,
    /// The streams that are on a node which the change forbids. Null if there are none, and in all steps but the first.
    pub evacuation: Option<Evacuation>,
    /// Likely causes of the regressions.
    pub causes: Vec<String>,
    /// How the decisions would change. With `step`, it covers only that step. Null for `drain` and `change`.
    pub difference: Option<RehearsalDifference>,
    /// The policy's warnings about its configuration, and older or made-up requests that it would
    /// reject or fail on. They do not fail a rehearsal.
    pub warnings: Vec<String>,
    /// What could not be tried, and why.
    pub gaps: Vec<String>,
    /// Why the nodes may not know all clients, such as a recent restart.
    #[serde(default)]
    pub caveats: Vec<String>,
    /// The loss of each node, then of each zone. With `step`, they cover only the streams of that step.
    #[serde(default)]
    pub outages: Vec<Outage>,
    /// A scenario file for `headwater policy test`, with a stream that the policy refuses or fails on in an outage.
    /// With `survive`, it is of an outage that fails the rehearsal.
    pub scenario: Option<String>,
    /// The number of sampled streams and requests that have not been tried yet.
    #[serde(default)]
    pub remaining: u64,
    /// The step that continues the rehearsal. Null once it has passed or has found a regression.
    pub next_step: Option<String>,
}

impl Rehearsal {
    /// Adds the gaps, warnings, lifted rules, difference and outages of the previous steps. All other fields already cover them.
    pub fn include(&mut self, mut previous: Rehearsal) {
        // Their lines have counts, so the same finding has another text in each step.
        let mut groups = previous.take_stream_groups();
        for group in self.take_stream_groups() {
            stream_groups::add(&mut groups, group);
        }

        for (texts, mut earlier) in [
            (&mut self.gaps, previous.gaps),
            (&mut self.warnings, previous.warnings),
            (&mut self.lifted, previous.lifted),
        ] {
            earlier.retain(|text| !texts.contains(text));
            texts.extend(earlier);
        }
        self.lifted.extend(stream_groups::lifted(&groups));
        self.warnings.extend(stream_groups::warnings(&groups));
        self.stream_groups = groups;

        self.evacuation = previous.evacuation.or(self.evacuation);
        self.difference = previous.difference.zip(self.difference.take()).map(|(mut earlier, latest)| {
            earlier.merge(latest);
            earlier
        });
        for earlier in previous.outages {
            match self.outages.iter_mut().find(|outage| outage.lost == earlier.lost) {
                Some(outage) => outage.merge(earlier),
                None => self.outages.push(earlier),
            }
        }
        // The first step's, so that a change in between invalidates the verdict.
        self.active_version = previous.active_version;
        self.active_nodes = previous.active_nodes;
        self.scenario = previous.scenario.or(self.scenario.take());
    }

    /// Removes the groups, and their lines.
    fn take_stream_groups(&mut self) -> Vec<StreamGroup> {
        let groups = std::mem::take(&mut self.stream_groups);
        let lines = [stream_groups::lifted(&groups), stream_groups::warnings(&groups)].concat();
        self.lifted.retain(|line| !lines.contains(line));
        self.warnings.retain(|line| !lines.contains(line));
        groups
    }
}

/// What happens to the streams on the nodes that a change forbids.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Evacuation {
    /// How many move to a permitted node, including the other streams of their groups.
    pub moving: u64,
    /// How many have no permitted node, and keep their owner.
    pub staying: u64,
    /// Whether the numbers are scaled up from a sample.
    pub is_estimate: bool,
    /// False if they move only in a rebalance, because the cluster version is below 23.
    pub is_automatic: bool,
}

/// Such as `12 streams will move off nodes that the change forbids`.
impl fmt::Display for Evacuation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let about = if self.is_estimate { "about " } else { "" };
        let streams = |count| format!("{about}{count} {}", if count == 1 { "stream" } else { "streams" });

        let mut parts = Vec::new();
        if self.moving > 0 {
            let condition = if self.is_automatic { "" } else { " once you run `headwater rebalance`" };
            parts.push(format!(
                "{} will move off nodes that the change forbids{condition}",
                streams(self.moving)
            ));
        }
        if self.staying > 0 {
            parts.push(format!(
                "{} will stay on a forbidden node, because no other is permitted",
                streams(self.staying)
            ));
        }
        f.write_str(&parts.join("; "))
    }
}

/// Streams or requests that would stop working in the same way.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Regression {
    /// What would happen.
    pub kind: RegressionKind,
    /// Their number among those that were tried.
    pub count: u64,
    /// Up to 6 of them, and up to 3 for one reason.
    pub examples: Vec<RegressionExample>,
}

/// A stream or request that would stop working.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RegressionExample {
    /// A description of it.
    pub input: String,
    /// The policy's reason, or the message of its failure.
    pub reason: String,
}

string_enum! {
    /// How a stream or request would stop working, or a rule would be lifted.
    RegressionKind {
        /// The policy refuses to place the stream.
        Refused = "refused",
        /// The policy fails to place the stream.
        PlacementFailed = "placement-failed",
        /// The policy rejects the request.
        Rejected = "rejected",
        /// The policy fails to route the request.
        RouteFailed = "route-failed",
        /// The stream has no node in an outage that it must survive.
        Stranded = "stranded",
        /// The policy admits a request that the active one rejects.
        Admitted = "admitted",
        /// The policy permits a node that the active one forbids for the stream.
        Permitted = "permitted",
    }
}

impl RegressionKind {
    /// Whether a rule would be lifted.
    pub fn is_lift(&self) -> bool {
        matches!(self, RegressionKind::Admitted | RegressionKind::Permitted)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_survives_its_text() {
        for (tried, has_warned) in [(231, false), (231, true), (0, false), (0, true)] {
            let streams = SampleCursor { tried, last: u64::MAX };
            let step = RehearsalStep { streams, requests: SampleCursor { tried: 3, last: 7 }, has_warned };
            assert_eq!(format!("step={step}").parse(), Ok(RehearsalQuery { step: Some(step) }));
        }
        assert_eq!("step=first".parse(), Ok(RehearsalQuery { step: Some(RehearsalStep::default()) }));
        for query in ["step=", "step=2", "step=1-2.3", "step=18446744073709551615-0.0-0", "stpe=first"] {
            assert!(query.parse::<RehearsalQuery>().is_err(), "{query}");
        }
    }
}
