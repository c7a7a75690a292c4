//! Maps errors to statuses, protocol headers and `application/problem+json` bodies (RFC 9457).
//!
//! A 503 with `Retry-After` is safe to retry for readers and idempotent producers. After a 503 without it, or
//! a 502, the outcome of an append is unknown.

use crate::body::Body;
use crate::etag;
use crate::response;
use crate::setback::Setback;
use headwater_node_auth::Denial;
use headwater_node_metadata::Position;
use headwater_node_protocol::headers::{BadHeader, names};
use headwater_node_protocol::limits::MAX_TARGET;
use headwater_node_protocol::name::BadName;
use headwater_node_protocol::offset::{self, BadOffset, Lineage};
use headwater_node_protocol::query::BadQuery;
use headwater_node_raft::NoQuorum;
use headwater_node_stream::StreamError;
use headwater_node_stream::quota::{QuotaExceeded, Resource};
use headwater_node_transport::PeerError;
use http::header::{self, HeaderName, HeaderValue};
use http::{Method, Response, StatusCode};
use std::borrow::Cow;
use std::fmt::Display;
use std::time::Duration;

/// The usual `Retry-After` of a 503.
pub(crate) const RETRY_AFTER: Duration = Duration::from_secs(1);

const OUTCOME_UNKNOWN: &str = "outcome-unknown";
pub(crate) const OWNER_UNREACHABLE: &str = "stream owner is unreachable; retry later";
const STORE_FULL: &str =
    "the shared store is full (QuotaExceeded or no space left); delete or trim streams, or add space";
const STORE_FAILED: &str =
    "a request to the shared store failed; retry later, or ask an operator to run `headwater doctor`";

/// What a client learns of a store's error, which quotes its endpoint, bucket and keys.
pub(crate) fn hide_store_error(cause: &dyn Display, is_full: bool) -> &'static str {
    // The store logs its own retries, at a bounded rate.
    tracing::debug!(%cause, "request failed because of the store");
    if is_full { STORE_FULL } else { STORE_FAILED }
}

/// What a client learns of a peer's error, which quotes its internal address.
pub(crate) fn hide_peer_error(error: &PeerError) -> &'static str {
    tracing::debug!(%error, "request failed because of a peer");
    match error {
        PeerError::Broken { .. } => "no response to forwarded request; it may have taken effect",
        _ => OWNER_UNREACHABLE,
    }
}

/// An error response.
#[derive(Debug)]
pub(crate) struct Problem {
    status: StatusCode,
    code: &'static str,
    detail: Cow<'static, str>,
    headers: Vec<(HeaderName, HeaderValue)>,
    refusal: Option<Box<Refusal>>,
    is_store_failure: bool,
    setback: Option<Setback>,
}

/// Why a client is not allowed what it asked for.
#[derive(Debug)]
enum Refusal {
    Access(Denial),
    Quota(QuotaExceeded),
    RateOfQuota,
}

impl Problem {
    /// A problem without special headers.
    pub(crate) fn new(
        status: StatusCode,
        code: &'static str,
        detail: impl Into<Cow<'static, str>>,
    ) -> Problem {
        Problem {
            status,
            code,
            detail: detail.into(),
            headers: Vec::new(),
            refusal: None,
            is_store_failure: false,
            setback: None,
        }
    }

    pub(crate) fn bad(code: &'static str, error: impl ToString) -> Problem {
        Problem::new(StatusCode::BAD_REQUEST, code, error.to_string())
    }

    pub(crate) fn with(mut self, name: HeaderName, value: impl Into<HeaderValue>) -> Problem {
        self.headers.push((name, value.into()));
        self
    }

    pub(crate) fn status(&self) -> StatusCode {
        self.status
    }

    /// A retryable 503.
    pub(crate) fn unavailable(detail: impl Into<Cow<'static, str>>, retry_after: Duration) -> Problem {
        let seconds = retry_after.as_secs() + u64::from(retry_after.subsec_nanos() > 0);
        Problem::new(StatusCode::SERVICE_UNAVAILABLE, "unavailable", detail)
            .with(header::RETRY_AFTER, seconds.max(1))
    }

    fn rate_limited(detail: String, wait: Duration) -> Problem {
        Problem {
            status: StatusCode::TOO_MANY_REQUESTS,
            code: "rate-limited",
            ..Problem::unavailable(detail, wait)
        }
    }

