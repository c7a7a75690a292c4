//! Holds, which keep all data of a prefix.

use super::defaults::canonical;
use crate::Problem;
use crate::audit::{Audit, Subject};
use crate::body::Json;
use crate::extract::{LocalNode, Query, Scoped};
use crate::metadata::{latest_view, propose};
use crate::openapi::{BadRequest, Conflict, NotFound};
use headwater_node_admin_api::defaults::PrefixQuery;
use headwater_node_admin_api::holds::{Hold, HoldList, HoldRequest};
use headwater_node_admin_api::tenants::without_slash;
use headwater_node_metadata::{self as model, Command, Outcome, View};
use headwater_node_protocol::time;

/// List the holds
#[utoipa::path(
    get,
    path = "/admin/holds",
    operation_id = "holds",
    responses((status = 200, body = HoldList, description = "The held prefixes.")),
)]
pub(crate) async fn list(Scoped(state, caller): Scoped) -> Json<HoldList> {
    let view = latest_view(&state).await;
    let mut holds = state.env.blocking(move || describe_all(&view)).await;
    holds.retain(|hold| caller.sees(&hold.prefix));
    Json(HoldList { holds })
}

/// Place a hold
///
/// From the response until the release, nothing below the prefix is deleted, trimmed or expired. Repeating the
/// request changes nothing.
#[utoipa::path(
    post,
    path = "/admin/holds",
    operation_id = "hold",
    request_body = HoldRequest,
    responses((status = 200, body = Hold, description = "The hold."), Conflict),
)]
pub(crate) async fn place(
    LocalNode(state): LocalNode,
    audit: Audit,
    Json(request): Json<HoldRequest>,
) -> Result<Json<Hold>, Problem> {
    let prefix = canonical(&request.prefix)?;
    audit.subject(Subject::Prefix(prefix.clone()));

    let prefix = without_slash(&prefix);
    propose(&state, Command::SetHold { prefix: prefix.to_owned(), is_held: true }).await?;

    let view = state.metadata.view();
    let Some((_, hold)) = view.holds().find(|(held, _)| *held == prefix) else {
        return Err(Problem::conflict(format!(
            "cannot hold {prefix}/: another request has just released it"
        )));
    };
    Ok(Json(describe(&view, prefix, hold)))
}

/// Release a hold
///
/// What has expired or exceeds its retention limits is then deleted, unless another hold covers it.
#[utoipa::path(
    delete,
    path = "/admin/holds",
    operation_id = "releaseHold",
    params(PrefixQuery),
    responses(
        (status = 200, body = HoldList, description = "The remaining holds."),
        BadRequest, NotFound, Conflict,
    ),
)]
pub(crate) async fn release(
    LocalNode(state): LocalNode,
    audit: Audit,
    Query(query): Query<PrefixQuery>,
) -> Result<Json<HoldList>, Problem> {
    let prefix = canonical(&query.prefix)?;
    audit.subject(Subject::Prefix(prefix.clone()));

    let prefix = without_slash(&prefix);
    let outcome = propose(&state, Command::SetHold { prefix: prefix.to_owned(), is_held: false }).await?;
    let view = state.metadata.view();
    if matches!(outcome, Outcome::Redundant(_)) {
        return Err(Problem::absent(match view.hold_of(prefix) {
            Some(held) => format!("{prefix}/ has no hold of its own: the hold on {} covers it", held.prefix),
            None => format!("{prefix}/ has no hold: `headwater hold` lists them"),
        }));
    }

    let holds = state.env.blocking(move || describe_all(&view)).await;
    Ok(Json(HoldList { holds }))
}

/// Blocks, because the usage may be on the disk.
fn describe_all(view: &View) -> Vec<Hold> {
    view.holds().map(|(prefix, hold)| describe(view, prefix, hold)).collect()
}

fn describe(view: &View, prefix: &str, hold: model::Hold) -> Hold {
    let usage = view.usage(prefix);
    Hold {
        prefix: format!("{prefix}/"),
        since: time::format(hold.since_ms),
        streams: usage.streams,
        bytes: usage.bytes,
    }
}
