//! `/admin/policies`.

use crate::outages::Survive;
use crate::query;
use crate::rehearsal::NodeChange;
use crate::schema::{self, WithoutEffect};
use crate::string_enum::string_enum;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;
use std::time::Duration;
use utoipa::{IntoParams, ToSchema};

/// The cluster's policies and their audit log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PolicyList {
    /// Digest of the active policy.
    pub active: String,
    /// The settings of the active policy.
    #[serde(default)]
    #[schema(required)]
    pub settings: PolicySettings,
    /// Digest of the policy that a rollback would activate.
    #[schema(required)]
    pub previous: Option<String>,
    /// The configuration that a rollback would activate.
    pub previous_config: Option<String>,
    /// The failure mode that a rollback would activate.
    pub previous_on_failure: Option<FailureMode>,
    /// Digest of the shadow policy.
    #[schema(required)]
    pub shadow: Option<String>,
    /// The configuration of the shadow policy.
    pub shadow_config: Option<String>,
    /// Why the active policy is not in effect.
    #[schema(value_type = WithoutEffect)]
    pub without_effect: Option<String>,
    /// All stored policies.
    pub policies: Vec<Policy>,
    /// Recent changes.
    pub audit: Vec<AuditEntry>,
}

/// The settings that are activated and rolled back with a policy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PolicySettings {
    /// Log index of the activation.
    pub version: u64,
    /// The configuration. Empty if there is none.
    pub config: String,
    /// What happens when the policy fails.
    pub on_failure: FailureMode,
    /// Whether the policy can forbid nodes.
    pub enforced: bool,
    /// When the probation ends, in Unix milliseconds. Null if the policy is not on probation.
    pub probation_until_ms: Option<u64>,
}

/// What happens when a policy fails: the native rule decides (`fallback`) or the stream is refused (`refuse`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum FailureMode {
    /// The native rule decides.
    #[default]
    Fallback,
    /// The stream is refused.
    Refuse,
}

impl FromStr for FailureMode {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "fallback" => Ok(Self::Fallback),
            "refuse" => Ok(Self::Refuse),
            _ => Err("expected `fallback` or `refuse`"),
        }
    }
}

/// Recent failed policy calls.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PolicyFailures {
    /// Distinct failures, oldest first.
    pub failures: Vec<PolicyFailure>,
    /// Nodes whose failures could not be fetched.
    pub missing_nodes: Vec<u64>,
}

/// A failed policy call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PolicyFailure {
    /// Identifies the policy, the input and the message.
    pub id: String,
    /// Unix time of the last occurrence, in milliseconds.
    pub at_ms: u64,
    /// The nodes on which it occurred.
    pub nodes: Vec<u64>,
    /// Policy digest.
    pub digest: String,
    /// Policy name.
    pub name: String,
    /// The cause, as in the labels of `headwater_policy_fallbacks_total`.
    pub cause: String,
    /// The panic message and location, or a description of the failure.
    pub message: String,
    /// A summary of the input.
    pub input: String,
    /// A scenario file for `headwater policy test` that repeats the call.
    pub scenario: String,
}

/// A stored policy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Policy {
    /// The name it was pushed under.
    pub name: String,
    /// Digest of the component.
    pub digest: String,
    /// Size of the component in bytes.
    pub size: u64,
    /// The version that the component declares.
    pub version: String,
    /// The optional inputs that it requests.
    pub needs: PolicyInputs,
    /// Log index of the push.
    pub put_index: u64,
    /// Nodes that have compiled it.
    pub ready_on: Vec<u64>,
    /// Nodes that responded and have not compiled it.
    #[serde(default)]
    pub pending_on: Vec<u64>,
    /// Why it cannot run in this node's version.
    #[schema(required)]
    pub broken: Option<String>,
    /// Number of its failed calls on the node that has counted the most.
    pub faults: u64,
    /// Faults per minute on any one node that trigger a rollback.
    #[schema(required, minimum = 1)]
    pub rollback_after: Option<u32>,
}

