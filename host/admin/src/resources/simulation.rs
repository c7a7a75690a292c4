//! Simulates a policy on the cluster's current nodes without activating it.

use super::policies::resolve;
use crate::body::Json;
use crate::extract::{LocalNode, PathParam};
use crate::metadata::latest_view;
use crate::openapi::{Conflict, NotFound, PolicyParam, Refused};
use crate::policy_settings::Requested;
use crate::{Problem, deadline, policy_settings};
use headwater_node_admin_api::simulation::{SimulatedNode, Simulation, SimulationRequest};
use headwater_node_control::rebalance;
use headwater_node_metadata::{Digest, View};
use headwater_node_policy::Node;
use headwater_node_protocol::name;
use headwater_node_rehearsal::simulate::{Named, Setup, Step, simulate_while};

/// Simulate where a policy would place new streams
#[utoipa::path(
    post,
    path = "/admin/policies/{policy}/simulate",
    operation_id = "simulatePolicy",
    params(PolicyParam),
    request_body = SimulationRequest,
    responses(
        (status = 200, body = Simulation, description = "The result. The cluster is unchanged."),
        NotFound, Conflict, Refused,
    ),
)]
pub(crate) async fn run(
    LocalNode(state): LocalNode,
    PathParam(reference): PathParam,
    Json(request): Json<SimulationRequest>,
) -> Result<Json<Simulation>, Problem> {
    let limit = SimulationRequest::MAX_STREAMS;
    if request.streams > limit {
        return Err(Problem::bad(format!("a simulation places at most {limit} streams")));
    }
    if let Some(names) = &request.names {
        name::check(names).map_err(|error| Problem::bad(error.to_string()))?;
    }

    let view = latest_view(&state).await;
    let digest = resolve(&view, &reference)?;
    let requested = Requested { config: request.config.as_deref(), ..Requested::default() };
    let settings = policy_settings::prepare(&state, &view, digest, requested).await?;
    let (component_digest, component) = match view.policy(digest) {
        Some(policy) => (digest, policy.component.clone()),
        // The built-in component is equivalent to the native rule.
        None => (headwater_node_policy::builtin().0, headwater_node_policy::builtin().1.into()),
    };

    let setup = Setup {
        nodes: registered_nodes(&view),
        streams: request.streams,
        names: request.names,
        tenants: request.tenants,
        proposer: request.proposer.map(|id| id.to_string()),
        events: Vec::new(),
        rebalance: false,
    };

    let lock = rebalance::ONE_AT_A_TIME.lock().await;
    let (_guard, has_time) = deadline::start(&state.env);
    let policies = state.policies.clone();
    let hint = super::shipped::update_hint(&state.metadata.view(), digest);
    let task = state.env.spawn_blocking(move || -> Result<Simulation, String> {
        // Held until the work ends, even if the request is cancelled.
        let _lock = lock;
        policies.prepare(component_digest, component).map_err(|error| error.to_string())?;
        let trial =
            policies.trial(component_digest, &settings.config).map_err(|error| format!("{error}{hint}"))?;
        let trial = trial.with_on_failure(settings.on_failure);
        let result = simulate_while(&trial, &setup, &has_time).map_err(|error| error.to_string())?;
        Ok(describe(digest, &setup, &result.steps[0], trial.problems()))
    });

    task.await.map_err(|_| Problem::internal("simulation task failed"))?.map(Json).map_err(Problem::conflict)
}

fn registered_nodes(view: &View) -> Vec<Named> {
    let nodes = view.registered_nodes().map(|node| Named {
        name: node.id.to_string(),
        node: Node {
            assigned: view.assigned(node.id).total(),
            labels: (*node.labels).clone(),
            draining: node.empties(),
            load: view.reported(node.id).copied().map(Into::into),
            ..Node::new(node.id.0, node.slots)
        },
    });
    nodes.collect()
}

fn describe(digest: Digest, setup: &Setup, step: &Step, problems: Vec<String>) -> Simulation {
    let nodes = setup.nodes.iter().map(|Named { node, .. }| SimulatedNode {
        id: node.id,
        slots: node.slots,
        draining: node.draining,
        assigned: node.assigned,
        gets: step.spread.nodes.iter().find(|share| share.id == node.id).map_or(0, |share| share.streams),
    });
    Simulation {
        digest: digest.to_string(),
        streams: setup.streams,
        nodes: nodes.collect(),
        problems,
        unplaced: step.spread.unplaced,
        fallbacks: step.fallbacks.iter().map(|(&cause, &count)| (cause.to_owned(), count)).collect(),
    }
}
