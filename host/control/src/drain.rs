//! Transfers the open streams of a draining or stopping node, and tracks those that the policy refuses.

use crate::evaluate::Topology;
use crate::plan::MAX_DRAIN_TRANSFERS;
use crate::{Controller, movement, planner};
use headwater_node_metadata::{NodeId, Session, StreamId, View};
use headwater_node_policy::Purpose;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

const MAX_CALLS_PER_ROUND: usize = 512;
/// A refusal may depend on stream counts or load, so it expires.
const REFUSAL_TTL: Duration = Duration::from_secs(10);
/// A policy may give each stream its own reason.
const MAX_REASONS: usize = 10;

/// The local streams for which the policy refused all other nodes.
#[derive(Default)]
pub struct Refusals {
    /// Outlives `current`, so that a blocked drain stays reported during a retry.
    reasons: BTreeMap<StreamId, Arc<str>>,
    /// Streams that are skipped until `expires`, or until `topology` or `stopping` changes.
    current: BTreeSet<StreamId>,
    expires: Duration,
    topology: Topology,
    stopping: bool,
}

impl Refusals {
    /// Whether all of the node's remaining streams are refused.
    pub fn cover(&self, view: &View, me: Session) -> bool {
        self.apply_to(view, me.node)
            && view.assigned(me.node).total() == view.open_count(me)
            && view.open_in(me).all(|id| self.current.contains(&id))
    }

    fn apply_to(&self, view: &View, node: NodeId) -> bool {
        self.topology == Topology::of(view) && self.stopping == is_stopping(view, node)
    }

    pub(crate) fn by_reason(&self) -> BTreeMap<String, u64> {
        let mut counts = BTreeMap::<&str, u64>::new();
        for reason in self.reasons.values() {
            let listed = counts.len() < MAX_REASONS || counts.contains_key(&**reason);
            *counts.entry(if listed { reason } else { "other reasons" }).or_default() += 1;
        }
        counts.into_iter().map(|(reason, count)| (format!("the policy refuses: {reason}"), count)).collect()
    }

    /// Forgets everything once the drain has ended or has no open stream left to plan.
    pub(crate) fn clear_if_idle(&mut self, view: &View, node: NodeId) {
        if !self.reasons.is_empty()
            && (!view.gives_away(node) || planner::open_streams(view, node).next().is_none())
        {
            *self = Refusals::default();
        }
    }

    /// Drops obsolete refusals and returns the next streams to plan.
    fn next_round(&mut self, view: &View, node: NodeId, now: Duration) -> Vec<StreamId> {
        if now >= self.expires || !self.apply_to(view, node) {
            self.current.clear();
            (self.topology, self.stopping) = (Topology::of(view), is_stopping(view, node));
        }
        let open = || planner::open_streams(view, node).map(|it| it.id);
        let next: Vec<_> = open().filter(|id| !self.current.contains(id)).take(MAX_CALLS_PER_ROUND).collect();
        if next.is_empty() {
            self.reasons = open().filter_map(|id| self.reasons.remove_entry(&id)).collect();
        }
        next
    }
}

fn is_stopping(view: &View, node: NodeId) -> bool {
    view.node(node).and_then(|node| node.live.as_ref()).is_some_and(|live| live.leaving)
}

/// Proposes transfers up to the concurrency limit. Returns false if it made no progress.
pub(crate) async fn round(controller: &Arc<Controller>, node: NodeId) -> bool {
    let Ok(traffic) = controller.traffic(&controller.metadata.view()).await else { return false };
    let _exclusive = controller.movement.draining.write().await;
    let view = controller.metadata.view();
    let refusals = &controller.movement.refusals;
    let clock = &controller.env.clock;
    let capacity = MAX_DRAIN_TRANSFERS.saturating_sub(view.leaving(node).count());
    let mut streams = Vec::new();
    refusals.send_modify(|refusals| streams = refusals.next_round(&view, node, clock.monotonic()));
    let planning = controller.evaluate_concurrently(Purpose::Live, &view, move |view, placement| {
        planner::drain(view, node, placement, &traffic, streams.into_iter(), capacity)
    });
    let Ok(plan) = planning.await else { return false };
    // The drain may have been cancelled during planning.
    if !controller.metadata.view().gives_away(node) {
        return true;
    }
    refusals.send_modify(|refusals| {
        for step in &plan.steps {
            refusals.reasons.remove(&step.transfer.stream);
        }
        for (stream, reason) in &plan.blocked {
            refusals.reasons.insert(*stream, reason.clone());
            refusals.current.insert(*stream);
            refusals.expires = clock.monotonic() + REFUSAL_TTL;
        }
    });
    movement::start(controller, plan.steps).await > 0 || !plan.blocked.is_empty()
}
