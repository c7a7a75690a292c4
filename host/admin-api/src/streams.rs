//! `/admin/streams`.

use crate::query::unknown_parameter;
use crate::retention::Retention;
use crate::string_enum::string_enum;
use serde::{Deserialize, Deserializer, Serialize};
use std::fmt;
use std::str::FromStr;
use url::form_urlencoded;
use utoipa::{IntoParams, ToSchema};

/// A stream's metadata.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Stream {
    /// Name, with its leading slash.
    pub name: String,
    /// Stream id. Never reused.
    pub id: u64,
    /// Content type.
    pub content_type: String,
    /// Ownership state.
    pub ownership: Ownership,
    /// The node that the stream is placed or open on, even if that node is down.
    #[schema(required)]
    pub owner: Option<u64>,
    /// The node that released the stream, if its ownership is `closed`.
    #[schema(required)]
    pub last_owner: Option<u64>,
    /// Number of times the stream was opened.
    pub epoch: u64,
    /// Position of the first retained byte.
    pub start: u64,
    /// End position of the committed data.
    pub end: u64,
    /// Retained bytes, as usage and quotas count them: without the appends of the last seconds, and without the
    /// data that a fork inherits.
    pub bytes: u64,
    /// End position of the acknowledged data, or null if the owner is unreachable. Only present in the
    /// response to a GET of one stream.
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u64>)]
    pub tail: Option<Option<u64>>,
    /// The earliest offset that clients can read from.
    pub earliest_offset: String,
    /// Retention limits.
    pub retention: Retention,
    /// The stream is deleted after this many seconds without a read or an append.
    #[schema(required)]
    pub ttl_seconds: Option<u64>,
    /// The RFC 3339 time at which the stream is deleted. Null if it has a TTL or does not expire.
    #[schema(required)]
    pub expires_at: Option<String>,
    /// The prefix of a hold that suspends the stream's retention and expiry. Only present if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub hold: Option<String>,
    /// Whether the stream is closed to appends. A list shows a closure only once it is committed.
    pub eof: bool,
    /// The same as `eof`, under its name in the listings of the client listener.
    #[serde(default)]
    #[schema(required)]
    pub closed: bool,
    /// Why the stream was closed. Null if it is open, or after an ordinary close.
    #[schema(required)]
    pub close_reason: Option<CloseReason>,
    /// The stream is closed as abandoned after this many seconds without an append or a renewal.
    #[schema(required)]
    pub close_after_seconds: Option<u64>,
    /// Whether part of the stream's WAL was lost.
    pub damaged: bool,
    /// The pending transfer, if any.
    #[schema(required)]
    pub transfer: Option<PendingTransfer>,
    /// The ended session whose WAL must be replayed before the stream can be opened.
    #[schema(required)]
    pub waits_for: Option<String>,
}

string_enum! {
    /// Ownership state of a stream.
    Ownership {
        /// Not assigned to a node.
        Unplaced = "unplaced",
        /// Assigned but not open yet.
        Placed = "placed",
        /// Open on its owner.
        Opened = "opened",
        /// Released by its last owner.
        Released = "closed",
    }
}

string_enum! {
    /// Why a stream was closed to appends.
    CloseReason {
        /// A client cancelled it.
        Stopped = "stopped",
        /// Its writer gave up after an error.
        Failed = "failed",
        /// Its time limit passed without an append or a renewal.
        Abandoned = "abandoned",
    }
}

/// A transfer that has not completed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PendingTransfer {
    /// Source node.
    pub source: u64,
    /// Target node.
    pub target: u64,
    /// Why the source's last attempt to release the stream failed. Only present in the response to a GET of
    /// one stream.
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub held: Option<Option<String>>,
}

/// Distinguishes a null value, `Some(None)`, from an absent key, `None`.
pub(crate) fn present<'de, T: Deserialize<'de>, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<T>, D::Error> {
    T::deserialize(deserializer).map(Some)
}

