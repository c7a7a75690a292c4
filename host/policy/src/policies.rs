//! The node's policy registry: received components, compiled code and the active routing policy.
//!
//! Apply calls placement by digest; routing uses the active policy. A guest fault is counted and falls back
//! to the native rule. A slow placement is only counted, because timing differs between nodes. A host error
//! makes placement retry and eventually stops the node, because a different result would fork the state.

use crate::bindings::PolicyPre;
use crate::check::{CheckError, Report, compile_pushed, describe, other_version, validate};
use crate::code::{Budget, Code, CompilationCache, CompileError, compile, compile_in_process};
use crate::counters::{Cause, Counters, Counts};
use crate::engine::{self, EngineError, Guest, Limits};
use crate::history::{PlacementRecord, Recorder};
use crate::placement::{self, PlaceError};
use crate::routing::{
    Decision, Memory, Operation, Ownership, Pool, RouteRequest, native_route, validate_decision,
};
use crate::shadow::{Findings, Shadow};
use crate::time_budget::TimeBudget;
use crate::trial::Trial;
use crate::{builtin, digest_of};
use arc_swap::ArcSwapOption;
use bytes::Bytes;
use headwater_env::{Backoff, Clock, Env, count};
use headwater_metadata::{Candidate, Choice, Chosen, Digest, NodeId, Placement, State, Stream, Subject};
use parking_lot::{Condvar, Mutex};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use wasmtime::Engine;
use wasmtime::component::Linker;

/// Apply timed out waiting for a host resource.
#[derive(Clone, Debug, thiserror::Error)]
#[error("placement by policy {policy} timed out waiting for {missing}")]
pub struct HostFailure {
    /// The policy that was asked.
    pub policy: Digest,
    /// What is missing.
    pub missing: String,
}

/// A policy cannot route yet, or never.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotReady {
    /// It has not arrived here.
    #[error("policy {0} has not been replicated to this node")]
    NotArrived(Digest),
    /// It is not compiled yet.
    #[error("policy {0} is not compiled yet")]
    NotCompiled(Digest),
    /// It cannot be compiled.
    #[error("policy {0} cannot run: {1}")]
    Broken(Digest, Arc<str>),
    /// This machine did not get it compiled within the budget. It is not ready, and may be later.
    #[error("policy {0} is not compiled: {1}")]
    TooCostly(Digest, String),
}

/// How a node runs its policies.
#[derive(Clone)]
pub struct Options {
    /// How long apply waits for a host resource.
    pub patience: Duration,
    /// Called when that wait times out. It should stop the node; if it returns, apply panics.
    pub on_host_failure: Arc<dyn Fn(&HostFailure) + Send + Sync>,
    /// Warm instances kept for routing, for each policy.
    pub routing_instances: usize,
    /// Sees how long policies take.
    pub clock: Arc<dyn Clock>,
    /// The compilation cache.
    pub code: Option<CompilationCache>,
}

impl Default for Options {
    fn default() -> Self {
        Options {
            patience: Duration::from_secs(30),
            on_host_failure: Arc::new(|_| {}),
            routing_instances: 2 * std::thread::available_parallelism().map_or(4, usize::from),
            clock: Env::real().clock,
            code: None,
        }
    }
}

/// A route, who decided it, and why it was not the policy when it was not.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Routed {
    /// Where the request goes.
    pub decision: Decision,
    /// The policy that was asked; `None` when none is active.
    pub policy: Option<Digest>,
    /// The native rule decided, for this cause.
    pub fallback: Option<Cause>,
}

struct Compiled {
    placement: PolicyPre<Guest>,
    routing: Pool,
}

/// A policy whose component this node has received.
struct PolicyEntry {
    digest: Digest,
    component: Bytes,
    compiled: OnceLock<Result<Compiled, Arc<str>>>,
    /// Held while it is compiled.
    compiling: Mutex<()>,
    /// Decisions that the native rule had to make for it, and placements beyond its time.
    faults: AtomicU64,
    /// For its placements.
    time: TimeBudget,
}

impl PolicyEntry {
    fn new(digest: Digest, component: Bytes) -> PolicyEntry {
        let (compiled, compiling) = (OnceLock::new(), Mutex::default());
        PolicyEntry {
            digest,
            component,
            compiled,
            compiling,
            faults: AtomicU64::new(0),
            time: TimeBudget::new(),
        }
    }

