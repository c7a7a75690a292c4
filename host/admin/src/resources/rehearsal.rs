//! Tries a policy on the cluster's streams and recent requests.

use super::nodes;
use super::placement_change::{self, Nodes};
use super::policies::{resolve, run_validation};
use crate::body::Json;
use crate::extract::{LocalNode, PathParam, Query};
use crate::metadata::latest_view;
use crate::openapi::{BadRequest, Conflict, NotFound, PolicyParam, Refused};
use crate::policy_settings::Requested;
use crate::policy_status::policy_label;
use crate::{AdminState, Problem, policy_settings};
use headwater_node_admin_api::difference::RehearsalDifference;
use headwater_node_admin_api::outages::{Outage, Survive};
use headwater_node_admin_api::rehearsal::{
    Evacuation, Regression, RegressionKind, Rehearsal, RehearsalQuery, RehearsalRequest, RehearsalStep,
    SampleCursor,
};
use headwater_node_admin_api::stream_groups;
use headwater_node_control::preview;
use headwater_node_metadata::decision::Settings;
use headwater_node_metadata::{Digest, Node, NodeId, View};
use headwater_node_peer::PerNode;
use headwater_node_policy::{ClassFilter, ClassReport, Policies};
use headwater_node_rehearsal::{self as rehearsal, Findings, OutageOptions, Requests};
use std::cell::LazyCell;
use std::sync::Arc;
use std::time::Duration;

// The time of one step.
const PLACEMENT_TIME: Duration = Duration::from_secs(2);
const ROUTING_TIME: Duration = Duration::from_secs(1);
const EVACUATION_TIME: Duration = Duration::from_secs(1);

/// What a policy must do to pass, besides breaking nothing.
#[derive(Clone, Copy, Default)]
pub(crate) struct Criteria {
    /// The outages that must strand no stream.
    pub survive: Option<Survive>,
    /// Whether it may lift a rule.
    pub allow_looser: bool,
}

/// What a rehearsal tries.
pub(crate) enum Scope {
    /// The streams, the requests and all outages, together with these changes of nodes.
    Policy(Criteria, Nodes),
    /// Only the drain of this node.
    Drain(NodeId),
    /// Only the change that gives a node this state.
    Change(Box<Node>),
}

impl Scope {
    fn of(view: &View, request: &RehearsalRequest) -> Result<Scope, Problem> {
        match (request.survive, request.drain, &request.change, &request.nodes[..]) {
            (survive, None, None, changes) => {
                let criteria = Criteria { survive, allow_looser: request.allow_looser };
                Ok(Scope::Policy(criteria, placement_change::requested_nodes(view, changes)?))
            }
            (None, Some(node), None, []) => Ok(Scope::Drain(nodes::find(view, NodeId(node))?.id)),
            (None, None, Some(change), []) => {
                let node = nodes::find(view, NodeId(change.node))?;
                Ok(Scope::Change(Box::new(placement_change::node_settings(change)?.applied_to(node))))
            }
            _ => Err(Problem::bad(
                "`survive`, `drain` and `change` exclude each other, and the last two exclude `nodes`: set only one \
                 of them",
            )),
        }
    }

    /// `active` after the change.
    fn next_view(&self, active: &View, policy: Digest, settings: &Settings) -> Result<View, Problem> {
        let mut next = active.with_policy(policy, settings.clone());
        if let Scope::Policy(_, changes) = self {
            for (id, change) in changes {
                next = next.with_node(change.applied_to(nodes::find(active, *id)?));
            }
        }
        Ok(next)
    }
}

