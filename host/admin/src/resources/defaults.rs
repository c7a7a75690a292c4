//! The settings of new streams, by prefix.

use crate::Problem;
use crate::audit::{Audit, Subject};
use crate::body::Json;
use crate::caller::Caller;
use crate::extract::{LocalNode, PrefersMinimal, Query, Scoped};
use crate::metadata::{latest_view, propose};
use crate::openapi::{BadRequest, NotFound};
use headwater_node_admin_api::defaults::{Defaults, DefaultsList, DefaultsRequest, PrefixQuery};
use headwater_node_admin_api::values::show_duration;
use headwater_node_auth::Prefix;
use headwater_node_metadata::{self as model, Command, Outcome, View};
use std::time::Duration;

/// List the defaults of new streams
#[utoipa::path(
    get,
    path = "/admin/defaults",
    operation_id = "defaults",
    responses((status = 200, body = DefaultsList, description = "The defaults of every prefix.")),
)]
pub(crate) async fn list(Scoped(state, caller): Scoped) -> Json<DefaultsList> {
    describe_all(&*latest_view(&state).await, &caller)
}

/// Set the defaults of a prefix
///
/// A new stream gets those of its longest prefix. Existing streams do not change.
#[utoipa::path(
    post,
    path = "/admin/defaults",
    operation_id = "setDefaults",
    request_body = DefaultsRequest,
    responses((status = 200, body = Defaults, description = "The new defaults.")),
)]
pub(crate) async fn set(
    LocalNode(state): LocalNode,
    audit: Audit,
    Json(request): Json<DefaultsRequest>,
) -> Result<Json<Defaults>, Problem> {
    let prefix = canonical(&request.prefix)?;
    audit.subject(Subject::Prefix(prefix.clone()));

    let defaults = request.settings().map_err(Problem::bad)?;
    propose(&state, Command::SetDefaults { prefix: prefix.clone(), defaults: Some(defaults) }).await?;
    Ok(Json(describe(&prefix, defaults)))
}

/// Remove the defaults of a prefix
///
/// Existing streams keep their settings.
#[utoipa::path(
    delete,
    path = "/admin/defaults",
    operation_id = "removeDefaults",
    params(PrefixQuery),
    responses(
        (status = 200, body = DefaultsList, description = "The remaining defaults, or none with `Prefer: return=minimal`."),
        BadRequest, NotFound,
    ),
)]
pub(crate) async fn remove(
    Scoped(state, caller): Scoped,
    audit: Audit,
    Query(query): Query<PrefixQuery>,
    PrefersMinimal(is_minimal): PrefersMinimal,
) -> Result<Json<DefaultsList>, Problem> {
    let prefix = canonical(&query.prefix)?;
    audit.subject(Subject::Prefix(prefix.clone()));

    let outcome = propose(&state, Command::SetDefaults { prefix: prefix.clone(), defaults: None }).await?;
    if matches!(outcome, Outcome::Redundant(_)) {
        return Err(Problem::absent(format!(
            "prefix {prefix} has no defaults: see `headwater defaults list`"
        )));
    }
    Ok(if is_minimal {
        Json(DefaultsList { defaults: Vec::new() })
    } else {
        describe_all(&state.metadata.view(), &caller)
    })
}

pub(crate) fn canonical(prefix: &str) -> Result<String, Problem> {
    prefix.parse::<Prefix>().map(|prefix| prefix.as_str().to_owned()).map_err(Problem::bad)
}

fn describe_all(view: &View, caller: &Caller) -> Json<DefaultsList> {
    let visible = view.defaults().filter(|(prefix, _)| caller.sees(prefix));
    Json(DefaultsList { defaults: visible.map(|(prefix, defaults)| describe(prefix, defaults)).collect() })
}

fn describe(prefix: &str, model::Defaults { ttl, retention, added }: model::Defaults) -> Defaults {
    let show = |seconds| show_duration(Duration::from_secs(seconds));
    Defaults {
        prefix: prefix.to_owned(),
        ttl: ttl.map(show),
        retain_age: retention.age.map(show),
        retain_bytes: retention.bytes,
        open_on_create: added.open_on_create,
        close_after: added.close_after.map(show),
    }
}
