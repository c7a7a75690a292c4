//! Node commands: `SetNode` (operator settings) and `Report` (load). Neither moves placed streams.

use super::{Apply, CommandResult, Done};
use crate::command::{Answer, Rejection};
use crate::model::{Load, NodeId};
use crate::records::Reported;
use std::collections::BTreeMap;
use std::sync::Arc;

impl Apply<'_> {
    pub(super) fn set_node(
        &mut self,
        id: NodeId,
        slots: Option<u32>,
        labels: Option<&BTreeMap<String, String>>,
        draining: Option<bool>,
    ) -> CommandResult {
        if self.state.is_removed(id) {
            return Err(Rejection::NodeRemoved(id));
        }
        let old = self.state.node(id).cloned().ok_or(Rejection::NoNode(id))?;
        let overrides_flags = labels.is_some_and(|labels| self.state.override_labels(&old, labels));
        let mut node = old.clone();
        node.slots = slots.unwrap_or(node.slots);
        node.draining = draining.unwrap_or(node.draining);
        if let Some(labels) = labels.filter(|labels| **labels != *node.labels) {
            node.labels = Arc::new(labels.clone());
        }
        if node == old && !overrides_flags {
            return Ok(Done::Redundant(Answer::Done));
        }
        if node.labels != old.labels {
            self.state.change_constraints(self.index);
        }
        self.state.put_node(node);
        Ok(Done::Applied(Answer::Done))
    }

    /// Resets `placed_since`: this report, or one soon after, includes the earlier placements.
    pub(super) fn report(&mut self, load: Load) -> CommandResult {
        self.state.loads.insert(self.by.node, Reported { load, placed_since: 0 });
        Ok(Done::Applied(Answer::Done))
    }
}
