//! Shows where a policy would put the existing streams.

use super::policies::resolve;
use super::rebalance::describe_transfer;
use super::rehearsal;
use crate::body::Json;
use crate::extract::{LocalNode, PathParam};
use crate::metadata::latest_view;
use crate::openapi::{Conflict, NotFound, PolicyParam, Refused};
use crate::policy_settings::Requested;
use crate::{Problem, deadline, policy_settings};
use headwater_node_admin_api::preview::{Preview, PreviewNode, PreviewRequest};
use headwater_node_admin_api::rehearsal::RehearsalStep;
use headwater_node_control::rebalance::PlanError;
use headwater_node_control::{figures, preview};
use headwater_node_metadata::{Digest, NodeId, Stream, View};
use std::cmp::Reverse;
use std::collections::BTreeMap;

const MAX_GROUPS: usize = 8;
const MAX_EXAMPLES: usize = 20;

/// Preview activating a policy and rebalancing
///
/// Above 10,000 assigned streams, a sample of about that size is evaluated, with the 1,000 busiest streams.
#[utoipa::path(
    post,
    path = "/admin/policies/{policy}/preview",
    operation_id = "previewPolicy",
    params(PolicyParam),
    request_body = PreviewRequest,
    responses(
        (status = 200, body = Preview, description = "The result. The cluster is unchanged."),
        NotFound, Conflict, Refused,
    ),
)]
pub(crate) async fn run(
    LocalNode(state): LocalNode,
    PathParam(reference): PathParam,
    Json(request): Json<PreviewRequest>,
) -> Result<Json<Preview>, Problem> {
    let view = latest_view(&state).await;
    let policy = resolve(&view, &reference)?;
    let requested = Requested { config: request.config.as_deref(), ..Requested::default() };
    let mut settings = policy_settings::prepare(&state, &view, policy, requested).await?;
    let warnings = policy_settings::warnings(&state, &view, policy, &settings.config).await;

    let is_active = policy == view.active_policy().policy && settings.config == view.policy_settings().config;
    let (rehearsal, outages) = if is_active {
        settings.clone_from(view.policy_settings());
        (None, rehearsal::active_outages(&state, &view).await?)
    } else {
        let scope = rehearsal::Scope::Policy(rehearsal::Criteria::default(), Default::default());
        let step = rehearsal::step(&state, policy, &settings, &scope, RehearsalStep::default()).await?;
        let outages = step.outages.clone();
        (Some(step), outages)
    };

    let (_guard, has_time) = deadline::start(&state.env);
    let preview =
        preview::plan(&state.controller, policy, settings, has_time).await.map_err(|error| match error {
            PlanError::BrokeOff => Problem::internal(error.to_string()),
            PlanError::TooSlow => {
                Problem::conflict("timed out previewing the policy: it is too slow to rebalance with")
            }
        })?;

    let totals = view.totals();
    let described = describe(policy, totals.placed + totals.opened, &preview, warnings);
    Ok(Json(Preview { rehearsal, outages, ..described }))
}

fn describe(policy: Digest, streams: u64, preview: &preview::Preview, warnings: Vec<String>) -> Preview {
    let preview::Preview { view, plan, forbidden, is_sample, failures, traffic } = preview;
    let registered = || view.registered_nodes();
    let assigned: Vec<(NodeId, &Stream)> =
        registered().flat_map(|node| streams_on(view, node.id).map(|stream| (node.id, stream))).collect();
    let groups = largest_groups(assigned.iter().map(|(_, stream)| &*stream.name));

    let empty = vec![0; groups.len() + 1];
    let node =
        |id: NodeId, slots| PreviewNode { id: id.0, slots, before: empty.clone(), after: empty.clone() };
    let mut nodes: BTreeMap<_, _> = registered().map(|it| (it.id, node(it.id, it.slots))).collect();

    let planned: BTreeMap<_, _> =
        plan.steps.iter().map(|it| (it.transfer.stream, it.transfer.target)).collect();
    let target = |owner: NodeId, stream: &Stream| {
        let pending = stream.transfer.map(|transfer| transfer.target);
        planned.get(&stream.id).copied().or(pending).unwrap_or(owner)
    };
    for (owner, stream) in &assigned {
        let column = groups.iter().position(|it| Some(*it) == group(&stream.name)).unwrap_or(groups.len());
        nodes.entry(*owner).and_modify(|node| node.before[column] += 1);
        nodes.entry(target(*owner, stream)).and_modify(|node| node.after[column] += 1);
    }

    let evaluated = assigned.len() as u64;
    let moves = plan.steps.len() as u64;
    let before = assigned.iter().map(|(owner, stream)| (stream.id, *owner));
    let after = assigned.iter().map(|(owner, stream)| (stream.id, target(*owner, stream)));

    let missing = traffic.missing.first();
    let missing =
        missing.map(|node| format!("node {node} did not report its traffic, so the figures are incomplete"));
    let first = |what, id, reason: &str| Some(format!("first {what}: {}: {reason}", view.stream(id)?.name));
    let refusal = plan.blocked.first().and_then(|(id, reason)| first("refusal", *id, reason));
    let failure = failures.first_key_value().and_then(|(id, message)| first("failure", *id, message));

    Preview {
        digest: policy.to_string(),
        rehearsal: None,
        outages: Vec::new(),
        streams: if *is_sample { streams } else { evaluated },
        evaluated,
        groups: groups.into_iter().map(str::to_owned).collect(),
        nodes: nodes.into_values().collect(),
        moves,
        examples: plan.steps.iter().take(MAX_EXAMPLES).map(describe_transfer).collect(),
        forbidden: forbidden.len() as u64,
        forbidden_examples: forbidden.iter().take(MAX_EXAMPLES).cloned().collect(),
        blocked: plan.blocked.len() as u64,
        failures: failures.len() as u64,
        problems: refusal.into_iter().chain(failure).chain(missing).collect(),
        warnings,
        before: figures::measure(view, traffic, before, 0),
        after: figures::measure(view, traffic, after, moves),
    }
}

fn streams_on(view: &View, node: NodeId) -> impl Iterator<Item = &Stream> {
    let open = view.session_of(node).into_iter().flat_map(|session| view.open_in(session));
    view.placed_on(node).chain(open).filter_map(|id| view.stream(id)).map(|stream| &**stream)
}

/// The first segment of a name with both slashes, if there are more segments.
fn group(name: &str) -> Option<&str> {
    name.match_indices('/').nth(1).map(|(end, _)| &name[..=end])
}

fn largest_groups<'a>(names: impl Iterator<Item = &'a str>) -> Vec<&'a str> {
    let mut sizes = BTreeMap::<&str, u64>::new();
    for group in names.filter_map(group) {
        *sizes.entry(group).or_default() += 1;
    }
    let mut groups: Vec<_> = sizes.keys().copied().collect();
    groups.sort_by_key(|group| Reverse(sizes[group]));
    groups.truncate(MAX_GROUPS);
    groups
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_are_the_most_common_first_segments() {
        let singles: Vec<_> = (0..20).map(|n| format!("/t{n:02}/s")).collect();
        let names =
            ["/top", "/top", "/top", "/z/a", "/z/b/c"].into_iter().chain(singles.iter().map(|it| &**it));
        assert_eq!(
            largest_groups(names),
            ["/z/", "/t00/", "/t01/", "/t02/", "/t03/", "/t04/", "/t05/", "/t06/"]
        );
    }
}