    /// A request that exceeds a rate in the quota of `prefix`, which has no trailing slash.
    pub(crate) fn rate_of_quota(prefix: &str, wait: Duration) -> Problem {
        let detail = format!("the rate limit of {prefix}/ on this node is exceeded; retry later");
        Problem { refusal: Some(Box::new(Refusal::RateOfQuota)), ..Problem::rate_limited(detail, wait) }
    }

    /// A 503 for a request that reached no owner, and so had no effect.
    pub(crate) fn no_owner(detail: &'static str) -> Problem {
        Problem::unavailable(detail, RETRY_AFTER).with_setback(Some(Setback::NotApplied))
    }

    pub(crate) fn with_setback(self, setback: Option<Setback>) -> Problem {
        Problem { setback, ..self }
    }

    /// Says that another node will replace this one, if the problem is a 503.
    pub(crate) fn owner_is_leaving(self, method: &Method) -> Problem {
        if self.setback.is_some() || !self.is_retryable() {
            return self;
        }
        // Only the 503 of an append tells whether it had an effect.
        let is_refused = method == Method::POST && self.code != OUTCOME_UNKNOWN;
        self.with_setback(Some(if is_refused { Setback::NotApplied } else { Setback::Unknown }))
    }

    /// Why another attempt may succeed, if it may.
    pub(crate) fn setback(&self) -> Option<Setback> {
        self.setback
    }

    /// A request that routing rejected.
    pub(crate) fn rejected(status: u16, reason: &str) -> Problem {
        let status = StatusCode::from_u16(status).unwrap_or(StatusCode::FORBIDDEN);
        let reason = if reason.is_empty() { "the routing policy rejected the request" } else { reason };
        let problem = Problem::new(status, "policy-rejected", reason.to_owned());
        match status {
            StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE => {
                problem.with(header::RETRY_AFTER, RETRY_AFTER.as_secs())
            }
            _ => problem,
        }
    }

    /// An append that may have been stored. Has no `Retry-After`, since only producers can retry safely.
    pub(crate) fn outcome_unknown(detail: impl Into<Cow<'static, str>>) -> Problem {
        Problem::new(StatusCode::SERVICE_UNAVAILABLE, OUTCOME_UNKNOWN, detail)
    }

    /// The stream does not exist.
    pub(crate) fn not_found() -> Problem {
        Problem::new(StatusCode::NOT_FOUND, "not-found", "the stream does not exist")
    }

    /// The fork source does not exist.
    pub(crate) fn source_not_found() -> Problem {
        let text = StreamError::SourceNotFound.to_string();
        Problem::new(StatusCode::NOT_FOUND, "source-not-found", text)
    }

    /// An unsupported method.
    pub(crate) fn method(method: &Method) -> Problem {
        let detail = format!("method {method} is not allowed; use GET, HEAD, POST, PUT, DELETE or OPTIONS");
        Problem::new(StatusCode::METHOD_NOT_ALLOWED, "method", detail)
            .with(header::ALLOW, response::ALLOWED_METHODS)
    }

    /// A method other than the one that a reserved path supports.
    pub(crate) fn only_method(allowed: &Method) -> Problem {
        let value = HeaderValue::try_from(allowed.as_str()).expect("a method is a header value");
        Problem::new(StatusCode::METHOD_NOT_ALLOWED, "method", format!("use {allowed}"))
            .with(header::ALLOW, value)
    }

    /// An expectation other than `100-continue`.
    pub(crate) fn expectation() -> Problem {
        Problem::new(
            StatusCode::EXPECTATION_FAILED,
            "expectation",
            "only `Expect: 100-continue` is supported",
        )
    }

