//! The header names and limits that the client needs. The server's own would bring its metadata crate along.

use http::HeaderName;

/// Largest request body, in bytes.
pub const MAX_BODY: usize = 32 << 20;
/// Largest body of a batch of appends, in bytes.
pub const MAX_BATCH_BODY: usize = 1 << 20;
/// Maximum number of entries in a batch of appends.
pub const MAX_BATCH_ENTRIES: usize = 1000;
/// Deepest nesting of a JSON body.
pub const MAX_DEPTH: usize = 128;

/// `1` tells a node that the client resends its token on a redirect. `0` asks it to forward the request.
pub const FOLLOW_REDIRECTS: HeaderName = HeaderName::from_static("headwater-follow-redirects");
pub const CLOSED: HeaderName = HeaderName::from_static("stream-closed");
pub const CLOSE_AFTER: HeaderName = HeaderName::from_static("headwater-close-after");
pub const CLOSE_REASON: HeaderName = HeaderName::from_static("headwater-close-reason");
pub const COPY: HeaderName = HeaderName::from_static("headwater-copy");
pub const CURSOR: HeaderName = HeaderName::from_static("stream-cursor");
pub const EARLIEST: HeaderName = HeaderName::from_static("headwater-earliest-offset");
pub const EXPECTED_OFFSET: HeaderName = HeaderName::from_static("stream-expected-offset");
pub const EXPIRES_AT: HeaderName = HeaderName::from_static("stream-expires-at");
pub const NEXT_OFFSET: HeaderName = HeaderName::from_static("stream-next-offset");
pub const NO_QUORUM: HeaderName = HeaderName::from_static("headwater-no-quorum");
pub const OFFSET: HeaderName = HeaderName::from_static("stream-offset");
pub const OWNER: HeaderName = HeaderName::from_static("headwater-owner");
pub const PRODUCER_EPOCH: HeaderName = HeaderName::from_static("producer-epoch");
pub const PRODUCER_ID: HeaderName = HeaderName::from_static("producer-id");
pub const PRODUCER_SEQ: HeaderName = HeaderName::from_static("producer-seq");
pub const REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");
pub const RETAIN_AGE: HeaderName = HeaderName::from_static("headwater-retain-age");
pub const RETAIN_BYTES: HeaderName = HeaderName::from_static("headwater-retain-bytes");
pub const SEQ: HeaderName = HeaderName::from_static("stream-seq");
pub const STREAM_TAG: HeaderName = HeaderName::from_static("headwater-stream-tag");
pub const TTL: HeaderName = HeaderName::from_static("stream-ttl");
pub const UP_TO_DATE: HeaderName = HeaderName::from_static("stream-up-to-date");

/// Whether a stream of this content type holds JSON messages.
pub fn is_json(content_type: &str) -> bool {
    content_type.split(';').next().is_some_and(|media| media.trim().eq_ignore_ascii_case("application/json"))
}
