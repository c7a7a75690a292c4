//! Placement for apply and for planners.
//!
//! A guest fault is counted and returned. A slow placement is only counted, because timing differs between
//! nodes. A host error makes apply retry and eventually stops the node, because a different result would fork
//! the state.

use super::{Compiled, HostFailure, NotReady, Policies, PolicyEntry, should_log};
use crate::code::{Budget, Code, CompileError, compile, compile_in_process};
use crate::counters::Cause;
use crate::engine::Limits;
use crate::fault::Fault;
use crate::program::Program;
use crate::time_budget::Timing;
use crate::{context, placement, scenario};
use bytes::Bytes;
use headwater_node_env::{Backoff, count};
use headwater_node_metadata::decision::{self, Config, GroupRequest, Inputs, PlaceRequest, Trigger, Verdict};
use headwater_node_metadata::{
    Candidate, Chosen, Digest, NodeId, Placement, PlacementObserver, State, Stream, StreamId, Subject,
};
use std::sync::Arc;
use std::time::Duration;

/// Whether the cluster acts on the result of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// The cluster acts on it, so a fault counts against the policy.
    Live,
    /// The result is only reported or compared.
    DryRun,
}

impl Compiled {
    fn program(&self, config: &Config) -> Result<Program, Fault> {
        Ok(self.placement.with(self.prepare(config)?))
    }
}

/// Compiles a policy that a log entry needs. If that exceeds the limits, it tries again without them, because this node
/// must reach the same result as the others.
fn compile_for_apply(policy: Digest, component: &[u8]) -> Result<Code, CompileError> {
    match compile(component, Budget::URGENT) {
        Err(CompileError::TooCostly(why) | CompileError::Host(why)) => {
            // Log first: if compiling exhausts the memory and the kernel kills the node, nothing else records why.
            tracing::warn!(
                %policy, %why,
                "compiling the policy in the node's own process, without limits, because the metadata log needs it"
            );
            compile_in_process(component)
        }
        done => done,
    }
}

impl Policies {
    /// Runs `call` for apply, which waits for the component, its compilation and host resources.
    fn run_for_apply<T>(
        &self,
        policy: Digest,
        config: &Config,
        call: impl Fn(&PolicyEntry, &Program) -> Result<T, Fault>,
    ) -> Result<T, Fault> {
        let Some(entry) = self.await_arrival(policy) else {
            self.stop(policy, "the component to be replicated".to_owned());
        };
        let compile = |component: &[u8]| compile_for_apply(policy, component);
        let attempt = || {
            let compiled =
                self.compiled(&entry, compile).map_err(Fault::host)?.as_ref().map_err(|_| broken())?;
            call(&entry, &compiled.program(config)?)
        };
        let result = self.retry_host_errors(|| match attempt() {
            Err(fault) if fault.cause == Cause::Host => Err(fault.to_string()),
            result => Ok(result),
        });
        result.unwrap_or_else(|missing| self.stop(policy, missing))
    }

    /// Runs `call` if the policy is compiled. If it is not, or the call fails, the error is the verdict to use instead.
    fn run_for_plan<T>(
        &self,
        purpose: Purpose,
        policy: Digest,
        config: &Config,
        call: impl FnOnce(&Program) -> Result<T, Fault>,
    ) -> Result<T, Verdict> {
        let program = match self.find(policy).as_deref().map(PolicyEntry::ready) {
            Some(Ok(compiled)) => compiled.program(config),
            Some(Err(NotReady::Broken(..))) => Err(broken()),
            _ => return Err(Verdict::Refuse("the policy is not compiled on this node yet".into())),
        };
        program.and_then(|program| call(&program)).map_err(|fault| match fault.cause {
            Cause::Host => {
                Verdict::Refuse(format!("cannot run the policy: failed to allocate {fault}").into())
            }
            _ if purpose == Purpose::Live => self.failed(policy, fault),
            _ => Verdict::Fault(fault.message),
        })
    }

