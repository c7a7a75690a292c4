//! Lists and pushes the policies that are embedded in the binary.

use super::policies;
use crate::Problem;
use crate::body::Json;
use crate::extract::{LocalNode, PathParam};
use crate::openapi::{Conflict, NotFound, ShippedPolicyParam};
use headwater_node_api::policies::PushedPolicy;
use headwater_node_api::shipped::ShippedPolicy;
use headwater_policy::{digest_of, shipped};
use http::StatusCode;

/// List the policies that are embedded in the binary
#[utoipa::path(
    get,
    path = "/admin/shipped-policies",
    operation_id = "shippedPolicies",
    responses((status = 200, body = Vec<ShippedPolicy>, description = "The policies, ordered by name.")),
)]
pub async fn list() -> Json<Vec<ShippedPolicy>> {
    let describe = |name: &str| {
        Some(ShippedPolicy { name: name.to_owned(), digest: digest_of(shipped::get(name)?).to_string() })
    };
    Json(shipped::names().filter_map(describe).collect())
}

/// Push an embedded policy under its own name
#[utoipa::path(
    post,
    path = "/admin/shipped-policies/{policy}",
    operation_id = "pushShippedPolicy",
    params(ShippedPolicyParam),
    responses((status = 201, body = PushedPolicy, description = "The policy is stored."), NotFound, Conflict),
)]
pub async fn push(
    LocalNode(state): LocalNode,
    PathParam(name): PathParam,
    // Ignored, but dropping a body that is still arriving makes hyper close the connection.
    _body: axum::body::Body,
) -> Result<(StatusCode, Json<PushedPolicy>), Problem> {
    let Some(component) = shipped::get(&name) else {
        let names = Vec::from_iter(shipped::names()).join(", ");
        return Err(Problem::absent(format!("unknown shipped policy `{name}`: expected one of {names}")));
    };
    policies::store(&state, name, component.into(), false).await
}
