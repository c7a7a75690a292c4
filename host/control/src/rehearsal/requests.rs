//! Routes the nodes' recent requests with both policies.

use super::{Findings, Harm};
use headwater_metadata::decision::OnFailure;
use headwater_metadata::{Digest, NodeId, View};
use headwater_node_api::rehearsal::{RegressionKind, SampleCursor};
use headwater_node_peer::PerNode;
use headwater_policy::{Action, NotReady, Policies, RouteReplay, SampledRequest};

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
    if let Some(header) = sampled.iter().find_map(|(_, request)| next.replay.unknown_header(request)) {
        findings.gaps.push(format!(
            "requests that were sampled without the header {header} were left out: it is recorded only while the \
             active or the shadow policy reads it"
        ));
    }
    sampled.retain(|(_, request)| next.knows(request));
    let key = |(node, request): &(NodeId, SampledRequest)| (node.0, format!("{request:?}"));
    findings.try_each(sampled, key, has_time, |findings, (node, request)| {
        let Some((harm, kind, reason)) = next.problem(node, &request) else { return };
        let before =
            active.as_ref().filter(|it| it.knows(&request)).and_then(|it| it.problem(node, &request));
        if before.is_none_or(|(before, ..)| harm > before) {
            findings.add(kind, request.to_string(), reason);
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

    fn knows(&self, request: &SampledRequest) -> bool {
        self.replay.unknown_header(request).is_none()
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
