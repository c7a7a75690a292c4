//! `/admin/erasure`.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Sets the time within which deleted data is erased.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ErasureRequest {
    /// From `24h` to `365d`.
    pub deadline: String,
}

/// The deadline for erasing deleted data, and how far erasure has come.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct Erasure {
    /// Deleted, expired and trimmed data leaves the stores within this many seconds.
    pub deadline_seconds: u64,
    /// Everything that was deleted before this time is erased, in Unix milliseconds. Null before the first erasure at
    /// cluster version 18.
    #[schema(required)]
    pub erased_before_ms: Option<u64>,
}
