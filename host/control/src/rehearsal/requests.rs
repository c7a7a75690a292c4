//! Routes the nodes' recent requests with both policies.

use super::{Findings, Harm, interleave};
use headwater_metadata::decision::OnFailure;
use headwater_metadata::{Digest, NodeId, View};
use headwater_node_api::rehearsal::RegressionKind;
use headwater_node_peer::PerNode;
use headwater_policy::{Action, NotReady, Policies, RouteReplay, SampledRequest};

/// Compares the policy of `next` with that of `active` while `has_time` returns true.
pub fn requests(
    policies: &Policies,
    active: &View,
    next: &View,
    samples: PerNode<Vec<SampledRequest>>,
    has_time: &dyn Fn() -> bool,
) -> Result<Findings, NotReady> {
    let mut findings = Findings::default();
    if next.active_policy().policy == Digest::BUILTIN {
        return Ok(findings);
    }
    // Without a policy that runs, the native rule admits everything.
    let (active, next) = (Router::of(policies, active).ok(), Router::of(policies, next)?);
    let samples = interleave(samples.into_iter().filter_map(|(node, sample)| {
        let gap = |error| findings.gaps.push(format!("the requests of node {node} are missing: {error}"));
        Some(sample.map_err(gap).ok()?.into_iter().map(|request| (node, request)).collect())
    }));
    if let Some(header) = samples.iter().find_map(|(_, request)| next.replay.unknown_header(request)) {
        findings.gaps.push(format!(
            "requests that were sampled without the header {header} were left out: it is recorded only while the \
             active or the shadow policy reads it"
        ));
    }
    for (node, request) in samples.iter().filter(|(_, request)| next.knows(request)) {
        if !has_time() {
            findings.gaps.push(format!(
                "time ran out after {} of {} sampled requests",
                findings.tried,
                samples.len()
            ));
            break;
        }
        findings.tried += 1;
        let Some((harm, kind, reason)) = next.problem(*node, request) else { continue };
        let before = active.as_ref().filter(|it| it.knows(request)).and_then(|it| it.problem(*node, request));
        if before.is_none_or(|(before, ..)| harm > before) {
            findings.add(kind, request.to_string(), reason);
        }
    }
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
