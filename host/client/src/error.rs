//! The error type.

use crate::CloseReason;
use std::{fmt, io};

/// The result of a client operation.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// A failed operation, after any retries. Its message can quote the server, and never contains the token.
#[derive(Clone, Debug)]
pub struct Error {
    pub(crate) kind: ErrorKind,
    pub(crate) message: String,
    pub(crate) status: Option<u16>,
    pub(crate) earliest_offset: Option<String>,
    pub(crate) close_reason: Option<CloseReason>,
    pub(crate) io_kind: Option<io::ErrorKind>,
    pub(crate) never_connected: bool,
    /// Whether a long-poll was cut short after it had waited, by the network or by the end of its token.
    pub(crate) is_cut_poll: bool,
    /// Whether a node said that the stream does not exist. Other 404s concern the path.
    pub(crate) is_stream_missing: bool,
}

/// The cause of an [`Error`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ErrorKind {
    /// An argument is invalid. Nothing was sent.
    InvalidInput,
    /// No connection could be established.
    Unreachable,
    /// The server's certificate is not from a trusted CA. See [`Builder::ca_pem`](crate::Builder::ca_pem).
    UntrustedCertificate,
    /// The TLS handshake failed for another reason, such as an expired certificate or a wrong name.
    Tls,
    /// The connection broke or timed out. A write may have taken effect.
    Interrupted,
    /// The server returned 5xx, or a proxy 404 in its place. A write may have taken effect.
    Unavailable,
    /// The token is missing, invalid, expired or revoked (401).
    Unauthorized,
    /// The token does not allow the operation on this stream (403).
    Forbidden,
    /// The stream does not exist (404).
    NotFound,
    /// The stream is closed to appends (409). See [`Error::close_reason`].
    Closed,
    /// The request conflicts with the stream's settings, offset or sequence numbers (409).
    Conflict,
    /// The stream was deleted, or the data at this offset was trimmed (410). See [`Error::earliest_offset`].
    Gone,
    /// A rate limit, a quota of live readers or the limit on producers was exceeded (429).
    TooManyRequests,
    /// Another producer has used this id with the same or a higher epoch.
    Fenced,
    /// The server rejected the request for another reason. See [`Error::status`].
    Rejected,
    /// The response is malformed, or is a redirect that is not safe to follow.
    InvalidResponse,
    /// The store has lost data of the stream (424). Retrying cannot help until an operator acts.
    Damaged,
    /// The stream's prefix has reached its quota of streams or bytes (403). Nothing was stored.
    QuotaExceeded,
    /// The server lacks the feature, or the cluster's upgrade is not finalized.
    Unsupported,
}

impl Error {
    pub(crate) fn new(kind: ErrorKind, message: impl Into<String>) -> Error {
        let message = message.into();
        Error {
            kind,
            message,
            status: None,
            earliest_offset: None,
            close_reason: None,
            io_kind: None,
            never_connected: false,
            is_cut_poll: false,
            is_stream_missing: false,
        }
    }

    pub(crate) fn input(message: impl Into<String>) -> Error {
        Error::new(ErrorKind::InvalidInput, message)
    }

    pub(crate) fn response(message: impl Into<String>) -> Error {
        Error::new(ErrorKind::InvalidResponse, message)
    }

    /// Puts the operation in front of the message.
    pub(crate) fn context(self, operation: impl fmt::Display) -> Error {
        Error { message: format!("{operation}: {}", self.message), ..self }
    }

    /// Puts a remedy or a further cause behind the message.
    pub(crate) fn hint(self, hint: &str) -> Error {
        Error { message: format!("{}; {hint}", self.message), ..self }
    }

    /// Whether a proxy returned 404 in place of a node's response.
    pub(crate) fn is_unrouted(&self) -> bool {
        self.kind == ErrorKind::Unavailable && self.status == Some(404)
    }

    /// Whether the status shows that the request had no effect, and that a retry would not help.
    pub(crate) fn is_refusal(&self) -> bool {
        matches!(self.status, Some(300..=407 | 409..=428 | 501)) && !self.is_unrouted()
    }

    /// The cause.
    pub fn kind(&self) -> ErrorKind {
        self.kind
    }

    /// The HTTP status, if the server returned an error.
    pub fn status(&self) -> Option<u16> {
        self.status
    }

    /// The offset from which a read can resume, if the requested data is [gone](ErrorKind::Gone).
    pub fn earliest_offset(&self) -> Option<&str> {
        self.earliest_offset.as_deref()
    }

    /// Why the stream was [closed](ErrorKind::Closed), unless that was an ordinary close.
    pub fn close_reason(&self) -> Option<&CloseReason> {
        self.close_reason.as_ref()
    }

    /// The kind of the underlying I/O error.
    #[doc(hidden)]
    pub fn io_kind(&self) -> Option<io::ErrorKind> {
        self.io_kind
    }

    /// Whether the client's very first connection was refused.
    #[doc(hidden)]
    pub fn is_first_refusal(&self) -> bool {
        self.never_connected && self.io_kind == Some(io::ErrorKind::ConnectionRefused)
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Error {}
