//! Routes a stream request. The policy and `step.rs` decide, and [`Router`] does the I/O.

mod admission;
mod archive;
mod local;
mod redirect;
mod relay;
mod remote;
mod reserve;
mod step;

use crate::body::Body;
use crate::error::{Problem, RETRY_AFTER};
use crate::exchange::Exchange;
use crate::fanout::Audiences;
use crate::forward::Resends;
use crate::handlers::stream::Failure;
use crate::observation::Observation;
use crate::policy::PolicyInput;
use crate::policy::validate::{self, Route};
use crate::request::StreamRequest;
use crate::shared::{Shared, VIEW_POLL};
use crate::target::{self, Target};
use headwater_node_env::{boxed, count};
use headwater_node_metadata::{Digest, Effective, NodeId, Stream, View};
use headwater_node_policy::{Action, Decision, Ownership};
use headwater_node_stream::{has_to_be_placed, may_revive, should_reopen_here};
use http::{HeaderValue, Response, request};
use std::sync::Arc;
use std::time::Duration;
use step::{Attempts, Facts, Retry, Step};

/// How long requests wait for a failover after an owner has become unreachable. If none happens, the fault may be in
/// this node's own link, so requests are sent to the owner again.
const FAILOVER_WAIT: Duration = Duration::from_secs(3);

/// One request being routed.
pub(crate) struct Router<'a> {
    pub shared: &'a Arc<Shared>,
    pub audiences: &'a Arc<Audiences>,
    pub input: PolicyInput<'a>,
    pub head: &'a request::Parts,
    pub id: &'a HeaderValue,
    pub exchange: &'a mut Exchange,
    pub observation: &'a mut Observation,
    pub request: StreamRequest,
    /// The policy that placed the stream, if this request caused the placement.
    pub placed_by: Option<Digest>,
    /// The request has found its stream released. This node then responds to the client, whichever node reopens it.
    pub revives: bool,
    pub resends: Resends,
    /// The index of the view by which the request was last routed.
    pub view_index: u64,
    /// Whether that view has any quota.
    pub has_quotas: bool,
}

/// Why a request is routed again.
enum Repeat {
    /// The response to a read needs this many bytes, which are not free.
    ForMemory(usize),
    /// The attempt has failed, and may succeed with a later view.
    AfterFailure,
}