    /// An unsupported content encoding.
    pub(crate) fn encoded() -> Problem {
        let detail = "Content-Encoding is not supported; send the body unencoded";
        Problem::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, "encoded", detail)
    }

    /// The request target is too long.
    pub(crate) fn target_too_long() -> Problem {
        let detail = format!("path and query together are longer than {MAX_TARGET} bytes");
        Problem::new(StatusCode::URI_TOO_LONG, "target-too-long", detail)
    }

    /// A path that proxies resolve in different ways.
    pub(crate) fn ambiguous_path() -> Problem {
        Problem::bad(
            "name",
            "a path with `..` cannot also contain `//`, `%2F` or a backslash; resolve `..` first",
        )
    }

    pub(crate) fn inexact_name() -> Problem {
        let detail =
            "no stream has exactly this name; to delete the equivalent one, use the name from `headwater ls`";
        Problem { detail: detail.into(), ..Problem::not_found() }
    }

    /// A request whose `If-Match` does not name the tail.
    pub(crate) fn not_matched(lineage: &Lineage, tail: Position) -> Problem {
        let detail =
            "the stream's tail does not match If-Match; read up to the tail, and send its offset in quotes";
        Problem::new(StatusCode::PRECONDITION_FAILED, "not-expected", detail)
            .with(header::ETAG, etag::of_tail(lineage, tail))
            .with(names::NEXT_OFFSET, offset::header(lineage, tail))
    }

    /// A request whose `If-Match` has the tag of another stream.
    pub(crate) fn name_reused() -> Problem {
        let detail = "the stream was deleted, and another has its name";
        Problem::new(StatusCode::PRECONDITION_FAILED, "deleted", detail)
    }

    /// A create with `If-Match`, which only an existing stream can meet.
    pub(crate) fn nothing_to_match() -> Problem {
        let detail = "If-Match needs an existing stream, and there is none; to create it, omit the header";
        Problem::new(StatusCode::PRECONDITION_FAILED, "not-expected", detail)
    }

    /// Maps a stream error. `lineage` encodes the offsets in its headers.
    pub(crate) fn stream(error: &StreamError, lineage: &Lineage, method: &Method) -> Problem {
        let text = error.to_string();
        let conflict = |code| Problem::new(StatusCode::CONFLICT, code, text.clone());
        match error {
            StreamError::NotFound => Problem::not_found(),
            // A deleted stream that forks still reference is gone, but its name cannot be reused.
            StreamError::Deleted if method == Method::PUT => conflict("name-taken"),
            StreamError::Deleted => Problem::new(StatusCode::GONE, "deleted", text),
            StreamError::SourceNotFound => Problem::source_not_found(),
            StreamError::SourceDeleted => conflict("source-deleted"),
            StreamError::ForkBeyondTail { .. } => Problem::bad("fork-beyond-tail", text),
            StreamError::ForkChain => conflict("fork-chain"),
            StreamError::Held(_) | StreamError::ForkWouldExpire => conflict("held"),
            StreamError::ConfigMismatch { .. } => conflict("config-mismatch"),
            StreamError::Gone { start } => Problem::new(StatusCode::GONE, "trimmed", text)
                .with(names::EARLIEST, offset::header(lineage, *start)),
            StreamError::BeyondTail { .. } => Problem::bad("beyond-tail", text),
            StreamError::ContentTypeMissing => Problem::bad("content-type-missing", text),
            StreamError::ContentType { .. } => conflict("content-type-mismatch"),
            StreamError::Closed { tail } => conflict("closed")
                .with(names::CLOSED, response::TRUE)
                .with(names::NEXT_OFFSET, offset::header(lineage, *tail)),
            StreamError::EmptyBody => Problem::bad("empty-body", text),
            StreamError::InvalidBody(_) => Problem::bad("invalid-body", text),
            StreamError::TooLarge { .. } => Problem::new(StatusCode::PAYLOAD_TOO_LARGE, "too-large", text),
            StreamError::ProducerFenced { epoch } => {
                Problem::new(StatusCode::FORBIDDEN, "producer-fenced", text)
                    .with(names::PRODUCER_EPOCH, *epoch)
            }
            StreamError::ProducerStart => {
                Problem::bad("producer-start", text).with_setback(Some(Setback::Early))
            }
            StreamError::TooManyProducers => {
                Problem::new(StatusCode::TOO_MANY_REQUESTS, "too-many-producers", text)
            }
            StreamError::ProducerGap { expected, received } => conflict("producer-gap")
                .with(names::PRODUCER_EXPECTED, *expected)
                .with(names::PRODUCER_RECEIVED, *received)
                .with_setback(Some(Setback::Early)),
            StreamError::SeqConflict { tail, .. } => {
                conflict("seq-conflict").with(names::NEXT_OFFSET, offset::header(lineage, *tail))
            }
            StreamError::NotExpected { tail } => {
                conflict("not-expected").with(names::NEXT_OFFSET, offset::header(lineage, *tail))
            }
            // Clients retry every 5xx, producers take 409 for an out-of-order batch, and 410 means trimmed.
            StreamError::Damaged { .. } => Problem::new(StatusCode::FAILED_DEPENDENCY, "damaged", text),
            StreamError::Unavailable { reason, retry_after } => Problem::unavailable(*reason, *retry_after),
            StreamError::NoCandidate(_) => {
                Problem { code: "no-candidate", ..Problem::unavailable(text, Duration::from_secs(1)) }
            }
            StreamError::OutcomeUnknown(_) => Problem::outcome_unknown(text).owner_is_leaving(method),
            StreamError::Quota(exceeded) => exceeded.clone().into(),
            StreamError::Moved(_) | StreamError::Fenced => {
                Problem::unavailable(text, RETRY_AFTER).owner_is_leaving(method)
            }
            StreamError::Store(_) => Problem::store_failed(error),
        }
    }

    /// A failed store request.
    pub(crate) fn store_failed(cause: &dyn Display) -> Problem {
        Problem {
            is_store_failure: true,
            ..Problem::unavailable(hide_store_error(cause, false), RETRY_AFTER)
        }
    }

    /// Says that the store is full, if it is and the problem is a failed store request.
    pub(crate) fn add_store_condition(&mut self, is_full: impl FnOnce() -> bool) {
        if self.is_store_failure && is_full() {
            self.detail = STORE_FULL.into();
        }
    }

    /// Avoids the responses that the official producers misread. They take any 403 for a stale epoch, and may
    /// then reuse sequence numbers. They take any 409 for a batch that is early, and wait for its predecessors.
    pub(crate) fn adapt_to_producer(&mut self, seq: Option<&HeaderValue>) {
        match (self.status, self.code) {
            (_, "producer-fenced" | "producer-gap") => {}
            (StatusCode::FORBIDDEN, "quota-exceeded") => self.status = StatusCode::INSUFFICIENT_STORAGE,
            // Not a 5xx, which clients would retry forever.
            (StatusCode::FORBIDDEN, _) => self.status = StatusCode::UNPROCESSABLE_ENTITY,
            // The protocol requires this status. With no predecessor to wait for, a producer reports the error.
            (StatusCode::CONFLICT, _) => {
                self.headers.extend(seq.map(|seq| (names::PRODUCER_EXPECTED, seq.clone())));
            }
            _ => {}
        }
    }

    /// Reports an exceeded quota's limit as its usage, unless `may_show` accepts its prefix.
    pub(crate) fn hide_usage(&mut self, may_show: impl FnOnce(&str) -> bool) {
        if let Some(Refusal::Quota(quota)) = self.refusal.as_deref_mut()
            && !may_show(&quota.prefix)
        {
            quota.usage = quota.limit;
            self.detail = quota.to_string().into();
        }
    }

    /// Whether it reports that a stream, or part of one, does not exist.
    pub(crate) fn is_absence(&self) -> bool {
        matches!(self.status, StatusCode::NOT_FOUND | StatusCode::GONE)
    }

    /// Adds the unreachable voters to a 503. The header is for `HEAD`, whose response has no body.
    pub(crate) fn add_no_quorum(&mut self, error: &NoQuorum) {
        if self.status != StatusCode::SERVICE_UNAVAILABLE {
            return;
        }
        if !self.detail.contains(&error.to_string()) {
            self.detail = format!("{}; {error}", self.detail).into();
        }
        self.headers.push((names::NO_QUORUM, no_quorum_header(error)));
    }

    /// Why access control denied the request, if it did.
    pub(crate) fn denial(&self) -> Option<&Denial> {
        match self.refusal.as_deref()? {
            Refusal::Access(denial) => Some(denial),
            Refusal::Quota(_) | Refusal::RateOfQuota => None,
        }
    }

    /// Whether the client has exceeded a limit of its own, and should come back later.
    pub(crate) fn is_throttled(&self) -> bool {
        self.status == StatusCode::TOO_MANY_REQUESTS && self.refusal.is_some()
    }

    /// Whether a rate in a quota has refused the request.
    pub(crate) fn is_rate_of_quota(&self) -> bool {
        matches!(self.refusal.as_deref(), Some(Refusal::RateOfQuota))
    }

    /// Lowers `Retry-After` to at most this many seconds.
    pub(crate) fn retry_within(&mut self, limit: u64) {
        for (_, value) in self.headers.iter_mut().filter(|(name, _)| name == header::RETRY_AFTER) {
            let seconds = value.to_str().ok().and_then(|text| text.parse::<u64>().ok());
            *value = seconds.map_or(limit, |seconds| seconds.min(limit)).into();
        }
    }

    /// Whether the same request may succeed later.
    pub(crate) fn is_retryable(&self) -> bool {
        matches!(self.status, StatusCode::SERVICE_UNAVAILABLE | StatusCode::BAD_GATEWAY)
    }

    /// The response. HEAD gets no body, and none is announced.
    pub(crate) fn into_response(self, method: &Method) -> Response<Body> {
        let mut response = response::empty(self.status);
        if method != Method::HEAD {
            let mut problem = serde_json::json!({
                "type": "about:blank",
                "title": self.status.canonical_reason().unwrap_or_default(),
                "status": self.status.as_u16(),
                "code": self.code,
                "detail": self.detail,
            });
            if let Some(Refusal::Quota(quota)) = self.refusal.as_deref() {
                problem["prefix"] = quota.prefix.as_str().into();
                problem["resource"] = quota.resource.as_str().into();
                problem["limit"] = quota.limit.into();
                problem["usage"] = quota.usage.into();
            }
            *response.body_mut() = Body::Full(problem.to_string().into());
            let kind = HeaderValue::from_static("application/problem+json");
            response.headers_mut().insert(header::CONTENT_TYPE, kind);
        }
        response.headers_mut().insert(header::CACHE_CONTROL, response::NO_STORE);
        response.headers_mut().extend(self.headers);
        response
    }
}

