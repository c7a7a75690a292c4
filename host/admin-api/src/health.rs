//! `/health` and `/ready`.

use crate::schema::Quorum;
use crate::string_enum::string_enum;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A successful liveness probe.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Health {
    /// The probe's result.
    pub status: HealthStatus,
}

string_enum! {
    /// Result of a liveness probe.
    HealthStatus {
        /// The process is running.
        Alive = "alive",
    }
}

/// A successful readiness probe.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Readiness {
    /// The probe's result.
    pub status: ReadinessStatus,
    /// Node id.
    pub node: u64,
    /// Epoch of the node's session.
    pub epoch: u64,
    /// Whether the cluster has a quorum.
    #[schema(value_type = Quorum)]
    pub quorum: bool,
}

string_enum! {
    /// Result of a readiness probe.
    ReadinessStatus {
        /// The node is registered and serving.
        Ready = "ready",
    }
}
