//! Routes one request with both policies, and tells how its result would change.

use super::Harm;
use super::groups::Effect;
use headwater_node_admin_api::rehearsal::RegressionKind;
use headwater_node_metadata::decision::OnFailure;
use headwater_node_metadata::{Digest, NodeId, StreamLabels, View};
use headwater_node_policy::{
    Action, Decision, NotReady, Ownership, Policies, RouteReplay, RouteVerdict, SampledRequest, native_route,
};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Stands for the value of a header that was not recorded.
pub(super) const MADE_UP_VALUE: &str = "example";

/// What a policy does to a request, if it does not route it.
pub(super) struct Problem {
    pub harm: Harm,
    pub kind: RegressionKind,
    pub reason: String,
}

impl Problem {
    pub(crate) fn effect(&self) -> Effect {
        if self.kind == RegressionKind::Rejected { Effect::Rejects } else { Effect::FailsOn }
    }
}

/// An admitted request, in a state in which the new policy does worse.
pub(super) struct Worse {
    pub request: SampledRequest,
    /// Follows the request in a report.
    pub remark: &'static str,
    pub problem: Problem,
}

/// How the result of a request would change.
pub(super) enum Change {
    /// With the new rejection.
    Rejected(String),
    /// With the present rejection.
    Admitted(String),
    /// The active policy fails on it, which is no rule.
    Repaired,
    /// Such as `forward instead of redirect`.
    SentElsewhere(String),
    /// Such as `429 slow down instead of 403 closed`.
    RejectedDifferently(String),
    None,
}

/// The active policy and the new one.
pub(super) struct Routers<'a> {
    pub active: Router<'a>,
    pub next: Router<'a>,
    /// Whether nodes forward what a policy would redirect.
    pub forwards: bool,
}

impl Routers<'_> {
    /// `last` is what the request got. Only one that was admitted can get worse.
    pub(crate) fn compare(
        &self,
        node: NodeId,
        request: &SampledRequest,
        last: &RouteVerdict,
    ) -> (Change, Option<Worse>) {
        let worse = if last.is_rejection() { None } else { self.find_worse(node, request) };
        let change = match &worse {
            Some(worse) if worse.problem.harm == Harm::Error => {
                Change::Rejected(worse.problem.reason.clone())
            }
            _ => self.change(node, request, last),
        };
        (change, worse)
    }

    /// Whether a made-up request would be newly admitted, rejected or failed on, with the reason of the rejection.
    pub(crate) fn effect(&self, node: NodeId, request: &SampledRequest) -> Option<(Effect, String)> {
        let harm = |problem: &Option<Problem>| problem.as_ref().map_or(Harm::None, |it| it.harm);
        let now = self.active.problem(node, request);
        let next = self.next.problem(node, request);
        if harm(&next) > harm(&now) {
            return next.map(|problem| (problem.effect(), problem.reason));
        }

        let is_admitted = harm(&now) == Harm::Error && harm(&next) != Harm::Error;
        let is_rule = |problem: &Problem| problem.kind == RegressionKind::Rejected || next.is_some();
        now.filter(|problem| is_admitted && is_rule(problem)).map(|problem| (Effect::Admits, problem.reason))
    }

    /// Whether either policy's replay satisfies `test`.
    pub(crate) fn any(&self, test: impl Fn(&RouteReplay) -> bool) -> bool {
        self.replays().any(test)
    }

    pub(crate) fn replays(&self) -> impl Iterator<Item = &RouteReplay> {
        self.active.replay.iter().chain(&self.next.replay)
    }

    fn change(&self, node: NodeId, request: &SampledRequest, last: &RouteVerdict) -> Change {
        // The active policy may only reject it because a header was not recorded.
        let may_work = !last.is_rejection() && !self.active.unknown_headers(request).is_empty();

        match (self.active.action(node, request), self.next.action(node, request)) {
            (now, next) if now == next => Change::None,
            (Action::Reject(..), _) if may_work => Change::None,
            (Action::Reject(status, reason), Action::Reject(next_status, next_reason)) => {
                Change::RejectedDifferently(format!(
                    "{next_status} {next_reason} instead of {status} {reason}"
                ))
            }
            (Action::Reject(..), _) if self.effect(node, request).is_none() => Change::Repaired,
            (Action::Reject(status, reason), _) => Change::Admitted(format!("{status} {reason}")),
            (_, Action::Reject(status, reason)) => Change::Rejected(format!("{status} {reason}")),
            // The node forwards it under both.
            (Action::Route(Decision::Redirect(owner)), Action::Route(Decision::Forward(next_owner)))
                if owner == next_owner && (self.forwards || *last == RouteVerdict::Forward) =>
            {
                Change::None
            }
            (Action::Route(Decision::Forward(owner)), Action::Route(Decision::Redirect(next_owner)))
                if owner == next_owner && self.forwards =>
            {
                Change::None
            }
            (now, next) => {
                let [now, next] = [now, next].map(|action| describe_way(&action, request.ownership()));
                Change::SentElsewhere(format!("{next} instead of {now}"))
            }
        }
    }

    /// Tries the recorded state of the request's stream, and then all others.
    fn find_worse(&self, node: NodeId, request: &SampledRequest) -> Option<Worse> {
        let Routers { active, next, .. } = self;
        // A header that only the active policy misses must not excuse the new one.
        let is_comparable = active.unknown_headers(request).is_subset(&next.unknown_headers(request));

        let states = states(node, other_nodes(next.view, node));
        let variants = states.into_iter().map(|(state, remark)| (request.in_state(state), remark));
        for (request, remark) in [(request.clone(), "")].into_iter().chain(variants) {
            let Some(problem) = next.problem(node, &request) else { continue };
            if !is_comparable
                || active.problem(node, &request).is_none_or(|before| problem.harm > before.harm)
            {
                return Some(Worse { request, remark, problem });
            }
        }
        None
    }
}

