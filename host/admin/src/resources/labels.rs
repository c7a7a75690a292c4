//! The labels of prefixes.

use super::defaults::canonical;
use super::rehearsal;
use crate::audit::{Audit, Subject};
use crate::body::{Json, RawBody};
use crate::extract::{LocalNode, Query};
use crate::metadata::{latest_view, propose, rejected};
use crate::openapi::{BadRequest, Conflict};
use crate::{AdminState, Problem, deadline};
use headwater_node_admin_api::labels::{
    LabelImpact, LabelQuery, LabelReport, LabelRequest, LabelResult, PrefixLabels,
};
use headwater_node_admin_api::tenants::without_slash;
use headwater_node_metadata::version::V23;
use headwater_node_metadata::{LabelChange, Rejection, View};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The time in which the streams of a prefix are tried.
const CHECK_TIME: Duration = Duration::from_secs(2);
/// A forced change may be a repair, so it waits no longer for its report.
const FORCED_CHECK_TIMEOUT: Duration = Duration::from_secs(3);

/// Get the labels of a prefix and of the prefixes below it
#[utoipa::path(
    get,
    path = "/admin/labels",
    operation_id = "labels",
    params(LabelQuery),
    responses((status = 200, body = LabelReport, description = "One page of prefixes."), BadRequest),
)]
pub(crate) async fn list(
    LocalNode(state): LocalNode,
    Query(query): Query<LabelQuery>,
) -> Result<Json<LabelReport>, Problem> {
    let prefix = canonical(query.prefix.as_deref().unwrap_or("/"))?;
    let prefix = without_slash(&prefix);
    let view = latest_view(&state).await;

    let after = query.after.as_deref().map(without_slash);
    let mut rest = view.labelled_prefixes(prefix, after).filter(|(labelled, _)| *labelled != prefix);
    let page = rest.by_ref().take(query.page_size());
    let below =
        Vec::from_iter(page.map(|(labelled, labels)| PrefixLabels {
            prefix: format!("{labelled}/"),
            labels: labels.to_map(),
        }));
    let next = rest.next().and(below.last()).map(|last| last.prefix.clone());

    Ok(Json(LabelReport {
        prefix: format!("{prefix}/"),
        labels: view.prefix_labels(prefix).to_map(),
        inherited: inherited(&view, prefix),
        below,
        next,
    }))
}

/// Set or remove labels of a prefix
///
/// A stream has the labels of every prefix that covers it, and the longer prefix wins for a key. A change that would
/// newly leave existing streams without a node gets 409, unless it is forced. It is safe to repeat.
#[utoipa::path(
    post,
    path = "/admin/labels",
    operation_id = "setLabels",
    request_body = LabelRequest,
    responses(
        (status = 200, body = LabelResult, description = "The new labels, which every node has unless it is listed."),
        Conflict,
    ),
)]
pub(crate) async fn change(
    LocalNode(state): LocalNode,
    audit: Audit,
    Json(request): Json<LabelRequest>,
) -> Result<Json<LabelResult>, Problem> {
    let LabelRequest { prefix, set, remove, force, dry_run } = request;
    // Once it is canonical, a template that was not filled in looks like any other name.
    if prefix.contains(['{', '}']) {
        return Err(Problem::bad(
            "a prefix has no placeholders: name one tenant or their parent, or write braces as %7B and %7D",
        ));
    }
    let prefix = without_slash(&canonical(&prefix)?).to_owned();
    audit.subject(Subject::Prefix(format!("{prefix}/")));

    if set.is_empty() && remove.is_empty() {
        return Err(Problem::bad("nothing to change: name labels in `set` or keys in `remove`"));
    }
    let change = LabelChange { prefix, set, remove };
    change.check().map_err(Problem::bad)?;

    if dry_run {
        let before = current_view(&state).await?;
        let after = preview(&before, &change)?;
        let impact = rehearse(&state, &before, &after, &change.prefix).await?;
        if !force {
            refuse_stranding(&change.prefix, impact.as_ref())?;
        }
        return Ok(Json(describe(&after, &change.prefix, impact, Vec::new())));
    }

    // The command has a condition, so a signup needs no read barrier.
    let mut view = state.metadata.view();
    if view.version() < V23 {
        view = current_view(&state).await?;
    }
    let impact = if force {
        let check = async { rehearse(&state, &view, &preview(&view, &change)?, &change.prefix).await };
        let impact = state.env.timeout(FORCED_CHECK_TIMEOUT, check).await;

        propose(&state, state.controller.label_command(&view, change.clone(), None).await).await?;
        impact.and_then(Result::ok).flatten()
    } else {
        change_unless_stranding(&state, view, &change).await?
    };

    let view = state.metadata.view();
    let nodes = state.peers.catch_up().await.into_iter();
    let unconfirmed_nodes = nodes.filter(|(_, result)| result.is_err()).map(|(node, _)| node.0).collect();
    Ok(Json(describe(&view, &change.prefix, impact, unconfirmed_nodes)))
}

