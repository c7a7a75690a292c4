//! Explains a stream's owner from the replicated history and a fresh policy call.

use super::{nodes, policy_routes, streams};
use crate::body::Json;
use crate::extract::{LocalNode, Query};
use crate::metadata::latest_view;
use crate::openapi::{BadRequest, NotFound};
use crate::policy_status::policy_name;
use crate::{AdminState, Problem};
use headwater_node_admin_api::explain::{
    Decider, DecisionQuery, DecisionScenario, ExplainQuery, Explanation, NodeExplanation, NodeVerdict,
    PlacementDecision, PlacementEvent, PlacementTrigger, StreamGroup,
};
use headwater_node_control::planner;
use headwater_node_metadata::decision::{Decision, Event, Group, OPENED_BY_RECEIVER, Trigger};
use headwater_node_metadata::{Digest, Node, NodeId, Ownership, Placement, Stream, View};
use headwater_node_peer::ClusterTraffic;
use headwater_node_policy::{ExportedDecision, Purpose};
use std::sync::Arc;

/// Explain a stream's owner
///
/// Has no effect on the stream.
#[utoipa::path(
    get,
    path = "/admin/explain",
    operation_id = "explain",
    params(ExplainQuery),
    responses((status = 200, body = Explanation, description = "The explanation."), BadRequest, NotFound),
)]
pub(crate) async fn get(
    LocalNode(state): LocalNode,
    Query(query): Query<ExplainQuery>,
) -> Result<Json<Explanation>, Problem> {
    let rejections = policy_routes::rejections_of(&state, &query.stream).await;
    let view = latest_view(&state).await;
    let stream = streams::find(&view, &query.stream).map_err(|problem| match rejections.first() {
        // That may be why it was never created.
        Some(rejection) => Problem::absent(format!(
            "stream {} not found, and routing rejects {rejection}; see `headwater policy routes`",
            query.stream
        )),
        None => problem,
    })?;
    let node = match query.node {
        Some(id) => Some(explain_node(&state, &view, Stream::clone(stream), NodeId(id)).await?),
        None => None,
    };

    let subject = stream.clone();
    let here = state.node;
    let traffic = state.controller.traffic(&view).await.unwrap_or_default();
    let evaluation = state.controller.evaluate_for(Purpose::DryRun, &view, move |view, placement| {
        (evaluate(view, placement, &subject, here, &traffic), group(view, placement, &subject))
    });
    let (evaluation, group) = evaluation.await.ok().unzip();
    let (now, violation) = evaluation.unzip();

    let mut described = streams::describe(&view, stream);
    streams::add_uncommitted_close(&state, stream, &mut described).await;
    Ok(Json(Explanation {
        stream: described,
        labels: view.labels_of(stream).to_map(),
        chosen: deciding_event(&view, stream).map(|event| describe_event(&view, event)),
        history: view.history(stream.id).iter().map(|event| describe_event(&view, event)).collect(),
        now,
        violation: violation.flatten(),
        group: group.flatten(),
        node,
        rejections,
    }))
}

/// Export a recent decision as a scenario
///
/// Each node keeps the inputs of up to 1,000 decisions in memory.
#[utoipa::path(
    get,
    path = "/admin/explain/scenario",
    operation_id = "exportDecision",
    params(DecisionQuery),
    responses((status = 200, body = DecisionScenario, description = "The scenario."), BadRequest, NotFound),
)]
pub(crate) async fn scenario(
    LocalNode(state): LocalNode,
    Query(DecisionQuery { stream: name, index }): Query<DecisionQuery>,
) -> Result<Json<DecisionScenario>, Problem> {
    let view = latest_view(&state).await;
    let stream = streams::find(&view, &name)?.id;
    let event = view.history(stream).iter().rfind(|event| index.is_none_or(|index| event.index == index));
    let event = event.ok_or_else(|| {
        Problem::absent(match index {
            Some(index) => format!("stream {name} has no decision at index {index}: see `headwater explain`"),
            None => format!("stream {name} has no recent decision: a stream is placed when it is first used"),
        })
    })?;
    let exported = ExportedDecision::find(&state.policies, stream, event.index).ok_or_else(|| {
        Problem::absent(format!(
            "node {} does not have the input of this decision: it keeps up to 1,000 in memory. If it has \
             restarted since, ask another node",
            state.node
        ))
    })?;
    let event = describe_event(&view, event);
    Ok(Json(DecisionScenario { event, scenario: exported.scenario, exact: exported.is_exact }))
}

