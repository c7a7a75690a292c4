//! Makes up requests from the routes of `rules`, for what the recorded ones cannot show.

use super::groups::{Effect, limit_lines};
use super::recorded::Recorded;
use headwater_metadata::{NodeId, View};
use headwater_node_api::routes::describe_operation;
use headwater_policy::rules::{RouteScope, route_scopes};
use headwater_policy::{Policies, RouteVerdict, SampledRequest};
use std::collections::{BTreeMap, BTreeSet, HashSet};

const MAX_REQUESTS: usize = 10_000;
/// The number of operations that there are.
const OPERATIONS: usize = 6;

/// A request that meets the conditions of a route.
pub(super) struct MadeUp<'a> {
    pub scope: &'a RouteScope,
    pub node: NodeId,
    pub request: SampledRequest,
    /// What a similar request got.
    pub verdict: RouteVerdict,
}

/// The routes of the policy in `view`. Empty unless that is `rules`.
pub(super) fn scopes(policies: &Policies, view: &View) -> Vec<RouteScope> {
    let config = &view.policy_settings().config;
    if config.text().is_empty() {
        return Vec::new();
    }

    // A policy that does not run has no routes.
    let trial = policies.trial_configured(view.active_policy().policy, config);
    trial.map(|trial| route_scopes(&trial, config)).unwrap_or_default()
}

/// A request for each route in each merged class that may have some, and those that the active routes reject.
pub(super) fn requests<'a>(
    active: &'a [RouteScope],
    next: &'a [RouteScope],
    recorded: &[Recorded<'_>],
    node: NodeId,
    gaps: &mut Vec<String>,
) -> Vec<MadeUp<'a>> {
    // A route that protects a name is often never used.
    let mut requests = Vec::new();
    for scope in active.iter().filter(|scope| scope.rejects) {
        for request in scope.requests() {
            requests.push(MadeUp { scope, node, request, verdict: RouteVerdict::Reject(403, "".into()) });
        }
    }

    let mut seen = HashSet::new();
    let merged = recorded.iter().filter(|it| it.class.is_merged());
    let examples = Vec::from_iter(merged.filter(|it| seen.insert((it.class, it.verdict.is_rejection()))));
    for scope in next.iter().chain(active) {
        // An example that meets the conditions is tried anyway.
        for example in examples.iter().filter(|example| !scope.contains(example.request)) {
            let Some(request) = scope.within(example.class, example.request) else { continue };
            if requests.len() >= MAX_REQUESTS {
                gaps.push(format!("only {MAX_REQUESTS} requests were made up from the routes"));
                return requests;
            }
            requests.push(MadeUp { scope, node: example.node, request, verdict: example.verdict.clone() });
        }
    }
    requests
}

/// What the new policy does to the made-up requests of a route.
pub(super) struct Suspicion<'a> {
    pub effect: Effect,
    pub made_up: MadeUp<'a>,
    pub reason: String,
}

/// The suspicions of one route and network.
struct Group {
    operations: BTreeSet<String>,
    reason: String,
    /// Whether recorded requests show all of them.
    is_confirmed: bool,
}

/// A line for each route and network, unless the requests in `confirmed` show the same.
pub(super) fn lines(suspicions: Vec<Suspicion<'_>>, confirmed: &[(Effect, &SampledRequest)]) -> Vec<String> {
    let mut groups = BTreeMap::new();
    for Suspicion { effect, made_up: MadeUp { scope, request, .. }, reason } in suspicions {
        let operation = request.operation();
        let mut similar = confirmed.iter().filter(|it| it.0 == effect && it.1.operation() == operation);
        let is_confirmed = similar.any(|(_, request)| scope.contains(request));

        let first = Group { operations: BTreeSet::new(), reason, is_confirmed };
        let group = groups.entry((effect, &scope.path, &scope.clients)).or_insert(first);
        group.operations.insert(describe_operation(operation.as_str()));
        group.is_confirmed &= is_confirmed;
    }

    let mut lines = Vec::new();
    for ((effect, path, clients), group) in groups.into_iter().filter(|(_, group)| !group.is_confirmed) {
        let operations = list_operations(group.operations);
        let from = clients.as_ref().map(|clients| format!(" from {clients}")).unwrap_or_default();
        let remark = match effect {
            Effect::Admits => "which are rejected now",
            _ => "which a merged class may include",
        };
        lines.push(format!("{} {operations} `{path}`{from}, {remark}: {}", effect.verb(), group.reason));
    }
    limit_lines(lines, "changes")
}

/// Such as `appends to, creates of and deletes of`.
fn list_operations(operations: BTreeSet<String>) -> String {
    if operations.len() == OPERATIONS {
        return "all requests for".to_owned();
    }

    let list = Vec::from_iter(operations).join(", ");
    match list.rsplit_once(", ") {
        Some((others, last)) => format!("{others} and {last}"),
        None => list,
    }
}
