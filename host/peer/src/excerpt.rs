//! The newest bytes of a stream, for operators.

use futures_util::StreamExt;
use headwater_node_metadata::{NodeId, Position, StreamId};
use headwater_node_stream::{ReadFrom, StreamError, Streams};
use serde::{Deserialize, Serialize};

const MAX_BYTES: u64 = 64 << 10;

/// Selects the bytes of a stream after a position.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct ExcerptRequest {
    /// The stream.
    pub stream: StreamId,
    /// Where to start, unless that is trimmed or more than 64 KiB before the tail.
    pub from: Position,
}

/// The outcome of an [`ExcerptRequest`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Excerpt {
    /// The stored bytes from `start` to the tail.
    Data {
        /// The position of the first byte.
        start: Position,
        /// Whether `start` is the requested position or the start of the stream.
        is_aligned: bool,
        /// The bytes.
        bytes: Vec<u8>,
        /// Whether the stream is closed.
        closed: bool,
    },
    /// The stream is open on another node.
    Moved(NodeId),
    /// The stream does not exist.
    NotFound,
    /// The read failed.
    Failed(String),
}

impl ExcerptRequest {
    /// Reads on the local node. Renews a TTL only if there are bytes to return.
    pub async fn read(self, streams: &Streams) -> Excerpt {
        self.try_read(streams).await.unwrap_or_else(|error| match error {
            StreamError::Moved(owner) => Excerpt::Moved(owner),
            StreamError::NotFound | StreamError::Deleted => Excerpt::NotFound,
            other => Excerpt::Failed(other.to_string()),
        })
    }

    async fn try_read(self, streams: &Streams) -> Result<Excerpt, StreamError> {
        let info = streams.look(self.stream).await?;
        let wanted = self.from.max(info.start).min(info.tail);
        let start = wanted.max(Position(info.tail.0.saturating_sub(MAX_BYTES)));
        let length = (info.tail.0 - start.0) as usize;
        let mut bytes = Vec::with_capacity(length);
        while bytes.len() < length {
            let position = Position(start.0 + bytes.len() as u64);
            let mut read = streams.read(self.stream, ReadFrom::At(position), MAX_BYTES).await?;
            if read.is_empty() {
                return Err(StreamError::BeyondTail { tail: read.next });
            }
            // The body may include appends after `info.tail`.
            while bytes.len() < length
                && let Some(piece) = read.body.next().await.transpose()?
            {
                bytes.extend_from_slice(&piece[..piece.len().min(length - bytes.len())]);
            }
        }
        Ok(Excerpt::Data { start, is_aligned: start == wanted, bytes, closed: info.eof })
    }
}
