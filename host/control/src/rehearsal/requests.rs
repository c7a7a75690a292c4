//! Routes an example of each class of requests with both policies, in every state of its stream.

use super::lockouts::Lockouts;
use super::{Findings, Harm};
use crate::routes;
use headwater_metadata::decision::OnFailure;
use headwater_metadata::{Digest, NodeId, View};
use headwater_node_api::rehearsal::{RegressionKind, SampleCursor};
use headwater_node_peer::PerNode;
use headwater_policy::{
    Action, ClassKey, ClassReport, NotReady, Ownership, Policies, RouteReplay, SampledRequest,
};
use std::collections::BTreeSet;
use std::time::Duration;

/// How many requests with a header are searched for one that needs it.
const MAX_SEARCHED: usize = 64;
/// Stands for the value of a header that was not recorded.
const MADE_UP_VALUE: &str = "example";

/// The last request of a class that a node admitted.
struct Admitted<'a> {
    node: NodeId,
    class: &'a ClassKey,
    request: &'a SampledRequest,
    age: Option<Duration>,
    is_recent: bool,
}

/// What a policy does to a request, if it does not route it.
struct Problem {
    harm: Harm,
    kind: RegressionKind,
    reason: String,
}

/// Compares the policy of `next` with that of `active` while `has_time` returns true.
pub fn requests(
    policies: &Policies,
    active: &View,
    next: &View,
    reports: &PerNode<ClassReport>,
    from: SampleCursor,
    has_time: &dyn Fn() -> bool,
) -> Result<Findings, NotReady> {
    let mut findings = Findings::starting_at(from);
    if next.active_policy().policy == Digest::BUILTIN {
        return Ok(findings);
    }

    // Without a policy that runs, the native rule admits everything.
    let active = Router::of(policies, active).ok();
    let next = Router::of(policies, next)?;

    let mut admitted = admitted_requests(reports, &mut findings.gaps);
    handle_unknown_headers(&next, &mut admitted, &mut findings.gaps);
    // A policy that sees no request cannot lock out a client.
    if next.replay.reads_requests() && !reports.is_empty() {
        findings.caveats = routes::caveats(next.view, reports);
    }

    let mut recent = Lockouts::default();
    let mut older = Lockouts::default();
    let key = |it: &Admitted<'_>| (it.node.0, it.class.clone());
    findings.try_each(admitted, key, has_time, |findings, admitted| {
        let Admitted { node, class, request, age, is_recent } = admitted;
        let Some((variant, remark, problem)) = find_regression(active.as_ref(), &next, node, request) else {
            return;
        };

        let is_rejection = problem.kind == RegressionKind::Rejected;
        if !is_recent {
            older.add(if is_rejection { "rejects" } else { "fails on" }, class, age, &problem.reason);
            return;
        }
        if is_rejection {
            recent.add("rejects", class, age, &problem.reason);
        }
        findings.unknown_headers.extend(next.suspect_headers(node, &variant, &problem));
        findings.add(problem.kind, format!("{request}{remark}"), problem.reason);
    });

    findings.lockouts = recent.lines();
    findings.warnings = older.lines().iter().map(|line| format!("the policy {line}")).collect();
    Ok(findings)
}

fn admitted_requests<'a>(reports: &'a PerNode<ClassReport>, gaps: &mut Vec<String>) -> Vec<Admitted<'a>> {
    let mut admitted = Vec::new();
    for (node, report) in reports {
        let report = match report {
            Ok(report) => report,
            Err(error) => {
                gaps.push(format!("the requests of node {node} are missing: {error}"));
                continue;
            }
        };

        for class in &report.classes {
            admitted.extend(class.last_admitted().map(|decision| Admitted {
                node: *node,
                class: &class.key,
                request: &decision.example,
                age: report.age(decision),
                is_recent: report.is_recent(decision),
            }));
        }
    }
    admitted
}

/// Reports each header that the policy reads and that a request was recorded without.
fn handle_unknown_headers(next: &Router<'_>, admitted: &mut Vec<Admitted<'_>>, gaps: &mut Vec<String>) {
    let unknown = BTreeSet::from_iter(admitted.iter().flat_map(|it| next.replay.unknown_headers(it.request)));
    for header in unknown {
        // Otherwise, requests from before a policy was shadowed would fail its check for another hour.
        let is_needed = next.needs_header(header, admitted);
        if is_needed {
            admitted.retain(|it| !next.replay.unknown_headers(it.request).contains(header));
        }

        let treatment = if is_needed { "left out" } else { "tried without it" };
        gaps.push(format!(
            "requests that were sampled without the header {header} were {treatment}: it is recorded only while \
             the active or the shadow policy reads it"
        ));
    }
}

