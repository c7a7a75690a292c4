//! Usage and quotas, by prefix.

use super::defaults::canonical;
use crate::Problem;
use crate::audit::{Audit, Subject};
use crate::body::Json;
use crate::extract::{LocalNode, PrefersMinimal, Query};
use crate::metadata::{latest_view, propose};
use crate::openapi::{BadRequest, NotFound};
use headwater_node_admin_api::tenants::{
    Quota, QuotaList, QuotaQuery, QuotaRequest, UsageQuery, UsageReport, without_slash,
};
use headwater_node_metadata::{Command, Outcome, tenant};

/// Get the streams, retained bytes and quotas of a prefix and of the segments below it
#[utoipa::path(
    get,
    path = "/admin/usage",
    operation_id = "usage",
    params(UsageQuery),
    responses((status = 200, body = UsageReport, description = "One page of segments."), BadRequest),
)]
pub(crate) async fn usage(
    LocalNode(state): LocalNode,
    Query(query): Query<UsageQuery>,
) -> Result<Json<UsageReport>, Problem> {
    let prefix = canonical(query.prefix.as_deref().unwrap_or("/"))?;
    let view = latest_view(&state).await;
    Ok(Json(state.env.blocking(move || UsageReport::new(&view, without_slash(&prefix), &query)).await))
}

/// List the quotas
#[utoipa::path(
    get,
    path = "/admin/quotas",
    operation_id = "quotas",
    responses((status = 200, body = QuotaList, description = "The quotas as they were set.")),
)]
pub(crate) async fn list(LocalNode(state): LocalNode) -> Json<QuotaList> {
    Json(QuotaList::new(&*latest_view(&state).await))
}

/// Set a quota
///
/// A prefix that already exceeds it keeps its data.
#[utoipa::path(
    post,
    path = "/admin/quotas",
    operation_id = "setQuota",
    request_body = QuotaRequest,
    responses((status = 200, body = Quota, description = "The new quota.")),
)]
pub(crate) async fn set(
    LocalNode(state): LocalNode,
    audit: Audit,
    Json(request): Json<QuotaRequest>,
) -> Result<Json<Quota>, Problem> {
    let QuotaRequest { prefix, each, streams, bytes, live_readers, .. } = request;
    let prefix = canonical(&prefix)?;
    audit.subject(Subject::Prefix(prefix.clone()));

    let prefix = without_slash(&prefix).to_owned();
    let quota = tenant::Quota::new(streams, bytes, live_readers);
    if quota == tenant::Quota::default() {
        return Err(Problem::bad("a quota needs a limit: set `streams`, `bytes` or `live_readers`"));
    }
    propose(&state, Command::SetQuota { prefix: prefix.clone(), each, quota: Some(quota) }).await?;
    Ok(Json(Quota::new(&prefix, each, quota)))
}

/// Remove a quota
#[utoipa::path(
    delete,
    path = "/admin/quotas",
    operation_id = "removeQuota",
    params(QuotaQuery),
    responses(
        (status = 200, body = QuotaList, description = "The remaining quotas, or none with `Prefer: return=minimal`."),
        BadRequest, NotFound,
    ),
)]
pub(crate) async fn remove(
    LocalNode(state): LocalNode,
    audit: Audit,
    Query(QuotaQuery { prefix, each, .. }): Query<QuotaQuery>,
    PrefersMinimal(is_minimal): PrefersMinimal,
) -> Result<Json<QuotaList>, Problem> {
    let prefix = canonical(&prefix)?;
    audit.subject(Subject::Prefix(prefix.clone()));

    let prefix = without_slash(&prefix).to_owned();
    let outcome = propose(&state, Command::SetQuota { prefix: prefix.clone(), each, quota: None }).await?;
    let view = state.metadata.view();
    if matches!(outcome, Outcome::Redundant(_)) {
        let remedy = match view.quotas().find(|(other, ..)| *other == prefix) {
            Some((_, true, _)) => "to remove the one for each of its segments, add --each",
            Some((_, false, _)) => "to remove the one for the whole prefix, omit --each",
            None => "see `headwater quota list`",
        };
        return Err(Problem::absent(format!("prefix {prefix}/ has no such quota: {remedy}")));
    }
    Ok(Json(if is_minimal { QuotaList::default() } else { QuotaList::new(&view) }))
}
