//! Routing calls on the request path: pooled instances, flat arguments and fuel per call.
//!
//! An instance that traps is discarded, because it cannot be re-entered. Routing never blocks: an empty pool
//! creates an instance. A policy that keeps failing or is too slow is suspended and only probed, so that
//! requests do not pay for it. Its first timely success resumes it.

use crate::bindings::{Policy, PolicyPre};
use crate::counters::{Cause, Counters};
use crate::engine::{Guest, Limits, cause_of, check_fuel, is_host_error};
use crate::time_budget::TimeBudget;
use crossbeam_queue::ArrayQueue;
use headwater_env::{Clock, count};
use headwater_metadata::NodeId;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed, Ordering::SeqCst};
use std::time::Duration;
use wasmtime::Store;

/// What is asked of a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Create it.
    Create,
    /// Append to it, or close it.
    Append,
    /// Read what is there.
    Read,
    /// Read and wait for more.
    Tail,
    /// Ask for its state.
    Inspect,
    /// Delete it.
    Delete,
}

/// Who has a stream, as the asking node sees it; it may lag by a moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ownership {
    /// The name is not registered.
    Unregistered,
    /// Created but not placed.
    Unplaced,
    /// Chosen, not open.
    Placed(NodeId),
    /// Being served.
    Opened(NodeId),
    /// On its way.
    Transferring {
        /// The current owner.
        source: NodeId,
        /// The next owner.
        target: NodeId,
    },
    /// Released by this node.
    Closed(NodeId),
}

/// Where a request goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision {
    /// Serve it here.
    Here,
    /// Respond with 307 and this node's address.
    Redirect(NodeId),
    /// Forward it to this node.
    Forward(NodeId),
}

/// The rule that decides when no policy does: pending transfer to its target, placed and opened to the
/// owner, everything else here.
pub fn native_route(here: NodeId, ownership: Ownership) -> Decision {
    let owner = match ownership {
        Ownership::Unregistered | Ownership::Unplaced | Ownership::Closed(_) => return Decision::Here,
        Ownership::Placed(node) | Ownership::Opened(node) => node,
        Ownership::Transferring { target, .. } => target,
    };
    if owner == here { Decision::Here } else { Decision::Redirect(owner) }
}

/// The input of a routing call.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RouteRequest {
    /// The node that has the request.
    pub here: NodeId,
    pub operation: Operation,
    pub ownership: Ownership,
    pub memory: Memory,
}

/// Whether a routing call may see memory left by earlier calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Memory {
    /// Use any pooled instance, which is cheapest.
    Kept,
    /// Use a fresh instance, which gives the same result on every node.
    Empty,
}

/// Rejects a redirect or forward to an unknown node or to this node.
pub(crate) fn validate_decision(
    decision: Decision,
    here: NodeId,
    is_node: impl Fn(NodeId) -> bool,
) -> Result<Decision, Cause> {
    match decision {
        Decision::Redirect(node) | Decision::Forward(node) if node == here || !is_node(node) => {
            Err(Cause::Nonsense)
        }
        decision => Ok(decision),
    }
}

/// Faults in a row after which a policy is suspended.
const SUSPEND_AFTER_FAULTS: u32 = 100;
/// A suspended policy is probed once per this many requests.
const PROBE_INTERVAL: u32 = 1000;
/// What a route may take on average. QuickJS needs about a tenth of it, the built-in policy a thousandth.
const ROUTE_BUDGET: Duration = Duration::from_millis(1);

/// One instance, kept warm.
struct Warm {
    store: Store<Guest>,
    policy: Policy,
}

/// The warm instances of one policy.
pub(crate) struct Pool {
    pre: PolicyPre<Guest>,
    warm: ArrayQueue<Box<Warm>>,
    limits: Limits,
    time: TimeBudget,
    /// Faults in a row; counts on through a suspension.
    faults: AtomicU32,
    /// The policy is not routing, so no instances are pooled.
    inactive: AtomicBool,
}

impl Pool {
    pub(crate) fn new(pre: PolicyPre<Guest>, limits: Limits, keep: usize) -> Pool {
        Pool {
            pre,
            warm: ArrayQueue::new(keep.max(1)),
            limits,
            time: TimeBudget::new(),
            faults: AtomicU32::new(0),
            inactive: AtomicBool::new(false),
        }
    }

    /// What its instances are made of.
    pub(crate) fn component(&self) -> PolicyPre<Guest> {
        self.pre.clone()
    }