/// One page of streams.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StreamPage {
    /// Streams, ordered by name, or in reverse.
    pub streams: Vec<Stream>,
    /// The `after` parameter for the next page. Null on the last page.
    #[schema(required)]
    pub next: Option<String>,
}

/// Query of `GET /admin/streams`.
#[derive(Clone, Debug, Default, PartialEq, Eq, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct ListStreamsQuery {
    /// Only list names with this prefix.
    pub prefix: Option<String>,
    /// Only list names that follow this one, in the order of the listing.
    pub after: Option<String>,
    /// Page size.
    #[param(minimum = 1, maximum = 1000, default = 100)]
    pub limit: Option<usize>,
    /// The order of the names. The default is `asc`.
    #[param(inline)]
    pub order: Option<Order>,
}

/// The direction of a listing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum Order {
    /// From the first name.
    Asc,
    /// From the last name.
    Desc,
}

impl Order {
    fn parse(text: &str) -> Result<Order, String> {
        match text {
            "asc" => Ok(Order::Asc),
            "desc" => Ok(Order::Desc),
            _ => Err(format!("order `{text}` is neither `asc` nor `desc`")),
        }
    }

    fn as_str(self) -> &'static str {
        match self {
            Order::Asc => "asc",
            Order::Desc => "desc",
        }
    }
}

impl ListStreamsQuery {
    /// The effective page size. A limit outside the documented range is clamped.
    pub fn page_size(&self) -> usize {
        self.limit.unwrap_or(100).clamp(1, 1000)
    }
}

impl FromStr for ListStreamsQuery {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut query = Self::default();
        for (key, value) in form_urlencoded::parse(text.as_bytes()) {
            match &*key {
                "prefix" => query.prefix = Some(value.into_owned()),
                "after" => query.after = Some(value.into_owned()),
                "limit" => {
                    query.limit = Some(value.parse().map_err(|_| format!("limit `{value}` is not a number"))?)
                }
                "order" => query.order = Some(Order::parse(&value)?),
                other => return Err(unknown_parameter(other)),
            }
        }
        Ok(query)
    }
}

impl fmt::Display for ListStreamsQuery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let limit = self.limit.map(|limit| limit.to_string());
        let order = self.order.map(|order| order.as_str().to_owned());
        let pairs = [("prefix", &self.prefix), ("after", &self.after), ("limit", &limit), ("order", &order)];
        let pairs = pairs.into_iter().filter_map(|(key, value)| Some((key, value.as_ref()?)));
        f.write_str(&form_urlencoded::Serializer::new(String::new()).extend_pairs(pairs).finish())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn null_and_absent_keys_round_trip() {
        for value in [
            json!({ "source": 1, "target": 2 }),
            json!({ "source": 1, "target": 2, "held": null }),
            json!({ "source": 1, "target": 2, "held": "store unavailable" }),
        ] {
            assert_eq!(json!(PendingTransfer::deserialize(&value).unwrap()), value);
        }
    }

    #[test]
    fn responses_ignore_unknown_fields() {
        let page = StreamPage::deserialize(json!({ "streams": [], "next": null, "added": 1 }));
        assert_eq!(page.unwrap(), StreamPage { streams: Vec::new(), next: None });
    }

    #[test]
    fn queries_round_trip() {
        let full = ListStreamsQuery {
            prefix: Some("/a%20&b".into()),
            after: Some("/a+=".into()),
            limit: Some(7),
            order: Some(Order::Desc),
        };
        for query in [ListStreamsQuery::default(), full] {
            assert_eq!(query.to_string().parse(), Ok(query));
        }
    }

    #[test]
    fn page_size_is_clamped() {
        for (query, size) in [("", 100), ("limit=0", 1), ("limit=5000", 1000), ("limit=1&limit=2", 2)] {
            assert_eq!(query.parse::<ListStreamsQuery>().unwrap().page_size(), size, "{query}");
        }
    }
}
