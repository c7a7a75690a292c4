//! Shadow evaluation: replays this node's placements and routes against a candidate policy.
//!
//! Decisions are recorded in bounded queues; overflow is skipped and counted. `judge` calls the candidate
//! later, off the request path. Its results are only compared and reported.

use crate::context;
use crate::counters::{Cause, Counters};
use crate::engine::Limits;
use crate::placement::{self, PlaceInput};
use crate::program::Program;
use crate::routing::{
    self, Action, Decision, Operation, Ownership, Pool, RequestData, RequestSource, RouteRequest,
    ShadowClasses, validate_action,
};
use crossbeam_queue::ArrayQueue;
use headwater_node_env::{add, count};
use headwater_node_metadata::decision::{self, Config, Context};
use headwater_node_metadata::{Digest, NodeId, State, Stream, View, least_ratio};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// Queue capacities. A queued placement retains the state that it was made in.
const MAX_PLACEMENTS: usize = 256;
const MAX_ROUTES: usize = 4096;
/// Number of recent examples retained per kind of difference.
const MAX_EXAMPLES: usize = 3;

/// How a shadow policy's decisions compare with the actual ones.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Findings {
    /// The results for placements.
    pub placements: Tally,
    /// The results for routes.
    pub routes: Tally,
    /// Decisions that were not evaluated because there were too many.
    pub skipped: u64,
}

/// The results for one kind of decision.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tally {
    /// The number of identical decisions.
    pub agreed: u64,
    /// Differences by the shadow policy's result: `other-node`, `serve-here`, `redirect`, `forward`,
    /// `other-address`, `refuse`, `reject`, or the cause of its failure.
    pub differed: BTreeMap<String, Differences>,
}

/// Differences of one kind.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Differences {
    /// The number of differences.
    pub count: u64,
    /// The most recent examples.
    pub examples: Vec<Example>,
}

/// A decision on which the shadow policy differs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Example {
    /// A description of the input.
    pub asked: String,
    /// The actual decision.
    pub decided: String,
    /// The shadow policy's decision.
    pub candidate: String,
}

impl Findings {
    /// Merges the findings of another node.
    pub fn add(&mut self, other: Findings) {
        self.skipped += other.skipped;
        for (mine, theirs) in [(&mut self.placements, other.placements), (&mut self.routes, other.routes)] {
            mine.agreed += theirs.agreed;
            for (kind, differences) in theirs.differed {
                let mine = mine.differed.entry(kind).or_default();
                mine.count += differences.count;
                mine.examples.extend(differences.examples);
                mine.examples.truncate(MAX_EXAMPLES);
            }
        }
    }
}

impl Tally {
    /// The number of evaluated decisions.
    pub fn judged(&self) -> u64 {
        self.agreed + self.differed.values().map(|it| it.count).sum::<u64>()
    }

    fn take(&mut self, verdict: Option<(&str, Example)>) {
        let Some((kind, example)) = verdict else {
            self.agreed += 1;
            return;
        };
        let differences = self.differed.entry(kind.to_owned()).or_default();
        differences.count += 1;
        differences.examples.retain(|earlier| *earlier != example);
        differences.examples.insert(0, example);
        differences.examples.truncate(MAX_EXAMPLES);
    }
}

struct Placed {
    state: View,
    stream: Arc<Stream>,
    node: NodeId,
    cause: decision::PlacementCause,
}

struct Routed {
    operation: Operation,
    ownership: Ownership,
    action: Action,
    request: Option<Box<RequestData>>,
}

/// The shadow policy on one node.
pub(crate) struct Shadow {
    pub(crate) policy: Digest,
    pub(crate) config: Config,
    here: NodeId,
    placement: Program,
    pub(crate) routing: Pool,
    /// Separate from the node's counters, which describe only the active policy.
    counters: Counters,
    placed: ArrayQueue<Placed>,
    routed: ArrayQueue<Routed>,
    skipped: AtomicU64,
    findings: Mutex<Findings>,
    pub(crate) classes: ShadowClasses,
}

