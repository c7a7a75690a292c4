//! A response from the stream API, and its meaning as an error.

use crate::intermediary::explain_foreign;
use crate::protocol::{CLOSE_REASON, CLOSED, EARLIEST, NEXT_OFFSET, NO_QUORUM, PRODUCER_EPOCH};
use crate::transport::interrupted;
use crate::{CloseReason, Error, ErrorKind, Result};
use bytes::Bytes;
use headwater_node_env::Env;
use http::{HeaderMap, HeaderName, StatusCode, header};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use serde::Deserialize;
use std::time::Duration;

/// The longest pause within a body.
const BODY_TIMEOUT: Duration = Duration::from_secs(30);
const ERROR_BODY_TIMEOUT: Duration = Duration::from_secs(5);
/// Well above one page plus the largest append.
const MAX_RESPONSE: usize = 128 << 20;
const MAX_ERROR_BODY: usize = 64 << 10;

#[derive(Debug)]
pub struct Response {
    pub status: StatusCode,
    /// The final URL, after redirects.
    pub url: String,
    pub headers: HeaderMap,
    pub body: Bytes,
    /// The unread body, if the request asked for that.
    pub deferred: Option<Incoming>,
    /// Whether an earlier attempt may have taken effect.
    pub repeated: bool,
    /// Whether it is a proxy's 404 in place of a node's response, which says nothing about the stream.
    pub is_unrouted: bool,
}

/// The fields of a problem document. All are optional, because an error may come from a proxy.
#[derive(Default, Deserialize)]
pub struct ErrorBody {
    /// The status text.
    pub title: Option<String>,
    /// The message.
    pub detail: Option<String>,
    /// The identifier of the problem.
    pub code: Option<String>,
}

impl Response {
    /// Reads the whole body, so that a response that breaks off can be discarded and requested again.
    pub async fn read(env: &Env, url: &str, response: http::Response<Incoming>) -> Result<Response> {
        let (head, body) = response.into_parts();
        let body = if head.status.is_success() {
            read_body(env, body, MAX_RESPONSE).await.map_err(|it| it.context("cannot read the response"))?
        } else {
            let body = env.timeout(ERROR_BODY_TIMEOUT, read_body(env, body, MAX_ERROR_BODY)).await;
            body.and_then(Result::ok).unwrap_or_default()
        };
        // A login page must not pass for a successful create or delete.
        if head.status.is_success()
            && let Some(cause) = explain_foreign(head.status, &head.headers, &body)
        {
            return Err(Error::response(cause));
        }
        Ok(Response {
            status: head.status,
            url: url.to_owned(),
            headers: head.headers,
            body,
            deferred: None,
            repeated: false,
            is_unrouted: false,
        })
    }

    /// Leaves the body to the caller.
    pub fn defer(url: &str, response: http::Response<Incoming>) -> Response {
        let (head, body) = response.into_parts();
        Response {
            status: head.status,
            url: url.to_owned(),
            headers: head.headers,
            body: Bytes::new(),
            deferred: Some(body),
            repeated: false,
            is_unrouted: false,
        }
    }

    /// A header as text.
    pub fn header(&self, name: &HeaderName) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    pub fn required_header(&self, name: &HeaderName) -> Result<&str> {
        let missing = || Error::response(format!("the response from {} has no {name} header", self.url));
        self.header(name).ok_or_else(missing)
    }

    pub fn next_offset(&self) -> Result<String> {
        self.required_header(&NEXT_OFFSET).map(str::to_owned)
    }

    pub fn is_closed(&self) -> bool {
        self.headers.contains_key(CLOSED)
    }

    pub fn close_reason(&self) -> Option<CloseReason> {
        self.header(&CLOSE_REASON).map(CloseReason::parse)
    }

    pub fn is_token_expired(&self) -> bool {
        serde_json::from_slice(&self.body)
            .is_ok_and(|it: ErrorBody| it.code.as_deref() == Some("token-expired"))
    }

    /// `Retry-After`, if it is a number of seconds.
    pub fn retry_after(&self) -> Option<Duration> {
        self.header(&header::RETRY_AFTER)?.parse().ok().map(Duration::from_secs)
    }

    /// Describes the loss of quorum that the node reported, if any.
    pub fn no_quorum(&self) -> Option<String> {
        let nodes = self.header(&NO_QUORUM)?.replace(", ", ", node ");
        Some(format!(
            "no quorum (unreachable: node {nodes}); start those nodes, or run `headwater doctor` if they are running"
        ))
    }