async fn explain_node(
    state: &AdminState,
    view: &Arc<View>,
    stream: Stream,
    id: NodeId,
) -> Result<NodeExplanation, Problem> {
    let obstacles = obstacles(view, nodes::find(view, id)?);
    if !obstacles.is_empty() {
        let reason = Some(format!("it {}", obstacles.join(" and ")));
        return Ok(NodeExplanation { id: id.0, verdict: NodeVerdict::NoCandidate, reason });
    }
    let offer = state
        .controller
        .evaluate_for(Purpose::DryRun, view, move |view, placement| view.offer(placement, &stream, id));
    let decision = offer.await.map_err(|error| Problem::unavailable(error.to_string()))?;
    let verdict = match decision.node {
        _ if decision.failed => NodeVerdict::Failed,
        Some(_) => NodeVerdict::Permitted,
        None => NodeVerdict::Refused,
    };
    let reason = (!decision.reason.is_empty()).then(|| decision.reason.to_string());
    Ok(NodeExplanation { id: id.0, verdict, reason })
}

/// What keeps a node from being a candidate.
fn obstacles(view: &View, node: &Node) -> Vec<String> {
    if view.is_removed(node.id) {
        return vec!["was removed".to_owned()];
    }
    let conditions = [
        (node.live.is_none(), "is down or evicted"),
        (node.live.as_ref().is_some_and(|live| live.leaving), "is stopping"),
        (node.draining, "is draining"),
        (node.slots == 0, "has no slots"),
    ];
    let met = conditions.into_iter().filter(|(is_met, _)| *is_met).map(|(_, text)| text.to_owned());
    met.chain(view.set_aside(node.id).map(|health| format!("is set aside ({})", health.evidence))).collect()
}

/// Returns the policy's decision, and its objection to the current owner.
fn evaluate(
    view: &View,
    placement: &dyn Placement,
    stream: &Stream,
    here: NodeId,
    traffic: &ClusterTraffic,
) -> (PlacementDecision, Option<String>) {
    let is_assigned = matches!(stream.ownership, Ownership::Placed(_) | Ownership::Opened(_));
    let owner = stream.ownership.last_node().filter(|_| is_assigned);
    let trigger = view.trigger_for(stream);
    let active = view.active_policy();
    let decision = planner::explain(view, placement, stream, traffic)
        .unwrap_or_else(|| view.decide(placement, here, stream, &view.choices(), trigger));
    let violation = owner.and_then(|owner| view.permits(placement, stream, owner).err());
    (describe(view, &decision, trigger, active.policy, active.index), violation.map(|it| it.to_string()))
}

fn group(view: &View, placement: &dyn Placement, stream: &Stream) -> Option<StreamGroup> {
    let Group { prefix, streams, home, .. } = view.group(view.group_of(placement, stream).ok()??);
    Some(StreamGroup { prefix: prefix.to_string(), streams, home: home.map(|node| node.0) })
}

/// The last event that took effect, unless the stream has changed hands without one.
fn deciding_event<'a>(view: &'a View, stream: &Stream) -> Option<&'a Event> {
    let event = view.history(stream.id).iter().nth_back(usize::from(stream.transfer.is_some()))?;
    let node = match stream.ownership {
        Ownership::Refused(_) => None,
        other => Some(other.last_node()?),
    };
    (event.decision.node == node).then_some(event)
}

fn describe_event(view: &View, event: &Event) -> PlacementEvent {
    PlacementEvent {
        index: event.index,
        at_ms: event.at_ms,
        from: event.from.map(|node| node.0),
        decision: describe(view, &event.decision, event.trigger, event.policy, event.activation),
    }
}

fn describe(
    view: &View,
    decision: &Decision,
    trigger: Trigger,
    policy: Digest,
    activated_index: u64,
) -> PlacementDecision {
    PlacementDecision {
        node: decision.node.map(|node| node.0),
        trigger: match trigger {
            Trigger::FirstUse => PlacementTrigger::FirstUse,
            Trigger::Failover => PlacementTrigger::Failover,
            Trigger::Revival => PlacementTrigger::Revival,
            Trigger::Drain => PlacementTrigger::Drain,
            Trigger::Shutdown => PlacementTrigger::Shutdown,
            Trigger::Rebalance | Trigger::Check => PlacementTrigger::Rebalance,
            Trigger::Manual => PlacementTrigger::Manual,
            Trigger::Forced => PlacementTrigger::Forced,
        },
        by: match trigger {
            Trigger::Manual | Trigger::Forced => Decider::Operator,
            _ if decision.by != Digest::BUILTIN => Decider::Policy,
            _ if &*decision.reason == OPENED_BY_RECEIVER => Decider::Receiver,
            _ => Decider::Native,
        },
        reason: (!decision.reason.is_empty()).then(|| decision.reason.to_string()),
        policy: policy_name(view, policy),
        version: view.policy(policy).map(|policy| policy.version.to_string()),
        digest: policy.to_string(),
        activated_index,
    }
}
