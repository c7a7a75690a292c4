//! `ChangePlacement`.

use super::{Apply, CommandResult, Done};
use crate::command::{Answer, Rejection};
use crate::placement_change::PlacementChange;

impl Apply<'_> {
    /// Makes all changes or none. A repeat is redundant, although its basis is outdated by then.
    pub(super) fn change_placement(&mut self, change: &PlacementChange) -> CommandResult {
        let PlacementChange { basis, policy, settings, fault_limit, probation, nodes } = change;
        if self.state.is_result_of(change) {
            return Ok(Done::Redundant(Answer::Policy(*policy)));
        }
        if !self.state.is_at(basis) {
            return Err(Rejection::StaleDecision);
        }

        self.check_activation(*policy, settings)?;
        for &id in nodes.keys() {
            if self.state.is_removed(id) {
                return Err(Rejection::NodeRemoved(id));
            }
            self.state.node(id).ok_or(Rejection::NoNode(id))?;
        }

        // Nothing below can be rejected any more.
        self.set_fault_limit(*policy, *fault_limit);
        match probation {
            Some(period) => self.activate_on_probation(*policy, settings, basis.activation, *period)?,
            None => self.activate_policy(*policy, settings, None)?,
        };
        for (id, node) in nodes {
            self.set_node(*id, node.slots, node.labels.as_ref(), None)?;
        }
        Ok(Done::Applied(Answer::Policy(*policy)))
    }
}
