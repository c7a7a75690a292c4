//! The body of every error response.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Problem details (RFC 9457).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = Problem)]
pub struct ProblemDetails {
    /// URI of the problem type.
    #[serde(rename = "type")]
    pub kind: String,
    /// Reason phrase of the status code.
    pub title: String,
    /// HTTP status code.
    pub status: u16,
    /// What failed and, if known, the remedy.
    pub detail: String,
}
