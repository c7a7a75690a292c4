//! Collects the reports of all nodes.

use super::cluster_rules::{self, Evidence, Response};
use super::tenant_rules;
use crate::AdminState;
use futures_util::future::join_all;
use headwater_node_admin_api::diagnosis::ClusterProblem;
use headwater_node_metadata::{NodeId, View};
use headwater_node_peer::RpcError;
use headwater_node_transport::PeerError;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Shorter than the timeout of the reports.
const BARRIER_TIMEOUT: Duration = Duration::from_millis(1_500);

/// The state of the cluster, as seen from this node.
pub(crate) struct Survey {
    /// Errors first.
    pub problems: Vec<ClusterProblem>,
    pub responses: BTreeMap<NodeId, Response>,
}

/// The metadata that remedies change. An operator who has applied one expects the next survey to show it.
#[derive(PartialEq)]
pub(crate) struct Revision {
    version: u32,
    activation: u64,
    damaged_streams: usize,
    removed_nodes: usize,
    set_aside_nodes: usize,
    has_candidate: bool,
}

impl Revision {
    fn of(view: &View) -> Revision {
        Revision {
            version: view.version(),
            activation: view.active_policy().index,
            damaged_streams: view.damaged().len() + view.doubtful(0).count(),
            has_candidate: view.has_candidate(),
            removed_nodes: view.nodes().filter(|node| view.is_removed(node.id)).count(),
            set_aside_nodes: view.nodes().filter_map(|node| view.set_aside(node.id)).count(),
        }
    }
}

/// Whether this node has lost contact with the quorum, so that its metadata may be out of date.
pub(crate) fn is_stale(state: &AdminState) -> bool {
    !state.metadata.status().quorum || state.metadata.no_quorum().is_some()
}

/// Returns a recent survey. A new one takes at most the timeout of an RPC, and more if the policy is at fault.
pub(crate) async fn survey(state: &Arc<AdminState>) -> Arc<Survey> {
    let revision = Revision::of(&state.metadata.view());
    state.diagnosis.survey.get(&state.env, revision, Box::pin(collect(state.clone()))).await
}

async fn collect(state: Arc<AdminState>) -> Arc<Survey> {
    let metadata = &state.metadata;
    let view = state.metadata.view();
    let voters: BTreeSet<NodeId> = metadata.status().voters.iter().map(|voter| voter.node).collect();
    // A member that has never registered may still be joining.
    let is_known = |node: &NodeId| view.node(*node).is_some() && !view.is_removed(*node);
    let members = metadata.present_nodes().into_iter().filter(is_known);
    let nodes: BTreeSet<NodeId> = members.chain(voters.iter().copied()).chain([state.node]).collect();

    let (responses, barrier, lost, auth_modes) = tokio::join!(
        biased;
        join_all(nodes.into_iter().map(|node| request(&state, node))),
        state.env.timeout(BARRIER_TIMEOUT, metadata.barrier()),
        metadata.lost_voters(),
        state.peers.requires_tokens(),
    );

    let view = metadata.view();
    let responses = BTreeMap::from_iter(responses);
    let requires_tokens =
        auth_modes.into_iter().filter_map(|(node, mode)| Some((node, mode.ok()?))).collect();
    let is_current = matches!(barrier, Some(Ok(())));
    let mut problems = cluster_rules::problems(&Evidence {
        now_ms: state.env.now_ms(),
        here: state.node,
        view: &view,
        is_current,
        voters: &voters,
        lost: &lost,
        leader: metadata.status().leader.map(|leader| leader.node),
        durations: &state.diagnosis.durations(),
        responses: &responses,
        requires_tokens: &requires_tokens,
    });

    if is_current {
        state.diagnosis.rollback.add_to(&mut problems, &state, &view).await;
    }

    if view.quotas().next().is_some() || view.subscription_count() > 0 {
        let nearest = crate::quota_scan::nearest(&state).await.prefixes;
        let findings = state.env.blocking(move || tenant_rules::findings(&view, &nearest)).await;
        let problem =
            |finding| ClusterProblem { stale: !is_current, ..cluster_rules::problem(None, finding) };
        problems.extend(findings.into_iter().map(problem));
    }

    Arc::new(Survey { problems, responses })
}

async fn request(state: &AdminState, node: NodeId) -> (NodeId, Response) {
    let sent = state.env.clock.monotonic();
    let result =
        if node == state.node { Ok(state.diagnosis.report().await) } else { state.peers.report(node).await };
    let response = match result {
        Ok(report) => Response::Report(report, sent..state.env.clock.monotonic()),
        // The transport's own message is only "http2 error".
        Err(RpcError::Transport(PeerError::Broken { peer, .. })) => {
            Response::Unreachable(format!("{peer} stopped responding"))
        }
        Err(error @ (RpcError::Timeout | RpcError::Transport(_))) => Response::Unreachable(error.to_string()),
        Err(_) => Response::NoReport,
    };
    (node, response)
}
