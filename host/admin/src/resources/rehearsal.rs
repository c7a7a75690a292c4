//! Tries a policy on the cluster's streams and recent requests.

use super::policies::{resolve, run_validation};
use crate::body::Json;
use crate::extract::{LocalNode, PathParam, Query};
use crate::metadata::latest_view;
use crate::openapi::{BadRequest, Conflict, NotFound, PolicyParam, Refused};
use crate::policy_status::policy_label;
use crate::{AdminState, Problem, policy_settings};
use headwater_metadata::decision::Settings;
use headwater_metadata::{Digest, View};
use headwater_node_api::rehearsal::{
    Regression, RegressionKind, Rehearsal, RehearsalQuery, RehearsalRequest, RehearsalStep,
};
use headwater_node_control::rehearsal::{self, Findings};
use headwater_policy::Policies;
use std::cell::LazyCell;
use std::time::Duration;

// The time of one step.
const PLACEMENT_TIME: Duration = Duration::from_secs(2);
const ROUTING_TIME: Duration = Duration::from_secs(1);

/// Find what a policy would refuse, reject or fail on that works now
///
/// It is tried on a sample of the streams, recent placements and recent requests. With a slow policy this can take
/// minutes, so use `step` to follow the progress.
#[utoipa::path(
    post,
    path = "/admin/policies/{policy}/rehearse",
    operation_id = "rehearsePolicy",
    params(PolicyParam, RehearsalQuery),
    request_body = RehearsalRequest,
    responses(
        (status = 200, body = Rehearsal, description = "The verdict. The cluster is unchanged."),
        BadRequest, NotFound, Conflict, Refused,
    ),
)]
pub async fn run(
    LocalNode(state): LocalNode,
    PathParam(reference): PathParam,
    Query(query): Query<RehearsalQuery>,
    Json(request): Json<RehearsalRequest>,
) -> Result<Json<Rehearsal>, Problem> {
    let view = latest_view(&state).await;
    let policy = resolve(&view, &reference)?;
    let settings = policy_settings::requested(&view, policy, request.config.as_deref(), request.on_failure)?;
    let settings = policy_settings::prepare(&state, &view, policy, settings).await?;
    let rehearsal = match query.step {
        Some(from) => step(&state, policy, &settings, from).await?,
        None => rehearse(&state, policy, &settings).await?,
    };
    Ok(Json(rehearsal))
}

/// Fails unless the policy passes a rehearsal.
pub async fn check(state: &AdminState, policy: Digest, settings: &Settings) -> Result<(), Problem> {
    let Rehearsal { summary, active, regressions, causes, .. } = rehearse(state, policy, settings).await?;
    let Some(first) = regressions.first().and_then(|it| it.examples.first()) else { return Ok(()) };
    let cause = causes.first().map(|cause| format!(" Likely cause: {cause}.")).unwrap_or_default();
    Err(Problem::conflict(format!(
        "rehearsal failed, so {active} is still active: {summary}, such as {}: {}.{cause} Omit `check` to activate it anyway",
        first.input, first.reason
    )))
}

/// Runs steps until there is a verdict.
async fn rehearse(state: &AdminState, policy: Digest, settings: &Settings) -> Result<Rehearsal, Problem> {
    let mut rehearsal = step(state, policy, settings, RehearsalStep::default()).await?;
    while let Some(from) = rehearsal.next_step.take() {
        let mut next = step(state, policy, settings, from.parse().map_err(Problem::bad)?).await?;
        next.keep_gaps(rehearsal);
        rehearsal = next;
    }
    Ok(rehearsal)
}

/// Runs one step of the rehearsal of a policy that is compiled on this node.
pub async fn step(
    state: &AdminState,
    policy: Digest,
    settings: &Settings,
    from: RehearsalStep,
) -> Result<Rehearsal, Problem> {
    let active = View::clone(&state.metadata.view());
    let next = active.with_policy(policy, settings.clone());
    let streams = compare(state, &active, &next, PLACEMENT_TIME, move |policies, active, next, has_time| {
        rehearsal::placements(policies, active, next, from.streams, has_time)
    });
    let (streams, samples) = tokio::join!(biased; streams, state.peers.sampled_requests());
    let streams = streams?;
    let requests = compare(state, &active, &next, ROUTING_TIME, move |policies, active, next, has_time| {
        rehearsal::requests(policies, active, next, samples, from.requests, has_time)
    });
    let requests = requests.await?.map_err(|error| Problem::conflict(error.to_string()))?;
    let is_clean = streams.regressions.is_empty() && requests.regressions.is_empty();
    let remaining = streams.remaining + requests.remaining;
    let next_step = RehearsalStep { streams: streams.cursor, requests: requests.cursor };
    Ok(Rehearsal {
        digest: policy.to_string(),
        passed: is_clean && remaining == 0,
        summary: format!("{} {}", policy_label(&active, policy), summary(&streams, &requests)),
        active: policy_label(&active, active.active_policy().policy),
        streams: streams.cursor.tried,
        requests: requests.cursor.tried,
        causes: rehearsal::likely_causes(&next, &streams, &requests),
        warnings: policy_settings::warnings(state, policy, &settings.config).await,
        regressions: [streams.regressions, requests.regressions].concat(),
        gaps: [streams.gaps, requests.gaps].concat(),
        remaining,
        next_step: (is_clean && remaining > 0).then(|| next_step.to_string()),
    })
}

/// Runs `work` on a blocking thread. Its time starts when it first asks, so it always tries something.
async fn compare<T: Send + 'static>(
    state: &AdminState,
    active: &View,
    next: &View,
    time: Duration,
    work: impl FnOnce(&Policies, &View, &View, &dyn Fn() -> bool) -> T + Send + 'static,
) -> Result<T, Problem> {
    let (active, next, clock) = (active.clone(), next.clone(), state.env.clock.clone());
    let task = run_validation(state, move |policies, _, _| {
        // Until it is compiled, the active policy seems to refuse everything, so nothing would be a regression.
        if let Some(policy) = active.asked_policy()
            && let Err(error) = policies.prepare(policy.digest, policy.component.clone())
            && policies.broken(policy.digest).is_none()
        {
            return Err(Problem::conflict(format!("cannot compare with the active policy: {error}")));
        }
        let deadline = LazyCell::new(|| clock.monotonic() + time);
        Ok(work(policies, &active, &next, &|| clock.monotonic() < *deadline))
    });
    task.await?
}

fn summary(streams: &Findings, requests: &Findings) -> String {
    let tried = |it: &Findings, noun| match it.cursor.tried {
        1 => format!("1 {noun}"),
        tried => format!("{tried} {noun}s"),
    };
    let remaining = streams.remaining + requests.remaining;
    let regressions = streams.regressions.iter().chain(&requests.regressions);
    let noun = if streams.is_made_up { "made-up stream" } else { "stream" };
    let (streams, requests) = (tried(streams, noun), tried(requests, "request"));
    let effects = regressions.map(|Regression { kind, count, .. }| match kind {
        RegressionKind::Refused => format!("refuse {count} of {streams}"),
        RegressionKind::PlacementFailed => format!("fail on {count} of {streams}"),
        RegressionKind::Rejected => format!("reject {count} of {requests}"),
        _ => format!("fail on {count} of {requests}"),
    });
    match Vec::from_iter(effects).join(" and ").as_str() {
        "" if remaining > 0 => format!("was tried on {streams} and {requests}, and {remaining} more remain"),
        "" => format!("breaks nothing in a sample of {streams} and {requests}"),
        effects => format!("would {effects} in the sample"),
    }
}