    /// What it was compiled to, once it was.
    fn ready(&self) -> Result<&Compiled, NotReady> {
        match self.compiled.get() {
            None => Err(NotReady::NotCompiled(self.digest)),
            Some(Err(why)) => Err(NotReady::Broken(self.digest, why.clone())),
            Some(Ok(compiled)) => Ok(compiled),
        }
    }

    fn fault(&self, cause: Cause) {
        // To leave a choice open is no fault, and neither is what the machine lacks.
        if !matches!(cause, Cause::NoAnswer | Cause::Host) {
            count(&self.faults);
        }
    }
}

/// The policies of this node.
pub struct Policies {
    placement: Engine,
    routing: Engine,
    fingerprint: Digest,
    options: Options,
    arrived: Mutex<BTreeMap<Digest, Arc<PolicyEntry>>>,
    arrival: Condvar,
    /// Held while something that nobody waits for compiles: one at a time, one core.
    compiler: Mutex<()>,
    active: ArcSwapOption<PolicyEntry>,
    shadow: ArcSwapOption<Shadow>,
    counters: Counters,
    history: Recorder,
}

impl Policies {
    /// Makes the engines. The built-in policy has arrived, but is not compiled before it is asked for.
    pub fn new(options: Options) -> Result<Policies, EngineError> {
        let placement = engine::placement(Limits::STANDARD)?;
        let fingerprint = engine::fingerprint(&placement, Limits::STANDARD);
        let policies = Policies {
            placement,
            routing: engine::routing(Limits::STANDARD)?,
            fingerprint,
            options,
            arrived: Mutex::default(),
            arrival: Condvar::new(),
            compiler: Mutex::default(),
            active: ArcSwapOption::empty(),
            shadow: ArcSwapOption::empty(),
            counters: Counters::default(),
            history: Recorder::default(),
        };
        let (digest, component) = builtin();
        policies.arrive(digest, Bytes::from_static(component));
        Ok(policies)
    }

    /// Takes a component in, without compiling it: cheap, may be called from anywhere, as soon as the log
    /// or a snapshot brings it. From then on a placement can run it, compiling it itself if need be.
    pub fn arrive(&self, digest: Digest, component: Bytes) {
        self.arrived.lock().entry(digest).or_insert_with(|| Arc::new(PolicyEntry::new(digest, component)));
        self.arrival.notify_all();
    }

    /// Whether a component may become a policy of a cluster of so many nodes. Blocks: it compiles, and tries the
    /// component while there is `time`. The code is kept, so that [`Policies::prepare`] finds it.
    pub fn check(
        &self,
        component: &[u8],
        nodes: usize,
        time: &dyn Fn() -> bool,
    ) -> Result<Report, CheckError> {
        let code = {
            let _one_at_a_time = self.compiler.lock();
            compile_pushed(component)?
        };
        let report = validate(component, &code, nodes, time)?;
        self.cache_code(digest_of(component), &code);
        Ok(report)
    }

    /// Takes a component in and compiles it, unless its code is on the disk. Blocks for that long (tens of
    /// milliseconds for a small one, seconds for a large one): call it on a thread for blocking work.
    /// Repeating it is harmless; a second caller waits for the first. One that is removed before its turn comes has
    /// not arrived.
    pub fn prepare(&self, digest: Digest, component: Bytes) -> Result<(), NotReady> {
        // Not after the wait: it would bring back what was removed meanwhile.
        self.arrive(digest, component);
        let done = self.find(digest).is_some_and(|arrived| arrived.compiled.get().is_some());
        let _one_at_a_time = (!done).then(|| self.compiler.lock());
        self.prepare_within(Budget::REPLICATED, digest)
    }

    /// The same for a policy that the node waits for: it is not kept waiting by others.
    pub fn prepare_first(&self, digest: Digest, component: Bytes) -> Result<(), NotReady> {
        self.arrive(digest, component);
        self.prepare_within(Budget::URGENT, digest)
    }

