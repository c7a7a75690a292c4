//! Request, response and error types of [`Streams`](crate::Streams).
//!
//! They are independent of HTTP: offsets are positions, and the frontend maps [`StreamError`] to status
//! codes.

use crate::quota::{Enforcement, QuotaExceeded};
use bytes::Bytes;
use futures_util::stream::BoxStream;
use headwater_node_metadata::{
    CloseOptions, CloseReason, Expiry, Held, NodeId, Position, Retention, StreamId,
};
use headwater_node_protocol::limits::{MAX_FORK_CHAIN, MAX_PRODUCERS};
use std::sync::Arc;
use std::time::Duration;

pub use headwater_node_protocol::{InvalidBody, Producer};

/// A request to create a stream, optionally with initial content.
#[derive(Clone, Debug)]
pub struct Create {
    /// The URL path, percent-encoded as the client sent it, with the leading slash.
    pub name: Arc<str>,
    /// Content type as the client sent it, or the default.
    pub content_type: Arc<str>,
    /// The expiry policy.
    pub expiry: Expiry,
    /// Created closed.
    pub eof: bool,
    /// Initial content in the stored format. May be empty.
    pub body: Bytes,
    /// The source, if the stream is a fork.
    pub fork: Option<ForkFrom>,
    /// The retention limits.
    pub retention: Retention,
    /// The close timer and the close reason.
    pub closing: CloseOptions,
    /// Fail with `NotFound` instead of creating a stream.
    pub must_exist: bool,
}

/// The source and position of a fork. Without an expiry of its own, a fork inherits the source's.
#[derive(Clone, Debug)]
pub struct ForkFrom {
    /// Name of the source.
    pub source: Arc<str>,
    /// The source's id when the request and its initial content were parsed. No other stream is forked. With
    /// `None`, the request can only match an existing fork.
    pub id: Option<StreamId>,
    /// The fork inherits everything before this position.
    pub at: ReadFrom,
    /// The sub-offset past `at`: bytes up to the source's tail or, in a JSON stream, messages of the append
    /// that starts there.
    pub past: u64,
    /// Use the source's content type instead of the one in [`Create`].
    pub inherits_content_type: bool,
}

/// The result of a [`Create`].
#[derive(Clone, Debug)]
pub enum Created {
    /// The stream is new.
    New(Info),
    /// The stream already existed with the same configuration.
    Existing(Info),
}

/// A request to append to a stream, close it, or both.
#[derive(Clone, Debug)]
pub struct Append {
    /// The request's content type. Required if there is a body.
    pub content_type: Option<Arc<str>>,
    /// The body in the stored format (a comma follows each JSON message), or its parse error. The error is
    /// returned only if all earlier checks pass, so callers may parse first.
    pub body: Result<Bytes, InvalidBody>,
    /// Permanently closes the stream after this append.
    pub eof: bool,
    /// The idempotent producer that sends it.
    pub producer: Option<Producer>,
    /// `Stream-Seq`, compared bytewise.
    pub seq: Option<String>,
    /// `Stream-Expected-Offset`: the tail that this append requires. [`NOWHERE`] if the offset belongs to
    /// another stream.
    pub expected: Option<Position>,
    /// Whether quotas may refuse it.
    pub enforcement: Enforcement,
    /// Ignored unless the append closes the stream.
    pub close_reason: Option<CloseReason>,
}

/// A position that matches no stream's tail.
pub const NOWHERE: Position = Position(u64::MAX);

/// An append that is durable, or a duplicate of one that is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Appended {
    /// The position after the append, or the tail for a duplicate.
    pub tail: Position,
    /// The stream is closed for appends now.
    pub eof: bool,
    /// Nothing was added: the producer sent this before, or the stream was closed already.
    pub duplicate: bool,
    /// The producer's epoch and the highest number accepted in it.
    pub producer: Option<(u64, u64)>,
}

