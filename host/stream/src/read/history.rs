//! Reads that start a number of messages before an end, or at a time. See `docs/design/requests.md`.

use super::MAX_RETRIES;
use crate::Streams;
use crate::api::{Info, Read, ReadFrom, StreamError};
use bytes::Bytes;
use futures_util::TryStreamExt;
use headwater_node_env::BoxFuture;
use headwater_node_metadata::{Position, StreamId};
use headwater_node_protocol::last_messages::{BackwardScan, Unit};
use headwater_node_protocol::limits::MAX_TAIL;
use serde::{Deserialize, Serialize};
use std::ops::Range;
use std::time::Duration;

/// The first window has this many bytes for each message.
const BYTES_PER_MESSAGE: u64 = 2 << 10;
/// Each window is this many times larger than the previous one.
const GROWTH: u64 = 8;
const MAX_WINDOW: u64 = 1 << 20;
/// The largest window while the node has no spare read memory.
const SMALL_WINDOW: u64 = 64 << 10;

/// Called with the size of each window before it is scanned. Refuses it with the time to wait.
type Meter<'a> = &'a (dyn Fn(u64) -> Result<(), Duration> + Sync);

/// A part of a stream. It begins at the latest start that any field gives.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Selection {
    /// Defaults to the first retained position.
    pub from: Option<Position>,
    /// The time of the first append, in Unix milliseconds.
    pub since_ms: Option<u64>,
    /// The number of messages or lines before the end. Not zero.
    pub last: Option<u64>,
    /// The end. Defaults to the tail.
    pub before: Option<Position>,
}

/// Why a [`Selection`] could not be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HistoryError {
    /// The read failed.
    #[error(transparent)]
    Stream(#[from] StreamError),
    /// The start is after the end.
    #[error("`offset` is after `before`")]
    Reversed,
    /// The stream has neither messages nor lines.
    #[error(
        "`tail` counts JSON messages or lines of text, and this stream has neither; use `since` or an offset"
    )]
    Opaque,
    /// The selected messages exceed [`MAX_TAIL`].
    #[error(
        "`tail` selects more than {} MiB, which hold only {fitting} of the messages or lines; ask for fewer, or use \
         `since`",
        MAX_TAIL >> 20
    )]
    TooLarge {
        /// How many are within the limit.
        fitting: u64,
    },
    /// The scan was refused, and can be repeated after this time.
    #[error("the scan for `tail` exceeds a rate limit; retry later")]
    RateLimited(Duration),
}

impl Selection {
    /// Like [`Streams::read_history`], and reports the scan to `meter`.
    pub fn read_metered<'a>(
        self,
        streams: &'a Streams,
        stream: StreamId,
        limit: u64,
        meter: Meter<'a>,
    ) -> BoxFuture<'a, Result<Read, HistoryError>> {
        Box::pin(async move {
            let mut retries = 0;
            loop {
                let info = streams.look(stream).await?;
                match streams.read_selection(&info, self, limit, meter).await {
                    Err(HistoryError::Stream(StreamError::Gone { start }))
                        if start > info.start && retries < MAX_RETRIES =>
                    {
                        retries += 1;
                    }
                    result => return result,
                }
            }
        })
    }
}

impl Streams {
    /// Reads about `limit` bytes of a selection. The read is up to date if it reaches the selection's end.
    pub fn read_history(
        &self,
        stream: StreamId,
        selection: Selection,
        limit: u64,
    ) -> BoxFuture<'_, Result<Read, HistoryError>> {
        selection.read_metered(self, stream, limit, &|_| Ok(()))
    }

    async fn read_selection(
        &self,
        info: &Info,
        selection: Selection,
        limit: u64,
        meter: Meter<'_>,
    ) -> Result<Read, HistoryError> {
        // The end is fixed first, so that concurrent appends do not add to the count.
        let end = selection.before.unwrap_or(info.tail);
        let mut start = selection.from.unwrap_or(info.start);
        if start.max(end) > info.tail {
            return Err(StreamError::BeyondTail { tail: info.tail }.into());
        }
        if start.min(end) < info.start {
            return Err(StreamError::Gone { start: info.start }.into());
        }
        if start > end {
            return Err(HistoryError::Reversed);
        }
        if let Some(since_ms) = selection.since_ms {
            start = self.position_since(info.id, since_ms).await?.clamp(start, end);
        }
        if let Some(count) = selection.last {
            start = self.start_of_last(info, count, start..end, meter).await?;
        }
        Ok(self.inner.read_before(info.id, ReadFrom::At(start), end, limit).await?)
    }

    /// Where the last `count` messages of `range` begin. Scans backwards in growing windows.
    async fn start_of_last(
        &self,
        info: &Info,
        count: u64,
        range: Range<Position>,
        meter: Meter<'_>,
    ) -> Result<Position, HistoryError> {
        let mut scan = BackwardScan::new(Unit::of(&info.content_type).ok_or(HistoryError::Opaque)?);
        // The last byte belongs to the last message, whether or not it is a separator.
        let mut at = range.end.0.saturating_sub(1);
        let floor = range.start.0.max(at.saturating_sub(MAX_TAIL as u64));

        let mut found = 0;
        let mut window = count.saturating_mul(BYTES_PER_MESSAGE);
        while at > floor {
            window = window.min(MAX_WINDOW).min(at - floor);
            let reservation = self.inner.cache.memory().try_reserve(window, 0);
            if reservation.is_none() {
                window = window.min(SMALL_WINDOW);
            }

            meter(window).map_err(HistoryError::RateLimited)?;
            let pieces = self.pieces(info.id, Position(at - window)..Position(at)).await?;
            for piece in pieces.iter().rev() {
                at -= piece.len() as u64;
                let mut rest = &piece[..];
                while let Some(separator) = scan.separator(rest) {
                    found += 1;
                    if found == count {
                        return Ok(Position(at + separator as u64 + 1));
                    }
                    rest = &rest[..separator];
                }
            }

            window *= GROWTH;
            // Reads from memory never wait.
            tokio::task::yield_now().await;
        }

        match range.end.0 - range.start.0 > MAX_TAIL as u64 {
            true => Err(HistoryError::TooLarge { fitting: found }),
            false => Ok(range.start),
        }
    }

    /// All the bytes of `range`.
    async fn pieces(&self, id: StreamId, mut range: Range<Position>) -> Result<Vec<Bytes>, StreamError> {
        let mut pieces = Vec::new();
        while range.start < range.end {
            let mut read = self.inner.read_before(id, ReadFrom::At(range.start), range.end, u64::MAX).await?;
            if read.is_empty() {
                return Err(StreamError::BeyondTail { tail: read.next });
            }
            while let Some(piece) = read.body.try_next().await? {
                pieces.push(piece);
            }
            range.start = read.next;
        }
        Ok(pieces)
    }
}
