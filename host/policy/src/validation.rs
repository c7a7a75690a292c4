//! Test inputs that a pushed policy must pass: clusters of up to ten times the current size, and every kind
//! of route. Results must be identical across instances, and for placement across two engines.

use crate::bindings::PolicyPre;
use crate::check::CheckError;
use crate::engine::{self, Guest, Limits, cause_of};
use crate::placement::{self, PlaceError};
use crate::routing::{Decision, Operation, Ownership};
use headwater_metadata::{Candidate, Load, Needs, NodeId, Reported, StreamId, Subject};
use std::collections::BTreeMap;

/// The most fuel that one call of each kind used.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct FuelUsed {
    pub place_fuel: u64,
    pub route_fuel: u64,
}

/// Runs all inputs, as long as `time` returns true.
pub(crate) fn run(
    strict: &PolicyPre<Guest>,
    standard: &PolicyPre<Guest>,
    nodes: usize,
    needs: Needs,
    time: &dyn Fn() -> bool,
) -> Result<FuelUsed, CheckError> {
    let mut used = FuelUsed::default();
    let largest = nodes.max(1) * 10;
    for size in [0, 1, 2, 3, 7, nodes, largest] {
        for variant in 0..4 {
            check_deadline(time)?;
            let (subject, candidates) = case(size, variant, needs);
            let call = format!("placing a stream on one of {size} nodes");
            let place = |pre, limits| {
                placement::place(pre, limits, &subject, &candidates)
                    .map_err(|error| check_error(&call, error))
            };
            let result = place(strict, Limits::STRICT)?;
            let again = place(strict, Limits::STRICT)?;
            let elsewhere = place(standard, Limits::STANDARD)?;
            if result != again || result.node != elsewhere.node {
                return Err(CheckError::Battery(format!("{call}: the result is not deterministic")));
            }
            if let Some(node) = result.node.filter(|node| candidates.iter().all(|c| c.id != *node)) {
                return Err(CheckError::Battery(format!("{call}: node {node} is not a candidate")));
            }
            used.place_fuel = used.place_fuel.max(result.fuel);
        }
    }
    used.route_fuel = routes(strict, time)?;
    Ok(used)
}

fn check_deadline(time: &dyn Fn() -> bool) -> Result<(), CheckError> {
    if time() { Ok(()) } else { Err(CheckError::TooCostly("policy validation timed out".to_owned())) }
}

/// Converts a failed placement, described by `call`.
fn check_error(call: &str, error: PlaceError) -> CheckError {
    match error {
        PlaceError::Guest(cause) => {
            CheckError::Battery(format!("{call}: failed with half of the runtime limits: {}", cause.as_str()))
        }
        PlaceError::Host(missing) => CheckError::Host(missing),
    }
}

/// A cluster of this size. Ids have gaps; slots and counts are spread, equal, or at the ends of their types.
fn case(size: usize, variant: u64, needs: Needs) -> (Subject, Vec<Candidate>) {
    let label = |i: u64| match needs.labels {
        true => BTreeMap::from([
            ("zone".to_owned(), ["a", "b", "c"][i as usize % 3].to_owned()),
            ("rack".to_owned(), format!("r{}", i % 7)),
        ]),
        false => BTreeMap::new(),
    };
    let candidates = (0..size as u64)
        .map(|i| {
            let spread = (i + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ variant;
            let (slots, assigned) = match variant {
                0 => (1, 0),
                1 => (1 + (spread >> 8) as u32 % 16, (spread >> 16) % 1000),
                2 => (u32::MAX, u64::MAX - i),
                _ => (1 + i as u32 % 3, 1_000_000_000 + (spread >> 40)),
            };
            let load = Load { appends: spread % 5000, bytes: spread >> 20, open: assigned, memory: spread };
            // Some nodes have said nothing yet, and some numbers are at the end of their types.
            let reported = needs.load && !(i + variant).is_multiple_of(5);
            let load = if variant == 2 { Load { appends: u64::MAX, bytes: u64::MAX, ..load } } else { load };
            let load = reported.then_some(Reported { load, placed_since: assigned });
            Candidate { id: NodeId(1 + i * (1 + variant)), slots, assigned, labels: label(i), load }
        })
        .collect();
    let name = format!("/tenant-{variant}/{}", "streams%20with/a-name/".repeat(variant as usize * 4));
    let subject = Subject {
        id: StreamId(1 + variant * 1_000_003),
        name: name.into(),
        content_type: "application/json".into(),
        proposer: NodeId(1 + variant),
        proposer_labels: label(variant),
    };
    (subject, candidates)
}

/// Asks every kind of route, on an instance of its own and on one that is used for all.
fn routes(pre: &PolicyPre<Guest>, time: &dyn Fn() -> bool) -> Result<u64, CheckError> {
    let mut max = 0;
    let mut warm = None;
    for (here, operation, ownership) in every_route() {
        let call = format!("routing {operation:?} of a stream that is {ownership:?} at node {here}");
        check_deadline(time)?;
        let invoke = |instance: &mut Option<Instance>| {
            let result = route(pre, instance, here, operation, ownership);
            result.map_err(|why| CheckError::Battery(format!("{call}: {why}")))
        };
        let (decision, fuel) = invoke(&mut None)?;
        let (again, _) = invoke(&mut warm)?;
        if decision != again {
            return Err(CheckError::Battery(format!("{call}: the result is not deterministic")));
        }
        if let Decision::Redirect(node) | Decision::Forward(node) = decision
            && (node == here || !NODES.contains(&node))
        {
            return Err(CheckError::Battery(format!("{call}: invalid routing decision {decision:?}")));
        }
        max = max.max(fuel);
    }
    Ok(max)
}

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

fn every_route() -> impl Iterator<Item = (NodeId, Operation, Ownership)> {
    use Operation::{Append, Create, Delete, Inspect, Read, Tail};
    let owned = NODES.into_iter().flat_map(|node| {
        let moves = NODES.into_iter().filter(move |target| *target != node);
        let moves = moves.map(move |target| Ownership::Transferring { source: node, target });
        [Ownership::Placed(node), Ownership::Opened(node), Ownership::Closed(node)].into_iter().chain(moves)
    });
    [Ownership::Unregistered, Ownership::Unplaced].into_iter().chain(owned).flat_map(|ownership| {
        let operations = [Create, Append, Read, Tail, Inspect, Delete];
        operations.into_iter().flat_map(move |op| [NODES[0], NODES[1]].map(|here| (here, op, ownership)))
    })
}

type Instance = (wasmtime::Store<Guest>, crate::bindings::Policy);

fn route(
    pre: &PolicyPre<Guest>,
    instance: &mut Option<Instance>,
    here: NodeId,
    operation: Operation,
    ownership: Ownership,
) -> Result<(Decision, u64), String> {
    let limits = Limits::STRICT;
    let mut invoke = || {
        if instance.is_none() {
            let mut store = Guest::store(pre.engine(), limits.memory, limits.route_fuel);
            let policy = pre.instantiate(&mut store)?;
            *instance = Some((store, policy));
        }
        let (store, policy) = instance.as_mut().expect("instantiated above");
        store.set_fuel(limits.route_fuel)?;
        let decision = policy.headwater_policy_routing().call_route(
            &mut *store,
            here.0,
            operation.into(),
            ownership.into(),
        )?;
        engine::check_fuel(store)?;
        Ok((decision.into(), limits.route_fuel - store.get_fuel()?))
    };
    invoke().map_err(|error: wasmtime::Error| {
        format!("failed with half of the runtime limits: {}", cause_of(&error).as_str())
    })
}
