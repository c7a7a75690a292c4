//! Decides whether a failed stream request may be sent again.

use super::response::Response;
use headwater_node_protocol::headers::names;
use http::{HeaderName, Method, StatusCode, header};

pub fn is_retryable(
    method: &Method,
    headers: &[(HeaderName, String)],
    result: &anyhow::Result<Response>,
) -> bool {
    let idempotent = matches!(*method, Method::GET | Method::HEAD | Method::PUT)
        || headers.iter().any(|(name, _)| *name == names::PRODUCER_SEQ);
    match result {
        // A forwarding node or load balancer returns 502 or 504 when the owner dies.
        Ok(response) if idempotent => matches!(response.status.as_u16(), 502..=504),
        // A delete that timed out may have taken effect, and its retry would report 404.
        Ok(response) => method == Method::POST && invites_retry(response),
        Err(error) => idempotent || crate::transport::is_unreachable(error),
    }
}

/// A node omits `Retry-After` if an append may have been stored. A proxy's 503 makes no such promise.
fn invites_retry(response: &Response) -> bool {
    response.status == StatusCode::SERVICE_UNAVAILABLE
        && response.header(&header::RETRY_AFTER).is_some()
        && response.header(&header::CONTENT_TYPE) == Some("application/problem+json")
}