pub(crate) fn is_dry_run(body: &RawBody) -> bool {
    body.json().is_ok_and(|LabelRequest { dry_run, .. }| dry_run)
}

/// The latest view, if the cluster's version has labels.
async fn current_view(state: &AdminState) -> Result<Arc<View>, Problem> {
    let view = latest_view(state).await;
    if view.version() < V23 {
        return Err(Problem::conflict(format!(
            "labels of prefixes require cluster version {V23}, but the cluster is at {}: upgrade all nodes and run \
             `headwater upgrade finalize`",
            view.version()
        )));
    }
    Ok(view)
}

/// Judges the change again whenever another one, or an activation, has overtaken it.
async fn change_unless_stranding(
    state: &AdminState,
    mut before: Arc<View>,
    change: &LabelChange,
) -> Result<Option<LabelImpact>, Problem> {
    let prefix = &change.prefix;
    let (_guard, has_time) = deadline::start(&state.env);
    while has_time() {
        let mut impact = None;
        if before.has_streams_below(prefix) {
            // A refusal must not rest on a stale view.
            before = latest_view(state).await;
            impact = rehearse(state, &before, &preview(&before, change)?, prefix).await?;
            refuse_stranding(prefix, impact.as_ref())?;
        }

        headwater_node_env::fail_point!("labels.judged");
        let basis = Some(before.label_basis(prefix));
        match propose(state, state.controller.label_command(&before, change.clone(), basis).await).await {
            Err(problem) if problem.rejection() == Some(&Rejection::StaleDecision) => {
                before = state.metadata.view();
            }
            result => return result.map(|_| impact),
        }
    }
    Err(Problem::unavailable(format!(
        "cannot check the labels of {prefix}/, because the policy or the labels around it keep changing: nothing was \
         changed, so retry"
    )))
}

fn preview(view: &View, change: &LabelChange) -> Result<View, Problem> {
    view.with_labels(change).map_err(|rejection| rejected(&rejection))
}

/// `None` if the change cannot affect an existing stream.
async fn rehearse(
    state: &AdminState,
    before: &View,
    after: &View,
    prefix: &str,
) -> Result<Option<LabelImpact>, Problem> {
    let is_repeat = before.prefix_labels(prefix) == after.prefix_labels(prefix);
    if is_repeat || !before.is_enforced() || !before.has_streams_below(prefix) {
        return Ok(None);
    }

    let prefix = prefix.to_owned();
    let here = state.node;
    let impact =
        rehearsal::compare(state, before, after, CHECK_TIME, move |policies, before, after, has_time| {
            headwater_node_rehearsal::label_change(policies, before, after, &prefix, here, has_time)
        });
    impact.await.map(Some)
}

fn refuse_stranding(prefix: &str, impact: Option<&LabelImpact>) -> Result<(), Problem> {
    let Some(impact) = impact else { return Ok(()) };
    let Some(example) = impact.examples.first() else { return Ok(()) };
    Err(Problem::conflict(format!(
        "the new labels of {prefix}/ would leave {} without a node, such as {}: {}. Nothing was changed. Correct the \
         labels, provide a node for them, or use --force (`force` in the API)",
        impact.share(impact.stranded),
        example.input,
        example.reason
    )))
}

fn describe(
    view: &View,
    prefix: &str,
    impact: Option<LabelImpact>,
    unconfirmed_nodes: Vec<u64>,
) -> LabelResult {
    LabelResult {
        prefix: format!("{prefix}/"),
        labels: view.prefix_labels(prefix).to_map(),
        inherited: inherited(view, prefix),
        impact,
        unconfirmed_nodes,
    }
}

fn inherited(view: &View, prefix: &str) -> BTreeMap<String, String> {
    let own = view.prefix_labels(prefix);
    let mut labels = view.stream_labels(prefix).to_map();
    labels.retain(|key, _| own.get(key).is_none());
    labels
}
