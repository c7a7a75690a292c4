//! The only table from errors to statuses. Bodies are `application/problem+json` (RFC 9457); the headers
//! that the protocol asks for come with them.
//!
//! Of the answers here a 503 with `Retry-After` is safe to repeat for a reader, and for a writer that has a
//! producer id. Without it, and with 502 for a relayed request, an append was sent on its way and nobody knows
//! what became of it. Next: `serve.rs`.

use crate::body::{Body, UploadError};
use crate::{answer, refusal};
use bytes::Bytes;
use headwater_node_protocol::headers::{BadHeader, names};
use headwater_node_protocol::limits::MAX_TARGET;
use headwater_node_protocol::name::BadName;
use headwater_node_protocol::offset::{self, BadOffset, Family};
use headwater_node_protocol::query::BadQuery;
use headwater_node_stream::StreamError;
use headwater_raft::PeerError;
use http::header::{self, HeaderName, HeaderValue};
use http::{Method, Response, StatusCode};
use std::borrow::Cow;
use std::time::Duration;

/// An answer that says no.
#[derive(Debug)]
pub struct Problem {
    status: StatusCode,
    code: &'static str,
    detail: Cow<'static, str>,
    headers: Vec<(HeaderName, HeaderValue)>,
}

impl Problem {
    /// A problem without special headers.
    pub fn new(status: StatusCode, code: &'static str, detail: impl Into<Cow<'static, str>>) -> Problem {
        Problem { status, code, detail: detail.into(), headers: Vec::new() }
    }

    fn bad(code: &'static str, error: impl ToString) -> Problem {
        Problem::new(StatusCode::BAD_REQUEST, code, error.to_string())
    }

    fn with(mut self, name: HeaderName, value: impl Into<HeaderValue>) -> Problem {
        self.headers.push((name, value.into()));
        self
    }

    /// Not now; try again.
    pub fn unavailable(detail: impl Into<Cow<'static, str>>, retry_after: Duration) -> Problem {
        let seconds = retry_after.as_secs() + u64::from(retry_after.subsec_nanos() > 0);
        Problem::new(StatusCode::SERVICE_UNAVAILABLE, "unavailable", detail)
            .with(header::RETRY_AFTER, seconds.max(1))
    }

    /// An append that may have been stored. Nobody is invited to send it again: that is for producers.
    pub fn outcome_unknown(detail: impl Into<Cow<'static, str>>) -> Problem {
        Problem::new(StatusCode::SERVICE_UNAVAILABLE, "outcome-unknown", detail)
    }

    /// A head that never became a request.
    pub fn unreadable(status: StatusCode) -> Response<Bytes> {
        let answer = Problem::new(status, "head", refusal::why(status)).answer(&Method::GET);
        let mut answer = answer.map(|body| match body {
            Body::Full(bytes) => bytes,
            _ => Bytes::new(),
        });
        answer::open_to_pages(answer.headers_mut());
        answer
    }

    /// The name leads nowhere.
    pub fn not_found() -> Problem {
        Problem::new(StatusCode::NOT_FOUND, "not-found", "the stream does not exist")
    }

    /// What was to be forked does not exist.
    pub fn source_not_found() -> Problem {
        let text = StreamError::SourceNotFound.to_string();
        Problem::new(StatusCode::NOT_FOUND, "source-not-found", text)
    }

    /// What the method cannot be used for.
    pub fn method(method: &Method) -> Problem {
        let detail = format!("streams know GET, HEAD, POST, PUT, DELETE and OPTIONS, not {method}");
        Problem::new(StatusCode::METHOD_NOT_ALLOWED, "method", detail)
            .with(header::ALLOW, answer::ALLOWED_METHODS)
    }

    /// An expectation other than `100-continue`.
    pub fn expectation() -> Problem {
        Problem::new(StatusCode::EXPECTATION_FAILED, "expectation", "only `Expect: 100-continue` is known")
    }

