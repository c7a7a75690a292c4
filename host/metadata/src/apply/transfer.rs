//! Stream transfers: `Transfer`, `CompleteTransfer`, `CancelTransfer`.
//!
//! Only an open stream can have a pending transfer; any other is placed on the target immediately. A transfer
//! ends when the source releases the stream (`Release`, `RecoverSession`), the target is evicted, or the stream
//! is deleted.

use super::ownership::release_ownership;
use super::{Apply, CommandResult, Done};
use crate::command::{Answer, Rejection};
use crate::decision::{Decision, DecisionExtension, Trigger, clean_reason};
use crate::model::*;
use crate::state::State;

impl Apply<'_> {
    pub(super) fn transfer(
        &mut self,
        id: StreamId,
        epoch: StreamEpoch,
        target: NodeId,
        trigger: Trigger,
        reason: &str,
        added: &DecisionExtension,
    ) -> CommandResult {
        let stream = self.stream_at(id, epoch)?;
        let node = self.state.node(target).filter(|node| node.live.is_some());
        if !node.ok_or(Rejection::NoNode(target))?.takes_streams() {
            return Err(Rejection::NoSlots(target));
        }
        if let Some(pending) = stream.transfer {
            return match pending.target == target {
                true => Ok(Done::Redundant(Answer::Done)),
                false => Err(Rejection::TransferPending(pending.target)),
            };
        }

        let from = stream.ownership.last_node();
        match stream.ownership {
            Ownership::Opened(Session { node, .. }) | Ownership::Placed(node) if node == target => {
                return Err(Rejection::SameNode(target));
            }
            Ownership::Opened(Session { node: source, .. }) => {
                let transfer = Some(Transfer { source, target });
                self.state.change_stream(id, |stream| stream.transfer = transfer);
            }
            Ownership::Unplaced | Ownership::Placed(_) | Ownership::Released(_) | Ownership::Refused(_) => {
                self.state.change_stream(id, |stream| stream.ownership = Ownership::Placed(target));
            }
        }
        self.state.join_group(id, added.group.clone());

        let manual = matches!(trigger, Trigger::Manual | Trigger::Forced);
        let by = if manual || added.native { Digest::BUILTIN } else { self.state.active.policy };
        self.record(
            id,
            from,
            trigger,
            Decision { node: Some(target), by, failed: false, reason: clean_reason(reason) },
        );
        Ok(Done::Applied(Answer::Done))
    }

    /// Completes the transfer of a released stream. Normally redundant, because `Release` already does.
    pub(super) fn complete_transfer(&mut self, id: StreamId, epoch: StreamEpoch) -> CommandResult {
        let stream = self.stream_at(id, epoch)?;
        if let Some(session) = self.state.waits_for_recovery(stream) {
            return Err(Rejection::WaitsForRecovery(session));
        }
        match (stream.ownership, stream.transfer) {
            (Ownership::Opened(session), _) => Err(Rejection::OpenElsewhere(session)),
            (_, None) => Ok(Done::Redundant(Answer::Done)),
            (ownership, Some(_)) => {
                self.state.change_stream(id, |stream| release_ownership(stream, ownership));
                Ok(Done::Applied(Answer::Done))
            }
        }
    }

    pub(super) fn cancel_transfer(&mut self, id: StreamId, epoch: StreamEpoch) -> CommandResult {
        if self.stream_at(id, epoch)?.transfer.is_none() {
            return Err(Rejection::NoTransfer);
        }
        self.state.cancel_transfer(id);
        Ok(Done::Applied(Answer::Done))
    }
}

impl State {
    pub(super) fn cancel_transfer(&mut self, id: StreamId) {
        self.change_stream(id, |stream| stream.transfer = None);
        self.approvals.remove(&id);
        self.history.retract(id);
    }
}