impl Shadow {
    pub(crate) fn new(
        policy: Digest,
        config: Config,
        here: NodeId,
        placement: Program,
        routing: Program,
        now: Duration,
    ) -> Shadow {
        Shadow {
            policy,
            config,
            here,
            placement,
            routing: Pool::new(routing, Limits::STANDARD, 1),
            counters: Counters::default(),
            placed: ArrayQueue::new(MAX_PLACEMENTS),
            routed: ArrayQueue::new(MAX_ROUTES),
            skipped: AtomicU64::new(0),
            findings: Mutex::default(),
            classes: ShadowClasses::new(now),
        }
    }

    /// Queues a placement if this node proposed it, so that each is evaluated on one node.
    pub(crate) fn placed(
        &self,
        state: &State,
        proposer: NodeId,
        stream: &Arc<Stream>,
        node: NodeId,
        cause: decision::PlacementCause,
    ) {
        if proposer != self.here {
            return;
        }
        // Check first, so that a full queue costs no clone.
        let noted = !self.placed.is_full()
            && self.placed.push(Placed { state: state.view(), stream: stream.clone(), node, cause }).is_ok();
        add(&self.skipped, u64::from(!noted));
    }

    /// Queues a routing decision.
    pub(crate) fn routed(
        &self,
        operation: Operation,
        ownership: Ownership,
        action: &Action,
        request: Option<&dyn RequestSource>,
    ) {
        // A report names the path and the client, even if the policy does not read them.
        let copy = |request: &dyn RequestSource| RequestData {
            path: request.path().to_owned(),
            client: request.client(),
            ..self.visible(request).unwrap_or_default()
        };
        let capture = || Routed {
            operation,
            ownership,
            action: action.clone(),
            request: request.map(|request| Box::new(copy(request))),
        };
        if self.routed.is_full() || self.routed.push(capture()).is_err() {
            count(&self.skipped);
        }
    }

    /// What the policy sees of a request.
    fn visible(&self, request: &dyn RequestSource) -> Option<RequestData> {
        self.placement.needs_request().then(|| RequestData::capture(request, &self.placement))
    }

    pub(crate) fn findings(&self) -> Findings {
        Findings { skipped: self.skipped.load(Relaxed), ..self.findings.lock().clone() }
    }

    /// Evaluates the queued decisions while `time` returns true. Blocks.
    pub(crate) fn judge(&self, now: Duration, is_node: impl Fn(NodeId) -> bool, time: impl Fn() -> bool) {
        // Decisions queued in the meantime wait for the next call.
        for _ in 0..self.placed.len() {
            let Some(placed) = time().then(|| self.placed.pop()).flatten() else { break };
            match self.place(&placed) {
                Ok(verdict) => self.findings.lock().placements.take(verdict),
                // The host had no free instance.
                Err(()) => count(&self.skipped),
            }
        }
        for _ in 0..self.routed.len() {
            let Some(routed) = time().then(|| self.routed.pop()).flatten() else { break };
            let verdict = self.route(now, routed, &is_node);
            self.findings.lock().routes.take(verdict);
        }
    }

    fn place(&self, placed: &Placed) -> Result<Option<(&'static str, Example)>, ()> {
        let Placed { state, stream, node, cause } = placed;
        let needs = state.policy(self.policy).map(|policy| policy.needs).unwrap_or_default();
        let subject = state.subject(needs, self.here, stream);
        let candidates = state.candidates(needs);
        let previous = stream.ownership.last_node();
        let trigger = state.trigger_for(stream);

        let inputs = self.placement.inputs();
        let group = inputs.groups.then(|| context::group(&self.placement, Limits::STANDARD, &subject.name));
        let result = group.unwrap_or(Ok(None)).and_then(|group| {
            let context =
                inputs.any().then(|| Context { cause: *cause, ..state.context_for(needs, inputs, group) });
            let input = PlaceInput {
                subject: &subject,
                candidates: &candidates,
                previous,
                trigger,
                context: context.as_ref(),
            };
            placement::place_in_group(&self.placement, Limits::STANDARD, input)
        });

        let is_v3 = self.placement.linked().is_configurable();
        // In 0.3.0, "no preference" is a regular verdict, so its effect is compared.
        let default = least_ratio::choose(&candidates).filter(|_| is_v3);
        let (kind, candidate) = match result {
            Ok(result) if result.refused => ("refuse", format!("refuse: {}", result.reason)),
            Ok(result) => match (result.node.or(default), result.validate(&candidates)) {
                (Some(named), _) if named == *node => return Ok(None),
                (Some(named), Ok(())) => ("other-node", format!("node {named}")),
                (Some(named), Err(fault)) => (fault.cause.as_str(), format!("node {named}")),
                (None, _) => failed(Cause::NoAnswer),
            },
            Err(fault) if fault.cause == Cause::Host => return Err(()),
            Err(fault) if is_v3 => (fault.cause.as_str(), fault.to_string()),
            Err(fault) => failed(fault.cause),
        };

        let asked = format!("place {} for node {}", stream.name, self.here);
        Ok(Some((kind, Example { asked, decided: format!("node {node}"), candidate })))
    }

