//! Recognizes responses that come from a proxy, gateway or web server instead of a node.

use crate::protocol::{NEXT_OFFSET, OWNER, REQUEST_ID};
use crate::response::{ErrorBody, Response};
use http::{HeaderMap, StatusCode, header};
use parking_lot::Mutex;
use std::collections::BTreeSet;

/// The origins that have identified themselves as Headwater.
#[derive(Default)]
pub struct Identities(Mutex<BTreeSet<String>>);

impl Identities {
    /// Learns from a response, and returns whether it is a proxy's 404 in place of a node's response. Some
    /// proxies send that while the server behind them restarts.
    pub fn observe(&self, response: &Response) -> bool {
        let origin = origin(&response.url);
        let mut origins = self.0.lock();
        if origins.contains(origin) {
            return response.status == StatusCode::NOT_FOUND && !has_mark(response) && !is_problem(response);
        }
        if has_mark(response) {
            origins.insert(origin.to_owned());
        }
        false
    }
}

fn origin(url: &str) -> &str {
    url.match_indices('/').nth(2).map_or(url, |(end, _)| &url[..end])
}

/// Every response of a node has this, unless a proxy replaces the header.
fn has_mark(response: &Response) -> bool {
    let lists = response.headers.get_all(header::ACCESS_CONTROL_EXPOSE_HEADERS);
    let mut names = lists.iter().filter_map(|list| list.to_str().ok()).flat_map(|list| list.split(','));
    names.any(|name| name.trim().eq_ignore_ascii_case(OWNER.as_str()))
}

/// Whether an error has the form of a node's.
fn is_problem(response: &Response) -> bool {
    // The response to `HEAD` has no content type either.
    if response.body.is_empty() {
        let headers = &response.headers;
        return headers.contains_key(REQUEST_ID) && headers.contains_key("cross-origin-resource-policy");
    }
    let content_type = response.header(&header::CONTENT_TYPE).unwrap_or_default();
    content_type.starts_with("application/problem+json")
        && serde_json::from_slice(&response.body).is_ok_and(|problem: ErrorBody| problem.code.is_some())
}

/// Whether a status means that a gateway gave up on the request. Cloudflare uses 520 to 524.
pub fn is_gateway_error(status: u16) -> bool {
    matches!(status, 408 | 502 | 504 | 520..=524)
}

/// Describes a response that no node sends, with a remedy. Returns `None` for any other.
pub fn explain_foreign(status: StatusCode, headers: &HeaderMap, body: &[u8]) -> Option<String> {
    let text = |name: header::HeaderName| headers.get(name).and_then(|value| value.to_str().ok());
    if let Some(location) = text(header::LOCATION).filter(|_| status.is_redirection()) {
        let location = location.split('?').next().unwrap_or_default();
        return Some(format!("it redirects to {location}; use that address unless it is a login page"));
    }
    if status == StatusCode::PROXY_AUTHENTICATION_REQUIRED {
        return Some("set HTTP_PROXY=http://USER:PASSWORD@HOST:PORT".to_owned());
    }
    // A stream can hold HTML too, and some servers add a default type to an empty response.
    let is_page = text(header::CONTENT_TYPE).is_some_and(|kind| kind.starts_with("text/html"));
    if !is_page || headers.contains_key(NEXT_OFFSET) || status == StatusCode::NO_CONTENT {
        return None;
    }
    let page = String::from_utf8_lossy(&body[..body.len().min(4 << 10)]);
    let title = page.split_once("<title>").and_then(|(_, rest)| rest.split_once('<'));
    let title = title.map(|(title, _)| format!(" ({:?})", String::from_iter(title.trim().chars().take(100))));
    Some(format!(
        "this is a web page{}, not a node's response; check the URL and any proxy",
        title.unwrap_or_default()
    ))
}
