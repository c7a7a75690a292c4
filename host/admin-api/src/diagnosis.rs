//! `/admin/problems`.

use crate::string_enum::string_enum;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Something that is wrong with the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ClusterProblem {
    /// A stable identifier, such as `node_unreachable`. Later versions may add codes.
    pub code: String,
    /// How urgent it is.
    pub severity: Severity,
    /// The affected node. Null if the problem concerns the whole cluster.
    #[schema(required)]
    pub node: Option<u64>,
    /// What is wrong.
    pub message: String,
    /// What to do about it.
    pub remedy: String,
    /// Whether this is based on information that the responding node could not refresh.
    pub stale: bool,
}

string_enum! {
    /// How urgent a problem is.
    Severity {
        /// Requests fail, or data or availability is at risk.
        Error = "error",
        /// The cluster works but needs attention.
        Warning = "warning",
    }
}