    fn route(
        &self,
        now: Duration,
        routed: Routed,
        is_node: impl Fn(NodeId) -> bool,
    ) -> Option<(&'static str, Example)> {
        let Routed { operation, ownership, action, request: data } = routed;
        let visible = data.as_deref().and_then(|data| self.visible(data));
        let request = visible.as_ref().map(|data| data as &dyn RequestSource);
        let request = RouteRequest::new(self.here, operation, ownership, request);
        let result = self.routing.route(&self.counters, request);
        let result = result.map(|result| validate_action(result, self.here, is_node));
        let (kind, candidate) = match &result {
            Ok(Ok(result)) => (instead(&action, result)?, describe_action(result)),
            Ok(Err(cause)) => failed(*cause),
            Err(fault) if self.placement.linked().is_configurable() => {
                (fault.cause.as_str(), fault.to_string())
            }
            Err(fault) => failed(fault.cause),
        };

        if let Some(request) = data.as_deref() {
            let routed = routing::Routed { operation, ownership, action: &action, request };
            let chosen = result.ok().and_then(Result::ok);
            let outcome = chosen.as_ref().ok_or(candidate.as_str());
            self.classes.record(now, routed, kind, outcome, self.placement.headers());
        }

        let request = data.map_or_else(|| operation.as_str().to_owned(), |data| data.describe(operation));
        let asked = format!("{request} at node {} ({})", self.here, describe_ownership(ownership));
        Some((kind, Example { asked, decided: describe_action(&action), candidate }))
    }
}

fn describe_ownership(ownership: Ownership) -> String {
    match ownership {
        Ownership::Unregistered => "no such stream".to_owned(),
        Ownership::Unplaced => "not placed".to_owned(),
        Ownership::Placed(node) => format!("placed on node {node}"),
        Ownership::Opened(node) => format!("open on node {node}"),
        Ownership::Transferring { source, target } => format!("moving from node {source} to {target}"),
        Ownership::Closed(node) => format!("released by node {node}"),
    }
}

fn describe_action(action: &Action) -> String {
    match action {
        Action::Route(Decision::Here) => "serve".to_owned(),
        Action::Route(Decision::Redirect(node)) => format!("redirect to node {node}"),
        Action::Route(Decision::Forward(node)) => format!("forward to node {node}"),
        Action::RedirectTo(node, address) => format!("redirect to the address {address:?} of node {node}"),
        Action::Reject(status, reason) => format!("reject with {status} {reason}"),
    }
}

fn failed(cause: Cause) -> (&'static str, String) {
    (cause.as_str(), cause.as_str().to_owned())
}

/// Classifies how the shadow policy's action differs from the actual one.
fn instead(decided: &Action, candidate: &Action) -> Option<&'static str> {
    use Decision::{Forward, Here, Redirect};
    match (decided.decision(), candidate.decision()) {
        _ if decided == candidate => None,
        _ if matches!(candidate, Action::Reject(..)) => Some("reject"),
        (Redirect(one), Redirect(other)) if one == other => Some("other-address"),
        (Redirect(_), Redirect(_)) | (Forward(_), Forward(_)) => Some("other-node"),
        (_, Here) => Some("serve-here"),
        (_, Redirect(_)) => Some("redirect"),
        (_, Forward(_)) => Some("forward"),
    }
}
