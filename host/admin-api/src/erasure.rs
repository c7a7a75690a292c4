//! `/admin/erasure`.

use crate::values::duration;
use headwater_node_metadata::erasure::{MAX_DEADLINE, MIN_DEADLINE};
use serde::{Deserialize, Serialize};
use std::time::Duration;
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

/// Parses the deadline.
pub fn deadline(text: &str) -> Result<Duration, String> {
    let valid = duration(text).ok().filter(|it| (MIN_DEADLINE..=MAX_DEADLINE).contains(it));
    valid.ok_or_else(|| {
        "the deadline must be a time from 24h to 365d; to erase deleted data now, run `headwater purge`"
            .to_owned()
    })
}
