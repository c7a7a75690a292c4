//! The settings that belong to the entries of the policy audit trail, from cluster version 21, and the activations
//! that were last rolled back, from version 23.

use crate::decision::{Config, OnFailure, Settings};
use crate::digest::{EntryHash, Sums, hash};
use crate::model::Digest;
use crate::records::{Audit, PolicyChange};
use crate::state::State;
use crate::version::V23;
use serde::{Deserialize, Serialize};

/// How many rolled-back activations are kept. Every snapshot contains their configurations.
pub(crate) const MAX_ROLLED_BACK: usize = 16;

/// The settings that were activated, shadowed or rolled back, without the text of the configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct AuditedSettings {
    /// The digest of the configuration, if there was one.
    pub config: Option<Digest>,
    /// `None` for a shadow policy.
    pub on_failure: Option<OnFailure>,
}

impl AuditedSettings {
    pub(crate) fn of_activation(settings: &Settings) -> AuditedSettings {
        AuditedSettings { config: digest_of(&settings.config), on_failure: Some(settings.on_failure) }
    }

    pub(crate) fn of_shadow(config: &Config) -> AuditedSettings {
        AuditedSettings { config: digest_of(config), on_failure: None }
    }
}

fn digest_of(config: &Config) -> Option<Digest> {
    (!config.is_empty()).then(|| config.digest())
}

impl EntryHash<u64> for AuditedSettings {
    fn hash_entry(&self, number: &u64) -> Sums {
        Sums::fencing(hash("audited settings", &(number, self)))
    }
}

/// An activation that a rollback has ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RolledBackActivation {
    policy: Digest,
    settings: Settings,
}

impl EntryHash<u64> for RolledBackActivation {
    fn hash_entry(&self, number: &u64) -> Sums {
        let RolledBackActivation { policy, settings: Settings { config, on_failure, can_refuse } } = self;
        Sums::fencing(hash("rolled back", &(number, policy, config.digest(), on_failure, can_refuse)))
    }
}

impl State {
    /// The activations whose settings are kept: the active one, those that have been rolled back since the last
    /// activation, the rollback stack from its top, and those that were rolled back earlier.
    pub fn kept_activations(&self) -> Vec<(Digest, Settings)> {
        let mut newest_first = self.audit.map().iter().rev();
        let last_activation = newest_first.find(|(_, entry)| entry.change == PolicyChange::Activated);
        let last_activation = last_activation.map_or(0, |(number, _)| *number);
        let activation = |(_, kept): (&u64, &RolledBackActivation)| (kept.policy, kept.settings.clone());

        let mut kept = vec![(self.active.policy, self.policy_settings().clone())];
        kept.extend(self.rolled_back.map().range(last_activation..).rev().map(activation));
        kept.extend(self.rollback_stack().into_iter().rev());
        kept.extend(self.rolled_back.map().range(..last_activation).rev().map(activation));
        kept
    }

    /// Keeps the active settings, whose rollback is the last entry of the audit trail.
    pub(crate) fn keep_rolled_back(&mut self) {
        if self.version < V23 {
            return;
        }

        let number = self.audit.map().get_max().map_or(0, |(number, _)| *number);
        let settings = self.policy_settings().clone();
        self.rolled_back.insert(number, RolledBackActivation { policy: self.active.policy, settings });

        let oldest = self.rolled_back.map().keys().rev().nth(MAX_ROLLED_BACK).copied();
        if let Some(oldest) = oldest {
            self.rolled_back.remove(&oldest);
        }
    }

    /// Like [`State::audit`], with the settings of each entry. Of the entries from before cluster version 21, only
    /// the activation that is still in effect has them.
    pub fn audit_with_settings(&self) -> impl Iterator<Item = (&Audit, Option<AuditedSettings>)> {
        let current = self.current_activation();
        self.audit.map().iter().map(move |(number, entry)| {
            let settings = if current == Some(*number) {
                Some(AuditedSettings::of_activation(self.policy_settings()))
            } else {
                self.audited_settings.get(number).copied()
            };
            (entry, settings)
        })
    }

    /// The number of the last entry that has set the active policy, if that is an activation.
    fn current_activation(&self) -> Option<u64> {
        use PolicyChange::{Activated, Reset, RolledBack};

        let mut newest_first = self.audit.map().iter().rev();
        let (number, entry) =
            newest_first.find(|(_, entry)| matches!(entry.change, Activated | RolledBack(_) | Reset))?;
        (entry.change == Activated).then_some(*number)
    }
}
