//! `/admin/pins`.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A pin. While one exists, the cluster deletes no stream data from its store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Pin {
    /// 16 hexadecimal digits.
    pub id: String,
    /// URL of the store, as configured on the responding node.
    pub store: String,
}
