//! One placement call, on a fresh instance so that earlier calls cannot affect it.
//!
//! A guest error falls back to the native rule on every node; a host error makes apply wait. No clock is
//! read, because timing differs between nodes.

use crate::bindings::{self, PolicyPre};
use crate::counters::Cause;
use crate::engine::{Guest, Limits, cause_of, check_fuel, is_host_error};
use headwater_metadata::{Candidate, NodeId, Subject};
use std::time::Duration;

/// What a placement may take on average before it counts as a fault. The shipped policies need less than a hundredth.
pub(crate) fn time(candidates: usize) -> Duration {
    Duration::from_millis(10) + Duration::from_micros(100) * u32::try_from(candidates).unwrap_or(u32::MAX)
}

/// Why a placement call failed.
#[derive(Debug)]
pub(crate) enum PlaceError {
    /// The guest's own fault.
    Guest(Cause),
    /// The host lacked the named resource.
    Host(String),
}

/// The result and cost of a placement call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PlaceResult {
    /// `None` leaves the choice to the native rule.
    pub node: Option<NodeId>,
    /// Fuel used. Never part of the state: engines may differ in it.
    pub fuel: u64,
}

/// Asks the policy on a fresh instance.
pub(crate) fn place(
    pre: &PolicyPre<Guest>,
    limits: Limits,
    subject: &Subject,
    candidates: &[Candidate],
) -> Result<PlaceResult, PlaceError> {
    let fuel = limits.place_fuel(candidates.len());
    let mut store = Guest::store(pre.engine(), limits.memory, fuel);
    let subject = bindings::subject(subject);
    let candidates: Vec<_> = candidates.iter().map(bindings::candidate).collect();
    let result = pre
        .instantiate(&mut store)
        .and_then(|policy| policy.headwater_policy_placement().call_place(&mut store, &subject, &candidates))
        .and_then(|node| check_fuel(&store).map(|()| node));
    if store.data().host_failed {
        return Err(PlaceError::Host("memory for a guest".to_owned()));
    }
    match result {
        Ok(node) => Ok(PlaceResult { node: node.map(NodeId), fuel: fuel - store.get_fuel().unwrap_or(0) }),
        Err(error) if is_host_error(&error) => Err(PlaceError::Host(format!("a free instance: {error:#}"))),
        Err(error) => Err(PlaceError::Guest(cause_of(&error))),
    }
}
