//! The `SetAutoRebalance` command.

use super::{Apply, Done};
use crate::auto_rebalance::AutoRebalance;
use crate::command::Answer;

impl Apply<'_> {
    pub(super) fn set_auto_rebalance(&mut self, settings: AutoRebalance) -> Done {
        let previous = std::mem::replace(&mut self.state.auto_rebalance, settings);
        if previous == settings { Done::Redundant(Answer::Done) } else { Done::Applied(Answer::Done) }
    }
}