/// Find what a policy would break, and which rules it would lift
///
/// It also reports what the policy would send elsewhere.
/// It is tried on a sample of the streams, recent placements and recent requests. With a slow policy this can take
/// minutes, so use `step` to follow the progress. The streams are also tried under the loss of each node and zone.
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
pub(crate) async fn run(
    LocalNode(state): LocalNode,
    PathParam(reference): PathParam,
    Query(query): Query<RehearsalQuery>,
    Json(request): Json<RehearsalRequest>,
) -> Result<Json<Rehearsal>, Problem> {
    let view = latest_view(&state).await;
    let policy = resolve(&view, &reference)?;
    let scope = Scope::of(&view, &request)?;
    let RehearsalRequest { on_failure, rollback_after, .. } = request;
    let requested = Requested { config: request.config.as_deref(), on_failure, rollback_after };
    let is_about_nodes = !request.nodes.is_empty() || !matches!(scope, Scope::Policy(..));
    let (settings, fault_limit) = if is_about_nodes && requested.is_silent_on(&view, policy) {
        (view.policy_settings().clone(), view.fault_limit())
    } else {
        let settings = policy_settings::prepare(&state, &view, policy, requested).await?;
        let fault_limit = requested.fault_limit(&view, policy, &settings)?;
        (settings, fault_limit)
    };
    if let Scope::Policy(_, nodes) = &scope {
        placement_change::check_single_step(&view, policy, &settings, fault_limit, nodes)?;
    }

    let rehearsal = match query.step {
        Some(from) => step(&state, policy, &settings, &scope, from).await?,
        None => rehearse(&state, policy, &settings, &scope).await?,
    };
    Ok(Json(Rehearsal { rollback_after: Some(fault_limit.unwrap_or(0)), ..rehearsal }))
}

/// Fails unless the change passes a rehearsal.
pub(crate) async fn check(
    state: &AdminState,
    policy: Digest,
    settings: &Settings,
    scope: &Scope,
) -> Result<(), Problem> {
    let Rehearsal { summary, active, regressions, causes, .. } =
        rehearse(state, policy, settings, scope).await?;
    let Some(first) = regressions.first().and_then(|regression| regression.examples.first()) else {
        return Ok(());
    };

    let cause = causes.first().map(|cause| format!(" Likely cause: {cause}.")).unwrap_or_default();
    let only_lifts = regressions.iter().all(|regression| regression.kind.is_lift());
    let (remedy, flag) = if only_lifts {
        ("Set `allow_looser`", "--allow-looser")
    } else {
        ("Set `check` to false and omit `survive`", "--force")
    };
    Err(Problem::conflict(format!(
        "rehearsal failed, so {active} is still active: {summary}, such as {}: {}.{cause} {remedy} to activate it \
         anyway, or pass {flag} to a command of release 0.3.0 or later",
        first.input, first.reason
    )))
}

/// Runs steps until there is a verdict.
async fn rehearse(
    state: &AdminState,
    policy: Digest,
    settings: &Settings,
    scope: &Scope,
) -> Result<Rehearsal, Problem> {
    let mut rehearsal = step(state, policy, settings, scope, RehearsalStep::default()).await?;
    while let Some(from) = rehearsal.next_step.take() {
        let mut next = step(state, policy, settings, scope, from.parse().map_err(Problem::bad)?).await?;
        next.include(rehearsal);
        rehearsal = next;
    }
    Ok(rehearsal)
}

