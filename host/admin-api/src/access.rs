//! `/admin/access`.

use crate::string_enum::string_enum;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// What the caller may do.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Access {
    /// The role of the request's credentials.
    pub role: Role,
}

string_enum! {
    /// A role in the admin API.
    Role {
        /// May send any request.
        Operator = "operator",
        /// May send only GET requests and dry runs.
        Reader = "reader",
    }
}
