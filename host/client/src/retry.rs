//! Decides whether a failed request may be sent again.

use crate::intermediary::is_gateway_error;
use crate::request::Request;
use crate::response::Response;
use crate::{ErrorKind, Result};
use http::{Method, header};

pub fn is_retryable(request: &Request<'_>, result: &Result<Response>) -> bool {
    match result {
        // The request may have had its effect, because nginx turns a 502 into a 404 if it lacks its error page.
        Ok(response) if response.is_unrouted => request.idempotent,
        Ok(response) => match response.status.as_u16() {
            // Without `Retry-After`, the limit is not one that passes soon.
            429 => response.headers.contains_key(header::RETRY_AFTER),
            // A forwarding node or load balancer returns 502 or 504 when the owner dies.
            status if request.idempotent && (status == 503 || is_gateway_error(status)) => true,
            503 => request.method == Method::POST && invites_retry(response),
            _ => false,
        },
        Err(error) => match error.kind() {
            ErrorKind::Unreachable => true,
            ErrorKind::Interrupted => request.idempotent,
            _ => false,
        },
    }
}

/// A node omits `Retry-After` if an append may have been stored. A proxy's 503 makes no such promise.
fn invites_retry(response: &Response) -> bool {
    response.headers.contains_key(header::RETRY_AFTER)
        && response.header(&header::CONTENT_TYPE) == Some("application/problem+json")
}
