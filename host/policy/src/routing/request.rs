//! The input of a routing call, and which parts of a request a policy may see.

use super::{Memory, Operation, Ownership};
use crate::config::RequestFields;
use crate::labels;
use crate::program::Program;
use headwater_node_metadata::{NodeId, StreamLabels, canonical_name};
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;

const MAX_HEADERS: usize = 16;
const MAX_HEADER_NAME: usize = 64;
/// Limit of Host and the named header values together.
pub(super) const MAX_HEADER_BYTES: usize = 8 << 10;
/// A policy's input appears in failure logs and can be echoed in a rejection.
const CREDENTIALS: [&str; 3] = ["authorization", "proxy-authorization", "cookie"];

/// The input of a routing call.
#[derive(Clone, Copy)]
pub struct RouteRequest<'a> {
    /// The node that received the request.
    pub here: NodeId,
    /// The requested operation.
    pub operation: Operation,
    /// The state of the stream.
    pub ownership: Ownership,
    /// Whether a pooled instance may be used.
    pub memory: Memory,
    /// The HTTP request. `None` is passed as an empty request.
    pub request: Option<&'a dyn RequestSource>,
}

impl<'a> RouteRequest<'a> {
    /// A call that may use a pooled instance.
    pub fn new(
        here: NodeId,
        operation: Operation,
        ownership: Ownership,
        request: Option<&'a dyn RequestSource>,
    ) -> RouteRequest<'a> {
        RouteRequest { here, operation, ownership, memory: Memory::Kept, request }
    }
}

/// An HTTP request. It is only read for a policy that needs it.
pub trait RequestSource {
    /// The stream name.
    fn path(&self) -> &str;
    /// The requested host without its port, or an empty string.
    fn host(&self) -> Cow<'_, str>;
    /// Whether [`RequestSource::host`] equals that of another request.
    fn has_host(&self, host: &str) -> bool {
        self.host() == host
    }
    /// The client's address, if it is known.
    fn client(&self) -> Option<IpAddr>;
    /// The value of a header. The name is in lower case.
    fn header(&self, name: &str) -> Option<Cow<'_, str>>;
    /// The labels of the stream. They must not change between calls.
    fn labels(&self) -> StreamLabels {
        StreamLabels::default()
    }
    /// Visits the sets from which [`RequestSource::labels`] is merged. The last one that has a key gives its value.
    fn visit_label_sets(&self, visit: &mut dyn FnMut(&StreamLabels)) {
        visit(&self.labels());
    }
}

/// A request whose unread fields are empty, so that they do not cause cache misses.
pub(super) struct Masked<'a>(pub &'a dyn RequestSource, pub RequestFields);

impl RequestSource for Masked<'_> {
    fn path(&self) -> &str {
        if self.1.path { self.0.path() } else { "" }
    }

    fn host(&self) -> Cow<'_, str> {
        if self.1.host { self.0.host() } else { Cow::Borrowed("") }
    }

    fn client(&self) -> Option<IpAddr> {
        if self.1.client { self.0.client() } else { None }
    }

    fn header(&self, name: &str) -> Option<Cow<'_, str>> {
        self.0.header(name)
    }

    fn labels(&self) -> StreamLabels {
        self.0.labels()
    }

    fn visit_label_sets(&self, visit: &mut dyn FnMut(&StreamLabels)) {
        self.0.visit_label_sets(visit);
    }
}

/// An owned copy of what a policy sees of a request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct RequestData {
    /// The stream name.
    pub path: String,
    /// The requested host without its port.
    pub host: String,
    /// The client's address.
    pub client: Option<IpAddr>,
    /// Header values by name.
    pub headers: BTreeMap<String, String>,
    /// The stream's labels. Not sent between nodes, because each can look them up.
    #[serde(skip)]
    pub labels: StreamLabels,
}

impl RequestData {
    /// Copies the parts of a request that `program` sees.
    pub(crate) fn capture(source: &dyn RequestSource, program: &Program) -> RequestData {
        let mut data = RequestData::copy(&Masked(source, program.fields()), program.headers());
        let keys = &program.label_keys().route;
        if !keys.is_empty() {
            data.labels = labels::select(&source.labels(), keys).collect();
        }
        data
    }

    /// Spells a handwritten request as a node would present it.
    pub(crate) fn normalize(&mut self) {
        if !self.path.is_empty() {
            let path = self.path.split(['?', '#']).next().unwrap_or_default();
            let slash = if path.starts_with('/') { "" } else { "/" };
            self.path = canonical_name(&format!("{slash}{path}")).into_owned();
        }

        self.host = normalize_host(self.host.trim()).into_owned();
        for value in self.headers.values_mut() {
            *value = value.trim_ascii().to_owned();
        }
    }