    /// Whether it is asked only now and then.
    pub(crate) fn is_suspended(&self) -> bool {
        self.faults.load(Relaxed) >= SUSPEND_AFTER_FAULTS
    }

    /// An inactive pool drops its instances and retains no new ones.
    pub(crate) fn set_inactive(&self, inactive: bool) {
        self.inactive.store(inactive, SeqCst);
        if inactive {
            while self.warm.pop().is_some() {}
        }
    }

    /// Calls the policy and charges its time budget.
    pub(crate) fn route_timed(
        &self,
        clock: &dyn Clock,
        counters: &Counters,
        request: RouteRequest,
    ) -> Result<Decision, Cause> {
        let start = clock.monotonic();
        let result = self.route(counters, request);
        let took = clock.monotonic().saturating_sub(start);
        counters.route_took(took);
        // Charge failed calls too, or a slow policy that sometimes succeeds would never be suspended.
        if matches!(result, Err(Cause::Host | Cause::Suspended)) || self.time.spend(took, ROUTE_BUDGET) {
            return result;
        }
        self.faults.fetch_max(SUSPEND_AFTER_FAULTS, Relaxed);
        result.and(Err(Cause::Slow))
    }

    /// Asks the policy.
    pub(crate) fn route(&self, counters: &Counters, request: RouteRequest) -> Result<Decision, Cause> {
        let faults = self.faults.load(Relaxed);
        if faults >= SUSPEND_AFTER_FAULTS && !self.faults.fetch_add(1, Relaxed).is_multiple_of(PROBE_INTERVAL)
        {
            return Err(Cause::Suspended);
        }
        let result = self.invoke(counters, request);
        match result {
            Ok(_) if faults != 0 => self.faults.store(0, Relaxed),
            Ok(_) | Err(Cause::Host) => {}
            Err(_) => {
                self.faults.fetch_add(1, Relaxed);
            }
        }
        result
    }

    fn invoke(&self, counters: &Counters, request: RouteRequest) -> Result<Decision, Cause> {
        let pooled = if request.memory == Memory::Kept { self.warm.pop() } else { None };
        let mut warm = match pooled {
            Some(warm) => warm,
            None => self.instance(counters)?,
        };
        match self.call(&mut warm, request) {
            Ok(decision) => {
                // A full pool drops it: more threads asked at once than we keep instances for.
                let _ = self.warm.push(warm);
                if self.inactive.load(SeqCst) {
                    self.set_inactive(true);
                }
                Ok(decision)
            }
            Err(error) => {
                count(&counters.routing_discarded);
                Err(classify_error(&warm.store, &error))
            }
        }
    }

    fn call(&self, warm: &mut Warm, request: RouteRequest) -> wasmtime::Result<Decision> {
        warm.store.set_fuel(self.limits.route_fuel)?;
        let routing = warm.policy.headwater_policy_routing();
        let RouteRequest { here, operation, ownership, .. } = request;
        let decision = routing.call_route(&mut warm.store, here.0, operation.into(), ownership.into())?;
        check_fuel(&warm.store)?;
        Ok(decision.into())
    }

    fn instance(&self, counters: &Counters) -> Result<Box<Warm>, Cause> {
        let mut store = Guest::store(self.pre.engine(), self.limits.memory, self.limits.route_fuel);
        let policy = self.pre.instantiate(&mut store).map_err(|error| classify_error(&store, &error))?;
        count(&counters.routing_instances);
        Ok(Box::new(Warm { store, policy }))
    }
}

/// Attributes an error to the guest or the host.
fn classify_error(store: &Store<Guest>, error: &wasmtime::Error) -> Cause {
    if store.data().host_failed || is_host_error(error) { Cause::Host } else { cause_of(error) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_native_rule() {
        let (here, other) = (NodeId(1), NodeId(2));
        let cases = [
            (Ownership::Unregistered, Decision::Here),
            (Ownership::Unplaced, Decision::Here),
            (Ownership::Closed(other), Decision::Here),
            (Ownership::Placed(here), Decision::Here),
            (Ownership::Placed(other), Decision::Redirect(other)),
            (Ownership::Opened(here), Decision::Here),
            (Ownership::Opened(other), Decision::Redirect(other)),
            (Ownership::Transferring { source: here, target: other }, Decision::Redirect(other)),
            (Ownership::Transferring { source: other, target: here }, Decision::Here),
        ];
        for (ownership, expected) in cases {
            assert_eq!(native_route(here, ownership), expected, "{ownership:?}");
        }
    }
}
