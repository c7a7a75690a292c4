//! Requests an owner for a stream and reports why there is none.

use crate::Inner;
use crate::api::StreamError;
use crate::lifecycle::step::{is_only_choice, replaceable_choice};
use crate::log::Log;
use headwater_node_env::count;
use headwater_node_metadata::decision::{POLICY_FAILED, PlacementCause};
use headwater_node_metadata::{Answer, Digest, Node, NodeId, Outcome, Rejection, Stream, StreamId, View};
use std::sync::Arc;
use std::time::Duration;

/// Maximum nodes listed in a placement error.
const MAX_LISTED_NODES: usize = 20;
/// How long a refusal is reused. Otherwise every retry would add a log entry and a policy call on each node.
const REFUSAL_TTL_MS: u64 = 250;
const CREATE_PLACEMENT_TIMEOUT: Duration = Duration::from_secs(1);
/// How long the chosen node must be unreachable before another one reopens its stream. A killed node is evicted before
/// that, so that the policy can spread its streams over all survivors.
const REOPEN_AFTER: Duration = Duration::from_secs(1);

/// Whether `here` should reopen a stream itself, because it cannot reach the node that was chosen to reopen it.
pub fn should_reopen_here(log: &dyn Log, view: &View, stream: &Stream, here: NodeId) -> bool {
    let outage = replaceable_choice(view, stream, here).and_then(|chosen| log.unreachable_for(chosen));
    outage.is_some_and(|lasted| lasted >= REOPEN_AFTER)
}

impl Inner {
    /// Requests placement and returns the chosen node and deciding policy. Fails with `Moved` if the stream
    /// was already elsewhere. Returns `None` if it is missing or cannot be opened yet, which the caller sees
    /// in the next view.
    pub(crate) async fn place(
        self: &Arc<Self>,
        id: StreamId,
        cause: PlacementCause,
    ) -> Result<Option<(NodeId, Digest)>, StreamError> {
        if !self.opens_with_placement(&self.log.view(), id) {
            return self.propose_place(id, cause).await;
        }
        self.open_once(id, self.deadline()).await?;
        let view = self.log.view();
        Ok(view.history(id).last().map(|event| (self.me(), event.decision.by)))
    }

    /// Whether the opener proposes `Place` and `Open` together.
    pub(crate) fn opens_with_placement(&self, view: &View, id: StreamId) -> bool {
        view.stream(id).is_some_and(|stream| is_only_choice(view, stream, self.me()))
    }

    /// Like [`Inner::place`], but never opens the stream.
    pub(crate) async fn propose_place(
        &self,
        id: StreamId,
        cause: PlacementCause,
    ) -> Result<Option<(NodeId, Digest)>, StreamError> {
        // Placement would name the retired session's node, which may be down again.
        if self.waits_for_recovery(id) {
            return Ok(None);
        }
        self.check_not_refused(id)?;

        let command = self.log.view().place_command(id, cause);
        match self.propose(command).await? {
            Outcome::Applied(Answer::Placed { node, by }) => {
                count(&self.counters.places);
                Ok(Some((node, by)))
            }
            Outcome::Applied(Answer::PlacementRefused(reason)) => Err(refused(&reason)),
            Outcome::Redundant(Answer::Owner(node)) => {
                count(&self.counters.places_redundant);
                if node == self.me() { Ok(None) } else { Err(StreamError::Moved(node)) }
            }
            Outcome::Rejected(
                Rejection::WaitsForRecovery(_) | Rejection::NoStream(_) | Rejection::StaleDecision,
            ) => Ok(None),
            Outcome::Rejected(Rejection::NoCandidate) => {
                Err(StreamError::NoCandidate(explain_no_candidate(&self.log.view()).into()))
            }
            Outcome::Rejected(Rejection::NotRegistered { .. }) => Err(StreamError::Fenced),
            other => {
                tracing::warn!(stream = %id, ?other, "stream placement was rejected");
                Err(StreamError::unavailable("the stream could not be placed"))
            }
        }
    }

    /// Follows a `CreatePlaced`, in which apply cannot run the policy while the nodes have different engines.
    pub(crate) async fn finish_placement(&self, id: StreamId) {
        if self.log.view().proposer_decides() {
            // The stream exists, so the create succeeds whatever becomes of this.
            self.env.timeout(CREATE_PLACEMENT_TIMEOUT, self.propose_place(id, PlacementCause::Write)).await;
        } else if self.log.view().history(id).first().is_some_and(|event| event.decision.node.is_some()) {
            count(&self.counters.places);
        }
    }

    fn waits_for_recovery(&self, id: StreamId) -> bool {
        let view = self.log.view();
        view.stream(id).is_some_and(|stream| view.waits_for_recovery(stream).is_some())
    }

    fn check_not_refused(&self, id: StreamId) -> Result<(), StreamError> {
        let view = self.log.view();
        let refusal = view.history(id).last().filter(|event| {
            event.decision.node.is_none()
                && event.index > view.evacuation_index()
                && event.at_ms.abs_diff(self.env.now_ms()) < REFUSAL_TTL_MS
        });
        refusal.map_or(Ok(()), |event| Err(refused(&event.decision.reason)))
    }
}

/// A policy words its refusals for clients, but the message of a panic can quote its configuration.
fn refused(reason: &str) -> StreamError {
    if reason.starts_with(POLICY_FAILED) {
        return StreamError::NoCandidate("the placement policy failed".into());
    }
    StreamError::NoCandidate(format!("the placement policy refused the stream: {reason}").into())
}

/// Explains why each node is not accepting streams.
fn explain_no_candidate(view: &View) -> String {
    let why = |node: &Node| match &node.live {
        None => "is not registered",
        Some(live) if live.leaving => "is stopping",
        Some(_) if node.draining => "is draining",
        Some(_) => "has no slots",
    };
    // Running nodes first, because a cluster may know many that have left.
    let nodes = view.registered_nodes().chain(view.nodes().filter(|node| node.live.is_none()));
    let nodes =
        nodes.filter(|node| !node.takes_streams() && !view.is_removed(node.id)).take(MAX_LISTED_NODES);
    let nodes: Vec<_> = nodes.map(|node| format!("node {} {}", node.id, why(node))).collect();
    format!("no node accepts streams: {}", nodes.join(", "))
}
