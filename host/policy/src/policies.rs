//! The node's policy registry: received components, compiled code and prepared configurations.

mod activation;
#[cfg(test)]
mod configured_test;
#[cfg(test)]
mod context_test;
mod place;

pub(crate) use activation::Activation;
pub use place::{LivePlanner, Planner, Purpose};

use crate::check::{CheckError, Report, compile_pushed, describe, other_version, validate};
use crate::code::{Budget, Code, CompilationCache, CompileError, compile};
use crate::config::{ConfigCache, ConfigError, Prepared};
use crate::counters::{Cause, Counters, Counts};
use crate::decisions::DecisionLog;
use crate::engine::{self, EngineError, Limits};
use crate::failures::{Failure, FailureLog};
use crate::fault::Fault;
use crate::fuel::FuelBudget;
use crate::history::PlacementRecord;
use crate::program::Linked;
use crate::routing::RequestClasses;
use crate::shadow::{Findings, Shadow};
use crate::time_budget::TimeBudget;
use crate::trial::Trial;
use crate::{digest_of, validation};
use arc_swap::ArcSwapOption;
use bytes::Bytes;
use headwater_node_env::{Clock, Env, count};
use headwater_node_metadata::decision::Config;
use headwater_node_metadata::{Digest, NodeId};
use parking_lot::{Condvar, Mutex};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use wasmtime::Engine;

/// Apply timed out waiting for a host resource.
#[derive(Clone, Debug, thiserror::Error)]
#[error("placement by policy {policy} timed out waiting for {missing}")]
pub struct HostFailure {
    /// The policy that was called.
    pub policy: Digest,
    /// What is missing.
    pub missing: String,
}

/// Why a policy cannot run, temporarily or permanently.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotReady {
    /// This node has not received its component.
    #[error("policy {0} has not been replicated to this node")]
    NotArrived(Digest),
    /// It is not compiled yet.
    #[error("policy {0} is not compiled yet")]
    NotCompiled(Digest),
    /// It cannot be compiled.
    #[error("policy {0} cannot run: {1}")]
    Broken(Digest, Arc<str>),
    /// This node could not compile it within the budget. A later attempt may succeed.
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
    /// Measures how long policy calls take.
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

struct Compiled {
    placement: Linked,
    routing: Linked,
    configs: ConfigCache,
}

impl Compiled {
    fn prepare(&self, config: &Config) -> Result<Arc<Prepared>, ConfigError> {
        // The routing engine has no instance limit, so this takes no instance away from apply.
        self.configs.get_or_prepare(&self.routing, config)
    }
}

/// A policy whose component this node has received.
pub(crate) struct PolicyEntry {
    pub(crate) digest: Digest,
    component: Bytes,
    compiled: OnceLock<Result<Compiled, Arc<str>>>,
    /// Held during compilation.
    compiling: Mutex<()>,
    /// The number of fallbacks, plus placements that exceeded the time budget.
    faults: AtomicU64,
    /// The time budget of its placements.
    time: TimeBudget,
}

impl PolicyEntry {
    fn new(digest: Digest, component: Bytes) -> PolicyEntry {
        let compiled = OnceLock::new();
        let compiling = Mutex::default();
        PolicyEntry {
            digest,
            component,
            compiled,
            compiling,
            faults: AtomicU64::new(0),
            time: TimeBudget::new(),
        }
    }

    /// The compiled policy, if compilation has succeeded.
    fn ready(&self) -> Result<&Compiled, NotReady> {
        match self.compiled.get() {
            None => Err(NotReady::NotCompiled(self.digest)),
            Some(Err(why)) => Err(NotReady::Broken(self.digest, why.clone())),
            Some(Ok(compiled)) => Ok(compiled),
        }
    }

    /// Blocks unless the configuration is cached.
    fn configure(&self, config: &Config) -> Result<(&Compiled, Arc<Prepared>), NotReady> {
        let compiled = self.ready()?;
        match compiled.prepare(config) {
            Ok(prepared) => Ok((compiled, prepared)),
            Err(error @ ConfigError::Host(_)) => Err(NotReady::TooCostly(self.digest, error.to_string())),
            Err(error) => Err(NotReady::Broken(self.digest, error.to_string().into())),
        }
    }