    /// A body in another form than the one that is to be stored.
    pub fn encoded() -> Problem {
        let detail = "bytes are stored as they come: send them without Content-Encoding";
        Problem::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, "encoded", detail)
    }

    /// The request target is too long.
    pub fn target_too_long() -> Problem {
        let detail = format!("path and query together are longer than {MAX_TARGET} bytes");
        Problem::new(StatusCode::URI_TOO_LONG, "target-too-long", detail)
    }

    /// What a stream answered. `family` is what its offsets belong to.
    pub fn stream(error: &StreamError, family: &Family, method: &Method) -> Problem {
        let text = error.to_string();
        let conflict = |code| Problem::new(StatusCode::CONFLICT, code, text.clone());
        match error {
            StreamError::NotFound => Problem::not_found(),
            // A name that is kept for forks is gone for everything but a create, which finds it taken.
            StreamError::Deleted if method == Method::PUT => conflict("name-taken"),
            StreamError::Deleted => Problem::new(StatusCode::GONE, "deleted", text),
            StreamError::SourceNotFound => Problem::source_not_found(),
            StreamError::SourceDeleted => conflict("source-deleted"),
            StreamError::ForkBeyondTail { .. } => Problem::bad("fork-beyond-tail", text),
            StreamError::ForkChain => conflict("fork-chain"),
            StreamError::ConfigMismatch { .. } => conflict("config-mismatch"),
            StreamError::Gone { start } => Problem::new(StatusCode::GONE, "trimmed", text)
                .with(names::EARLIEST, offset::header(family, *start)),
            StreamError::BeyondTail { .. } => Problem::bad("beyond-tail", text),
            StreamError::ContentTypeMissing => Problem::bad("content-type-missing", text),
            StreamError::ContentType { .. } => conflict("content-type-mismatch"),
            StreamError::Closed { tail } => conflict("closed")
                .with(names::CLOSED, answer::TRUE)
                .with(names::NEXT_OFFSET, offset::header(family, *tail)),
            StreamError::EmptyBody => Problem::bad("empty-body", text),
            StreamError::InvalidBody(_) => Problem::bad("invalid-body", text),
            StreamError::TooLarge { .. } => Problem::new(StatusCode::PAYLOAD_TOO_LARGE, "too-large", text),
            StreamError::ProducerFenced { epoch } => {
                Problem::new(StatusCode::FORBIDDEN, "producer-fenced", text)
                    .with(names::PRODUCER_EPOCH, *epoch)
            }
            StreamError::ProducerStart => Problem::bad("producer-start", text),
            StreamError::TooManyProducers => {
                Problem::new(StatusCode::TOO_MANY_REQUESTS, "too-many-producers", text)
            }
            StreamError::ProducerGap { expected, received } => conflict("producer-gap")
                .with(names::PRODUCER_EXPECTED, *expected)
                .with(names::PRODUCER_RECEIVED, *received),
            StreamError::SeqConflict { tail, .. } => {
                conflict("seq-conflict").with(names::NEXT_OFFSET, offset::header(family, *tail))
            }
            StreamError::NotExpected { tail } => {
                conflict("not-expected").with(names::NEXT_OFFSET, offset::header(family, *tail))
            }
            // Producers take each 409 for a batch that came too early, and send it again at once.
            StreamError::Damaged { .. } => {
                Problem { code: "damaged", ..Problem::unavailable(text, Duration::from_secs(60)) }
            }
            StreamError::Unavailable { reason, retry_after } => Problem::unavailable(*reason, *retry_after),
            StreamError::NoCandidate(_) => {
                Problem { code: "no-candidate", ..Problem::unavailable(text, Duration::from_secs(1)) }
            }
            StreamError::OutcomeUnknown(_) => Problem::outcome_unknown(text),
            StreamError::Moved(_) | StreamError::Fenced | StreamError::Store(_) => {
                Problem::unavailable(text, Duration::from_secs(1))
            }
        }
    }

    /// Whether the same request may succeed later.
    pub fn passes(&self) -> bool {
        matches!(self.status, StatusCode::SERVICE_UNAVAILABLE | StatusCode::BAD_GATEWAY)
    }

    /// The answer. HEAD gets no body, and none is announced.
    pub fn answer(self, method: &Method) -> Response<Body> {
        let mut answer = answer::empty(self.status);
        if method != Method::HEAD {
            let problem = serde_json::json!({
                "type": "about:blank",
                "title": self.status.canonical_reason().unwrap_or_default(),
                "status": self.status.as_u16(),
                "code": self.code,
                "detail": self.detail,
            });
            *answer.body_mut() = Body::Full(problem.to_string().into());
            let kind = HeaderValue::from_static("application/problem+json");
            answer.headers_mut().insert(header::CONTENT_TYPE, kind);
        }
        answer.headers_mut().insert(header::CACHE_CONTROL, answer::NO_STORE);
        answer.headers_mut().extend(self.headers);
        answer
    }
}

impl From<BadHeader> for Problem {
    fn from(error: BadHeader) -> Problem {
        Problem::bad("header", error)
    }
}

impl From<BadOffset> for Problem {
    fn from(error: BadOffset) -> Problem {
        match error {
            BadOffset::Lost { next } => {
                Problem::new(StatusCode::GONE, "lost", error.to_string()).with(names::EARLIEST, next)
            }
            _ => Problem::bad("offset", error),
        }
    }
}

impl From<BadQuery> for Problem {
    fn from(error: BadQuery) -> Problem {
        match error {
            BadQuery::Offset(error) => error.into(),
            other => Problem::bad("query", other),
        }
    }
}

impl From<BadName> for Problem {
    fn from(error: BadName) -> Problem {
        match error {
            BadName::TooLong => Problem::new(StatusCode::URI_TOO_LONG, "name-too-long", error.to_string()),
            BadName::Reserved => Problem::new(StatusCode::NOT_FOUND, "reserved", error.to_string()),
            _ => Problem::bad("name", error),
        }
    }
}

impl From<UploadError> for Problem {
    fn from(error: UploadError) -> Problem {
        let text = error.to_string();
        match error {
            UploadError::TooLarge { .. } => Problem::new(StatusCode::PAYLOAD_TOO_LARGE, "too-large", text),
            UploadError::Stalled => Problem::new(StatusCode::REQUEST_TIMEOUT, "stalled", text),
            UploadError::Broken(_) => Problem::bad("broken-body", text),
            UploadError::Busy => Problem::unavailable(text, Duration::from_secs(1)),
        }
    }
}

impl From<PeerError> for Problem {
    fn from(error: PeerError) -> Problem {
        let second = Duration::from_secs(1);
        match error {
            PeerError::UnknownNode(_) | PeerError::NotSent { .. } | PeerError::Refused { .. } => {
                Problem::unavailable(format!("the stream's node cannot be reached: {error}"), second)
            }
            PeerError::Broken { .. } => Problem::new(
                StatusCode::BAD_GATEWAY,
                "relay-broken",
                format!("the request was relayed and no answer came; it may have taken effect: {error}"),
            ),
        }
    }
}
