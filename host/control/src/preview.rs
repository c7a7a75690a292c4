//! Plans a rebalance or an evacuation with a policy that is not active.

use crate::Controller;
use crate::planner::{self, Options, Plan, Scope};
use crate::rebalance::{ONE_AT_A_TIME, PlanError};
use headwater_node_admin_api::preview::ForbiddenStream;
use headwater_node_admin_api::rehearsal::Evacuation;
use headwater_node_metadata::decision::{Config, GroupRequest, Inputs, PlaceRequest, Settings, Verdict};
use headwater_node_metadata::{Digest, Placement, PlacementObserver, StreamId, View};
use headwater_node_peer::ClusterTraffic;
use headwater_node_policy::{Planner, Policies};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Larger clusters are sampled, because every stream costs up to two policy calls.
const SAMPLE_SIZE: u64 = 10_000;
/// A sample includes this many of the busiest streams, because a few of them can decide the balance.
const ALWAYS_SAMPLED: usize = 1000;
/// An evacuation is counted in ever larger samples, until one has all streams or the time is up.
const EVACUATION_SAMPLES: [u64; 5] = [10, 100, 1_000, 10_000, 100_000];

/// A plan that will not run.
pub struct Preview {
    /// The view that it was made for, in which the nodes have only the sampled streams.
    pub view: View,
    /// The transfers.
    pub plan: Plan,
    /// The streams whose present node the policy forbids.
    pub forbidden: Vec<ForbiddenStream>,
    /// Whether some streams were left out.
    pub is_sample: bool,
    /// The message for each stream on which the policy failed.
    pub failures: BTreeMap<StreamId, Arc<str>>,
    /// The cluster's traffic, even if the policy does not use it.
    pub traffic: ClusterTraffic,
}

/// Plans with `policy`, which must be compiled. Gives up when `has_time` returns false.
pub async fn plan(
    controller: &Controller,
    policy: Digest,
    settings: Settings,
    has_time: impl Fn() -> bool + Send + 'static,
) -> Result<Preview, PlanError> {
    let lock = ONE_AT_A_TIME.lock().await;
    let needs_load = controller.metadata.view().policy(policy).is_some_and(|policy| policy.needs.load);
    let busy = async { if needs_load { controller.peers.busiest().await } else { BTreeMap::new() } };
    // Together, because each waits for a node that does not respond.
    let (traffic, busy) = tokio::join!(biased; controller.peers.traffic(), busy);
    let view = controller.metadata.view();
    let policies = controller.policies.clone();

    let task = controller.env.spawn_blocking(move || {
        let _lock = lock;
        let streams = view.totals().placed + view.totals().opened;
        let busiest = busiest(&traffic);
        let view = view.hypothetical(policy, settings, |id| {
            is_sampled(id, streams, SAMPLE_SIZE) || busiest.contains(&id)
        });

        let recorder = FailureRecorder { planner: Planner(&policies), failures: Mutex::default() };
        let none = ClusterTraffic::default();
        let options = Options {
            busy: &busy,
            traffic: if view.inputs(&recorder).traffic { &traffic } else { &none },
            damping: None,
            has_time: &has_time,
        };

        let mut plan = planner::rebalance(&view, &recorder, &options);
        let forbidden = forbidden(&view, &recorder.planner, &plan, &has_time);
        plan.timed_out |= !has_time();
        Preview {
            view,
            plan,
            forbidden,
            is_sample: streams > SAMPLE_SIZE,
            failures: recorder.failures.into_inner(),
            traffic,
        }
    });

    match task.await {
        Ok(preview) if preview.plan.timed_out => Err(PlanError::TooSlow),
        Ok(preview) => Ok(preview),
        Err(_) => Err(PlanError::BrokeOff),
    }
}

