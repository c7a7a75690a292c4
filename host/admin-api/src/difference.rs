//! What a rehearsal's sample gets now, compared with what it would get.

use serde::{Deserialize, Serialize};
use std::fmt;
use utoipa::ToSchema;

/// Steps would otherwise add details without end.
const MAX_DETAILS: usize = 20;

/// How the decisions of a policy differ from those of the active one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RehearsalDifference {
    /// The recorded requests.
    pub requests: DecisionChanges,
    /// The streams, each placed as if it were new.
    pub placements: DecisionChanges,
}

/// Counts the decisions by how they would change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DecisionChanges {
    /// They work now, and would be rejected or refused.
    pub newly_rejected: u64,
    /// They are rejected or refused now, and would work.
    pub newly_admitted: u64,
    /// They would go to another node, or take another way there.
    pub sent_elsewhere: u64,
    /// They would get another status or reason.
    pub rejected_differently: u64,
    /// They would get the same.
    pub unchanged: u64,
    /// Describes the groups that are not among the rehearsal's regressions, lockouts or warnings.
    pub details: Vec<String>,
}

impl RehearsalDifference {
    /// Adds the difference of other steps.
    pub fn merge(&mut self, other: RehearsalDifference) {
        self.requests.merge(other.requests);
        self.placements.merge(other.placements);
    }
}

impl DecisionChanges {
    fn merge(&mut self, other: DecisionChanges) {
        self.newly_rejected += other.newly_rejected;
        self.newly_admitted += other.newly_admitted;
        self.sent_elsewhere += other.sent_elsewhere;
        self.rejected_differently += other.rejected_differently;
        self.unchanged += other.unchanged;

        for detail in other.details {
            if self.details.len() < MAX_DETAILS && !self.details.contains(&detail) {
                self.details.push(detail);
            }
        }
    }
}

/// Such as `2 newly admitted, 29 unchanged`.
impl fmt::Display for DecisionChanges {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let counts = [
            (self.newly_rejected, "newly rejected"),
            (self.newly_admitted, "newly admitted"),
            (self.sent_elsewhere, "sent elsewhere"),
            (self.rejected_differently, "rejected differently"),
            (self.unchanged, "unchanged"),
        ];
        let present = counts.into_iter().filter(|(count, _)| *count > 0);
        let parts = Vec::from_iter(present.map(|(count, label)| format!("{count} {label}")));

        if parts.is_empty() { f.write_str("none tried") } else { f.write_str(&parts.join(", ")) }
    }
}
