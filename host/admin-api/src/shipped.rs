//! `/admin/shipped-policies`.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A policy that is embedded in the binary.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ShippedPolicy {
    /// Its name.
    pub name: String,
    /// The digest that it has once it is pushed.
    pub digest: String,
}
