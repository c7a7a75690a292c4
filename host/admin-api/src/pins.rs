//! `/admin/pins`.

use crate::query;
use serde::{Deserialize, Serialize};
use std::str::FromStr;
use utoipa::{IntoParams, ToSchema};

/// A pin. While one exists, the cluster deletes no stream data from its store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Pin {
    /// 16 hexadecimal digits.
    pub id: String,
    /// URL of the store, as configured on the responding node.
    pub store: String,
    /// The time of that node, in milliseconds since the Unix epoch. Nodes before 0.3.0 omit it.
    pub now_ms: Option<u64>,
}

/// Query of `POST /admin/pins/{pin}`.
#[derive(Clone, Debug, Default, PartialEq, Eq, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct RenewQuery {
    /// With `run`, records a backup to the destination with this id. Requires cluster version 23.
    pub destination: Option<u64>,
    /// The number of the run in that destination.
    pub run: Option<u64>,
}

impl FromStr for RenewQuery {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut parsed = RenewQuery::default();
        for (name, value) in query::distinct_parameters(text)? {
            let field = match &*name {
                "destination" => &mut parsed.destination,
                "run" => &mut parsed.run,
                _ => return Err(query::unknown_parameter(&name)),
            };
            *field = Some(value.parse().map_err(|_| format!("invalid {name} `{value}`: expected a number"))?);
        }
        Ok(parsed)
    }
}
