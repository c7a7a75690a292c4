//! Error responses, as `application/problem+json` (RFC 9457).

use crate::Body;
use axum::response::IntoResponse;
use bytes::Bytes;
use headwater_node_admin_api::problem::ProblemDetails;
use headwater_node_http::rejection;
use headwater_node_metadata::Rejection;
use http::{HeaderValue, Method, Response, StatusCode, header};

/// An error response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    status: StatusCode,
    detail: String,
    allow: Option<String>,
    rejection: Option<Box<Rejection>>,
}

impl Problem {
    /// Creates a problem with the given status and message.
    pub fn new(status: StatusCode, detail: impl Into<String>) -> Problem {
        Problem { status, detail: detail.into(), allow: None, rejection: None }
    }

    /// Reports that the state machine has rejected a command.
    pub(crate) fn rejected(status: StatusCode, rejection: &Rejection) -> Problem {
        Problem {
            rejection: Some(Box::new(rejection.clone())),
            ..Problem::new(status, rejection.to_string())
        }
    }

    /// 400 Bad Request.
    pub fn bad(detail: impl Into<String>) -> Problem {
        Problem::new(StatusCode::BAD_REQUEST, detail)
    }

    /// 404 Not Found.
    pub fn absent(detail: impl Into<String>) -> Problem {
        Problem::new(StatusCode::NOT_FOUND, detail)
    }

    /// 405 Method Not Allowed. `allow` is the value of the `Allow` header.
    pub fn method(method: &Method, path: &str, allow: String) -> Problem {
        let detail = format!("method {method} is not allowed for {path}: use {allow}");
        Problem { allow: Some(allow), ..Problem::new(StatusCode::METHOD_NOT_ALLOWED, detail) }
    }

    /// 409 Conflict.
    pub fn conflict(detail: impl Into<String>) -> Problem {
        Problem::new(StatusCode::CONFLICT, detail)
    }

    /// 500 Internal Server Error.
    pub(crate) fn internal(detail: impl Into<String>) -> Problem {
        Problem::new(StatusCode::INTERNAL_SERVER_ERROR, detail)
    }

    /// 503 Service Unavailable. A retry may succeed.
    pub fn unavailable(detail: impl Into<String>) -> Problem {
        Problem::new(StatusCode::SERVICE_UNAVAILABLE, detail)
    }

    pub(crate) fn status(&self) -> StatusCode {
        self.status
    }

    pub(crate) fn detail(&self) -> &str {
        &self.detail
    }

    /// The state machine's rejection, if that is the cause.
    pub(crate) fn rejection(&self) -> Option<&Rejection> {
        self.rejection.as_deref()
    }

    /// Builds the HTTP response.
    pub fn answer(&self) -> Response<Body> {
        self.encode().map(Body::new)
    }

    /// Builds the response to a request whose head could not be parsed.
    pub fn unreadable(status: StatusCode) -> Response<Bytes> {
        Problem::new(status, rejection::why(status)).encode()
    }

    fn encode(&self) -> Response<Bytes> {
        let details = ProblemDetails {
            kind: "about:blank".to_owned(),
            title: self.status.canonical_reason().unwrap_or("Error").to_owned(),
            status: self.status.as_u16(),
            detail: self.detail.clone(),
        };
        let body = serde_json::to_vec(&details).expect("problem details are valid JSON");
        let mut response = Response::new(Bytes::from(body));
        *response.status_mut() = self.status;
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/problem+json"));
        headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
        if self.status == StatusCode::SERVICE_UNAVAILABLE {
            headers.insert(header::RETRY_AFTER, HeaderValue::from_static("1"));
        }
        if self.status == StatusCode::UNAUTHORIZED {
            headers.insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        if let Some(allow) = self.allow.as_deref().and_then(|allow| HeaderValue::from_str(allow).ok()) {
            headers.insert(header::ALLOW, allow);
        }
        response
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> axum::response::Response {
        self.encode().map(Into::into)
    }
}
