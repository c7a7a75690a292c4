//! Lists and pushes the policies that are embedded in the binary.

use super::policies;
use crate::Problem;
use crate::audit::{Audit, Subject};
use crate::body::Json;
use crate::extract::{LocalNode, PathParam};
use crate::openapi::{Conflict, NotFound, ShippedPolicyParam};
use crate::policy_status::policy_name;
use headwater_node_admin_api::policies::PushedPolicy;
use headwater_node_admin_api::shipped::ShippedPolicy;
use headwater_node_metadata::{Digest, View};
use headwater_node_policy::report::is_released_rules;
use headwater_node_policy::{digest_of, shipped};
use http::StatusCode;

/// Text to append when `policy` rejects a configuration. Empty unless this binary has a newer version of it.
pub(crate) fn update_hint(view: &View, policy: Digest) -> String {
    if !is_released_rules(policy) {
        return String::new();
    }
    format!(
        ". This `rules` component is from an earlier release; to use newer keys such as `when`, first run \
         `headwater policy push builtin:rules --name {}`",
        policy_name(view, policy)
    )
}

/// List the policies that are embedded in the binary
#[utoipa::path(
    get,
    path = "/admin/shipped-policies",
    operation_id = "shippedPolicies",
    responses((status = 200, body = Vec<ShippedPolicy>, description = "The policies, ordered by name.")),
)]
pub(crate) async fn list() -> Json<Vec<ShippedPolicy>> {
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
pub(crate) async fn push(
    LocalNode(state): LocalNode,
    audit: Audit,
    PathParam(name): PathParam,
) -> Result<(StatusCode, Json<PushedPolicy>), Problem> {
    let Some(component) = shipped::get(&name) else {
        let names = Vec::from_iter(shipped::names()).join(", ");
        return Err(Problem::absent(format!("unknown shipped policy `{name}`: expected one of {names}")));
    };
    audit.subject(Subject::PolicyName(name.clone()));
    policies::store(&state, &audit, name, component.into(), &Default::default()).await
}
