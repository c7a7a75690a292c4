//! One read for live readers, on the node that owns the stream. Its types are also a peer message.

use super::MAX_PIECE;
use super::push::MAX_PUSH;
use crate::error::hide_store_error;
use crate::shared::Shared;
use futures_util::{StreamExt, stream};
use headwater_node_metadata::{CloseReason, NodeId, Position, StreamId};
use headwater_node_stream::{Body, Read, ReadFrom, StreamError};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// What to read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Query {
    pub stream: StreamId,
    /// Identifies the offset lineage that the readers use.
    pub offsets: StreamId,
    #[serde(with = "Origin")]
    pub from: ReadFrom,
    /// Approximate size of the result, which ends with an append. Below [`MAX_PIECE`] it is exact instead.
    pub limit: u64,
    /// How long to wait for data after a position.
    pub wait: Duration,
    /// Whether it is subject to the owner's limits on new readers.
    pub is_new: bool,
    /// Whether the readers' credentials were checked.
    pub is_authorized: bool,
    /// Whether the response may continue with further appends.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub wants_pushes: bool,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "ReadFrom")]
enum Origin {
    Start,
    Now,
    At(Position),
}

/// The range of a result, and the state of the stream at its end. See [`headwater_node_stream::Read`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Extent {
    /// The first retained position.
    pub earliest: Position,
    pub start: Position,
    pub next: Position,
    pub up_to_date: bool,
    pub eof: bool,
    pub expires_ms: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub close_reason: Option<CloseReason>,
}

impl Extent {
    pub(crate) fn len(&self) -> u64 {
        self.next.0.saturating_sub(self.start.0)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Whether it is a few bytes at the tail of a stream that is not closed.
    pub(crate) fn is_small_append(&self) -> bool {
        self.up_to_date && !self.eof && (1..=MAX_PUSH).contains(&self.len())
    }
}

/// Why a read failed. Unless described, a variant means the same as in [`StreamError`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ReadError {
    NotFound,
    Deleted,
    Gone(Position),
    BeyondTail(Position),
    Damaged(Position),
    Moved(NodeId),
    /// Any other failure, with a cause that clients may see.
    Unavailable(String),
    /// The owner must see the client's request: it has other offsets, requires a token or is full.
    Declined,
}

impl ReadError {
    pub(crate) fn unavailable(cause: impl ToString) -> ReadError {
        ReadError::Unavailable(cause.to_string())
    }

    pub(crate) fn of(error: StreamError, shared: &Shared) -> ReadError {
        match error {
            StreamError::NotFound => ReadError::NotFound,
            StreamError::Deleted => ReadError::Deleted,
            StreamError::Gone { start } => ReadError::Gone(start),
            StreamError::BeyondTail { tail } => ReadError::BeyondTail(tail),
            StreamError::Damaged { at } => ReadError::Damaged(at),
            StreamError::Moved(node) => ReadError::Moved(node),
            StreamError::Store(_) => ReadError::unavailable(hide_store_error(&error, shared.is_store_full())),
            other => ReadError::unavailable(other),
        }
    }
}

pub(crate) type ReadResult = Result<(Extent, Body), ReadError>;

impl Query {
    /// Reads on this node, which opens or places the stream if it has no owner.
    pub(crate) async fn run(self, shared: &Shared) -> ReadResult {
        let Some(streams) = shared.streams.load_full() else {
            return Err(ReadError::unavailable("the stream's owner has no session"));
        };

        let read = match self.from {
            ReadFrom::At(position) => streams.follow(self.stream, position, self.limit, self.wait).await,
            from => streams.read_live(self.stream, from, self.limit).await,
        };
        let read = read.map_err(|error| ReadError::of(error, shared));

        let must_archive = match &read {
            Ok(_) => shared.is_ahead_of_archive(Some(self.stream), self.from == ReadFrom::Start),
            Err(error @ (ReadError::Moved(_) | ReadError::Unavailable(_))) => return Err(error.clone()),
            Err(_) => true,
        };
        let stream = shared.log.view().stream(self.stream).map(|stream| (stream.offsets, stream.start));
        if must_archive {
            let archived = shared.log.archive_observable().await;
            archived
                .map_err(|error| ReadError::unavailable(hide_store_error(&error, shared.is_store_full())))?;
        }

        if stream.is_some_and(|(offsets, _)| offsets != self.offsets) {
            return Err(ReadError::Declined);
        }
        let mut read = read?;
        if (1..MAX_PIECE as u64).contains(&self.limit) && read.len() > self.limit {
            read = truncate(read, self.limit);
        }

        let close_reason = if read.eof {
            streams
                .ending(self.stream)
                .ok_or_else(|| ReadError::unavailable("the stream changed during the read"))?
        } else {
            None
        };
        let extent = Extent {
            earliest: stream.map_or(read.start, |(_, start)| start),
            start: read.start,
            next: read.next,
            up_to_date: read.up_to_date,
            eof: read.eof,
            expires_ms: read.expires_ms,
            close_reason,
        };
        Ok((extent, read.body))
    }
}

/// The first `length` bytes of a read, for a reader that has no memory for the rest.
fn truncate(read: Read, length: u64) -> Read {
    let pieces = stream::try_unfold((read.body, length as usize), |(mut body, left)| async move {
        if left == 0 {
            return Ok(None);
        }
        let Some(mut piece) = body.next().await.transpose()? else { return Ok(None) };
        piece.truncate(left);
        let left = left - piece.len();
        Ok(Some((piece, (body, left))))
    });
    Read {
        next: Position(read.start.0 + length),
        up_to_date: false,
        eof: false,
        body: pieces.boxed(),
        ..read
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wire_format_is_pinned() {
        let query = Query {
            stream: StreamId(1),
            offsets: StreamId(2),
            from: ReadFrom::At(Position(3)),
            limit: 4,
            wait: Duration::from_secs(5),
            is_new: true,
            is_authorized: false,
            wants_pushes: false,
        };
        let text = r#"{"stream":1,"offsets":2,"from":{"At":3},"limit":4,"wait":{"secs":5,"nanos":0},"is_new":true,"is_authorized":false}"#;
        assert_eq!(serde_json::from_str::<Query>(text).unwrap(), query);

        let [earliest, start, next] = [1, 2, 3].map(Position);
        let extent = Extent {
            earliest,
            start,
            next,
            up_to_date: true,
            eof: false,
            expires_ms: None,
            close_reason: None,
        };
        let text = r#"[{"Ok":{"earliest":1,"start":2,"next":3,"up_to_date":true,"eof":false,"expires_ms":null}},{"Err":{"Gone":1}}]"#;
        let results: [Result<Extent, ReadError>; 2] = serde_json::from_str(text).unwrap();
        assert_eq!(results, [Ok(extent), Err(ReadError::Gone(earliest))]);
    }
}
