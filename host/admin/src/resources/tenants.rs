//! Usage and quotas, by prefix.

use super::defaults::canonical;
use crate::Problem;
use crate::audit::{Audit, Subject};
use crate::body::Json;
use crate::caller::Caller;
use crate::extract::{LocalNode, PrefersMinimal, Query, Scoped};
use crate::metadata::{latest_view, propose};
use crate::openapi::{BadRequest, NotFound};
use headwater_node_admin_api::tenants::{
    Quota, QuotaList, QuotaQuery, QuotaRequest, UsageQuery, UsageReport, without_slash,
};
use headwater_node_metadata::access::RateLimits;
use headwater_node_metadata::{Command, Outcome, tenant};
use std::num::NonZeroU64;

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
pub(crate) async fn list(Scoped(state, caller): Scoped) -> Json<QuotaList> {
    Json(visible_quotas(&*latest_view(&state).await, &caller))
}

fn visible_quotas(view: &headwater_node_metadata::View, caller: &Caller) -> QuotaList {
    let mut list = QuotaList::new(view);
    list.quotas.retain(|quota| caller.sees(&quota.prefix));
    list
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
    let QuotaRequest { prefix, each, streams, bytes, live_readers, request_rate, byte_rate, .. } = request;
    let prefix = canonical(&prefix)?;
    audit.subject(Subject::Prefix(prefix.clone()));

    let prefix = without_slash(&prefix).to_owned();
    if [streams, bytes, live_readers, request_rate.flatten(), byte_rate.flatten()] == [None; 5] {
        return Err(Problem::bad(
            "a quota needs a limit: set `streams`, `bytes`, `live_readers`, `request_rate` or `byte_rate`",
        ));
    }

    let current = {
        let view = latest_view(&state).await;
        let quota = if each { view.quota_of_each(&prefix) } else { view.quota(&prefix) };
        quota.unwrap_or_default().rates()
    };
    let rates = RateLimits {
        requests: new_rate(request_rate, current.requests, "request")?,
        bytes: new_rate(byte_rate, current.bytes, "byte")?,
    };
    let quota = tenant::Quota::new(streams, bytes, live_readers).with_rates(rates);
    propose(&state, Command::SetQuota { prefix: prefix.clone(), each, quota: Some(quota) }).await?;
    Ok(Json(Quota::new(&prefix, each, quota)))
}

/// An omitted rate stays, or a program that knows only the other limits would lift it.
fn new_rate(
    requested: Option<Option<u64>>,
    current: Option<NonZeroU64>,
    kind: &str,
) -> Result<Option<NonZeroU64>, Problem> {
    let Some(requested) = requested else { return Ok(current) };
    let zero = || Problem::bad(format!("invalid {kind} rate 0: a rate is at least 1 per second"));
    requested.map(|rate| NonZeroU64::new(rate).ok_or_else(zero)).transpose()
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
    Scoped(state, caller): Scoped,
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
    Ok(Json(if is_minimal { QuotaList::default() } else { visible_quotas(&view, &caller) }))
}
