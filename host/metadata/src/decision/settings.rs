//! The settings that are activated and rolled back together with a policy.

use crate::digest::{Sum, hash, sha256};
use crate::extension::{extension, is_default};
use crate::model::Digest;
use crate::records::Active;
use crate::state::State;
use crate::version::{V15, V23};
use serde::{Deserialize, Serialize};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

/// Size limit of a configuration, in bytes.
pub const MAX_CONFIG: usize = 64 << 10;
/// Depth of the rollback stack.
pub(crate) const MAX_ROLLBACKS: usize = crate::MAX_POLICIES;

/// A policy's configuration. Cheap to clone and compare.
#[derive(Clone, Debug, Eq, Serialize, Deserialize)]
#[serde(from = "Arc<str>", into = "Arc<str>")]
pub struct Config {
    text: Arc<str>,
    digest: Digest,
}

impl Config {
    /// Wraps text without validating it.
    pub fn new(text: &str) -> Config {
        Config::from(Arc::<str>::from(text))
    }

    /// The text.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// The SHA-256 of the text.
    pub fn digest(&self) -> Digest {
        self.digest
    }

    /// Whether there is no configuration.
    pub fn is_empty(&self) -> bool {
        self.text.is_empty()
    }
}

impl Default for Config {
    fn default() -> Config {
        static EMPTY: LazyLock<Config> = LazyLock::new(|| Config::new(""));
        EMPTY.clone()
    }
}

impl PartialEq for Config {
    fn eq(&self, other: &Config) -> bool {
        self.digest == other.digest
    }
}

impl From<Arc<str>> for Config {
    fn from(text: Arc<str>) -> Config {
        Config { digest: sha256(text.as_bytes()), text }
    }
}

impl From<Config> for Arc<str> {
    fn from(config: Config) -> Arc<str> {
        config.text
    }
}

/// What happens to a stream when the policy fails on it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum OnFailure {
    /// The native rule decides.
    #[default]
    Fallback,
    /// The stream is refused.
    Refuse,
}

/// The settings of one activation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    /// The configuration.
    pub config: Config,
    /// What a failure means.
    pub on_failure: OnFailure,
    /// Set for a component of interface 0.3.0, other than the default policy. The methods say what follows from that.
    pub can_refuse: bool,
}

impl Settings {
    /// Whether the policy receives the canonical spelling of a stream's name.
    pub fn sees_canonical_names(&self) -> bool {
        self.can_refuse
    }

    /// Whether the policy may ask for traffic, groups or stream labels.
    pub fn may_have_inputs(&self) -> bool {
        self.can_refuse
    }

    /// Whether the policy may reject requests, so that none can be routed without it.
    pub fn may_reject_requests(&self) -> bool {
        self.can_refuse
    }

    /// Whether a failure refuses the stream, unless the operator has chosen otherwise.
    pub fn fails_closed_by_default(&self) -> bool {
        self.can_refuse
    }

    /// Whether the routes of `policy` depend only on their input. Interface 0.2.0 lets a policy keep state.
    pub fn routes_purely(&self, policy: Digest) -> bool {
        self.can_refuse || policy.is_default_policy()
    }

    /// The settings with which to activate `policy`.
    ///
    /// The default policy is never enforced: it permits every node and its fallback decides the same, while
    /// enforcing it would make revivals and the first append of a single node wait for a decision.
    pub fn for_policy(self, policy: Digest) -> Settings {
        if policy.is_default_policy() {
            Settings { config: self.config, ..Settings::default() }
        } else {
            self
        }
    }
}

/// The time after an activation in which the nodes roll it back if it places worse than the previous one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Probation {
    /// Its start by the proposer's wall clock. Only for display.
    pub since_ms: u64,
    /// Its length.
    pub period: Duration,
}

/// Complements [`Active`]. Nothing here depends on a policy's result, so it is fencing state.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Deployment {
    pub(crate) settings: Settings,
    /// The settings of the last entries of `Active::before`. Earlier entries have the defaults.
    before: Arc<[Settings]>,
    pub(crate) shadow: Config,
    constraints_index: u64,
    /// Equal engines have disagreed about this activation.
    pub(crate) diverged: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) added: DeploymentExtension,
}

