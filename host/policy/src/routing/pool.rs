//! Pooled routing instances, and suspension of a failing policy.
//!
//! An instance that traps is discarded, because it cannot be re-entered. Routing never blocks: an empty pool
//! creates an instance. A policy that keeps failing or is too slow is suspended and only probed, so that
//! requests do not pay for it. Its first timely success resumes it.

use super::cache::{Cache, Key};
use super::recent::RecentFaults;
use super::request::header_bytes;
use super::{Action, Memory, RouteRequest, call};
use crate::counters::{Cause, Counters};
use crate::engine::{Guest, Limits};
use crate::fault::{Fault, check_return};
use crate::labels;
use crate::program::{Instance, Program};
use crate::time_budget::{TimeBudget, Timing};
use crossbeam_queue::ArrayQueue;
use headwater_node_env::{Clock, count};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;
use wasmtime::Store;

/// Consecutive faults after which a policy is suspended.
const SUSPEND_AFTER_FAULTS: u32 = 100;
/// A suspended policy is probed once per this many requests.
const PROBE_INTERVAL: u32 = 1000;
/// The average CPU time limit of a call. QuickJS needs about a tenth of it, the built-in policy a thousandth.
const ROUTE_BUDGET: Duration = Duration::from_millis(1);
/// Additional fuel, so that a long request does not make the policy fail.
const FUEL_PER_REQUEST_BYTE: u64 = 50;

struct Warm {
    store: Store<Guest>,
    instance: Instance,
}

/// The routing instances of one configured policy.
pub(crate) struct Pool {
    program: Program,
    warm: ArrayQueue<Box<Warm>>,
    cache: OnceLock<Cache>,
    limits: Limits,
    time: TimeBudget,
    /// Consecutive faults, including the requests skipped while suspended.
    faults: AtomicU32,
    pub(super) recent_faults: RecentFaults,
}

impl Pool {
    pub(crate) fn new(program: Program, limits: Limits, keep: usize) -> Pool {
        Pool {
            program,
            warm: ArrayQueue::new(keep.max(1)),
            cache: OnceLock::new(),
            limits,
            time: TimeBudget::new(),
            faults: AtomicU32::new(0),
            recent_faults: RecentFaults::default(),
        }
    }

    pub(crate) fn program(&self) -> &Program {
        &self.program
    }

    pub(crate) fn is_suspended(&self) -> bool {
        self.faults.load(Relaxed) >= SUSPEND_AFTER_FAULTS
    }

    /// Returns the cached result for `input`, or else that of `call`. Faults are not cached.
    pub(super) fn cached(
        &self,
        input: RouteRequest<'_>,
        call: impl FnOnce() -> Result<Action, Fault>,
    ) -> Result<Action, Fault> {
        let mut key = Key::EMPTY;
        let faults = self.faults.load(Relaxed);
        if faults >= SUSPEND_AFTER_FAULTS {
            return call();
        }
        let label_keys = &self.program.label_keys().route;
        let Some(key) = key.encode(input, self.program.headers(), label_keys) else { return call() };
        let cache = self.cache.get_or_init(Cache::new);
        let Some(action) = cache.get(key) else { return call().inspect(|action| cache.insert(key, action)) };
        // A hit counts as a success, or a few bad inputs among cached ones would cause a suspension.
        self.time.spend(Duration::ZERO, ROUTE_BUDGET);
        if faults != 0 {
            self.faults.store(0, Relaxed);
        }
        Ok(action)
    }

    /// Calls the policy and measures it. If `may_suspend`, charges the time budget.
    pub(super) fn route_timed(
        &self,
        clock: &dyn Clock,
        counters: &Counters,
        input: RouteRequest<'_>,
        may_suspend: bool,
    ) -> Result<Action, Fault> {
        let call = || if may_suspend { self.route(counters, input) } else { self.invoke(counters, input) };
        let (result, timing) = Timing::of(clock, call);
        counters.route_latency.observe(timing.elapsed);
        // Charge failed calls too, or a slow policy that sometimes succeeds would never be suspended.
        let skipped = matches!(result, Err(Fault { cause: Cause::Host | Cause::Suspended, .. }));
        if !may_suspend || skipped || self.time.spend(timing.cpu, ROUTE_BUDGET) {
            return result;
        }
        self.faults.fetch_max(SUSPEND_AFTER_FAULTS, Relaxed);
        result.and(Err(Cause::Slow.into()))
    }

    /// Calls the policy unless it is suspended.
    pub(crate) fn route(&self, counters: &Counters, input: RouteRequest<'_>) -> Result<Action, Fault> {
        let faults = self.faults.load(Relaxed);
        if faults >= SUSPEND_AFTER_FAULTS && !self.faults.fetch_add(1, Relaxed).is_multiple_of(PROBE_INTERVAL)
        {
            return Err(Cause::Suspended.into());
        }
        let result = self.invoke(counters, input);
        match result {
            Ok(_) if faults != 0 => self.faults.store(0, Relaxed),
            Ok(_) | Err(Fault { cause: Cause::Host, .. }) => {}
            Err(_) => {
                self.faults.fetch_add(1, Relaxed);
            }
        }
        result
    }

    /// Calls the policy, even if it is suspended.
    ///
    /// A used instance may fail because of its earlier calls, by a leak or a garbage collection. The call is then
    /// repeated on a fresh one, unless its input is known to fail there too.
    pub(super) fn invoke(&self, counters: &Counters, input: RouteRequest<'_>) -> Result<Action, Fault> {
        if input.memory == Memory::Kept
            && let Some(used) = self.warm.pop()
        {
            let result = self.invoke_on(used, counters, input);
            if result.is_ok() || self.recent_faults.has_failed(input, &self.program) {
                return result;
            }
        }
        self.invoke_on(self.instantiate(counters)?, counters, input)
    }

    fn invoke_on(
        &self,
        mut warm: Box<Warm>,
        counters: &Counters,
        input: RouteRequest<'_>,
    ) -> Result<Action, Fault> {
        match self.call_metered(&mut warm, input) {
            Ok(action) => {
                // A full pool drops the instance.
                let _ = self.warm.push(warm);
                Ok(action)
            }
            Err(error) => {
                count(&counters.routing_discarded);
                Err(Fault::new(&warm.store, &error))
            }
        }
    }

    fn call_metered(&self, warm: &mut Warm, input: RouteRequest<'_>) -> wasmtime::Result<Action> {
        let request = input.request.filter(|_| self.program.needs_request());
        let bytes =
            request.map_or(0, |request| request.path().len() + header_bytes(request, self.program.headers()));
        let for_labels = labels::fuel(&self.program.label_keys().route);
        let fuel = self.limits.route_fuel + for_labels + FUEL_PER_REQUEST_BYTE * bytes as u64;
        Guest::refuel(&mut warm.store, self.program.linked().allowance("route", fuel));
        let action = call(&mut warm.store, &warm.instance, &self.program, input)?;
        check_return(&mut warm.store)?;
        Ok(action)
    }

    fn instantiate(&self, counters: &Counters) -> Result<Box<Warm>, Fault> {
        let mut store = self.program.linked().store("route", self.limits.memory, self.limits.route_fuel);
        let instance = self.program.instantiate(&mut store)?;
        count(&counters.routing_instances);
        Ok(Box::new(Warm { store, instance }))
    }
}
