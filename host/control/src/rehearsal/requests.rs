//! Routes the nodes' recent requests with both policies.

use super::{Findings, Harm};
use headwater_metadata::decision::OnFailure;
use headwater_metadata::{Digest, NodeId, View};
use headwater_node_api::rehearsal::{RegressionKind, SampleCursor};
use headwater_node_peer::PerNode;
use headwater_policy::{Action, NotReady, Policies, RouteReplay, SampledRequest};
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
    let (active, next) = (Router::of(policies, active).ok(), Router::of(policies, next)?);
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
        let Some((harm, kind, reason)) = next.problem(node, &request) else { return };
        let unknown = next.replay.unknown_headers(&request);
        // A header that only the active policy misses must not excuse the new one.
        let comparable = active.as_ref().filter(|it| it.replay.unknown_headers(&request).is_subset(&unknown));
        let before = comparable.and_then(|it| it.problem(node, &request));
        if before.is_none_or(|(before, ..)| harm > before) {
            findings.add(kind, request.to_string(), reason);
            findings.unknown_headers.extend(unknown.into_iter().map(str::to_owned));
        }
    });
    Ok(findings)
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
        // The owner at the time may have left since.
        let is_node = |node| self.view.node(node).is_some() || self.view.is_removed(node);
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