    pub(crate) fn fault(&self, cause: Cause) {
        // Neither a lack of preference nor a host error is the policy's fault.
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
    pub(crate) options: Options,
    arrived: Mutex<BTreeMap<Digest, Arc<PolicyEntry>>>,
    arrival: Condvar,
    /// Serializes background compilation, so that it uses at most one core.
    compiler: Mutex<()>,
    pub(crate) active: ArcSwapOption<Activation>,
    pub(crate) shadow: ArcSwapOption<Shadow>,
    pub(crate) counters: Counters,
    pub(crate) requests: RequestClasses,
    pub(crate) decisions: DecisionLog,
    place_failures: FailureLog,
    route_failures: FailureLog,
    /// Separate, so that a rehearsal does not displace real failures.
    dry_run_failures: FailureLog,
}

impl Policies {
    /// Creates the engines.
    pub fn new(options: Options) -> Result<Policies, EngineError> {
        let placement = engine::placement(Limits::STANDARD)?;
        let fingerprint = engine::fingerprint(&placement, Limits::STANDARD);
        let requests = RequestClasses::new(options.clock.monotonic());
        Ok(Policies {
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
            requests,
            decisions: DecisionLog::default(),
            place_failures: FailureLog::default(),
            route_failures: FailureLog::default(),
            dry_run_failures: FailureLog::default(),
        })
    }

    /// Registers a component without compiling it. This is cheap and may be called from any context, as soon
    /// as the log or a snapshot delivers it. A placement can then run it, and compiles it if necessary.
    pub fn arrive(&self, digest: Digest, component: Bytes) {
        self.arrived.lock().entry(digest).or_insert_with(|| Arc::new(PolicyEntry::new(digest, component)));
        self.arrival.notify_all();
    }

    /// Validates a component for a cluster of `nodes` nodes. With a configuration, it also makes the checks of an
    /// activation. Blocks while it compiles, then runs the validation inputs while `time` returns true. The code is
    /// cached for [`Policies::prepare`].
    pub fn check(
        &self,
        component: &[u8],
        config: Option<&Config>,
        nodes: usize,
        time: &dyn Fn() -> bool,
    ) -> Result<Report, CheckError> {
        let code = {
            let _one_at_a_time = self.compiler.lock();
            compile_pushed(component)?
        };
        let report = validate(component, &code, config, nodes, None, time)?;
        self.cache_code(digest_of(component), &code);
        Ok(report)
    }

    /// Registers a component and compiles it, unless its code is cached. Blocks for tens of milliseconds with
    /// a small component and seconds with a large one, so call it on a blocking thread. It is idempotent, and
    /// a second caller waits for the first. A policy that is removed while it is queued yields
    /// [`NotReady::NotArrived`].
    pub fn prepare(&self, digest: Digest, component: Bytes) -> Result<(), NotReady> {
        // Register before waiting. Doing it afterwards would restore a policy that was removed meanwhile.
        self.arrive(digest, component);
        let done = self.find(digest).is_some_and(|arrived| arrived.compiled.get().is_some());
        let _one_at_a_time = (!done).then(|| self.compiler.lock());
        self.prepare_within(Budget::REPLICATED, digest)
    }

    /// Like [`Policies::prepare`], for a policy that the node is waiting for. It does not queue behind
    /// others.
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

    /// Whether the policy is compiled and can run.
    pub fn is_ready(&self, digest: Digest) -> bool {
        self.find(digest).is_some_and(|arrived| arrived.ready().is_ok())
    }

    /// Why a registered policy can never run in this build, if that is the case.
    pub fn broken(&self, digest: Digest) -> Option<Arc<str>> {
        self.find(digest)?.compiled.get()?.as_ref().err().cloned()
    }

    /// Every policy that is ready.
    pub fn ready(&self) -> Vec<Digest> {
        let arrived = self.arrived.lock();
        arrived.values().filter(|a| a.ready().is_ok()).map(|a| a.digest).collect()
    }

    /// Evaluates queued decisions with the shadow policy while `time` returns true. Blocks; call it
    /// periodically on a blocking thread.
    pub fn judge(&self, is_node: impl Fn(NodeId) -> bool, time: impl Fn() -> bool) {
        if let Some(shadow) = self.shadow.load_full() {
            let stays = || self.shadow.load().as_ref().is_some_and(|now| Arc::ptr_eq(now, &shadow));
            shadow.judge(self.options.clock.monotonic(), is_node, || time() && stays());
        }
    }

    /// The shadow policy on this node and its findings.
    pub fn findings(&self) -> Option<(Digest, Findings)> {
        self.shadow.load().as_ref().map(|shadow| (shadow.policy, shadow.findings()))
    }

    /// How often a policy failed on this node: it caused a fallback or placed too slowly.
    pub fn faults(&self, digest: Digest) -> u64 {
        self.find(digest).map_or(0, |arrived| arrived.faults.load(Relaxed))
    }

    /// [`Policies::faults`] of every policy.
    pub fn fault_counts(&self) -> BTreeMap<Digest, u64> {
        self.arrived.lock().values().map(|entry| (entry.digest, entry.faults.load(Relaxed))).collect()
    }