    fn prepare_within(&self, budget: Budget, digest: Digest) -> Result<(), NotReady> {
        let arrived = self.find(digest).ok_or(NotReady::NotArrived(digest))?;
        match self.compiled(&arrived, |component| compile(component, budget)) {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(why)) => Err(NotReady::Broken(digest, why.clone())),
            Err(why) => Err(NotReady::TooCostly(digest, why)),
        }
    }

    /// Compiled, and able to run.
    pub fn is_ready(&self, digest: Digest) -> bool {
        self.find(digest).is_some_and(|arrived| arrived.ready().is_ok())
    }

    /// Why a policy that has arrived cannot run in this version of the node, ever.
    pub fn broken(&self, digest: Digest) -> Option<Arc<str>> {
        self.find(digest)?.compiled.get()?.as_ref().err().cloned()
    }

    /// Whether the policy that routes has failed so often here, or taken so long, that it is asked only now and then.
    pub fn routing_is_suspended(&self) -> bool {
        let active = self.active.load();
        let compiled = active.as_ref().and_then(|arrived| arrived.ready().ok());
        compiled.is_some_and(|compiled| compiled.routing.is_suspended())
    }

    /// Every policy that is ready.
    pub fn ready(&self) -> Vec<Digest> {
        let arrived = self.arrived.lock();
        arrived.values().filter(|a| a.ready().is_ok()).map(|a| a.digest).collect()
    }

    /// From now on this policy routes. Requests in flight finish on the one before.
    pub fn set_active(&self, digest: Digest) -> Result<(), NotReady> {
        let arrived = self.find(digest).ok_or(NotReady::NotArrived(digest))?;
        arrived.ready()?;
        self.swap(Some(arrived));
        Ok(())
    }

    /// From now on the native rule routes.
    pub fn set_native(&self) {
        self.swap(None);
    }

    /// Has this one route, and the one before give back its instances.
    fn swap(&self, next: Option<Arc<PolicyEntry>>) {
        let set_inactive = |arrived: &Option<Arc<PolicyEntry>>, inactive| {
            if let Some(Ok(compiled)) = arrived.as_ref().and_then(|arrived| arrived.compiled.get()) {
                compiled.routing.set_inactive(inactive);
            }
        };
        set_inactive(&next, false);
        let digest = next.as_ref().map(|next| next.digest);
        let before = self.active.swap(next);
        if before.as_ref().map(|before| before.digest) != digest {
            set_inactive(&before, true);
        }
    }

    /// The policy that routes; `None` is the native rule.
    pub fn active(&self) -> Option<Digest> {
        self.active.load().as_ref().map(|arrived| arrived.digest)
    }

    /// From now on this policy is asked beside the one that decides, for what node `here` does; with `None`
    /// no longer. Findings begin anew with each policy.
    pub fn set_shadow(&self, policy: Option<Digest>, here: NodeId) -> Result<(), NotReady> {
        if self.shadow.load().as_ref().map(|shadow| shadow.policy) == policy {
            return Ok(());
        }
        let Some(digest) = policy else {
            self.shadow.store(None);
            return Ok(());
        };
        let arrived = self.find(digest).ok_or(NotReady::NotArrived(digest))?;
        let compiled = arrived.ready()?;
        let (placement, routing) = (compiled.placement.clone(), compiled.routing.component());
        self.shadow.store(Some(Arc::new(Shadow::new(digest, here, placement, routing))));
        Ok(())
    }

    /// Tells the shadow, if there is one, where a request went. Costs next to nothing.
    pub fn routed(&self, operation: Operation, ownership: Ownership, decision: Decision) {
        if let Some(shadow) = self.shadow.load().as_ref() {
            shadow.routed(operation, ownership, decision);
        }
    }

    /// Evaluates queued decisions with the shadow policy while `time` returns true. Blocks; call it
    /// periodically on a blocking thread.
    pub fn judge(&self, is_node: impl Fn(NodeId) -> bool, time: impl Fn() -> bool) {
        if let Some(shadow) = self.shadow.load_full() {
            let stays = || self.shadow.load().as_ref().is_some_and(|now| Arc::ptr_eq(now, &shadow));
            shadow.judge(is_node, || time() && stays());
        }
    }

    /// Which policy is the shadow here, and what it found.
    pub fn findings(&self) -> Option<(Digest, Findings)> {
        self.shadow.load().as_ref().map(|shadow| (shadow.policy, shadow.findings()))
    }

    /// How often a policy failed on this node: the native rule had to decide for it, or it placed too slowly.
    pub fn faults(&self, digest: Digest) -> u64 {
        self.find(digest).map_or(0, |arrived| arrived.faults.load(Relaxed))
    }

    /// Removes a policy other than the built-in one. Its code is freed when the last call ends.
    pub fn remove(&self, digest: Digest) {
        if digest != builtin().0 {
            self.arrived.lock().remove(&digest);
            if self.active() == Some(digest) {
                self.set_native();
            }
            if self.shadow.load().as_ref().is_some_and(|shadow| shadow.policy == digest) {
                self.shadow.store(None);
            }
        }
    }

    /// Where a request goes. Never blocks. `is_node` says whether a node exists that a policy names.
    pub fn route(
        &self,
        here: NodeId,
        operation: Operation,
        ownership: Ownership,
        is_node: impl Fn(NodeId) -> bool,
    ) -> Routed {
        self.route_with(Memory::Kept, here, operation, ownership, is_node)
    }

    /// The same, and says what the policy may remember.
    pub fn route_with(
        &self,
        memory: Memory,
        here: NodeId,
        operation: Operation,
        ownership: Ownership,
        is_node: impl Fn(NodeId) -> bool,
    ) -> Routed {
        let active = self.active.load();
        let Some((arrived, Ok(compiled))) = active.as_ref().and_then(|a| Some((a, a.compiled.get()?))) else {
            return Routed { decision: native_route(here, ownership), policy: None, fallback: None };
        };
        count(&self.counters.routes);
        let (clock, counters) = (&*self.options.clock, &self.counters);
        let request = RouteRequest { here, operation, ownership, memory };
        let result = compiled.routing.route_timed(clock, counters, request);
        let decision = result.and_then(|decision| validate_decision(decision, here, is_node));
        let policy = Some(arrived.digest);
        match decision {
            Ok(decision) => Routed { decision, policy, fallback: None },
            Err(cause) => {
                arrived.fault(cause);
                let times = self.counters.route_fell_back(cause);
                if should_log(times) {
                    let (policy, cause) = (arrived.digest, cause.as_str());
                    tracing::warn!(
                        %policy, cause, times,
                        "policy routing failed; falling back to the native rule"
                    );
                }
                Routed { decision: native_route(here, ownership), policy, fallback: Some(cause) }
            }
        }
    }

    /// A policy that is ready, to be tried out beside what it does for the cluster.
    pub fn trial(&self, digest: Digest) -> Result<Trial, NotReady> {
        let arrived = self.find(digest).ok_or(NotReady::NotArrived(digest))?;
        let placement = &arrived.ready()?.placement;
        let described =
            describe(placement).map_err(|why| NotReady::Broken(digest, why.to_string().into()))?;
        Ok(Trial::new(placement.clone(), described))
    }

    /// The placements that this node applied last, the oldest first.
    pub fn placements(&self) -> Vec<PlacementRecord> {
        self.history.placements()
    }

    /// What happened so far.
    pub fn counters(&self) -> Counts {
        self.counters.snapshot()
    }

    fn find(&self, digest: Digest) -> Option<Arc<PolicyEntry>> {
        self.arrived.lock().get(&digest).cloned()
    }

    /// Returns the compiled policy, compiling it if needed. The outer error is a host error and can be
    /// retried.
    fn compiled<'a>(
        &self,
        arrived: &'a PolicyEntry,
        compile: impl Fn(&[u8]) -> Result<Code, CompileError>,
    ) -> Result<&'a Result<Compiled, Arc<str>>, String> {
        let _once = arrived.compiling.lock();
        if let Some(compiled) = arrived.compiled.get() {
            return Ok(compiled);
        }
        let compiled = match self.code(arrived, compile) {
            Ok(code) => match self.load(&code) {
                Err(error) if engine::is_host_error(&error) => {
                    return Err(format!("memory for compiled policy code: {error:#}"));
                }
                loaded => loaded.map_err(|error| format!("{error:#}")),
            },
            Err(CompileError::Invalid(why)) => Err(why),
            Err(CompileError::TooCostly(why) | CompileError::Host(why)) => return Err(why),
        };
        if let Err(why) = &compiled {
            tracing::error!(policy = %arrived.digest, %why, "policy cannot run");
        }
        Ok(arrived.compiled.get_or_init(|| compiled.map_err(Arc::from)))
    }

    /// Loads code from the cache, or compiles and caches it.
    fn code(
        &self,
        arrived: &PolicyEntry,
        compile: impl Fn(&[u8]) -> Result<Code, CompileError>,
    ) -> Result<Code, CompileError> {
        let digest = arrived.digest;
        if digest_of(&arrived.component) != digest {
            return Err(CompileError::Invalid("component digest mismatch".to_owned()));
        }
        if let Some(code) = self.options.code.as_ref().and_then(|cache| cache.find(self.fingerprint, digest))
        {
            count(&self.counters.code_found);
            tracing::debug!(policy = %digest, "compilation cache hit");
            return Ok(code);
        }
        let code = compile(&arrived.component)?;
        count(&self.counters.compiled);
        self.cache_code(digest, &code);
        Ok(code)
    }

    fn cache_code(&self, digest: Digest, code: &Code) {
        let Some(cache) = &self.options.code else { return };
        let mut known: Vec<String> = self.arrived.lock().keys().map(Digest::to_string).collect();
        known.push(digest.to_string());
        if let Err(error) =
            cache.insert(self.fingerprint, digest, code, |name| known.iter().any(|k| k == name))
        {
            tracing::warn!(
                policy = %digest, %error,
                "failed to write the compilation cache; the next start recompiles"
            );
        }
    }

    fn load(&self, code: &Code) -> wasmtime::Result<Compiled> {
        let pre = |engine: &Engine| {
            let component = code.load(engine)?;
            // The linker stays empty: a policy reaches nothing but its arguments.
            let pre = Linker::new(engine).instantiate_pre(&component).and_then(PolicyPre::new);
            // It was fine when it was pushed; nodes may have been upgraded since.
            pre.map_err(|error| match other_version(engine, &component) {
                Some(refused) => error.context(refused.to_string()),
                None => error,
            })
        };
        Ok(Compiled {
            placement: pre(&self.placement)?,
            routing: Pool::new(pre(&self.routing)?, Limits::STANDARD, self.options.routing_instances),
        })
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
            tracing::warn!(%policy, cause, times, "policy placement failed; falling back to the native rule");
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

/// Rate-limits logging, since a broken policy fails on every request.
fn should_log(times: u64) -> bool {
    times.is_power_of_two()
}

impl Placement for Policies {
    fn place(&self, policy: Digest, subject: &Subject, candidates: &[Candidate]) -> Choice {
        count(&self.counters.placements);
        let Some(arrived) = self.await_arrival(policy) else {
            self.stop(policy, "the component to be replicated".to_owned());
        };
        // The other nodes have a result, so this one must compute it however long that takes.
        let compile = |component: &[u8]| match compile(component, Budget::URGENT) {
            Err(CompileError::TooCostly(_) | CompileError::Host(_)) => compile_in_process(component),
            done => done,
        };
        let compiled = match self.retry_host_errors(|| self.compiled(&arrived, compile)) {
            Ok(Ok(compiled)) => compiled,
            Ok(Err(_)) => {
                arrived.fault(Cause::Broken);
                self.fell_back(policy, Cause::Broken);
                return Choice::Fault;
            }
            Err(missing) => self.stop(policy, missing),
        };
        let place = || {
            let start = self.options.clock.monotonic();
            match placement::place(&compiled.placement, Limits::STANDARD, subject, candidates) {
                Ok(result) => {
                    let took = self.options.clock.monotonic().saturating_sub(start);
                    if !arrived.time.spend(took, placement::time(candidates.len())) {
                        // Keep the result, because the other nodes have the same one.
                        arrived.fault(Cause::Slow);
                    }
                    Ok(Ok(result.node))
                }
                Err(PlaceError::Guest(cause)) => Ok(Err(cause)),
                Err(PlaceError::Host(missing)) => Err(missing),
            }
        };
        match self.retry_host_errors(place) {
            Ok(Ok(Some(node))) => Choice::Node(node),
            Ok(Ok(None)) => {
                self.counters.placement_fell_back(Cause::NoAnswer);
                Choice::None
            }
            Ok(Err(cause)) => {
                arrived.fault(cause);
                self.fell_back(policy, cause);
                Choice::Fault
            }
            Err(missing) => self.stop(policy, missing),
        }
    }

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
    ) {
        self.history.record(stream, proposer, candidates, chosen);
        if let Some(shadow) = self.shadow.load().as_ref() {
            shadow.placed(state, proposer, stream, chosen.node);
        }
    }

    fn engine(&self) -> Digest {
        self.fingerprint
    }
}

/// Asks policies what they would do, for plans: nothing of it is counted, and nothing has to wait.
pub struct Planner<'a>(pub &'a Policies);

impl Placement for Planner<'_> {
    fn place(&self, policy: Digest, subject: &Subject, candidates: &[Candidate]) -> Choice {
        let arrived = self.0.find(policy);
        let Some(Ok(compiled)) = arrived.as_ref().and_then(|arrived| arrived.compiled.get()) else {
            return Choice::Fault;
        };
        match placement::place(&compiled.placement, Limits::STANDARD, subject, candidates) {
            Ok(result) => result.node.map_or(Choice::None, Choice::Node),
            Err(_) => Choice::Fault,
        }
    }

    fn not_a_candidate(&self, _: Digest, _: NodeId) {}

    fn engine(&self) -> Digest {
        self.0.fingerprint
    }
}

#[cfg(test)]
#[path = "policies_test.rs"]
mod tests;