extension! {
    /// Fields added after version 16.
    pub(crate) struct DeploymentExtension {
        1 => pub(crate) probation: Option<Probation>,
        2 => pub(crate) is_evacuating: bool,
        /// The log index at which the labels of a prefix last started an evacuation.
        3 => pub(crate) relabelled_index: u64,
    }
}

impl Deployment {
    /// Runs after every entry, so it hashes digests instead of texts.
    pub(crate) fn hash(&self) -> Sum {
        if is_default(self) {
            return Sum::default();
        }
        let Deployment { settings, before, shadow, constraints_index, diverged, added } = self;
        let summary = |Settings { config, on_failure, can_refuse }: &Settings| {
            (config.digest, *on_failure, *can_refuse)
        };
        let before: Vec<_> = before.iter().map(summary).collect();
        hash("deployment", &(summary(settings), before, shadow.digest, constraints_index, diverged, added))
    }
}

impl State {
    /// The settings of the active policy.
    pub fn policy_settings(&self) -> &Settings {
        &self.deployment.settings
    }

    /// The probation of the active policy, until it ends.
    pub fn probation(&self) -> Option<Probation> {
        self.deployment.added.probation
    }

    /// The configuration of the shadow policy.
    pub fn shadow_config(&self) -> &Config {
        &self.deployment.shadow
    }

    /// Whether the active policy can forbid nodes.
    pub fn is_enforced(&self) -> bool {
        let settings = self.policy_settings();
        settings.can_refuse || settings.on_failure == OnFailure::Refuse
    }

    /// The log index of the last change of the active policy or of a node's labels. Always 0 at version 14.
    pub fn constraints_index(&self) -> u64 {
        self.deployment.constraints_index
    }

    /// Earlier activations. A rollback restores the last one.
    pub fn rollback_stack(&self) -> Vec<(Digest, Settings)> {
        let policies = &self.active.before;
        let settings = &self.deployment.before;
        let defaults =
            std::iter::repeat_n(Settings::default(), policies.len().saturating_sub(settings.len()));
        policies.iter().copied().zip(defaults.chain(settings.iter().cloned())).collect()
    }

    pub(crate) fn set_rollback_stack(&mut self, stack: &[(Digest, Settings)]) {
        let stack = &stack[stack.len().saturating_sub(MAX_ROLLBACKS)..];
        self.active.before = stack.iter().map(|(policy, _)| *policy).collect();
        self.deployment.before = stack.iter().map(|(_, it)| it.clone()).skip_while(is_default).collect();
    }

    /// Switches policies at `index`. Ends the shadow if that is what became active.
    pub(crate) fn set_active(&mut self, index: u64, policy: Digest, settings: Settings) {
        if self.active.shadow == Some(policy) && self.deployment.shadow == settings.config {
            (self.active.shadow, self.deployment.shadow) = (None, Config::default());
        }
        self.active = Active { policy, index, failing: 0, ..self.active.clone() };
        (self.deployment.settings, self.deployment.diverged) = (settings, false);
        self.deployment.added.probation = None;
        // Another configuration may name other groups.
        self.groups = super::Groups::new();
        self.change_constraints(index);
    }

    /// Records a change of the policy or of a node's label. Streams then leave the nodes that are forbidden.
    pub(crate) fn change_constraints(&mut self, index: u64) {
        self.invalidate_decisions(index);
        self.forced = crate::digest::Table::new();
        self.relabelled = crate::digest::Table::new();
        self.deployment.added.is_evacuating = self.version >= V23 && self.is_enforced();
    }

    /// Invalidates all decisions made before `index`.
    pub(crate) fn invalidate_decisions(&mut self, index: u64) {
        if self.version >= V15 {
            self.deployment.constraints_index = index;
            self.approvals = crate::digest::Table::new();
        }
    }
}
