//! Refuses a destructive request with a condition or a body that it would ignore. The admin API shares these rules.
//!
//! Unknown query parameters stay allowed, because clients add those of a proxy to every request.

use crate::error::Problem;
use crate::exchange::Exchange;
use crate::request::path::TRIM;
use headwater_node_protocol::headers;
use http::{HeaderMap, Method, request};

/// The headers that make a request conditional, or limit it to a part. A close checks the first four.
const CONDITIONS: [&str; 11] = [
    "if-match",
    "stream-expected-offset",
    "stream-seq",
    "producer-epoch",
    "if-none-match",
    "if-unmodified-since",
    "if-modified-since",
    "if-range",
    "range",
    "content-range",
    "headwater-stream-tag",
];

/// The error message, if a request has a condition other than those that are `checked`.
pub fn describe_condition(headers: &HeaderMap, checked: &[&str]) -> Option<String> {
    let name = CONDITIONS.iter().find(|name| headers.contains_key(**name) && !checked.contains(name))?;
    Some(format!("this request cannot check the condition `{name}`; nothing was changed"))
}

/// Whether a body asks for nothing. Some libraries always send JSON.
pub fn is_blank(body: &[u8]) -> bool {
    matches!(body.trim_ascii(), b"" | b"{}" | b"null")
}

/// Checks a request on the client listener. `reserved` is what follows `/__ds/`, if the path has that segment.
pub(crate) async fn refuse(
    head: &request::Parts,
    reserved: Option<&str>,
    exchange: &mut Exchange,
) -> Result<(), Problem> {
    let is_subscription = reserved.is_some_and(|rest| rest.starts_with("subscriptions/"));
    let (checked, takes_body): (&[&str], bool) = match (&head.method, reserved) {
        (&Method::DELETE, None) | (&Method::POST, Some(TRIM)) => (&["if-match"], false),
        (&Method::POST, None) if headers::closes(&head.headers) => (&CONDITIONS[..4], true),
        (&Method::DELETE, _) if is_subscription => (&[], false),
        (&Method::POST | &Method::PATCH, _) if is_subscription => (&[], true),
        _ => return Ok(()),
    };

    if let Some(detail) = describe_condition(&head.headers, checked) {
        return Err(Problem::bad("header", detail));
    }
    if !takes_body && !exchange.upload.is_empty() && !is_blank(&exchange.read_body().await?) {
        return Err(Problem::bad("invalid-body", "this request takes no body; nothing was changed"));
    }
    Ok(())
}