/// Optional inputs of a policy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PolicyInputs {
    /// Node labels.
    pub labels: bool,
    /// Node load.
    pub load: bool,
}

/// An entry of the policy audit log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AuditEntry {
    /// Log index.
    pub index: u64,
    /// Unix time in milliseconds, by the clock of the node that received the request.
    pub at_ms: u64,
    /// The session that proposed the change.
    pub by: String,
    /// The stored token with which the change was made, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub token: Option<crate::tokens::Author>,
    /// What happened.
    pub change: AuditAction,
    /// The fault limit that was set, or the fault count that caused a rollback. Null for any other rollback.
    #[schema(required)]
    pub faults: Option<u64>,
    /// Policy digest.
    pub digest: String,
    /// Policy name.
    pub name: String,
    /// Why the component was rejected, or why it failed its probation.
    #[schema(required)]
    pub why: Option<String>,
    /// SHA-256 of the configuration that was activated, shadowed or rolled back, or empty if there was none. Null
    /// for other changes, and for most changes before cluster version 21.
    #[schema(required)]
    pub config_digest: Option<String>,
    /// Whether `GET /admin/policies/{policy}/component?config=` still has that configuration.
    #[serde(default)]
    pub config_kept: bool,
    /// The failure mode that was activated or rolled back. Null for other changes, and whenever `config_digest` is.
    #[schema(required)]
    pub on_failure: Option<FailureMode>,
}

string_enum! {
    /// What happened to a policy.
    AuditAction {
        /// It was pushed.
        Pushed = "put",
        /// It failed validation.
        Rejected = "refused",
        /// It was activated.
        Activated = "activated",
        /// It was removed.
        Removed = "removed",
        /// The cluster reverted to the built-in rule.
        Reset = "reset",
        /// Its fault limit changed.
        Limited = "limited",
        /// It was rolled back.
        RolledBack = "rolled-back",
        /// Shadow evaluation started.
        ShadowStarted = "shadow-begun",
        /// Shadow evaluation stopped.
        ShadowStopped = "shadow-ended",
    }
}

/// Query of `PUT /admin/policies/{policy}`.
#[derive(Clone, Debug, Default, PartialEq, Eq, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct PushQuery {
    /// Also accept a composed component. Fuel does not limit the calls between its parts.
    #[param(required = false, default = false)]
    pub trusted: bool,
    /// The component is only tried, and then removed. It takes spare room, and so displaces no version.
    #[param(required = false, default = false)]
    pub temporary: bool,
}

impl FromStr for PushQuery {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut parameters = query::distinct_parameters(text)?;
        let mut flag = |name: &str| match parameters.remove(name) {
            Some(value) => query::flag(&format!("{name}={value}"), name),
            None => Ok(false),
        };

        let parsed = Self { trusted: flag("trusted")?, temporary: flag("temporary")? };
        parameters.keys().next().map_or(Ok(parsed), |name| Err(query::unknown_parameter(name)))
    }
}

impl fmt::Display for PushQuery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "trusted={}{}", self.trusted, if self.temporary { "&temporary=true" } else { "" })
    }
}

/// A policy that was validated and stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PushedPolicy {
    /// Digest of the component.
    pub digest: String,
    /// The name it was pushed under.
    pub name: String,
    /// The version that the component declares.
    pub version: String,
    /// The summary that the component declares.
    pub summary: String,
    /// Size of the component in bytes.
    pub size: u64,
    /// The digests of older versions with this name that were removed to make room.
    #[serde(default)]
    pub removed: Vec<String>,
}

