//! `/admin/tail`.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Reads the newest data of a stream or, with `limit`, a page of its messages.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TailRequest {
    /// Stream name.
    pub stream: String,
    /// The `next_offset` of the previous response. By default, the read begins shortly before the tail.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub offset: Option<String>,
    /// The maximum number of messages in the page: the first from `offset` or `since`, or else the last.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 1, maximum = 200)]
    pub limit: Option<u32>,
    /// The RFC 3339 time at which the page begins.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<String>,
    /// The offset at which the page ends. Defaults to the tail.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub before: Option<String>,
    /// Includes up to 1 MiB of the message. Needs a `limit` of 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub whole: Option<bool>,
}

/// The newest data of a stream, at most 64 KiB, or a page.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Tail {
    /// Content type of the stream.
    pub content_type: String,
    /// The bytes in base64. A JSON stream has one message per line. Empty if there is a page.
    pub data: String,
    /// Whether earlier data after the requested offset, or after the start of the stream, was left out.
    pub skipped: bool,
    /// The offset for the next request.
    pub next_offset: String,
    /// Whether the stream is closed and this is its last data.
    pub closed: bool,
    /// The page, if the request has a `limit`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub page: Option<MessagePage>,
}

/// Consecutive messages of a stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MessagePage {
    /// Where the page begins. As `before`, it selects the previous page.
    pub start_offset: String,
    /// Whether the stream has data before the page.
    pub has_earlier: bool,
    /// Whether the stream has data after the page.
    pub has_later: bool,
    /// The messages, oldest first.
    pub messages: Vec<Message>,
}

/// A JSON message, a line of text, or up to 1 KiB of any other stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Message {
    /// Where it begins.
    pub offset: String,
    /// Its size in bytes.
    pub size: u64,
    /// At most its first 4 KiB, or 1 MiB with `whole`, in base64.
    pub data: String,
}