/// Counts the streams that would have to leave their nodes if `active` became `next`, whose policy must be compiled.
/// Blocks while `has_time` returns true.
pub fn evacuation(
    policies: &Policies,
    active: &View,
    next: &View,
    has_time: &dyn Fn() -> bool,
) -> Option<Evacuation> {
    if !next.is_enforced() || has_same_constraints(active, next) {
        return None;
    }

    let streams = next.totals().placed + next.totals().opened;
    let options =
        Options { busy: &BTreeMap::new(), traffic: &ClusterTraffic::default(), damping: None, has_time };
    let mut counted = None;
    for size in EVACUATION_SAMPLES {
        let policy = next.active_policy().policy;
        let view =
            next.hypothetical(policy, next.policy_settings().clone(), |id| is_sampled(id, streams, size));
        let plan = planner::plan(&view, &Planner(policies), &options, Scope::Forbidden);
        if plan.timed_out {
            break;
        }

        let scale = |count: usize| count as u64 * streams.max(size) / size;
        counted = Some(Evacuation {
            moving: scale(plan.steps.len()),
            staying: scale(plan.blocked.len()),
            is_estimate: size < streams,
            is_automatic: view.is_evacuating() || view.auto_rebalance().enabled,
        });
        if size >= streams {
            break;
        }
    }
    counted.filter(|counted| counted.moving + counted.staying > 0)
}

fn has_same_constraints(active: &View, next: &View) -> bool {
    let has_same_labels = active.nodes().map(|node| &node.labels).eq(next.nodes().map(|node| &node.labels));
    let has_same_policy = active.active_policy().policy == next.active_policy().policy;
    has_same_labels && has_same_policy && active.policy_settings() == next.policy_settings()
}

/// A plan moves or blocks every stream on a forbidden node that is not leaving it already, so only those are checked.
fn forbidden(
    view: &View,
    placement: &dyn Placement,
    plan: &Plan,
    has_time: &dyn Fn() -> bool,
) -> Vec<ForbiddenStream> {
    let moved = plan.steps.iter().map(|step| step.transfer.stream);
    let suspects = BTreeSet::from_iter(moved.chain(plan.blocked.iter().map(|(id, _)| *id)));
    let check = |id| {
        let stream = view.stream(id)?;
        let node = stream.destination()?;
        let reason = view.permits(placement, stream, node).err()?;
        Some(ForbiddenStream { stream: stream.name.to_string(), node: node.0, reason: reason.to_string() })
    };
    suspects.into_iter().take_while(|_| has_time()).filter_map(check).collect()
}

fn busiest(traffic: &ClusterTraffic) -> BTreeSet<StreamId> {
    let mut costs: Vec<_> = traffic.streams.iter().map(|(id, it)| (it.total.cost(), *id)).collect();
    costs.sort_by(|a, b| b.0.total_cmp(&a.0));
    costs.into_iter().take(ALWAYS_SAMPLED).map(|(_, id)| id).collect()
}

/// Hashes the id, because streams are often placed in turn and every nth one would be on the same node.
fn is_sampled(id: StreamId, streams: u64, size: u64) -> bool {
    let hash = id.0.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    (u128::from(hash) * u128::from(streams)) >> 64 < u128::from(size)
}

/// A plan leaves a stream in place if the policy fails on it, which would look like a decision.
struct FailureRecorder<'a> {
    planner: Planner<'a>,
    failures: Mutex<BTreeMap<StreamId, Arc<str>>>,
}

impl Placement for FailureRecorder<'_> {
    fn decide(&self, request: &PlaceRequest<'_>) -> Verdict {
        let verdict = self.planner.decide(request);
        let message = match &verdict {
            Verdict::Fault(message) => message.clone(),
            Verdict::Node(node, _) if request.candidates.iter().all(|it| it.id != *node) => {
                format!("node {node} is not a candidate").into()
            }
            _ => return verdict,
        };
        self.failures.lock().insert(request.subject.id, message);
        verdict
    }

    fn inputs(&self, policy: Digest, config: &Config) -> Inputs {
        self.planner.inputs(policy, config)
    }

    fn group(&self, request: &GroupRequest<'_>) -> Result<Option<Arc<str>>, Verdict> {
        self.planner.group(request)
    }

    fn observer(&self) -> &dyn PlacementObserver {
        &()
    }

    fn engine(&self) -> Digest {
        self.planner.engine()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_clusters_are_not_sampled() {
        assert!((0..50_000).all(|id| is_sampled(StreamId(id), SAMPLE_SIZE, SAMPLE_SIZE)));
    }

    #[test]
    fn a_sample_covers_streams_that_were_placed_in_turn() {
        let mut nodes = [0; 100];
        for id in (0..1_000_000).filter(|id| is_sampled(StreamId(*id), 1_000_000, SAMPLE_SIZE)) {
            nodes[id as usize % 100] += 1;
        }
        assert!(nodes.iter().all(|streams| (80..=120).contains(streams)), "{nodes:?}");
    }
}
