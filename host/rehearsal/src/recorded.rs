//! Selects the requests of a rehearsal from the nodes' reports.

use super::router::Router;
use headwater_node_metadata::NodeId;
use headwater_node_peer::PerNode;
use headwater_node_policy::{
    ClassDecision, ClassKey, ClassReport, RequestClass, RouteVerdict, SampledRequest,
};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How many requests with a header are searched for one that needs it.
const MAX_SEARCHED: usize = 64;

/// A request that a node has routed.
#[derive(Clone, Copy)]
pub(super) struct Recorded<'a> {
    pub node: NodeId,
    pub class: &'a ClassKey,
    pub request: &'a SampledRequest,
    pub verdict: &'a RouteVerdict,
    pub age: Option<Duration>,
    pub is_recent: bool,
}

impl<'a> Recorded<'a> {
    /// The verdict, if it tells this request from an equal one.
    pub(crate) fn rejection(&self) -> Option<&'a RouteVerdict> {
        Some(self.verdict).filter(|verdict| verdict.is_rejection())
    }
}

/// The requests of all nodes, class by class.
pub(super) fn requests<'a>(reports: &'a PerNode<ClassReport>, gaps: &mut Vec<String>) -> Vec<Recorded<'a>> {
    let mut requests = Vec::new();
    for (node, report) in reports {
        match report {
            Ok(report) => requests.extend(report.classes.iter().flat_map(|it| of_class(*node, report, it))),
            Err(error) => gaps.push(format!("the requests of node {node} are missing: {error}")),
        }
    }
    requests
}

/// For each name and client, the admitted requests that differ in their headers, and the rejections that still stand. The latest come first.
fn of_class<'a>(node: NodeId, report: &'a ClassReport, class: &'a RequestClass) -> Vec<Recorded<'a>> {
    let mut decisions = Vec::from_iter(&class.decisions);
    decisions.sort_by_key(|decision| Reverse((decision.last, report.is_current(decision))));

    let mut admitted = BTreeMap::<_, Vec<&SampledRequest>>::new();
    let mut rejected = BTreeSet::new();
    let mut requests = Vec::new();
    for decision in decisions {
        let ClassDecision { verdict, example: request, .. } = decision;
        let age = report.age(decision);
        let is_recent = report.is_recent(decision);
        let recorded = Recorded { node, class: &class.key, request, verdict, age, is_recent };

        let target = (request.path(), request.client());
        let admitted = admitted.entry(target).or_default();
        if verdict.is_rejection() {
            let is_lifted = !report.is_current(decision) && !admitted.is_empty();
            if !is_lifted && rejected.insert((target, verdict)) {
                requests.push(recorded);
            }
        } else if admitted.iter().all(|later| !later.is_like(request)) {
            admitted.push(request);
            requests.push(recorded);
        }
    }
    requests
}

/// Reports each header that the policy reads and that a request was recorded without.
pub(super) fn handle_unknown_headers(
    next: &Router<'_>,
    requests: &mut Vec<Recorded<'_>>,
    gaps: &mut Vec<String>,
) {
    let unknown = BTreeSet::from_iter(requests.iter().flat_map(|it| next.unknown_headers(it.request)));
    for header in unknown {
        // Otherwise, requests from before a policy was shadowed would fail its check for another hour.
        let is_needed = needs_header(next, header, requests);
        if is_needed {
            requests.retain(|it| !next.unknown_headers(it.request).contains(header));
        }

        let treatment = if is_needed { "left out" } else { "tried without it" };
        gaps.push(format!(
            "requests that were sampled without the header {header} were {treatment}: it is recorded only while \
             the active or the shadow policy reads it"
        ));
    }
}

/// Whether a client has sent `header` in an admitted request that works only with it.
fn needs_header(router: &Router<'_>, header: &str, requests: &[Recorded<'_>]) -> bool {
    let admitted = requests.iter().filter(|it| !it.verdict.is_rejection());
    let pairs = admitted.filter_map(|it| Some((it.node, it.request, it.request.without_header(header)?)));
    pairs.take(MAX_SEARCHED).any(|(node, with, without)| {
        router.problem(node, &without).is_some() && router.problem(node, with).is_none()
    })
}