    /// Removes a policy. Its code is freed when the last call ends.
    pub fn remove(&self, digest: Digest) {
        self.arrived.lock().remove(&digest);
        if self.active() == Some(digest) {
            self.set_native();
        }
        if self.shadow.load().as_ref().is_some_and(|shadow| shadow.policy == digest) {
            self.shadow.store(None);
        }
    }

    /// Creates a [`Trial`] of a compiled policy, independent of its use in the cluster.
    pub fn trial(&self, digest: Digest, config: &Config) -> Result<Trial, NotReady> {
        let entry = self.find(digest).ok_or(NotReady::NotArrived(digest))?;
        let (compiled, prepared) = entry.configure(config)?;
        let description = describe(&compiled.placement)
            .map_err(|failure| NotReady::Broken(digest, failure.error.to_string().into()))?;
        Ok(Trial::new(compiled.placement.with(prepared), description))
    }

    /// Whether a policy is compiled and implements interface 0.3.0.
    pub fn is_configurable(&self, digest: Digest) -> bool {
        self.find(digest)
            .is_some_and(|entry| entry.ready().is_ok_and(|compiled| compiled.placement.is_configurable()))
    }

    /// Validates a configuration for a compiled policy and runs the validation inputs with it. Blocks.
    pub fn check_config(
        &self,
        digest: Digest,
        config: &Config,
        nodes: usize,
        time: &dyn Fn() -> bool,
    ) -> Result<(), CheckError> {
        let not_ready = |error: NotReady| CheckError::Host(error.to_string());
        let entry = self.find(digest).ok_or(NotReady::NotArrived(digest)).map_err(not_ready)?;
        let compiled = entry.ready().map_err(not_ready)?;
        let prepared = compiled.prepare(config)?;
        let needs = describe(&compiled.routing)?.needs;
        let first = compiled.placement.with(prepared.clone());
        let second = compiled.routing.with(prepared);
        validation::run(&first, &second, nodes, needs, time).map(drop).map_err(CheckError::from)
    }

    /// Recent failed calls on this node.
    pub fn failures(&self) -> Vec<Failure> {
        [self.place_failures.to_vec(), self.route_failures.to_vec()].concat()
    }

    /// Recent failed placements of rehearsals, previews and other dry runs on this node.
    pub fn dry_run_failures(&self) -> Vec<Failure> {
        self.dry_run_failures.to_vec()
    }

    /// Logs a failed routing call. `describe` returns a summary of the input and a scenario.
    pub(crate) fn record_failure(
        &self,
        policy: Digest,
        fault: &Fault,
        describe: impl FnOnce() -> (String, String),
    ) {
        self.record_in(&self.route_failures, policy, fault, describe);
    }

    fn record_in(
        &self,
        log: &FailureLog,
        policy: Digest,
        fault: &Fault,
        describe: impl FnOnce() -> (String, String),
    ) {
        // These do not depend on the input.
        if matches!(fault.cause, Cause::Host | Cause::Suspended | Cause::Slow | Cause::Broken) {
            return;
        }
        let (input, scenario) = describe();
        let cause = fault.cause.as_str().to_owned();
        let message = fault.to_string();
        log.record(Failure { policy, at_ms: self.options.clock.wall_ms(), cause, message, input, scenario });
    }

    /// The most recent placements applied on this node, oldest first.
    pub fn placements(&self) -> Vec<PlacementRecord> {
        self.decisions.placements()
    }

    /// A snapshot of the counters.
    pub fn counters(&self) -> Counts {
        self.counters.snapshot()
    }

    /// The durations of the placement calls of applied commands.
    pub fn placement_latency(&self) -> headwater_node_env::HistogramSnapshot {
        self.counters.placement_latency.snapshot()
    }

    /// The durations of routing calls, which exclude cached decisions.
    pub fn route_latency(&self) -> headwater_node_env::HistogramSnapshot {
        self.counters.route_latency.snapshot()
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
            Ok(code) => match self.load(&code, &arrived.component) {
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

    fn load(&self, code: &Code, component: &[u8]) -> wasmtime::Result<Compiled> {
        let budget = FuelBudget::of(component)?;
        let link = |engine: &Engine| {
            let component = code.load(engine)?;
            // It was valid when it was pushed, but the nodes may have been upgraded since.
            Linked::new(&component, budget).map_err(|error| match other_version(engine, &component) {
                Some(refused) => error.context(refused.to_string()),
                None => error,
            })
        };
        Ok(Compiled {
            placement: link(&self.placement)?,
            routing: link(&self.routing)?,
            configs: ConfigCache::default(),
        })
    }
}

/// Rate-limits logging, since a broken policy fails on every request.
pub(crate) fn should_log(times: u64) -> bool {
    times.is_power_of_two()
}

#[cfg(test)]
#[path = "policies_test.rs"]
mod tests;