    fn decide_for_plan(&self, purpose: Purpose, request: &PlaceRequest<'_>) -> Verdict {
        let call = |program: &Program| self.call_place(purpose, program, request);
        let (Ok(verdict) | Err(verdict)) = self.run_for_plan(purpose, request.policy, request.config, call);
        verdict
    }

    fn group_for_plan(
        &self,
        purpose: Purpose,
        request: &GroupRequest<'_>,
    ) -> Result<Option<Arc<str>>, Verdict> {
        let call = |program: &Program| self.call_group(purpose, program, request);
        self.run_for_plan(purpose, request.policy, request.config, call)
    }

    /// Counts a failure.
    fn failed(&self, policy: Digest, Fault { cause, replicated, .. }: Fault) -> Verdict {
        if let Some(entry) = self.find(policy) {
            entry.fault(cause);
        }
        self.fell_back(policy, cause);
        Verdict::Fault(replicated)
    }

    fn timed_place(
        &self,
        entry: &PolicyEntry,
        program: &Program,
        request: &PlaceRequest<'_>,
    ) -> Result<Verdict, Fault> {
        let (result, timing) =
            Timing::of(&*self.options.clock, || self.call_place(Purpose::Live, program, request));
        self.counters.placement_latency.observe(timing.elapsed);
        let verdict = result?;
        if !entry.time.spend(timing.cpu, placement::time(request.candidates.len())) {
            // Keep the result, because the other nodes have the same one.
            entry.fault(Cause::Slow);
        }
        Ok(verdict)
    }

    /// Calls the policy and logs a failure with its input.
    fn call_place(
        &self,
        purpose: Purpose,
        program: &Program,
        request: &PlaceRequest<'_>,
    ) -> Result<Verdict, Fault> {
        let result = placement::place(program, Limits::STANDARD, request.into());
        if let Err(fault) = result.clone().and_then(|result| result.validate(request.candidates)) {
            let describe = || (summary(request), scenario::export_placement(request));
            self.record_placement(purpose, request.policy, &fault, describe);
        }
        Ok(result?.verdict())
    }

    /// Names a stream's group and logs a failure.
    fn call_group(
        &self,
        purpose: Purpose,
        program: &Program,
        request: &GroupRequest<'_>,
    ) -> Result<Option<Arc<str>>, Fault> {
        let GroupRequest { policy, config, name } = *request;
        context::group(program, Limits::STANDARD, name).inspect_err(|fault| {
            // Export the failure as a placement with made-up inputs. Any placement of this stream reproduces it.
            let proposer = NodeId(1);
            let subject = &Subject {
                id: StreamId(1),
                name: name.into(),
                content_type: "text/plain".into(),
                proposer,
                proposer_labels: [].into(),
                labels: Default::default(),
            };
            let candidates =
                &[Candidate { id: proposer, slots: 1, assigned: 0, labels: [].into(), load: None }];
            let trigger = Trigger::FirstUse;
            let request =
                PlaceRequest { policy, config, subject, candidates, previous: None, trigger, context: None };
            let describe = || (format!("group of {name}"), scenario::export_placement(&request));
            self.record_placement(purpose, policy, fault, describe);
        })
    }

    /// Logs a failure. `describe` returns a summary of the input and a scenario.
    fn record_placement(
        &self,
        purpose: Purpose,
        policy: Digest,
        fault: &Fault,
        describe: impl FnOnce() -> (String, String),
    ) {
        match purpose {
            Purpose::Live => self.record_in(&self.place_failures, policy, fault, describe),
            Purpose::DryRun => self.record_in(&self.dry_run_failures, policy, fault, || {
                let (input, scenario) = describe();
                (format!("dry run: {input}"), scenario)
            }),
        }
    }

