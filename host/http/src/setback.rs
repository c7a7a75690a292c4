//! Why an attempt at a request failed, and how an owner tells that to a forwarding node.

use http::{HeaderMap, HeaderName, HeaderValue};

/// Tells a forwarding node the [`Setback`] of an error response. That node removes it.
const SETBACK: HeaderName = HeaderName::from_static("headwater-setback");

/// Why an attempt failed, if another one may succeed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Setback {
    /// The request did not reach the owner, and had no effect.
    NotApplied,
    /// The owner failed, and the request may have taken effect.
    Unknown,
    /// An earlier append of the producer has not reached the owner.
    Early,
}

impl Setback {
    fn as_str(self) -> &'static str {
        match self {
            Setback::NotApplied => "not-applied",
            Setback::Unknown => "unknown",
            Setback::Early => "early",
        }
    }

    /// Adds the setback to a response for a forwarding node.
    pub(crate) fn announce(self, headers: &mut HeaderMap) {
        headers.insert(SETBACK, HeaderValue::from_static(self.as_str()));
    }

    /// Removes the setback from a response that another node has sent.
    pub(crate) fn take(headers: &mut HeaderMap) -> Option<Setback> {
        let value = headers.remove(SETBACK)?;
        let all = [Setback::NotApplied, Setback::Unknown, Setback::Early];
        all.into_iter().find(|setback| value == setback.as_str())
    }
}
