//! `/admin/purge`.

use crate::string_enum::string_enum;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Starts a purge, or asks for its progress.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct PurgeRequest {
    /// The `index` of an earlier response. If omitted, the purge covers everything that is deleted now.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub index: Option<u64>,
}

string_enum! {
    /// What a purge is doing.
    PurgeStep {
        /// Reading the metadata.
        Starting = "starting",
        /// Finding data objects with deleted data, and copying their live data.
        Objects = "objects",
        /// Deleting old write-ahead logs and unused objects on all nodes.
        Wals = "wals",
        /// Deleting the replaced objects.
        Deleting = "deleting",
        /// Waiting to try again.
        Blocked = "blocked",
        /// The deleted data is gone.
        Done = "done",
    }
}

/// The progress of a purge on one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct Purge {
    /// The purge covers what was deleted up to this index of the metadata log.
    pub index: u64,
    /// The current step.
    pub step: PurgeStep,
    /// Data objects that have yet to be checked.
    pub unchecked_objects: u64,
    /// Data objects found with deleted data.
    pub found_objects: u64,
    /// Those of them whose live data has been copied.
    pub rewritten_objects: u64,
    /// The size of that live data.
    pub copied_bytes: u64,
    /// What holds the purge up. The node keeps trying.
    pub blockers: Vec<String>,
    /// What the purge cannot erase, such as the versions of a bucket.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

impl Default for Purge {
    fn default() -> Purge {
        Purge {
            index: 0,
            step: PurgeStep::Starting,
            unchecked_objects: 0,
            found_objects: 0,
            rewritten_objects: 0,
            copied_bytes: 0,
            blockers: Vec::new(),
            warnings: Vec::new(),
        }
    }
}
