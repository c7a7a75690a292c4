//! Tells a caller its role.

use crate::access;
use crate::body::Json;
use crate::state::RouterState;
use axum::extract::State;
use headwater_node_admin_api::access::{Access, Role};
use http::HeaderMap;

/// Get the caller's role
#[utoipa::path(
    get,
    path = "/admin/access",
    operation_id = "access",
    responses((status = 200, body = Access, description = "The role.")),
)]
pub(crate) async fn get(State(state): State<RouterState>, headers: HeaderMap) -> Json<Access> {
    // The router has admitted the request, so any other credential is the read-only token.
    let is_operator = access::check(state.token.as_deref(), &headers).is_ok();
    Json(Access { role: if is_operator { Role::Operator } else { Role::Reader } })
}