/// The current state of a stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Info {
    /// The stream id, which is never reused.
    pub id: StreamId,
    /// The URL path.
    pub name: Arc<str>,
    /// Content type as given at creation.
    pub content_type: Arc<str>,
    /// The expiry policy.
    pub expiry: Expiry,
    /// When the stream expires unless renewed, in Unix milliseconds.
    pub expires_ms: Option<u64>,
    /// The first retained position.
    pub start: Position,
    /// The position after the last durable byte.
    pub tail: Position,
    /// Closed for appends.
    pub eof: bool,
}

/// Where to read from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadFrom {
    /// The first retained position.
    Start,
    /// The tail.
    Now,
    /// This position.
    At(Position),
}

/// The bytes of a read in the stored format. On error, the response must be aborted rather than ended
/// cleanly.
pub type Body = BoxStream<'static, Result<Bytes, StreamError>>;

/// Bytes of a stream from one position to another.
pub struct Read {
    /// Its content type.
    pub content_type: Arc<str>,
    /// Where the bytes begin.
    pub start: Position,
    /// The end of the bytes, and the position to read from next.
    pub next: Position,
    /// `next` was the tail when the read was made.
    pub up_to_date: bool,
    /// The stream is closed for appends and `next` is its end.
    pub eof: bool,
    /// When the stream expires unless renewed, in Unix milliseconds.
    pub expires_ms: Option<u64>,
    /// The bytes, `next - start` of them.
    pub body: Body,
}