/// Activates a policy, and changes nodes in the same step.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ActivateRequest {
    /// A digest, digest prefix or name.
    pub digest: String,
    /// Roll back after this many faults within a minute on any one node, or never if it is 0. It needs the failure
    /// mode `fallback`, and then defaults to the limit of the active policy if that has the same name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rollback_after: Option<u32>,
    /// The configuration, up to 64 KiB. By default that of the active policy if it has the same name, else none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub config: Option<String>,
    /// By default `refuse`. A policy on interface 0.2.0 by default keeps that of the active policy if it has the same
    /// name, and otherwise gets `fallback`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub on_failure: Option<FailureMode>,
    /// Slots and labels that change in the same log entry. With the active policy and none of its settings, only the
    /// nodes change. Before cluster version 23, either the policy or one node can change.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<NodeChange>,
    /// Rehearse first, and respond with 409 if the change would break something that works now, or lift a rule. True
    /// by default, except for `native` without `nodes`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub check: Option<bool>,
    /// Accept that the change lifts a rule. A label that a node did not have lifts none.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_looser: bool,
    /// Respond with 409 unless the active policy still has this `settings.version`, or is what this request asks for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replaces: Option<u64>,
    /// Respond with 409 unless these nodes still have these slots and labels, or the request has been carried out.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub replaces_nodes: Vec<NodeChange>,
    /// Rehearse whatever `check` is, and also respond with 409 if such an outage would leave a stream without a node.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub survive: Option<Survive>,
    /// For this long, from `1s` to `1d`, roll back if the policy refuses or fails to place a stream that the previous
    /// one would have placed. Repeating an activation without it ends the probation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub probation: Option<String>,
}

/// Parses the length of a probation.
pub fn probation(text: &str) -> Result<Duration, String> {
    let period = crate::values::duration(text)?;
    let is_valid = (Duration::from_secs(1)..=Duration::from_secs(86_400)).contains(&period);
    is_valid.then_some(period).ok_or_else(|| "a probation must last from 1s to 1d".to_owned())
}

/// Reactivates the previous policy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RollbackRequest {
    /// The policy to roll back, by default the active one: a digest, digest prefix or name. A name that the
    /// active policy shares with other versions is rejected. Nothing changes if another policy is already
    /// active, for example after an automatic rollback.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub digest: Option<String>,
    /// Respond with 409 unless the active policy still has this `settings.version`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replaces: Option<u64>,
}

/// The policy that is active after an activation or rollback.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = Active)]
pub struct ActivePolicy {
    /// Policy digest.
    pub digest: String,
    /// Policy name.
    pub name: String,
    /// The version that the component declares. Null for the native rule.
    pub version: Option<String>,
    /// Log index of the activation.
    pub activated_index: u64,
    /// The settings of the active policy.
    #[serde(default)]
    #[schema(required)]
    pub settings: PolicySettings,
    /// Why the policy is not in effect.
    #[schema(value_type = WithoutEffect)]
    pub without_effect: Option<String>,
    /// The policy's warnings about its configuration on the current nodes, and whether `lifted` is incomplete.
    #[serde(default)]
    pub warnings: Vec<String>,
    /// After a rollback or a return to the native rule, the requests that are newly admitted and the nodes that are newly
    /// permitted.
    #[serde(default)]
    pub lifted: Vec<String>,
}

/// Query of `GET /admin/policies/{policy}/component`.
#[derive(Clone, Debug, Default, PartialEq, Eq, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct ComponentQuery {
    /// Get the settings with this `config_digest` of the audit log, instead of the last ones.
    pub config: Option<String>,
}

impl FromStr for ComponentQuery {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut parameters = query::distinct_parameters(text)?;
        let parsed = Self { config: parameters.remove("config").map(String::from) };
        parameters.keys().next().map_or(Ok(parsed), |name| Err(query::unknown_parameter(name)))
    }
}

/// A stored component, and the settings that it has or last had.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PolicyComponent {
    /// Policy name.
    pub name: String,
    /// SHA-256 of the component.
    pub digest: String,
    /// The component, in base64.
    pub component: String,
    /// Its configuration as the active policy, else as the shadow, else in its last activation. Empty if it has none.
    pub config: String,
    /// The failure mode that goes with `config`. Null for a shadow policy, and if no activation of it is kept.
    #[schema(required)]
    pub on_failure: Option<FailureMode>,
}

/// A policy that was removed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RemovedPolicy {
    /// Policy digest.
    pub digest: String,
    /// Always true.
    #[schema(schema_with = schema::always_true)]
    pub removed: bool,
}