/// Runs one step of the rehearsal of a policy that is compiled on this node.
pub(crate) async fn step(
    state: &AdminState,
    policy: Digest,
    settings: &Settings,
    scope: &Scope,
    from: RehearsalStep,
) -> Result<Rehearsal, Problem> {
    let active = View::clone(&state.metadata.view());
    let next = scope.next_view(&active, policy, settings)?;
    if active.has_candidate() && !next.has_candidate() {
        return Err(Problem::conflict("no node would accept streams: leave slots to one that is running"));
    }

    let next = Arc::new(next);
    let streams = try_streams(state, &active, &next, scope, from.streams);
    let reports = async {
        match scope {
            Scope::Policy(..) => Some(state.peers.request_classes(&ClassFilter::All).await),
            Scope::Drain(_) | Scope::Change(_) => None,
        }
    };
    let (streams, reports) = tokio::join!(biased; streams, reports);
    let mut streams = streams?;

    let mut requests = Findings::default();
    if let Some(known) = reports.map(|reports| known_requests(state, reports)) {
        let compared =
            compare(state, &active, &next, ROUTING_TIME, move |policies, active, next, has_time| {
                rehearsal::requests(policies, active, next, &known, from.requests, has_time)
            });
        requests = compared.await?.map_err(|error| Problem::conflict(error.to_string()))?;
    }

    let allows_looser = matches!(scope, Scope::Policy(Criteria { allow_looser: true, .. }, _));
    if allows_looser {
        streams.regressions.retain(|regression| !regression.kind.is_lift());
    }
    // A request that is admitted only because it now finds a node was not banned.
    if allows_looser || active.is_active(policy, settings) {
        requests.regressions.retain(|regression| !regression.kind.is_lift());
    }

    let mut stream_groups = std::mem::take(&mut streams.stream_groups);
    for group in requests.stream_groups.drain(..) {
        stream_groups::add(&mut stream_groups, group);
    }

    let is_first = from == RehearsalStep::default();
    let evacuation = if is_first { count_evacuation(state, &active, &next, scope).await? } else { None };

    let is_clean = streams.regressions.is_empty() && requests.regressions.is_empty();
    let remaining = streams.remaining + requests.remaining;
    let has_warned = from.has_warned
        || !stream_groups.is_empty()
        || !requests.warnings.is_empty()
        || !requests.lifted.is_empty();
    let next_step = RehearsalStep { streams: streams.cursor, requests: requests.cursor, has_warned };
    let mut verdict =
        format!("{} {}", policy_label(&active, policy), summary(&streams, &requests, has_warned));
    if let Scope::Policy(Criteria { survive: Some(survive), .. }, _) = scope {
        verdict.extend(quorum_warning(&streams.outages, *survive));
    }

    Ok(Rehearsal {
        digest: policy.to_string(),
        passed: is_clean && remaining == 0,
        summary: verdict,
        active: policy_label(&active, active.active_policy().policy),
        active_version: Some(active.active_policy().index),
        active_nodes: placement_change::active_nodes(&active),
        config: Some(settings.config.text().to_owned()),
        on_failure: Some(policy_settings::failure_mode(settings.on_failure)),
        rollback_after: None,
        streams: streams.cursor.tried,
        requests: requests.cursor.tried,
        causes: rehearsal::likely_causes(&next, &streams, &requests),
        difference: matches!(scope, Scope::Policy(..))
            .then_some(RehearsalDifference { requests: requests.changes, placements: streams.changes }),
        warnings: [
            policy_settings::warnings(state, &next, policy, &settings.config).await,
            requests.warnings,
            stream_groups::warnings(&stream_groups),
        ]
        .concat(),
        lockouts: requests.lockouts,
        lifted: [requests.lifted, stream_groups::lifted(&stream_groups)].concat(),
        stream_groups,
        evacuation,
        caveats: requests.caveats,
        regressions: [streams.regressions, requests.regressions].concat(),
        gaps: [streams.gaps, requests.gaps].concat(),
        outages: streams.outages,
        scenario: streams.scenario,
        remaining,
        next_step: (is_clean && remaining > 0).then(|| next_step.to_string()),
    })
}

pub(crate) fn known_requests(state: &AdminState, reports: PerNode<ClassReport>) -> Requests {
    Requests { reports, here: state.node, forwards: state.frontend.forwards() }
}

async fn count_evacuation(
    state: &AdminState,
    active: &View,
    next: &View,
    scope: &Scope,
) -> Result<Option<Evacuation>, Problem> {
    let next = match scope {
        Scope::Policy(..) => next,
        Scope::Change(node) => &next.with_node(Node::clone(node)),
        Scope::Drain(_) => return Ok(None),
    };
    compare(state, active, next, EVACUATION_TIME, preview::evacuation).await
}

/// The outages of the active policy, as far as one step gets.
pub(crate) async fn active_outages(state: &AdminState, view: &View) -> Result<Vec<Outage>, Problem> {
    let scope = Scope::Policy(Criteria::default(), Nodes::new());
    let streams = try_streams(state, view, view, &scope, SampleCursor::default()).await?;
    Ok(streams.outages)
}

async fn try_streams(
    state: &AdminState,
    active: &View,
    next: &View,
    scope: &Scope,
    from: SampleCursor,
) -> Result<Findings, Problem> {
    let options = match scope {
        Scope::Policy(criteria, _) => OutageOptions { survive: criteria.survive, drain: None },
        Scope::Drain(node) => OutageOptions { survive: None, drain: Some(*node) },
        Scope::Change(node) => {
            let id = node.id;
            // A node that is out of service would seem to be of no use to any stream, before and after.
            let before = next.with_node_in_service(id);
            let after = next.with_node(Node::clone(node)).with_node_in_service(id);
            let streams =
                compare(state, &before, &after, PLACEMENT_TIME, move |policies, before, after, has_time| {
                    rehearsal::node_change(policies, before, after, id, from, has_time)
                });
            return streams.await;
        }
    };
    check_possible(next, options)?;

    let streams = compare(state, active, next, PLACEMENT_TIME, move |policies, active, next, has_time| {
        let Some(node) = options.drain else {
            return rehearsal::placements(policies, active, next, options, from, has_time);
        };
        let active = active.with_node_in_service(node);
        let next = next.with_node_in_service(node);
        rehearsal::placements(policies, &active, &next, options, from, has_time)
    });
    let mut streams = streams.await?;

    if options.drain.is_none() {
        mark_lost_quorums(state, active, &mut streams.outages);
    }
    Ok(streams)
}

