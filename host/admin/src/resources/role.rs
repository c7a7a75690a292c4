//! Tells a caller its role.

use crate::body::Json;
use crate::caller::Caller;
use headwater_node_admin_api::access::Access;

/// Get the caller's role
#[utoipa::path(
    get,
    path = "/admin/access",
    operation_id = "access",
    responses((status = 200, body = Access, description = "The role.")),
)]
pub(crate) async fn get(caller: Caller) -> Json<Access> {
    Json(Access { role: caller.role() })
}
