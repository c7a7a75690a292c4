//! Expiry that can change: `SetTtl`, `ExpireStream`.

use super::{Apply, CommandResult, Done};
use crate::command::{Answer, Rejection};
use crate::defaults::DefaultTtl;
use crate::model::{Expiry, StreamEpoch, StreamId};

impl Apply<'_> {
    /// Replaces a stream's expiry. The change counts as a use, so the TTL runs from `now_ms` at the earliest.
    pub(super) fn set_ttl(&mut self, id: StreamId, seconds: Option<u64>, now_ms: u64) -> CommandResult {
        self.existing(id)?;
        self.state.change_stream(id, |stream| {
            stream.expiry = seconds.map_or(Expiry::Never, Expiry::Ttl);
            stream.touched_ms = stream.touched_ms.max(now_ms);
        });
        self.state.default_ttls.insert(id, DefaultTtl);
        Ok(Done::Applied(Answer::Done))
    }

    /// Deletes a stream, unless the proposer has missed a change of its TTL.
    pub(super) fn expire_stream(
        &mut self,
        id: StreamId,
        epoch: StreamEpoch,
        expiry: Expiry,
        touched_ms: u64,
    ) -> CommandResult {
        let stream = self.stream_at(id, epoch)?;
        if stream.expiry != expiry || stream.touched_ms > touched_ms {
            return Err(Rejection::Renewed);
        }
        self.delete_stream(id, epoch)
    }
}
