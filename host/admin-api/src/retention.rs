//! `/admin/streams/{stream}/retention` and `/admin/streams/{stream}/trim`.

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