impl Router<'_> {
    /// Routes the request until it has a response for its sender.
    pub(crate) async fn run(&mut self) -> Result<Response<Body>, Problem> {
        loop {
            // In a block, or this future would keep room for the outcome while it waits.
            let repeat = {
                let mut outcome = self.attempt().await;
                match self.reason_to_repeat(&mut outcome) {
                    Some(repeat) => repeat,
                    None => return self.resends.conclude(self.head, self.exchange, outcome),
                }
            };

            match repeat {
                Repeat::ForMemory(bytes) => boxed(|| self.wait_for_memory(bytes)).await?,
                Repeat::AfterFailure => {
                    headwater_node_env::fail_point_blocking!("http.resend");
                    boxed(|| self.shared.wait_for_view(self.view_index)).await;
                }
            }
        }
    }

    /// Returns `None` if the outcome of an attempt is final.
    fn reason_to_repeat(&mut self, outcome: &mut Result<Response<Body>, Problem>) -> Option<Repeat> {
        if let Some(bytes) = self.missing_memory(outcome) {
            return Some(Repeat::ForMemory(bytes));
        }

        let should_resend =
            self.resends.should_resend(self.shared, self.input.sender, self.exchange, outcome);
        should_resend.then_some(Repeat::AfterFailure)
    }

    /// Routes the request until a node responds.
    async fn attempt(&mut self) -> Result<Response<Body>, Problem> {
        let shared = self.shared;
        let mut attempts = Attempts::default();
        loop {
            // Drop the view before any wait, because an old view keeps old metadata and its cache in memory.
            let (target, route, facts) = {
                let view = self.input.view(self.exchange.deadline()).await?;
                self.view_index = view.index();
                self.has_quotas = shared.ledger.follow_quotas(&view);
                let stream = view.stream_by_name(self.head.uri.path());
                let target = stream.map(|stream| Target::of(&view, stream));
                let (route, facts) = self.inspect(&view, stream)?;
                (target, route, facts)
            };

            let id = target.as_ref().map(|target| target.id);
            match attempts.next_step(facts) {
                Step::CatchUp => boxed(|| self.catch_up()).await?,
                Step::Barrier => boxed(|| shared.read_barrier(self.exchange.deadline())).await?,
                Step::Send(node) if self.is_failing_over(node) => {
                    self.resends.delayed();
                    boxed(|| shared.wait_for_view(self.view_index)).await;
                }
                Step::Send(node) => return boxed(|| self.send(self.view_index, route, id, node)).await,
                Step::Serve => {
                    self.input.record(facts.operation, &route, &Action::Route(Decision::Here));
                    let owner = match self.serve(facts.needs_placement, target.as_ref()).await {
                        Ok(response) => return self.release(Ok(response), target.as_ref()).await,
                        Err(Failure::Problem(problem)) => {
                            return self.release(Err(problem), target.as_ref()).await;
                        }
                        Err(Failure::Moved(owner)) => owner,
                    };

                    self.record_move()?;
                    match attempts.moved(shared.node, owner) {
                        Retry::Now => {}
                        Retry::After(delay) => shared.env.clock.sleep(delay).await,
                        Retry::Send(node) => {
                            // The policy has not yet chosen how to reach this owner.
                            let view = self.input.view(self.exchange.deadline()).await?;
                            let route = self.input.route(&view, facts.operation, Ownership::Opened(node))?;
                            let index = view.index();
                            drop(view);
                            return boxed(|| self.send(index, route, id, node)).await;
                        }
                    }
                }
            }
        }
    }

    /// Calls the policy, and gathers what `step.rs` needs to know from this view.
    fn inspect(&mut self, view: &View, stream: Option<&Arc<Stream>>) -> Result<(Route, Facts), Problem> {
        let operation = self.request.operation;
        // A new fork is created by the owner of its source.
        let subject = stream.or_else(|| view.stream_by_name(&self.request.fork.as_ref()?.source));
        let effective = subject.map_or(Effective::Unregistered, |stream| view.effective(stream));
        let ownership = target::ownership(effective);

        let route = self.input.route(view, operation, ownership)?;
        if let Some(fork) = &self.request.fork {
            self.input.admit_fork(view, &fork.source)?;
        }
        tracing::debug!(?effective, decision = %route.action, "routed");

        let here = self.shared.node;
        self.revives |= subject.is_some_and(|stream| may_revive(view, stream, here));
        let reopens_here =
            subject.is_some_and(|stream| should_reopen_here(&*self.shared.log, view, stream, here));

        let facts = Facts {
            sender: self.input.sender,
            operation,
            decision: if reopens_here { Decision::Here } else { route.action.decision() },
            exists: stream.is_some(),
            has_owner: target::owner(ownership).is_some(),
            needs_placement: has_to_be_placed(view, effective, here)
                && stream.is_some_and(|stream| validate::needs_owner(operation, stream)),
            view_is_behind: view.index() < self.shared.watermarks.heard(),
        };
        Ok((route, facts))
    }

    /// Records that the stream has moved. Fails if there is no time left to follow it.
    fn record_move(&mut self) -> Result<(), Problem> {
        count(&self.shared.counters.moved);
        self.resends.delayed();
        if self.shared.env.clock.monotonic() >= self.exchange.deadline() {
            return Err(Problem::unavailable("timed out waiting for stream transfer", RETRY_AFTER));
        }
        Ok(())
    }

    /// Admits a live read once, however often it is routed.
    fn admit_reader(&mut self) -> Result<(), Problem> {
        if self.exchange.reader.is_none() {
            // First, so that a refused reader displaces nobody.
            let slot = self.exchange.payer.billed().cloned().unwrap_or_default().admit_reader()?;
            let holder = self.exchange.grant.as_ref().map(|grant| grant.holder());
            let reader = self.shared.capacity.admit_reader(slot, self.head, self.input.connection, holder)?;
            self.exchange.reader = Some(Box::new(reader));
        }
        Ok(())
    }

    /// Whether an owner is unreachable and is likely to be replaced before the request's deadline.
    fn is_failing_over(&self, owner: NodeId) -> bool {
        let view = self.shared.log.view();
        view.session_of(owner).is_some_and(|session| {
            self.shared.log.unreachable_for(session).is_some_and(|time| time < FAILOVER_WAIT)
                && view.lease_bound(session).is_some()
                && !self.shared.is_cut_off()
                && self.shared.env.clock.monotonic() + FAILOVER_WAIT < self.exchange.deadline()
        })
    }

    /// Waits for the entries that peers have announced: one of them may be why the client was sent here.
    async fn catch_up(&self) -> Result<(), Problem> {
        count(&self.shared.counters.caught_up);
        let watermark = self.shared.watermarks.heard();
        let mut views = self.shared.log.views();
        let env = &self.shared.env;

        loop {
            let left = self.exchange.deadline().saturating_sub(env.clock.monotonic());
            match env.timeout(left.min(VIEW_POLL), views.wait_for(|index| *index >= watermark)).await {
                Some(Ok(_)) => return Ok(()),
                // A node that is cut off from the leader still hears of entries from other peers.
                None if left > VIEW_POLL && !self.shared.is_cut_off() => {}
                _ => {
                    return Err(Problem::unavailable(
                        "this node's view of the cluster is behind",
                        RETRY_AFTER,
                    ));
                }
            }
        }
    }
}