    /// The error that a response other than 2xx stands for, with the server's message.
    pub fn to_error(&self, has_token: bool) -> Error {
        let status = self.status.as_u16();
        let url = &self.url;
        if self.is_unrouted {
            let message = format!("{url}: a proxy returned 404 in place of Headwater");
            let error = Error { status: Some(status), ..Error::new(ErrorKind::Unavailable, message) };
            return error.hint("check that the server runs, and the proxy's routes");
        }

        let problem: ErrorBody = serde_json::from_slice(&self.body).unwrap_or_default();
        let is_name_reused = status == 412 && problem.code.as_deref() == Some("deleted");
        let kind = match status {
            401 => ErrorKind::Unauthorized,
            // A producer gets 507 and 422 if a proxy replaces its `User-Agent`.
            403 | 507 if problem.code.as_deref() == Some("quota-exceeded") => ErrorKind::QuotaExceeded,
            422 if problem.code.as_deref() == Some("forbidden") => ErrorKind::Forbidden,
            403 if self.headers.contains_key(PRODUCER_EPOCH) => ErrorKind::Fenced,
            403 if has_token && problem.code.as_deref() != Some("policy-rejected") => ErrorKind::Forbidden,
            404 => ErrorKind::NotFound,
            409 if self.is_closed() => ErrorKind::Closed,
            409 if problem.code.as_deref() == Some("not-finalized") => ErrorKind::Unsupported,
            409 => ErrorKind::Conflict,
            410 => ErrorKind::Gone,
            412 if is_name_reused => ErrorKind::NotFound,
            424 if problem.code.as_deref() == Some("damaged") => ErrorKind::Damaged,
            429 => ErrorKind::TooManyRequests,
            500.. => ErrorKind::Unavailable,
            _ => ErrorKind::Rejected,
        };

        if let Some(cause) = explain_foreign(self.status, &self.headers, &self.body) {
            let message = format!("{url} returned {}: {cause}", self.status);
            return Error { status: Some(status), ..Error::new(kind, message) };
        }

        // The response to `HEAD` has no body.
        let absent =
            || (status == 404 && self.body.is_empty()).then(|| "the stream does not exist".to_owned());
        let message = match problem.detail.or_else(|| self.no_quorum()).or_else(absent) {
            Some(detail) => format!("{detail} ({status}, {url})"),
            None => format!("{url} returned {}", self.status),
        };
        let earliest_offset = self.header(&EARLIEST).filter(|_| status == 410).map(str::to_owned);
        let error = Error {
            status: Some(status),
            earliest_offset,
            close_reason: self.close_reason(),
            is_stream_missing: is_name_reused || problem.code.as_deref() == Some("not-found"),
            ..Error::new(kind, message)
        };

        if let Some(reason) = self.close_reason() {
            return error.hint(&format!("the close reason is `{reason}`"));
        }
        match kind {
            ErrorKind::Unauthorized if has_token => error.hint("use a token that is not expired or revoked"),
            ErrorKind::Unauthorized => error.hint("send a token"),
            ErrorKind::Forbidden => error.hint("use a token that allows this operation on this path"),
            // A TLS listener says so in the body, which `HEAD` does not get.
            _ if status == 400 && self.body.is_empty() && url.starts_with("http:") => {
                error.hint("check the stream name, and use https:// if the node has TLS")
            }
            _ => error,
        }
    }
}

async fn read_body(env: &Env, mut body: Incoming, limit: usize) -> Result<Bytes> {
    let mut bytes = Vec::new();
    while let Some(piece) = read_piece(env, &mut body).await? {
        bytes.extend_from_slice(&piece);
        if bytes.len() > limit {
            return Err(Error::response(format!("it exceeds {} MiB", limit >> 20)));
        }
    }
    Ok(bytes.into())
}

/// The next piece of a body, or `None` at its end.
pub async fn read_piece(env: &Env, body: &mut Incoming) -> Result<Option<Bytes>> {
    match env.timeout(BODY_TIMEOUT, body.frame()).await {
        None => Err(Error::new(ErrorKind::Interrupted, format!("no data for {BODY_TIMEOUT:?}"))),
        Some(None) => Ok(None),
        Some(Some(Ok(frame))) => Ok(Some(frame.into_data().unwrap_or_default())),
        Some(Some(Err(error))) => Err(interrupted(&error)),
    }
}