/// The value of `Headwater-No-Quorum`.
pub(crate) fn no_quorum_header(error: &NoQuorum) -> HeaderValue {
    let ids: Vec<_> = error.0.iter().map(ToString::to_string).collect();
    HeaderValue::try_from(ids.join(", ")).expect("a list of numbers is a header value")
}

impl From<Denial> for Problem {
    fn from(denial: Denial) -> Problem {
        let text = denial.to_string();
        let unauthorized = |code, challenge| {
            Problem::new(StatusCode::UNAUTHORIZED, code, text.clone())
                .with(header::WWW_AUTHENTICATE, HeaderValue::from_static(challenge))
        };
        let problem = match &denial {
            Denial::Missing => unauthorized("token-missing", "Bearer"),
            Denial::Invalid(_) => unauthorized("token-invalid", r#"Bearer error="invalid_token""#),
            Denial::Expired => unauthorized("token-expired", r#"Bearer error="invalid_token""#),
            Denial::Forbidden(_) | Denial::Close => Problem::new(StatusCode::FORBIDDEN, "forbidden", text),
            Denial::RateLimited(wait) => Problem::rate_limited(text, *wait),
            Denial::Unavailable(_) => Problem::unavailable(text, RETRY_AFTER),
        };
        Problem { refusal: Some(Box::new(Refusal::Access(denial))), ..problem }
    }
}

impl From<QuotaExceeded> for Problem {
    fn from(exceeded: QuotaExceeded) -> Problem {
        let problem = |status| Problem::new(status, "quota-exceeded", exceeded.to_string());
        let problem = match exceeded.resource {
            Resource::LiveReaders => {
                problem(StatusCode::TOO_MANY_REQUESTS).with(header::RETRY_AFTER, RETRY_AFTER.as_secs())
            }
            _ => problem(StatusCode::FORBIDDEN),
        };
        Problem { refusal: Some(Box::new(Refusal::Quota(exceeded))), ..problem }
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

impl From<PeerError> for Problem {
    fn from(error: PeerError) -> Problem {
        let detail = hide_peer_error(&error);
        match error {
            PeerError::UnknownNode(_) | PeerError::NotSent { .. } | PeerError::Refused { .. } => {
                Problem::no_owner(detail)
            }
            PeerError::Broken { .. } => Problem::new(StatusCode::BAD_GATEWAY, "relay-broken", detail)
                .with_setback(Some(Setback::Unknown)),
        }
    }
}

#[test]
fn peer_addresses_are_not_shown_to_clients() {
    let peer = || "10.1.2.3:4637".to_owned();
    let why = || "cannot connect to 10.1.2.3:4637".to_owned();
    for (error, status) in [
        (PeerError::NotSent { peer: peer(), why: why() }, 503),
        (PeerError::Refused { peer: peer(), why: why() }, 503),
        (PeerError::Broken { peer: peer(), why: why() }, 502),
    ] {
        let problem = Problem::from(error);
        assert!(problem.status == status && !problem.detail.contains("10.1"), "{problem:?}");
    }
}
