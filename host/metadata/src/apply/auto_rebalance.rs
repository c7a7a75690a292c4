//! `SetAutoRebalance` and `EndEvacuation`.

use super::{Apply, CommandResult, Done};
use crate::auto_rebalance::AutoRebalance;
use crate::command::{Answer, Rejection};

impl Apply<'_> {
    pub(super) fn set_auto_rebalance(&mut self, settings: AutoRebalance) -> Done {
        let previous = std::mem::replace(&mut self.state.auto_rebalance, settings);
        if previous == settings { Done::Redundant(Answer::Done) } else { Done::Applied(Answer::Done) }
    }

    pub(super) fn end_evacuation(&mut self, basis: u64) -> CommandResult {
        if basis < self.state.constraints_index() {
            return Err(Rejection::StaleDecision);
        }
        if !self.state.is_evacuating_through(basis) {
            return Ok(Done::Redundant(Answer::Done));
        }

        self.state.end_evacuation(basis);
        Ok(Done::Applied(Answer::Done))
    }
}
