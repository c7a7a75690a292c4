//! Routes the nodes' recent requests with both policies, in every state of their streams.

use super::{Findings, Harm};
use headwater_metadata::decision::OnFailure;
use headwater_metadata::{Digest, NodeId, View};
use headwater_node_api::rehearsal::{RegressionKind, SampleCursor};
use headwater_node_peer::PerNode;
use headwater_policy::{Action, NotReady, Ownership, Policies, RouteReplay, SampledRequest};
use std::collections::BTreeSet;

/// How many requests with a header are searched for one that needs it.
const MAX_SEARCHED: usize = 64;

/// Compares the policy of `next` with that of `active` while `has_time` returns true.
pub fn requests(
    policies: &Policies,
    active: &View,
    next: &View,
    samples: PerNode<Vec<SampledRequest>>,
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

    let mut sampled = Vec::new();
    for (node, sample) in samples {
        match sample {
            Ok(sample) => sampled.extend(sample.into_iter().map(|request| (node, request))),
            Err(error) => findings.gaps.push(format!("the requests of node {node} are missing: {error}")),
        }
    }

    let unknown = BTreeSet::from_iter(sampled.iter().flat_map(|(_, it)| next.replay.unknown_headers(it)));
    for header in unknown {
        // Otherwise, requests from before a policy was shadowed would fail its check for another hour.
        let is_needed = next.needs_header(header, &sampled);
        if is_needed {
            sampled.retain(|(_, request)| !next.replay.unknown_headers(request).contains(header));
        }
        let treatment = if is_needed { "left out" } else { "tried without it" };
        findings.gaps.push(format!(
            "requests that were sampled without the header {header} were {treatment}: it is recorded only while \
             the active or the shadow policy reads it"
        ));
    }

    let key = |(node, request): &(NodeId, SampledRequest)| (node.0, format!("{request:?}"));
    findings.try_each(sampled, key, has_time, |findings, (node, request)| {
        let unknown = next.replay.unknown_headers(&request);
        // A header that only the active policy misses must not excuse the new one.
        let comparable = active.as_ref().filter(|it| it.replay.unknown_headers(&request).is_subset(&unknown));
        let others = other_nodes(next.view, node);
        let variants = states(node, others).map(|(state, remark)| (request.in_state(state), remark));
        for (variant, remark) in [(request.clone(), "")].into_iter().chain(variants) {
            let Some((harm, kind, reason)) = next.problem(node, &variant) else { continue };
            let before = comparable.and_then(|router| router.problem(node, &variant));
            if before.is_none_or(|(before, ..)| harm > before) {
                findings.add(kind, format!("{request}{remark}"), reason);
                findings.unknown_headers.extend(unknown.iter().copied().map(str::to_owned));
                break;
            }
        }
    });
    Ok(findings)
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
    fn needs_header(&self, header: &str, sampled: &[(NodeId, SampledRequest)]) -> bool {
        let pairs =
            sampled.iter().filter_map(|(node, with)| Some((*node, with, with.without_header(header)?)));
        pairs.take(MAX_SEARCHED).any(|(node, with, without)| {
            self.problem(node, &without).is_some() && self.problem(node, with).is_none()
        })
    }

    fn problem(&self, here: NodeId, request: &SampledRequest) -> Option<(Harm, RegressionKind, String)> {
        let fails_closed =
            self.replay.reads_requests() && self.view.policy_settings().on_failure == OnFailure::Refuse;
        // The owner may have left since, or be made up.
        let is_node =
            |node| self.view.node(node).is_some() || self.view.is_removed(node) || request.names_node(node);
        match self.replay.route(here, request, is_node) {
            Ok(Action::Reject(status, reason)) => {
                Some((Harm::Error, RegressionKind::Rejected, format!("{status} {reason}")))
            }
            Ok(_) => None,
            Err(message) => {
                let harm = if fails_closed { Harm::Error } else { Harm::Fallback };
                Some((harm, RegressionKind::RouteFailed, format!("the policy failed: {message}")))
            }
        }
    }
}