/// Names the node only if the policy is free to choose it.
fn describe_way(action: &Action, ownership: Ownership) -> String {
    let way = RouteVerdict::of(action, Arc::clone);
    match action.node() {
        Some(node) if !has_owner(ownership) => format!("{way} (node {node})"),
        _ => way.to_string(),
    }
}

fn has_owner(ownership: Ownership) -> bool {
    matches!(ownership, Ownership::Placed(_) | Ownership::Opened(_) | Ownership::Transferring { .. })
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
pub(super) struct Router<'a> {
    pub view: &'a View,
    /// `None` is the native rule.
    replay: Option<RouteReplay>,
}

impl<'a> Router<'a> {
    pub(crate) fn native(view: &'a View) -> Router<'a> {
        Router { view, replay: None }
    }

    pub(crate) fn of(policies: &Policies, view: &'a View) -> Result<Router<'a>, NotReady> {
        let policy = view.active_policy().policy;
        if policy == Digest::BUILTIN {
            return Ok(Router::native(view));
        }

        let replay = policies.route_replay(policy, &view.policy_settings().config)?;
        Ok(Router { view, replay: Some(replay) })
    }

    pub(crate) fn reads_requests(&self) -> bool {
        self.replay.as_ref().is_some_and(RouteReplay::reads_requests)
    }

    /// The headers that the policy reads and that were not recorded with `request`.
    pub(crate) fn unknown_headers(&self, request: &SampledRequest) -> BTreeSet<&str> {
        self.replay.as_ref().map(|replay| replay.unknown_headers(request)).unwrap_or_default()
    }

    /// The headers that were not recorded with a request, and may be the cause of its problem.
    pub(crate) fn suspect_headers(
        &self,
        here: NodeId,
        Worse { request, problem, .. }: &Worse,
    ) -> Vec<String> {
        let mut suspects = Vec::new();
        for header in self.unknown_headers(request) {
            // A reason may end with the headers that the policy has seen.
            let with_header = self.problem(here, &request.with_header(header, MADE_UP_VALUE));
            let persists = with_header.is_some_and(|it| it.reason.starts_with(&problem.reason));
            if !persists || problem.reason.to_lowercase().contains(header) {
                suspects.push(header.to_owned());
            }
        }
        suspects
    }

    pub(crate) fn problem(&self, here: NodeId, request: &SampledRequest) -> Option<Problem> {
        match self.call(here, request)? {
            Ok(Action::Reject(status, reason)) => Some(Problem {
                harm: Harm::Error,
                kind: RegressionKind::Rejected,
                reason: format!("{status} {reason}"),
            }),
            Ok(_) => None,
            Err(message) => {
                let harm = if self.fails_closed() { Harm::Error } else { Harm::Fallback };
                let reason = format!("the policy failed: {message}");
                Some(Problem { harm, kind: RegressionKind::RouteFailed, reason })
            }
        }
    }

    /// What a node would do after the policy's decision or failure.
    fn action(&self, here: NodeId, request: &SampledRequest) -> Action {
        let ownership = request.ownership();
        let native = Action::Route(native_route(here, ownership));
        match self.call(here, request) {
            Some(Ok(rejection @ Action::Reject(..))) => rejection,
            // A node overrules a route that does not lead to the owner.
            Some(Ok(action)) if !has_owner(ownership) || action.node() == native.node() => action,
            Some(Err(_)) if self.fails_closed() => Action::Reject(503, "the routing policy failed".into()),
            _ => native,
        }
    }

    /// `None` under the native rule.
    fn call(&self, here: NodeId, request: &SampledRequest) -> Option<Result<Action, String>> {
        // The owner may have left since, or be made up.
        let is_node =
            |node| self.view.node(node).is_some() || self.view.is_removed(node) || request.names_node(node);
        let replay = self.replay.as_ref()?;
        if !replay.reads_labels() {
            return Some(replay.route(here, request, is_node));
        }

        // Only a request that was made up for a route has labels of its own.
        let inherited = self.view.stream_labels(request.path());
        let labels = StreamLabels::from_iter(inherited.iter().chain(request.labels().iter()));
        Some(replay.route(here, &request.with_labels(labels), is_node))
    }

    fn fails_closed(&self) -> bool {
        self.reads_requests() && self.view.policy_settings().on_failure == OnFailure::Refuse
    }
}
