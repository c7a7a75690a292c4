//! Close timers and close reasons. See `docs/design/lifecycle.md`.

use crate::digest::{EntryHash, Sums, hash};
use crate::extension::extension;
use crate::model::{Ownership, Stream, StreamId};
use crate::state::State;
use crate::version::V20;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

/// The longest limit of a close timer, in seconds: 365 days.
pub const MAX_CLOSE_AFTER: u64 = 365 * 24 * 3600;

/// Why a stream was closed. An ordinary close has no reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum CloseReason {
    /// Someone stopped the writer.
    Stopped,
    /// The writer failed.
    Failed,
    /// The stream's close timer ran out.
    Abandoned,
}

impl CloseReason {
    /// The value of `Headwater-Close-Reason`.
    pub fn as_str(self) -> &'static str {
        match self {
            CloseReason::Stopped => "stopped",
            CloseReason::Failed => "failed",
            CloseReason::Abandoned => "abandoned",
        }
    }

    /// The inverse of [`CloseReason::as_str`].
    pub fn parse(text: &str) -> Option<CloseReason> {
        let all = [CloseReason::Stopped, CloseReason::Failed, CloseReason::Abandoned];
        all.into_iter().find(|reason| reason.as_str() == text)
    }
}

impl fmt::Display for CloseReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The reasons of the streams that a command closes.
pub type CloseReasons = BTreeMap<StreamId, CloseReason>;

extension! {
    /// Fields added after version 19.
    #[derive(Eq)]
    pub struct CommitExtension {
        /// For those of the runs that close their streams with a reason.
        1 => pub reasons: CloseReasons,
    }
}

/// The close timer that a create asks for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum CloseAfter {
    /// That of the prefix, if it has one.
    #[default]
    Default,
    /// None, whatever the default. Only the copy of another stream asks for this.
    Never,
    /// This limit.
    Seconds(u64),
}

/// What a create says about the end of its stream.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CloseOptions {
    /// The timer.
    pub after: CloseAfter,
    /// The reason, if the stream is created closed.
    pub reason: Option<CloseReason>,
}

/// The state of a close timer when it was last recorded. Times are in Unix milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Renewal {
    /// When the current wait began.
    pub started_ms: u64,
    /// When it was recorded, by the same clock.
    pub recorded_ms: u64,
}

impl Renewal {
    /// A wait that begins at `now_ms`.
    pub fn at(now_ms: u64) -> Renewal {
        Renewal { started_ms: now_ms, recorded_ms: now_ms }
    }
}

/// A stream's close timer. While the stream is open, its owner may know of a later renewal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CloseTimer {
    /// The limit.
    pub seconds: u64,
    /// The last recorded renewal.
    pub renewal: Renewal,
    /// The log entry that recorded it.
    pub index: u64,
}

/// The row of a stream that has a timer or a reason.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Closing {
    pub(crate) timer: Option<CloseTimer>,
    pub(crate) reason: Option<CloseReason>,
}

impl Closing {
    /// Its key in the index of timers.
    pub(crate) fn due(self, id: StreamId) -> Option<(u64, StreamId)> {
        let timer = self.timer?;
        Some((timer.renewal.started_ms.saturating_add(timer.seconds.saturating_mul(1000)), id))
    }
}

impl EntryHash<StreamId> for Closing {
    fn hash_entry(&self, stream: &StreamId) -> Sums {
        Sums::fencing(hash("closing", &(stream, self)))
    }
}

/// Whether a stream could accept an append, and has no owner that watches its timer.
pub(crate) fn is_unattended(stream: &Stream) -> bool {
    !stream.eof && !stream.deleted && !stream.damaged && !matches!(stream.ownership, Ownership::Opened(_))
}

impl State {
    /// The seconds without an append after which a stream is closed.
    pub fn close_after(&self, stream: StreamId) -> Option<u64> {
        self.close_timer(stream).map(|timer| timer.seconds)
    }

    /// Why a stream was closed, once the close is committed.
    pub fn close_reason(&self, stream: StreamId) -> Option<CloseReason> {
        self.closings.get(&stream)?.reason
    }

    /// A stream's close timer.
    pub fn close_timer(&self, stream: StreamId) -> Option<CloseTimer> {
        self.closings.get(&stream)?.timer
    }

    /// The streams that are not open and whose timers have run out at `now_ms`, each with the time at which it did.
    /// They are in that order, and follow `after`.
    pub fn due_for_close(
        &self,
        now_ms: u64,
        after: Option<(u64, StreamId)>,
    ) -> impl Iterator<Item = (u64, StreamId)> {
        self.derived.due_closes.due(now_ms, after)
    }

    /// Records the reasons of the streams that [`State::detach`] has closed.
    pub fn record_close_reasons(&mut self, reasons: &CloseReasons) {
        // A WAL can be newer than the state, if an upgrade was finalized while it was read.
        if self.version >= V20 {
            for (id, reason) in reasons {
                self.record_close_reason(*id, *reason);
            }
        }
    }

    /// The caller must have closed the stream itself, because the first close wins.
    pub(crate) fn record_close_reason(&mut self, id: StreamId, reason: CloseReason) {
        if self.stream(id).is_some_and(|stream| stream.eof) {
            self.put_closing(id, Closing { timer: self.close_timer(id), reason: Some(reason) });
        }
    }

    /// Records a renewal, if the stream has a timer.
    pub(crate) fn renew_close_timer(&mut self, id: StreamId, renewal: Renewal) {
        if let Some(mut closing) = self.closings.get(&id)
            && let Some(timer) = &mut closing.timer
        {
            timer.renewal = renewal;
            timer.index = self.index;
            self.put_closing(id, closing);
        }
    }

    /// Replaces a stream's row. An empty one is not stored.
    pub(crate) fn put_closing(&mut self, id: StreamId, closing: Closing) {
        let old = self.closings.get(&id);
        let new = (closing != Closing::default()).then_some(closing);
        if old == new {
            return;
        }
        self.closings.replace(id, old.as_ref(), new);
        if self.stream(id).is_some_and(|stream| is_unattended(stream)) {
            self.derived.due_closes.rekey(old.and_then(|old| old.due(id)), closing.due(id));
        }
    }

    /// Call it when [`is_unattended`] has changed for a stream.
    pub(crate) fn index_close_timer(&mut self, id: StreamId, is_unattended: bool) {
        if let Some(key) = self.closings.get(&id).and_then(|closing| closing.due(id)) {
            self.derived.due_closes.update(key, !is_unattended, is_unattended);
        }
    }
}