    /// Waits for a policy's component, up to the configured timeout.
    fn await_arrival(&self, digest: Digest) -> Option<Arc<PolicyEntry>> {
        let mut arrived = self.arrived.lock();
        if !arrived.contains_key(&digest) {
            count(&self.counters.waits);
            tracing::warn!(policy = %digest, "placement is waiting for the policy component");
            self.arrival.wait_while_for(&mut arrived, |a| !a.contains_key(&digest), self.options.patience);
        }
        arrived.get(&digest).cloned()
    }

    /// Retries host errors with exponential backoff, up to the configured timeout.
    fn retry_host_errors<T>(&self, mut attempt: impl FnMut() -> Result<T, String>) -> Result<T, String> {
        let mut backoff = Backoff::new(Duration::from_millis(1), Duration::from_millis(250));
        let mut waited = Duration::ZERO;
        loop {
            match attempt() {
                Err(missing) if waited < self.options.patience => {
                    count(&self.counters.waits);
                    tracing::warn!(%missing, "placement is waiting for host resources");
                    let delay = backoff.next_delay();
                    sleep_blocking(delay);
                    waited += delay;
                }
                done => return done,
            }
        }
    }

    fn fell_back(&self, policy: Digest, cause: Cause) {
        let times = self.counters.placement_fell_back(cause);
        if should_log(times) {
            let cause = cause.as_str();
            tracing::warn!(%policy, cause, times, "policy placement failed; see `headwater policy log`");
        }
    }

    fn stop(&self, policy: Digest, missing: String) -> ! {
        let failure = HostFailure { policy, missing };
        tracing::error!(%failure, "fatal policy host failure; stopping the node");
        (self.options.on_host_failure)(&failure);
        panic!("{failure}");
    }
}

/// Uses real time even in a simulation: apply is waiting for real resources, on its own thread.
#[allow(clippy::disallowed_methods)]
fn sleep_blocking(pause: Duration) {
    std::thread::sleep(pause);
}

/// The fault of a policy that does not compile. It omits the compiler's message, which may differ between nodes.
fn broken() -> Fault {
    Fault::of(Cause::Broken, "it cannot run in this version of headwater")
}

fn summary(request: &PlaceRequest<'_>) -> String {
    const MAX_LISTED: usize = 10;
    let PlaceRequest { subject, candidates, previous, trigger, .. } = request;
    let mut nodes: Vec<_> = candidates.iter().take(MAX_LISTED).map(|node| node.id.to_string()).collect();
    nodes.extend((candidates.len() > MAX_LISTED).then(|| "...".to_owned()));
    let previous = previous.map(|node| format!(", previous owner {node}")).unwrap_or_default();
    format!("place {} ({trigger:?}{previous}, candidates {})", subject.name, nodes.join(","))
}

impl Placement for Policies {
    fn decide(&self, request: &PlaceRequest<'_>) -> Verdict {
        let policy = request.policy;
        count(&self.counters.placements);
        let verdict = match self
            .run_for_apply(policy, request.config, |entry, program| self.timed_place(entry, program, request))
        {
            Ok(verdict) => {
                if matches!(verdict, Verdict::NoPreference(_)) && request.trigger != Trigger::Check {
                    self.counters.placement_fell_back(Cause::NoAnswer);
                }
                verdict
            }
            Err(fault) => self.failed(policy, fault),
        };
        self.decisions.called(request, &verdict);
        verdict
    }

    fn inputs(&self, policy: Digest, config: &Config) -> Inputs {
        // Ignore a failure here, because the placement that follows fails too and reports it.
        self.run_for_apply(policy, config, |_, program| Ok(program.inputs())).unwrap_or_default()
    }

    fn group(&self, request: &GroupRequest<'_>) -> Result<Option<Arc<str>>, Verdict> {
        self.run_for_apply(request.policy, request.config, |_, program| {
            self.call_group(Purpose::Live, program, request)
        })
        .map_err(|fault| self.failed(request.policy, fault))
    }

    fn engine(&self) -> Digest {
        self.fingerprint
    }

    fn observer(&self) -> &dyn PlacementObserver {
        self
    }
}

