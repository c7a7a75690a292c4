//! What a node keeps of a request, as the example of its class.

use super::request::header_bytes;
use super::{Operation, Ownership, RequestData, RequestSource};
use headwater_node_metadata::{NodeId, StreamLabels};
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use std::sync::Arc;

/// A longer name is recorded by its start.
const MAX_NAME_BYTES: usize = 1 << 10;
/// The headers of a larger request are not recorded.
const MAX_REQUEST_BYTES: usize = 2 << 10;
const MAX_HOST_BYTES: usize = 255;
/// What the allocator adds to a request's strings, and to a header's.
const OVERHEAD_BYTES: usize = 48;
/// The first node of a map of headers.
const MAP_BYTES: usize = 544;

/// A shorter value of a header is no secret, and would match any text.
const MIN_QUOTE_BYTES: usize = 4;
/// Only the start of a value is searched for, because a policy's text may end within it.
const MAX_QUOTE_BYTES: usize = 12;

/// A recorded request. Sent between nodes, so the field order is fixed.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SampledRequest {
    pub(crate) operation: Operation,
    pub(super) ownership: Ownership,
    pub(crate) data: RequestData,
    /// The headers that were looked up. Any other may hold a secret, and is unknown.
    pub(super) known_headers: Vec<String>,
}

/// How the host and the headers of a request compare with those of a recorded one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Likeness {
    Equal,
    /// It has the same headers, but another value or host.
    OtherValues,
    /// Only one of them has some header.
    OtherHeaders,
}

impl SampledRequest {
    /// Copies a request with the named headers.
    pub(super) fn capture(
        operation: Operation,
        ownership: Ownership,
        request: &dyn RequestSource,
        mut known_headers: Vec<String>,
    ) -> SampledRequest {
        let name = recorded_name(request.path());
        if name.len() + header_bytes(request, &known_headers) > MAX_REQUEST_BYTES {
            known_headers = Vec::new();
        }

        let mut data = RequestData::copy(request, &known_headers);
        for (text, limit) in [(&mut data.path, name.len()), (&mut data.host, MAX_HOST_BYTES)] {
            text.truncate(text.floor_char_boundary(limit));
            text.shrink_to_fit();
        }
        SampledRequest { operation, ownership, data, known_headers }
    }

    /// A request for a stream that does not exist, without a host or headers.
    pub fn made_up(operation: Operation, name: &str, client: Option<IpAddr>) -> SampledRequest {
        let data = RequestData { path: name.to_owned(), client, ..RequestData::default() };
        SampledRequest { operation, ownership: Ownership::Unregistered, data, known_headers: Vec::new() }
    }

    /// What it does to its stream.
    pub fn operation(&self) -> Operation {
        self.operation
    }

    /// The state of its stream.
    pub fn ownership(&self) -> Ownership {
        self.ownership
    }

    /// The client's address, if it is known.
    pub fn client(&self) -> Option<IpAddr> {
        self.data.client()
    }

    /// The stream name.
    pub fn path(&self) -> &str {
        &self.data.path
    }

    /// The requested host.
    pub fn host(&self) -> &str {
        &self.data.host
    }