impl Read {
    /// Number of stored bytes.
    pub fn len(&self) -> u64 {
        self.next.0.saturating_sub(self.start.0)
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// An error from a stream operation.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StreamError {
    /// No such stream.
    #[error("the stream does not exist")]
    NotFound,
    /// Deleted, but kept for its forks: the name cannot be used.
    #[error("the stream is deleted and kept for its forks")]
    Deleted,
    /// The name is taken by a stream with another configuration.
    #[error("the stream exists with another configuration ({what} differs){}", mismatch_remedy(.what))]
    ConfigMismatch {
        /// What differs.
        what: &'static str,
    },
    /// The fork's source does not exist.
    #[error("the source of the fork does not exist")]
    SourceNotFound,
    /// The fork's source is deleted and retained only for its existing forks.
    #[error("the source of the fork is deleted")]
    SourceDeleted,
    /// The fork point is beyond the source's data.
    #[error(
        "the fork sub-offset is beyond the source's tail {tail} or, in a JSON stream, beyond the append \
         that starts at the fork offset"
    )]
    ForkBeyondTail {
        /// The source's tail.
        tail: Position,
    },
    /// The fork chain is at its maximum length.
    #[error("fork chain limit of {MAX_FORK_CHAIN} streams reached: fork an earlier stream in the chain")]
    ForkChain,
    /// A hold keeps the source beyond the expiry time that the fork would inherit.
    #[error(
        "cannot fork: the source is on hold past its expiry time, which the fork would inherit. Give the fork its own \
         Stream-TTL or Stream-Expires-At"
    )]
    ForkWouldExpire,
    /// The position has been trimmed.
    #[error("the offset has been trimmed: the stream now starts at position {start}")]
    Gone {
        /// The first retained position.
        start: Position,
    },
    /// The position is beyond the tail.
    #[error("the offset is beyond the tail {tail}")]
    BeyondTail {
        /// The tail.
        tail: Position,
    },
    /// The request's content type is missing.
    #[error("an append with a body needs a Content-Type")]
    ContentTypeMissing,
    /// The request's content type is not the stream's.
    #[error("the stream's content type is {expected}")]
    ContentType {
        /// The stream's content type.
        expected: Arc<str>,
    },
    /// The stream is closed for appends.
    #[error("the stream is closed")]
    Closed {
        /// Its end.
        tail: Position,
    },
    /// Nothing to append.
    #[error("the body is empty")]
    EmptyBody,
    /// The body is invalid for the content type.
    #[error("{0}")]
    InvalidBody(#[from] InvalidBody),
    /// The body exceeds the record size limit.
    #[error("the body is larger than {limit} bytes")]
    TooLarge {
        /// The limit in bytes.
        limit: u64,
    },
    /// A later epoch of the producer exists.
    #[error("the producer is at epoch {epoch}")]
    ProducerFenced {
        /// The current epoch.
        epoch: u64,
    },
    /// A new epoch of a producer must start at 0.
    #[error("a new producer epoch starts at sequence number 0")]
    ProducerStart,
    /// The producer skipped a sequence number.
    #[error("the producer's next sequence number is {expected}, not {received}")]
    ProducerGap {
        /// The expected sequence number.
        expected: u64,
        /// The sequence number in the request.
        received: u64,
    },
    /// The stream has reached its producer limit.
    #[error("the stream has {MAX_PRODUCERS} producers, all active within the last hour: reuse a producer id")]
    TooManyProducers,
    /// `Stream-Seq` is not after the last one.
    #[error("Stream-Seq must be after {last:?}")]
    SeqConflict {
        /// The last accepted value.
        last: Arc<str>,
        /// The stream's end.
        tail: Position,
    },
    /// The stream does not end where the append expects it.
    #[error("the stream's tail does not match Stream-Expected-Offset: another writer has appended")]
    NotExpected {
        /// The stream's end.
        tail: Position,
    },
    /// The request is valid, but a quota has no room for it.
    #[error(transparent)]
    Quota(#[from] QuotaExceeded),
    /// A hold forbids the deletion or the trim.
    #[error(transparent)]
    Held(Held),
    /// The store has lost data that the operation needs. Retrying cannot help until an operator acts.
    #[error(
        "the stream is damaged at position {at}: the store has lost data; `headwater doctor` shows the remedy"
    )]
    Damaged {
        /// Where the gap begins.
        at: Position,
    },
    /// Another node owns the stream.
    #[error("the stream is on node {0}")]
    Moved(NodeId),
    /// No node accepts streams, or the policy permits none for this stream.
    #[error("{0}")]
    NoCandidate(Arc<str>),
    /// Temporarily unavailable. The operation is not known to have taken effect, though a retry may find that
    /// it did.
    #[error("{reason}")]
    Unavailable {
        /// A human-readable cause.
        reason: &'static str,
        /// When to try again.
        retry_after: Duration,
    },
    /// The append was submitted to the WAL and may or may not be durable.
    #[error("{0}: the append may have been stored")]
    OutcomeUnknown(&'static str),
    /// This node's session has ended, so it owns no streams.
    #[error("this node was fenced; its streams fail over to another node")]
    Fenced,
    /// Stored bytes cannot be read.
    #[error("store error: {0}")]
    Store(Arc<str>),
}

impl StreamError {
    /// Returns `Unavailable` with a retry delay of one second.
    pub(crate) fn unavailable(reason: &'static str) -> StreamError {
        StreamError::Unavailable { reason, retry_after: Duration::from_secs(1) }
    }
}

/// What differs if a create names other retention limits than its stream has.
pub(crate) const RETENTION_HEADERS: &str = "Headwater-Retain-Age or Headwater-Retain-Bytes";

/// What differs if a create names an expiry, and the stream has another from a default or an operator.
pub(crate) const ASSIGNED_EXPIRY: &str = "the expiry";

/// Only retention and expiry can be changed after a create, so only there can an unchanged request begin to fail.
fn mismatch_remedy(what: &str) -> &'static str {
    match what {
        RETENTION_HEADERS => {
            ": the retention limits differ, perhaps because an operator has changed them. Omit both headers to \
             accept the stream's limits"
        }
        ASSIGNED_EXPIRY => {
            ": it came from an operator or a default. Omit Stream-TTL and Stream-Expires-At to accept it"
        }
        _ => "",
    }
}