impl PlacementObserver for Policies {
    fn arrived(&self, policy: Digest, component: &Bytes) {
        self.arrive(policy, component.clone());
    }

    fn not_a_candidate(&self, policy: Digest, named: NodeId) {
        if let Some(arrived) = self.find(policy) {
            arrived.fault(Cause::NotACandidate);
        }
        let times = self.counters.placement_fell_back(Cause::NotACandidate);
        if should_log(times) {
            tracing::warn!(%policy, %named, times, "the policy chose a node that is not a candidate");
        }
    }

    fn suspended(&self, policy: Digest) {
        if let Some(arrived) = self.find(policy) {
            arrived.fault(Cause::Suspended);
        }
        self.fell_back(policy, Cause::Suspended);
    }

    fn placed(
        &self,
        state: &State,
        stream: &Arc<Stream>,
        proposer: NodeId,
        candidates: &[Candidate],
        chosen: Chosen,
        cause: decision::PlacementCause,
    ) {
        self.decisions.placed(stream, proposer, candidates, chosen);
        if let Some(shadow) = self.shadow.load().as_ref() {
            shadow.placed(state, proposer, stream, chosen.node, cause);
        }
    }

    fn decided(&self, state: &State, stream: StreamId, proposer: NodeId) {
        self.decisions.decided(state, stream, proposer);
    }
}

/// Calls policies for plans, without counting the calls or waiting for compilation.
///
/// It refuses while this node cannot run the policy, because a fault could fall back to a forbidden node.
pub struct Planner<'a>(pub &'a Policies);

impl Planner<'_> {
    /// Whether compilation of the active policy has finished. Until then, refusals are not the policy's own.
    pub fn is_ready(&self, state: &State) -> bool {
        let is_compiled = |digest| self.0.find(digest).is_some_and(|entry| entry.compiled.get().is_some());
        state.asked_policy().is_none_or(|policy| is_compiled(policy.digest))
    }
}

impl Placement for Planner<'_> {
    fn decide(&self, request: &PlaceRequest<'_>) -> Verdict {
        self.0.decide_for_plan(Purpose::DryRun, request)
    }

    fn inputs(&self, policy: Digest, config: &Config) -> Inputs {
        self.0
            .run_for_plan(Purpose::DryRun, policy, config, |program| Ok(program.inputs()))
            // A policy that cannot run here may still use labels, so their change must start an evacuation.
            .unwrap_or(Inputs { stream_labels: true, ..Inputs::default() })
    }

    fn group(&self, request: &GroupRequest<'_>) -> Result<Option<Arc<str>>, Verdict> {
        self.0.group_for_plan(Purpose::DryRun, request)
    }

    fn observer(&self) -> &dyn PlacementObserver {
        &()
    }

    fn engine(&self) -> Digest {
        self.0.fingerprint
    }
}

/// Like [`Planner`], for plans that the cluster acts on. It counts the policy's faults.
pub struct LivePlanner<'a>(pub &'a Policies);

impl Placement for LivePlanner<'_> {
    fn decide(&self, request: &PlaceRequest<'_>) -> Verdict {
        self.0.decide_for_plan(Purpose::Live, request)
    }

    fn inputs(&self, policy: Digest, config: &Config) -> Inputs {
        // Do not count a failure here, because the placement that follows fails too and counts it.
        Planner(self.0).inputs(policy, config)
    }

    fn group(&self, request: &GroupRequest<'_>) -> Result<Option<Arc<str>>, Verdict> {
        self.0.group_for_plan(Purpose::Live, request)
    }

    fn observer(&self) -> &dyn PlacementObserver {
        self
    }

    fn engine(&self) -> Digest {
        self.0.fingerprint
    }
}

impl PlacementObserver for LivePlanner<'_> {
    fn not_a_candidate(&self, policy: Digest, named: NodeId) {
        self.0.not_a_candidate(policy, named);
    }
}
