//! `SetAutoRebalance` and `EndEvacuation`.

use super::{Apply, CommandResult, Done};
use crate::auto_rebalance::AutoRebalance;
use crate::command::Answer;

impl Apply<'_> {
    pub(super) fn set_auto_rebalance(&mut self, settings: AutoRebalance) -> Done {
        let previous = std::mem::replace(&mut self.state.auto_rebalance, settings);
        if previous == settings { Done::Redundant(Answer::Done) } else { Done::Applied(Answer::Done) }
    }

    pub(super) fn end_evacuation(&mut self, basis: u64) -> CommandResult {
        self.check_basis(basis)?;
        if !self.state.is_evacuating() {
            return Ok(Done::Redundant(Answer::Done));
        }

        self.state.deployment.added.is_evacuating = false;
        Ok(Done::Applied(Answer::Done))
    }
}
