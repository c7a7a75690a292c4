//! `/admin/nodes/{node}/remove` and `/admin/nodes/{node}/readmit`.

use crate::query;
use crate::string_enum::string_enum;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;
use utoipa::{IntoParams, ToSchema};

/// Query of `POST /admin/nodes/{node}/remove`.
#[derive(Clone, Debug, Default, PartialEq, Eq, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct RemoveQuery {
    /// Skip the drain. Other nodes recover the node's streams from its WAL.
    #[param(required = false, default = false)]
    pub force: bool,
}

impl FromStr for RemoveQuery {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Ok(Self { force: query::flag(text, "force")? })
    }
}

impl fmt::Display for RemoveQuery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "force={}", self.force)
    }
}

/// The result of removing or readmitting a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Admission {
    /// Node id.
    pub id: u64,
    /// Whether the node may be part of the cluster.
    pub state: AdmissionState,
}

string_enum! {
    /// Whether a node may be part of the cluster.
    AdmissionState {
        /// It may join.
        Admitted = "admitted",
        /// It still has streams. Repeat the request to remove it when they are transferred.
        Draining = "draining",
        /// It is not a member and cannot join.
        Removed = "removed",
    }
}