    /// The value of a header that was recorded.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.data.headers.get(name).map(String::as_str)
    }

    /// The labels of its stream. A recorded request has none until [`SampledRequest::with_labels`] adds them.
    pub fn labels(&self) -> &StreamLabels {
        &self.data.labels
    }

    /// A copy whose stream has these labels.
    pub fn with_labels(&self, labels: StreamLabels) -> SampledRequest {
        let mut copy = self.clone();
        copy.data.labels = labels;
        copy
    }

    /// A copy for this host.
    pub fn with_host(&self, host: &str) -> SampledRequest {
        let mut copy = self.clone();
        copy.data.host = host.to_owned();
        copy
    }

    /// The same request with another operation.
    pub fn into_operation(self, operation: Operation) -> SampledRequest {
        SampledRequest { operation, ..self }
    }

    /// A copy for this stream and from this client.
    pub fn with_target(&self, name: &str, client: Option<IpAddr>) -> SampledRequest {
        let mut copy = self.clone();
        copy.data.path = name.to_owned();
        copy.data.client = client;
        copy
    }

    /// A copy without the header `name`, if the request has it.
    pub fn without_header(&self, name: &str) -> Option<SampledRequest> {
        let mut copy = self.clone();
        copy.data.headers.remove(name)?;
        Some(copy)
    }

    /// A copy with this header.
    pub fn with_header(&self, name: &str, value: &str) -> SampledRequest {
        let mut copy = self.clone();
        copy.data.headers.insert(name.to_owned(), value.to_owned());
        copy
    }

    /// A copy whose stream has this state.
    pub fn in_state(&self, ownership: Ownership) -> SampledRequest {
        SampledRequest { ownership, ..self.clone() }
    }

    /// Whether the state of its stream names `node`.
    pub fn names_node(&self, node: NodeId) -> bool {
        match self.ownership {
            Ownership::Unregistered | Ownership::Unplaced => false,
            Ownership::Placed(owner) | Ownership::Opened(owner) | Ownership::Closed(owner) => owner == node,
            Ownership::Transferring { source, target } => source == node || target == node,
        }
    }

    /// The names of the headers that it has.
    pub fn header_names(&self) -> impl Iterator<Item = &str> {
        self.data.headers.keys().map(String::as_str)
    }

    /// Whether both have the same host, and agree on the headers that were recorded with both.
    pub fn is_like(&self, other: &SampledRequest) -> bool {
        self.compare_recorded(other) == Likeness::Equal
    }

    pub(super) fn compare_recorded(&self, other: &SampledRequest) -> Likeness {
        self.compare(&other.data, |name| other.known_headers.contains(name))
    }

    /// `is_known` tells whether `other` would have a header if its client had sent it.
    pub(super) fn compare(&self, other: &dyn RequestSource, is_known: impl Fn(&String) -> bool) -> Likeness {
        let mut likeness = if other.has_host(self.host()) { Likeness::Equal } else { Likeness::OtherValues };
        for name in self.known_headers.iter().filter(|name| is_known(name)) {
            let mine = self.header(name);
            let theirs = other.header(name);
            if mine.is_some() != theirs.is_some() {
                return Likeness::OtherHeaders;
            }
            if mine != theirs.as_deref() {
                likeness = Likeness::OtherValues;
            }
        }
        likeness
    }

    /// An estimate of its memory.
    pub(super) fn bytes(&self) -> usize {
        let RequestData { path, host, headers, .. } = &self.data;
        let mut bytes = size_of::<SampledRequest>() + OVERHEAD_BYTES + path.len() + host.len();
        if !headers.is_empty() {
            bytes += MAP_BYTES;
        }

        let texts = self.known_headers.iter().chain(headers.keys()).chain(headers.values());
        bytes + texts.map(|text| text.len() + OVERHEAD_BYTES).sum::<usize>()
    }
}

impl std::fmt::Display for SampledRequest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.data.describe(self.operation))
    }
}

/// The part of a name that is recorded.
pub(super) fn recorded_name(name: &str) -> &str {
    &name[..name.floor_char_boundary(MAX_NAME_BYTES)]
}

/// Cuts a policy's text where it starts to quote one of these headers, because it is shown to operators.
pub(super) fn without_header_values(
    text: &Arc<str>,
    request: &dyn RequestSource,
    headers: &[String],
) -> Arc<str> {
    let values = headers.iter().filter_map(|name| request.header(name));
    let secrets = values.filter(|value| value.len() >= MIN_QUOTE_BYTES);
    let quotes = secrets.filter_map(|value| text.find(&value[..value.floor_char_boundary(MAX_QUOTE_BYTES)]));
    match quotes.min() {
        Some(start) => format!("{}...", &text[..start]).into(),
        None => text.clone(),
    }
}
