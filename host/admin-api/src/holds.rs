//! `/admin/holds`.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A prefix below which nothing is deleted, trimmed or expired.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Hold {
    /// The prefix, with a trailing slash.
    pub prefix: String,
    /// The RFC 3339 time at which the hold was placed.
    pub since: String,
    /// The streams that it covers now.
    pub streams: u64,
    /// Their retained bytes, as usage counts them.
    pub bytes: u64,
}

/// The holds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HoldList {
    /// Ordered by prefix.
    pub holds: Vec<Hold>,
}

/// Places a hold.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct HoldRequest {
    /// A path prefix that matches whole segments. With or without a trailing slash, it also covers the stream that
    /// has its name.
    #[schema(example = "/tenants/acme/")]
    pub prefix: String,
}
