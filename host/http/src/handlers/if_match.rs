//! `If-Match` on an append. The stream checks it atomically, as the tail that the append expects. Pure.

use crate::etag;
use headwater_node_metadata::Position;
use headwater_node_protocol::offset::Lineage;
use headwater_node_stream::{Appended, NOWHERE, StreamError};
use http::HeaderMap;

/// The `If-Match` header of an append.
#[derive(Clone, Copy)]
pub(super) struct IfMatch {
    /// `None` for `*`, which any tail matches.
    required: Option<Position>,
}

impl IfMatch {
    pub(crate) fn parse(requested: &HeaderMap, lineage: &Lineage) -> IfMatch {
        IfMatch { required: etag::required_tail(requested, lineage) }
    }

    /// The tail that satisfies both this header and the request's expected offset. If they differ, none does.
    pub(crate) fn expected_tail(self, expected: Option<Position>) -> Option<Position> {
        match (expected, self.required) {
            (Some(expected), Some(required)) if expected != required => Some(NOWHERE),
            _ => expected.or(self.required),
        }
    }

    /// Returns the stream's tail if the result of the append shows that the header does not match it.
    pub(crate) fn mismatch(self, result: &Result<Appended, StreamError>) -> Option<Position> {
        let required = self.required?;
        let tail = match result {
            Err(StreamError::NotExpected { tail }) => *tail,
            // A repeated close skips the stream's check, but must not confirm an end that the client has not seen.
            Ok(Appended { tail, duplicate: true, producer: None, .. }) => *tail,
            _ => return None,
        };
        (tail != required).then_some(tail)
    }
}