    /// Such as `read /a from 10.0.0.1`. It has no header.
    pub(crate) fn describe(&self, operation: Operation) -> String {
        let from = self.client.map(|client| format!(" from {client}")).unwrap_or_default();
        format!("{} {}{from}", operation.as_str(), self.path)
    }

    pub(super) fn copy(source: &dyn RequestSource, headers: &[String]) -> RequestData {
        let header = |name: &String| Some((name.clone(), source.header(name)?.into_owned()));
        RequestData {
            path: source.path().to_owned(),
            host: source.host().into_owned(),
            client: source.client(),
            headers: headers.iter().filter_map(header).collect(),
            labels: StreamLabels::default(),
        }
    }
}

impl fmt::Display for RequestData {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "path {:?}, host {:?}", self.path, self.host)?;
        if let Some(client) = self.client {
            write!(f, ", client {client}")?;
        }
        if !self.labels.is_empty() {
            write!(f, ", stream labels {}", self.labels)?;
        }
        self.headers.iter().try_for_each(|(name, value)| write!(f, ", {name} {value:?}"))
    }
}

impl RequestSource for RequestData {
    fn path(&self) -> &str {
        &self.path
    }

    fn host(&self) -> Cow<'_, str> {
        Cow::Borrowed(&self.host)
    }

    fn client(&self) -> Option<IpAddr> {
        self.client.map(|client| client.to_canonical())
    }

    fn header(&self, name: &str) -> Option<Cow<'_, str>> {
        self.headers.iter().find(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| value.into())
    }

    fn labels(&self) -> StreamLabels {
        self.labels.clone()
    }
}

/// The host of an authority in lower case, without user information, trailing dot or port.
pub fn normalize_host(authority: &str) -> Cow<'_, str> {
    let host = authority.rsplit_once('@').map_or(authority, |(_, host)| host);
    let host = host.rsplit_once(':').filter(|_| !host.ends_with(']')).map_or(host, |(host, _)| host);
    let host = host.trim_end_matches('.');
    if host.bytes().any(|byte| byte.is_ascii_uppercase()) {
        host.to_ascii_lowercase().into()
    } else {
        host.into()
    }
}

/// The size that [`MAX_HEADER_BYTES`] limits.
pub(super) fn header_bytes(source: &dyn RequestSource, names: &[String]) -> usize {
    let values = names.iter().filter_map(|name| source.header(name));
    source.host().len() + values.map(|value| value.len()).sum::<usize>()
}

/// Validates the header names that a policy requests.
pub(crate) fn check_headers(names: &[String]) -> Result<(), String> {
    if names.len() > MAX_HEADERS {
        return Err(format!("the policy requests {} headers, but the limit is {MAX_HEADERS}", names.len()));
    }
    let is_token = |byte: u8| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte);
    for name in names {
        if name.len() > MAX_HEADER_NAME {
            return Err(format!("the policy requests a header name longer than {MAX_HEADER_NAME} bytes"));
        }
        if name.is_empty() || !name.bytes().all(is_token) {
            return Err(format!("the policy requests {name:?}, which is not a valid header name"));
        }
        if CREDENTIALS.iter().any(|credential| name.eq_ignore_ascii_case(credential)) {
            return Err(format!(
                "the policy requests the header {name:?}, but policies cannot read credentials"
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_handwritten_request_is_spelled_as_by_a_node() {
        for (path, expected) in [("/ü/%7e/../a?live=sse", "/%C3%BC/a"), ("a/b", "/a/b"), ("", "")] {
            let headers = BTreeMap::from([("x-tenant".to_owned(), " a ".to_owned())]);
            let mut request = RequestData {
                path: path.to_owned(),
                host: "API.example.:8443".to_owned(),
                headers,
                ..RequestData::default()
            };
            request.normalize();
            assert_eq!(
                [&request.path, &request.host, &request.headers["x-tenant"]],
                [expected, "api.example", "a"]
            );
        }
    }

    #[test]
    fn credentials_and_invalid_header_names_are_rejected() {
        let check = |name: &str, count| check_headers(&vec![name.to_owned(); count]);
        assert_eq!(check("x-tenant", MAX_HEADERS), Ok(()));
        assert!(check("x-tenant", MAX_HEADERS + 1).unwrap_err().contains("limit is 16"));
        for name in ["Authorization", "proxy-authorization", "cookie"] {
            assert!(check(name, 1).unwrap_err().contains("credentials"), "{name}");
        }
        for name in ["", "cookie ", ":path", &"x".repeat(MAX_HEADER_NAME + 1)] {
            assert!(check(name, 1).unwrap_err().contains("header name"), "{name}");
        }
    }
}
