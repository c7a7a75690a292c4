//! Ownership commands: `Open`, `Release` and `GiveUp`. They guarantee at most one owner per stream.

use super::{Apply, CommandResult, Done};
use crate::command::{Answer, Rejection};
use crate::decision::{Decision, OPENED_BY_RECEIVER};
use crate::model::*;

impl Apply<'_> {
    /// Opens a stream for the proposer. Every open increments the epoch, so a delayed duplicate is harmless.
    /// Whether the proposer was chosen depends on a policy, so only the proposer checks that. `basis` proves
    /// that it did so under the current constraints.
    pub(super) fn open(&mut self, id: StreamId, epoch: StreamEpoch, basis: Option<u64>) -> CommandResult {
        let stream = self.existing(id)?;
        if stream.ownership == Ownership::Opened(self.by) {
            return Ok(Done::Redundant(Answer::Opened(stream.epoch)));
        }

        self.not_open_elsewhere(stream)?;
        let stream = self.stream_at(id, epoch)?;
        if let Some(transfer) = stream.transfer.filter(|transfer| transfer.target != self.by.node) {
            return Err(Rejection::TransferPending(transfer.target));
        }
        if stream.damaged {
            return Err(Rejection::Damaged(stream.end));
        }
        if self.state.is_enforced() {
            self.check_basis(id, basis.ok_or(Rejection::StaleDecision)?)?;
        }

        let from = stream.ownership.last_node();
        let node = Some(self.by.node);
        if from != node {
            let reason = OPENED_BY_RECEIVER.into();
            let decision = Decision { node, by: Digest::BUILTIN, failed: false, reason };
            self.record(id, from, self.state.trigger_for(stream), decision);
        }

        self.state.approvals.remove(&id);
        self.state.renew_lineage_if_due(id);
        let next = StreamEpoch(epoch.0 + 1);
        let by = self.by;
        self.state.change_stream(id, |stream| {
            stream.ownership = Ownership::Opened(by);
            stream.epoch = next;
            stream.transfer = None;
        });
        Ok(Done::Applied(Answer::Opened(next)))
    }

    /// Releases a fully committed stream. A pending transfer completes by placing the stream on its target.
    pub(super) fn release(
        &mut self,
        id: StreamId,
        epoch: StreamEpoch,
        end: Position,
        touched_ms: u64,
    ) -> CommandResult {
        let stream = self.existing(id)?;
        let is_released = stream.ownership == Ownership::Released(self.by.node);
        if is_released && stream.epoch == epoch && stream.end == end {
            return Ok(Done::Redundant(Answer::Done));
        }

        let stream = self.opened(id, epoch)?;
        if stream.end != end {
            return Err(Rejection::NotFlushed { tail: end, end: stream.end });
        }

        let node = self.by.node;
        self.state.change_stream(id, |stream| {
            release_ownership(stream, Ownership::Released(node));
            stream.touched_ms = stream.touched_ms.max(touched_ms);
        });
        Ok(Done::Applied(Answer::Done))
    }

    /// Releases a stream whose checkpoint is lost. Once the loss is accepted, it opens without one.
    pub(super) fn give_up(&mut self, id: StreamId, epoch: StreamEpoch) -> CommandResult {
        self.opened(id, epoch)?;
        let node = self.by.node;
        self.state.change_stream(id, |stream| {
            release_ownership(stream, Ownership::Released(node));
            stream.damaged = true;
        });
        self.state.set_checkpoints(id, &[]);
        Ok(Done::Applied(Answer::Done))
    }
}

/// Ends an ownership. The stream goes to the target of a pending transfer, or else to `otherwise`.
pub(super) fn release_ownership(stream: &mut Stream, otherwise: Ownership) {
    stream.ownership = match stream.transfer.take() {
        Some(transfer) => Ownership::Placed(transfer.target),
        None => otherwise,
    };
}
