//! The settings that belong to the entries of the policy audit trail, from cluster version 21.

use crate::decision::{Config, OnFailure, Settings};
use crate::digest::{EntryHash, Sums, hash};
use crate::model::Digest;
use crate::records::{Audit, PolicyChange};
use crate::state::State;
use serde::{Deserialize, Serialize};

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

impl State {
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
