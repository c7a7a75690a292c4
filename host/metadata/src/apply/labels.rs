//! The `SetLabels` command.

use super::{Apply, CommandResult, Done};
use crate::command::{Answer, Rejection};
use crate::model::Digest;
use crate::prefix_labels::LabelChange;

impl Apply<'_> {
    pub(super) fn set_labels(
        &mut self,
        change: &LabelChange,
        ignored_by: Option<u64>,
        basis: Option<Digest>,
    ) -> CommandResult {
        let Some(labels) = self.state.changed_labels(change)? else {
            return Ok(Done::Redundant(Answer::Done));
        };
        if basis.is_some_and(|basis| basis != self.state.label_basis(&change.prefix)) {
            return Err(Rejection::StaleDecision);
        }

        self.state.put_labels(self.index, &change.prefix, &labels);

        let may_forbid = self.state.is_enforced() && ignored_by != Some(self.state.active.index);
        if may_forbid && self.state.has_streams_below(&change.prefix) {
            self.state.evacuate_prefix(self.index, &change.prefix);
        }
        Ok(Done::Applied(Answer::Done))
    }
}
