//! Makes up requests from the routes that a policy reports, for what the recorded ones cannot show.

use super::groups::{Effect, describe_operations, limit_lines};
use super::recorded::Recorded;
use headwater_node_metadata::{NodeId, StreamLabels, View};
use headwater_node_policy::report::RouteScope;
use headwater_node_policy::{ClassKey, Policies, RouteVerdict, SampledRequest};
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::fmt::Display;

const MAX_REQUESTS: usize = 10_000;

/// A request that meets the conditions of a route.
pub(super) struct MadeUp<'a> {
    pub scope: &'a RouteScope,
    pub node: NodeId,
    pub request: SampledRequest,
    /// What a similar request got.
    pub verdict: RouteVerdict,
    /// Whether it stands only for a part of the route, which another route sets apart.
    is_part: bool,
}

/// The routes that the policy of `view` reports.
pub(super) fn scopes(policies: &Policies, view: &View, gaps: &mut Vec<String>) -> Vec<RouteScope> {
    match policies.report(view.active_policy().policy, &view.policy_settings().config) {
        Ok(report) => report.scopes,
        Err(error) => {
            gaps.push(format!("no requests were made up from routes, because {error}"));
            Vec::new()
        }
    }
}

/// A request for each route in each merged class that may have some, and those that the active routes reject.
pub(super) fn requests<'a>(
    active: &'a [RouteScope],
    next: &'a [RouteScope],
    recorded: &[Recorded<'_>],
    node: NodeId,
    gaps: &mut Vec<String>,
) -> Vec<MadeUp<'a>> {
    let mut requests = rejected(active, next, node, gaps);

    let mut seen = HashSet::new();
    let merged = recorded.iter().filter(|it| it.class.is_merged());
    let examples = Vec::from_iter(merged.filter(|it| seen.insert((it.class, it.verdict.is_rejection()))));
    // Labels are known for all streams, so the sample shows whom a condition on them affects.
    for scope in next.iter().chain(active).filter(|scope| !scope.has_conditions()) {
        // An example that meets the conditions is tried anyway.
        for example in examples.iter().filter(|example| !scope.contains(example.request)) {
            let Some(request) = scope.within(example.class, example.request) else { continue };
            if requests.len() >= MAX_REQUESTS {
                gaps.push(format!("only {MAX_REQUESTS} requests were made up from the routes"));
                return requests;
            }
            let verdict = example.verdict.clone();
            requests.push(MadeUp { scope, node: example.node, request, verdict, is_part: false });
        }
    }
    requests
}

/// Requests for each rejecting route of the active policy, because a route that protects a name is often never used.
fn rejected<'a>(
    active: &'a [RouteScope],
    next: &[RouteScope],
    node: NodeId,
    gaps: &mut Vec<String>,
) -> Vec<MadeUp<'a>> {
    let rejecting = Vec::from_iter(active.iter().filter(|scope| scope.rejects));
    let made_up = |scope, request, is_part| MadeUp {
        scope,
        node,
        request,
        verdict: RouteVerdict::Reject(403, "".into()),
        is_part,
    };

    let mut requests = Vec::new();
    for &scope in &rejecting {
        requests.extend(scope.requests().into_iter().map(|request| made_up(scope, request, false)));
    }

    // Another route may take a part of its requests, now or in the new policy.
    let mut seen = HashSet::new();
    let key = |request: &SampledRequest| (ClassKey::of(request), request.labels().clone());
    seen.extend(requests.iter().map(|it| key(&it.request)));
    for &scope in &rejecting {
        for request in active.iter().chain(next).flat_map(|other| scope.requests_at_edges_of(other)) {
            if requests.len() >= MAX_REQUESTS / 2 {
                gaps.push("the routes overlap in too many ways to try them all".to_owned());
                return requests;
            }
            if seen.insert(key(&request)) {
                requests.push(made_up(scope, request, true));
            }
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

impl Suspicion<'_> {
    pub(crate) fn is_lift_of_route(&self) -> bool {
        self.effect == Effect::Admits && !self.made_up.is_part
    }
}

/// The suspicions of one route and network.
struct Group {
    operations: BTreeSet<&'static str>,
    reason: String,
    /// Whether recorded requests show all of them.
    is_confirmed: bool,
}

/// A line for each route and network, unless the rejected requests in `confirmed` show the same.
pub(super) fn lines(suspicions: Vec<Suspicion<'_>>, confirmed: &[(Effect, &SampledRequest)]) -> Vec<String> {
    let mut groups = BTreeMap::new();
    let mut whole_routes = BTreeSet::new();
    for Suspicion { effect, made_up: MadeUp { scope, request, is_part, .. }, reason } in suspicions {
        let operation = request.operation();
        let mut similar = confirmed.iter().filter(|it| it.0 == effect && it.1.operation() == operation);
        let is_confirmed = similar.any(|(_, request)| scope.contains(request));

        let labels = describe_labels(request.labels());
        let mut route = describe_target(&scope.path, scope.clients.as_ref());
        let mut part = None;
        if is_part {
            part = Some(describe_target(request.path(), request.client()) + &labels);
        } else {
            whole_routes.insert((effect.clone(), route.clone()));
            route += &labels;
        }
        let first = Group { operations: BTreeSet::new(), reason, is_confirmed };
        let group = groups.entry((effect, route, part)).or_insert(first);
        group.operations.insert(operation.as_str());
        group.is_confirmed &= is_confirmed;
    }

    let mut lines = Vec::new();
    for ((effect, route, part), group) in groups.iter().filter(|(_, group)| !group.is_confirmed) {
        let target = match part {
            None => route.clone(),
            Some(_) if whole_routes.contains(&(effect.clone(), route.clone())) => continue,
            Some(part) => format!("{part} (a part of {route})"),
        };
        let operations = describe_operations(&group.operations);
        let remark = match effect {
            Effect::Admits => "which are rejected now",
            _ => "which a merged class may include",
        };
        lines.push(format!("{} {operations} {target}, {remark}: {}", effect.verb(), group.reason));
    }
    limit_lines(lines, "changes")
}

/// Follows a name in a report.
pub(super) fn describe_labels(labels: &StreamLabels) -> String {
    if labels.is_empty() { String::new() } else { format!(" labelled {labels}") }
}

/// Such as `` `/audit/` from 10.2.0.0/24``.
fn describe_target(path: &str, clients: Option<impl Display>) -> String {
    match clients {
        Some(clients) => format!("`{path}` from {clients}"),
        None => format!("`{path}`"),
    }
}
