//! `/admin/streams/{stream}/retention`, `/admin/streams/{stream}/ttl` and `/admin/streams/{stream}/trim`.

use crate::values::seconds;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Retention limits of a stream. Null means unlimited.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Retention {
    /// Maximum age, such as `90m`.
    #[schema(required)]
    pub age: Option<String>,
    /// Maximum size in bytes.
    #[schema(required)]
    pub bytes: Option<u64>,
}

/// Replaces a stream's retention limits. An omitted limit is removed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RetentionRequest {
    /// Maximum age, such as `7d`. At least one second.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub age: Option<String>,
    /// Maximum size in bytes. At least 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes: Option<u64>,
}

impl RetentionRequest {
    /// The maximum age in seconds and the maximum size. Fails if either is invalid.
    pub fn limits(&self) -> Result<(Option<u64>, Option<u64>), String> {
        let age = self.age.as_deref().map(seconds).transpose()?;
        if [age, self.bytes].contains(&Some(0)) {
            let cause = "a retention limit must be at least 1s or 1 byte, because 0 would keep nothing";
            return Err(format!("{cause}. For no limit, omit it, as `headwater retain NAME --forever` does"));
        }
        Ok((age, self.bytes))
    }
}

/// Replaces a stream's TTL or expiry time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TtlRequest {
    /// The idle time after which the stream is deleted, such as `30d`. At least one second. With null, it does not
    /// expire.
    // With its own deserializer, the field cannot be omitted.
    #[serde(deserialize_with = "Option::deserialize")]
    #[schema(required)]
    pub ttl: Option<String>,
}

/// Deletes the start of a stream. Exactly one field is required.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(min_properties = 1, max_properties = 1)]
pub struct TrimRequest {
    /// Delete data before this offset. `now` includes every acknowledged append.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub before: Option<String>,
    /// Delete data older than this, such as `7d`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub older_than: Option<String>,
    /// Delete data more than this many bytes from the end.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub keep: Option<u64>,
}
