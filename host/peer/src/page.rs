//! A page of a stream's messages with their positions, for operators.

use futures_util::TryStreamExt;
use headwater_node_metadata::{NodeId, Position, StreamId};
use headwater_node_protocol::last_messages::Unit;
use headwater_node_protocol::messages::Boundaries;
use headwater_node_stream::{HistoryError, Read, Selection, StreamError, Streams};
use serde::{Deserialize, Serialize};

/// A stream without messages or lines is divided into rows of this size.
const ROW: u64 = 1 << 10;
/// Approximate number of bytes that a forward page reads.
const FORWARD_BYTES: u64 = 1 << 20;

/// How much of each message a page includes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Extent {
    /// Its first 4 KiB.
    Preview,
    /// Its first 1 MiB. Only a page of one message is sure to fit into an RPC.
    Whole,
}

impl Extent {
    fn bytes(self) -> usize {
        match self {
            Extent::Preview => 4 << 10,
            Extent::Whole => 1 << 20,
        }
    }
}

/// Selects the first messages from a position or a time, or else the last ones.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct PageRequest {
    /// The stream.
    pub stream: StreamId,
    /// Where to start, unless that is trimmed.
    pub from: Option<Position>,
    /// When to start, in Unix milliseconds.
    pub since_ms: Option<u64>,
    /// Where to end. Defaults to the tail.
    pub before: Option<Position>,
    /// The maximum number of messages. Not zero.
    pub limit: u32,
}

/// Consecutive messages.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Page {
    /// Where they begin.
    pub start: Position,
    /// Where they end.
    pub next: Position,
    /// Whether the stream has data before `start`.
    pub has_earlier: bool,
    /// Whether the stream has data after `next`.
    pub has_later: bool,
    /// Whether the stream is closed and ends at `next`.
    pub closed: bool,
    /// The messages, oldest first.
    pub messages: Vec<PageMessage>,
}

/// A JSON message without its separators, a line, or a row of bytes.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct PageMessage {
    /// Where it begins.
    pub start: Position,
    /// Its size in bytes.
    pub size: u64,
    /// Its first bytes.
    pub data: Vec<u8>,
}

/// Why a [`PageRequest`] failed.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum PageError {
    /// The stream is open on another node.
    Moved(NodeId),
    /// The stream does not exist.
    NotFound,
    /// The request does not fit the stream.
    Invalid(String),
    /// The read failed.
    Failed(String),
}

impl PageRequest {
    /// Reads on the local node. Polling at the tail does not renew a TTL.
    pub async fn read(self, streams: &Streams, extent: Extent) -> Result<Page, PageError> {
        self.try_read(streams, extent).await.map_err(|error| match error {
            HistoryError::Stream(StreamError::Moved(owner)) => PageError::Moved(owner),
            HistoryError::Stream(StreamError::NotFound | StreamError::Deleted) => PageError::NotFound,
            HistoryError::Stream(error @ StreamError::BeyondTail { .. }) => {
                PageError::Invalid(error.to_string())
            }
            HistoryError::Stream(error) => PageError::Failed(error.to_string()),
            HistoryError::TooLarge { fitting } => {
                PageError::Invalid(format!("the messages are too large for one page; {fitting} of them fit"))
            }
            error => PageError::Invalid(error.to_string()),
        })
    }

    async fn try_read(self, streams: &Streams, extent: Extent) -> Result<Page, HistoryError> {
        let info = streams.look(self.stream).await?;
        if self.from == Some(info.tail) && self.before.is_none() {
            return Ok(Page {
                start: info.tail,
                next: info.tail,
                has_earlier: info.tail > info.start,
                has_later: false,
                closed: info.eof,
                messages: Vec::new(),
            });
        }

        let unit = Unit::of(&info.content_type);
        let limit = u64::from(self.limit);
        let retained = |position: Position| position.max(info.start);
        let end = self.before.map_or(info.tail, retained);
        let whole = Selection { before: Some(end), ..Selection::default() };
        let (selection, bytes) = if self.from.is_some() || self.since_ms.is_some() {
            (Selection { from: self.from.map(retained), since_ms: self.since_ms, ..whole }, FORWARD_BYTES)
        } else if unit.is_some() {
            (Selection { last: Some(limit), ..whole }, u64::MAX)
        } else {
            let from = retained(Position(end.0.saturating_sub(limit * ROW)));
            (Selection { from: Some(from), ..whole }, u64::MAX)
        };

        let mut read = streams.read_history(self.stream, selection, bytes).await?;
        let (messages, next) = split(&mut read, unit, self.limit as usize, extent).await?;
        Ok(Page {
            start: read.start,
            next,
            has_earlier: read.start > info.start,
            has_later: next < info.tail,
            closed: read.eof && next == read.next,
            messages,
        })
    }
}

/// The first `limit` messages of a read, and where they end.
async fn split(
    read: &mut Read,
    unit: Option<Unit>,
    limit: usize,
    extent: Extent,
) -> Result<(Vec<PageMessage>, Position), StreamError> {
    let at = |start| PageMessage { start, ..PageMessage::default() };
    let mut messages = Vec::new();
    let mut message = at(read.start);
    let mut next = read.start;
    let mut boundaries = Boundaries::default();

    while messages.len() < limit
        && let Some(mut piece) = read.body.try_next().await?
    {
        while messages.len() < limit && !piece.is_empty() {
            let end = match unit {
                Some(Unit::Message) => boundaries.first_end(&piece),
                Some(Unit::Line) => piece.iter().position(|byte| *byte == b'\n').map(|at| at + 1),
                None => Some((ROW - message.size) as usize).filter(|end| *end <= piece.len()),
            };
            let stored = piece.split_to(end.unwrap_or(piece.len()));
            next.0 += stored.len() as u64;

            let mut part = &stored[..];
            if unit == Some(Unit::Message) {
                part = &part[..part.len() - usize::from(end.is_some())];
                part = if message.size == 0 { part.trim_ascii_start() } else { part };
            }
            message.size += part.len() as u64;
            message.data.extend_from_slice(&part[..part.len().min(extent.bytes() - message.data.len())]);
            if end.is_some() {
                messages.push(std::mem::replace(&mut message, at(next)));
            }
        }
    }

    messages.extend((message.start < next).then_some(message));
    Ok((messages, next))
}