/// An outage that cannot be tried must not count as survived.
fn check_possible(view: &View, options: OutageOptions) -> Result<(), Problem> {
    if (options.survive.is_some() || options.drain.is_some()) && !view.has_candidate() {
        return Err(Problem::conflict("no node accepts streams: start or undrain one, or give it slots"));
    }
    if options.survive == Some(Survive::Zone) && !rehearsal::has_zones(view) {
        return Err(Problem::conflict(
            "no node has a zone to lose: set each with `headwater label ID zone=NAME`, or use `--survive node`",
        ));
    }
    Ok(())
}

fn mark_lost_quorums(state: &AdminState, view: &View, outages: &mut [Outage]) {
    let voters = state.metadata.status().voters;
    for outage in outages {
        let is_lost = |node: NodeId| outage.nodes.contains(&node.0) || view.session_of(node).is_none();
        let lost = voters.iter().filter(|voter| is_lost(voter.node)).count();
        outage.loses_quorum = 2 * lost >= voters.len();
    }
}

/// Ends a verdict, which would otherwise suggest that the cluster survives these outages.
fn quorum_warning(outages: &[Outage], survive: Survive) -> Option<String> {
    let fatal = outages.iter().filter(|outage| outage.loses_quorum && outage.is_among(survive));
    let lost = Vec::from_iter(fatal.map(|outage| outage.lost.as_str())).join(" or ");
    (!lost.is_empty()).then(|| {
        format!(" (warning: the loss of {lost} would take the quorum, so no stream could fail over)")
    })
}

/// Runs `work` on a blocking thread. Its time starts when it first asks, so it always tries something.
pub(crate) async fn compare<T: Send + 'static>(
    state: &AdminState,
    active: &View,
    next: &View,
    time: Duration,
    work: impl FnOnce(&Policies, &View, &View, &dyn Fn() -> bool) -> T + Send + 'static,
) -> Result<T, Problem> {
    let active = active.clone();
    let next = next.clone();
    let clock = state.env.clock.clone();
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

/// `has_warned` tells whether any step has warned about requests.
fn summary(streams: &Findings, requests: &Findings, has_warned: bool) -> String {
    let tried = |it: &Findings, noun| match it.cursor.tried {
        1 => format!("1 {noun}"),
        tried => format!("{tried} {noun}s"),
    };
    let remaining = streams.remaining + requests.remaining;
    let has_requests = requests.cursor.tried > 0;
    let regressions = streams.regressions.iter().chain(&requests.regressions);
    let noun = if streams.is_made_up { "made-up stream" } else { "stream" };
    let streams = tried(streams, noun);
    let requests = tried(requests, "request");
    let effects = regressions.map(|Regression { kind, count, .. }| match kind {
        RegressionKind::Refused => format!("refuse {count} of {streams}"),
        RegressionKind::PlacementFailed => format!("fail on {count} of {streams}"),
        RegressionKind::Stranded => format!("let an outage strand {count} of {streams}"),
        RegressionKind::Rejected => format!("reject {count} of {requests}"),
        RegressionKind::Admitted => "admit requests that are rejected now".to_owned(),
        RegressionKind::Permitted => format!("permit a forbidden node for {count} of {streams}"),
        _ => format!("fail on {count} of {requests}"),
    });
    match Vec::from_iter(effects).join(" and ").as_str() {
        "" if remaining > 0 => format!("was tried on {streams} and {requests}, and {remaining} more remain"),
        "" if has_warned => {
            format!(
                "may change what is permitted (see the warnings), and was tried on {streams} and {requests}"
            )
        }
        "" if !has_requests => {
            format!("breaks no placement in a sample of {streams}, but was tried on no request")
        }
        "" => format!("breaks nothing in a sample of {streams} and {requests}"),
        effects => format!("would {effects} in the sample"),
    }
}