/// The request in the first state in which `next` does worse than `active`, with the remark on that state.
fn find_regression(
    active: Option<&Router<'_>>,
    next: &Router<'_>,
    node: NodeId,
    request: &SampledRequest,
) -> Option<(SampledRequest, &'static str, Problem)> {
    // A header that only the active policy misses must not excuse the new one.
    let unknown = next.replay.unknown_headers(request);
    let comparable = active.filter(|it| it.replay.unknown_headers(request).is_subset(&unknown));

    let states = states(node, other_nodes(next.view, node));
    let variants = states.into_iter().map(|(state, remark)| (request.in_state(state), remark));
    for (variant, remark) in [(request.clone(), "")].into_iter().chain(variants) {
        let Some(problem) = next.problem(node, &variant) else { continue };
        let before = comparable.and_then(|router| router.problem(node, &variant));
        if before.is_none_or(|before| problem.harm > before.harm) {
            return Some((variant, remark, problem));
        }
    }
    None
}

/// Every state that the stream of a request to `here` can have, with the remark that follows the request in a report.
fn states(here: NodeId, [other, third]: [NodeId; 2]) -> [(Ownership, &'static str); 11] {
    [
        (Ownership::Unregistered, " (if its stream is unregistered)"),
        (Ownership::Unplaced, " (if its stream is unplaced)"),
        (Ownership::Placed(here), " (if its stream is placed on that node)"),
        (Ownership::Placed(other), " (if its stream is placed on another node)"),
        (Ownership::Opened(here), " (if its stream is opened by that node)"),
        (Ownership::Opened(other), " (if its stream is opened by another node)"),
        (Ownership::Closed(here), " (if its stream is closed by that node)"),
        (Ownership::Closed(other), " (if its stream is closed by another node)"),
        (Ownership::Transferring { source: here, target: other }, " (if its stream is transferring away)"),
        (
            Ownership::Transferring { source: other, target: here },
            " (if its stream is transferring to that node)",
        ),
        (
            Ownership::Transferring { source: other, target: third },
            " (if its stream is transferring elsewhere)",
        ),
    ]
}

/// Two nodes other than `here`. In a small cluster, unused ids stand for the nodes that will join it.
fn other_nodes(view: &View, here: NodeId) -> [NodeId; 2] {
    let registered = view.registered_nodes().map(|node| node.id);
    let unused = (1..u64::MAX).map(NodeId).filter(|id| view.node(*id).is_none());
    let mut others = registered.chain(unused).filter(|id| *id != here);
    std::array::from_fn(|_| others.next().expect("most ids are unused"))
}

/// The active policy of a view.
struct Router<'a> {
    view: &'a View,
    replay: RouteReplay,
}

impl<'a> Router<'a> {
    fn of(policies: &Policies, view: &'a View) -> Result<Router<'a>, NotReady> {
        let replay = policies.route_replay(view.active_policy().policy, &view.policy_settings().config)?;
        Ok(Router { view, replay })
    }

    /// Whether a client has sent `header` in a request that works only with it.
    fn needs_header(&self, header: &str, admitted: &[Admitted<'_>]) -> bool {
        let pairs =
            admitted.iter().filter_map(|it| Some((it.node, it.request, it.request.without_header(header)?)));
        pairs.take(MAX_SEARCHED).any(|(node, with, without)| {
            self.problem(node, &without).is_some() && self.problem(node, with).is_none()
        })
    }

    /// The headers that were not recorded with a request, and may be the cause of its problem.
    fn suspect_headers(&self, here: NodeId, request: &SampledRequest, problem: &Problem) -> Vec<String> {
        let mut suspects = Vec::new();
        for header in self.replay.unknown_headers(request) {
            // A reason may end with the headers that the policy has seen.
            let with_header = self.problem(here, &request.with_header(header, MADE_UP_VALUE));
            let persists = with_header.is_some_and(|it| it.reason.starts_with(&problem.reason));
            if !persists || problem.reason.to_lowercase().contains(header) {
                suspects.push(header.to_owned());
            }
        }
        suspects
    }

    fn problem(&self, here: NodeId, request: &SampledRequest) -> Option<Problem> {
        let fails_closed =
            self.replay.reads_requests() && self.view.policy_settings().on_failure == OnFailure::Refuse;
        // The owner may have left since, or be made up.
        let is_node =
            |node| self.view.node(node).is_some() || self.view.is_removed(node) || request.names_node(node);
        match self.replay.route(here, request, is_node) {
            Ok(Action::Reject(status, reason)) => Some(Problem {
                harm: Harm::Error,
                kind: RegressionKind::Rejected,
                reason: format!("{status} {reason}"),
            }),
            Ok(_) => None,
            Err(message) => {
                let harm = if fails_closed { Harm::Error } else { Harm::Fallback };
                let reason = format!("the policy failed: {message}");
                Some(Problem { harm, kind: RegressionKind::RouteFailed, reason })
            }
        }
    }
}
