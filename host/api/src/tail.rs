//! `/admin/tail`.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Reads the newest data of a stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TailRequest {
    /// Stream name.
    pub stream: String,
    /// The `next_offset` of the previous response. By default, the read begins shortly before the tail.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub offset: Option<String>,
}

/// The newest data of a stream, at most 64 KiB.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Tail {
    /// Content type of the stream.
    pub content_type: String,
    /// The bytes in base64. A JSON stream has one message per line.
    pub data: String,
    /// Whether earlier data after the requested offset, or after the start of the stream, was left out.
    pub skipped: bool,
    /// The offset for the next request.
    pub next_offset: String,
    /// Whether the stream is closed and this is its last data.
    pub closed: bool,
}
