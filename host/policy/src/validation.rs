//! Test inputs that a pushed policy must pass: clusters of up to ten times the current size, and every kind
//! of route. Results must be identical across instances, and for placement across two engines.

use crate::check::{CheckError, CheckFailure};
use crate::context;
use crate::counters::Cause;
use crate::engine::{Guest, Limits};
use crate::fault::{Fault, check_call};
use crate::labels;
use crate::placement::{self, PlaceInput};
use crate::program::{Instance, Program};
use crate::routing::{self, Action, Operation, Ownership, RequestData, RouteRequest};
use headwater_node_metadata::decision::{self, Context, Group, Inputs, NodeContext, Rates, Traffic, Trigger};
use headwater_node_metadata::{Candidate, Load, Needs, NodeId, Reported, StreamId, StreamLabels, Subject};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use wasmtime::Store;

/// The triggers that allow any number of candidates.
const TRIGGERS: [Trigger; 6] = [
    Trigger::FirstUse,
    Trigger::Failover,
    Trigger::Revival,
    Trigger::Drain,
    Trigger::Shutdown,
    Trigger::Rebalance,
];

/// The most fuel that one call of each kind used.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct FuelUsed {
    pub place_fuel: u64,
    pub route_fuel: u64,
}

/// Runs all inputs, as long as `time` returns true.
pub(crate) fn run(
    strict: &Program,
    standard: &Program,
    nodes: usize,
    needs: Needs,
    time: &dyn Fn() -> bool,
) -> Result<FuelUsed, CheckFailure> {
    let mut used = FuelUsed::default();
    let largest = nodes.max(1) * 10;
    // Interface 0.3.0 guarantees at least one candidate.
    let smallest = usize::from(strict.linked().is_configurable());
    let mut triggers = TRIGGERS.into_iter().cycle();

    for size in [0, 1, 2, 3, 7, nodes, largest].into_iter().filter(|size| *size >= smallest) {
        for (variant, trigger) in (0..4).zip(&mut triggers) {
            check_deadline(time)?;
            let (mut subject, candidates) = case(size, variant, needs);
            if variant % 2 == 1 {
                subject.labels = made_up_labels(&strict.label_keys().place);
            }
            let trigger = if size == 1 && variant == 3 { Trigger::Check } else { trigger };
            let previous = (trigger != Trigger::FirstUse).then_some(NodeId(1 + variant));
            let group = group(strict, standard, &subject.name)?;
            let context = context_of(strict.inputs(), group, &candidates, trigger, variant);
            let input = PlaceInput {
                subject: &subject,
                candidates: &candidates,
                previous,
                trigger,
                context: Some(&context),
            };

            let call = format!("placing a stream on one of {size} nodes");
            let place = |program, limits| {
                placement::place(program, limits, input).map_err(|fault| check_error(&call, &fault))
            };
            // Only `standard` prints, so it runs before a failure ends the validation.
            let elsewhere = place(standard, Limits::STANDARD);
            let result = place(strict, Limits::STRICT)?;
            let again = place(strict, Limits::STRICT)?;
            if result != again || result.verdict() != elsewhere?.verdict() {
                return Err(CheckError::Battery(format!("{call}: the result is not deterministic")).into());
            }
            result.validate(&candidates).map_err(|fault| CheckError::Battery(format!("{call}: {fault}")))?;
            used.place_fuel = used.place_fuel.max(result.fuel);
        }
    }

    standard.linked().start_output_section();
    used.route_fuel = routes(strict, standard, time)?;
    Ok(used)
}

fn group(strict: &Program, standard: &Program, name: &str) -> Result<Option<Arc<str>>, CheckFailure> {
    let call = format!("naming the group of {name}");
    let group = |program, limits| {
        context::group(program, limits, name).map_err(|fault| match fault.cause {
            Cause::Nonsense => CheckError::Battery(format!("{call}: {fault}")).into(),
            _ => check_error(&call, &fault),
        })
    };
    let elsewhere = group(standard, Limits::STANDARD);
    let result = group(strict, Limits::STRICT)?;
    if result != elsewhere? {
        return Err(CheckError::Battery(format!("{call}: the result is not deterministic")).into());
    }
    Ok(result)
}

/// Generates the optional inputs. Rates are zero, varied or huge, and one node is not a candidate.
pub(crate) fn context_of(
    inputs: Inputs,
    group: Option<Arc<str>>,
    candidates: &[Candidate],
    trigger: Trigger,
    variant: u64,
) -> Context {
    let rates = |it: &Candidate| {
        let appends = it.assigned as f64 / 7.0;
        Rates { appends, bytes: appends * 100.0, readers: (it.assigned % 5) as f64 }
    };
    let nodes = candidates.iter().map(|it| NodeContext {
        id: it.id,
        labels: it.labels.clone(),
        groups: it.assigned / 5,
        load: inputs.traffic.then(|| rates(it)),
    });
    let other = NodeId(candidates.last().map_or(1, |it| it.id.0 + 1));
    let nodes = nodes.chain([NodeContext { id: other, ..NodeContext::default() }]).collect();

    let is_planned = matches!(trigger, Trigger::Drain | Trigger::Shutdown | Trigger::Rebalance);
    let traffic = (inputs.traffic && is_planned).then(|| {
        let via = candidates.iter().step_by(2).map(|it| (it.id, rates(it)));
        let via: Vec<_> = via.chain(candidates.first().map(|it| (other, rates(it)))).collect();
        Traffic { total: via.iter().fold(Rates::default(), |sum, (_, rates)| sum + *rates), via }
    });

    let home = [None, candidates.first().map(|it| it.id), Some(other)][variant as usize % 3];
    let streams = home.map_or(0, |_| 5);
    let group = group.map(|prefix| Group { prefix, streams, home, traffic: traffic.clone() });

    let cause = match trigger {
        Trigger::FirstUse if variant == 0 => decision::PlacementCause::Read,
        Trigger::FirstUse => decision::PlacementCause::Write,
        _ => decision::PlacementCause::Unknown,
    };
    Context { cause, traffic, group, nodes }
}

fn check_deadline(time: &dyn Fn() -> bool) -> Result<(), CheckError> {
    if time() { Ok(()) } else { Err(CheckError::TooCostly("policy validation timed out".to_owned())) }
}

/// Converts the failure of the call that `call` describes.
fn check_error(call: &str, fault: &Fault) -> CheckFailure {
    let error = match fault.cause {
        Cause::Host => CheckError::Host(fault.to_string()),
        Cause::Fuel => CheckError::Battery(format!("{call}, with half of the runtime limits: {fault}")),
        cause => CheckError::Battery(format!(
            "{call}: failed with half of the runtime limits: {} ({fault})",
            cause.as_str()
        )),
    };
    CheckFailure { error, fault: Some(fault.clone()) }
}

/// Generates a cluster of this size. Ids have gaps. Slots and counts are varied, equal or at their maximum.
pub(crate) fn case(size: usize, variant: u64, needs: Needs) -> (Subject, Vec<Candidate>) {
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
            // Some nodes have not reported yet, and some values are at their maximum.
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
        labels: StreamLabels::default(),
    };
    (subject, candidates)
}

/// A label for each key. Some of the made-up nodes are in a zone of that name.
fn made_up_labels(keys: &[String]) -> StreamLabels {
    keys.iter().map(|key| (key, "a")).collect()
}

/// Runs every kind of route on both a fresh instance and a reused one.
fn routes(program: &Program, printing: &Program, time: &dyn Fn() -> bool) -> Result<u64, CheckFailure> {
    let mut max = 0;
    let mut warm = None;
    let requests = requests(program);
    for ((here, operation, ownership), request) in every_route().zip(requests.iter().cycle()) {
        let call = format!("routing {operation:?} of a stream that is {ownership:?} at node {here}");
        check_deadline(time)?;
        let request = RouteRequest::new(here, operation, ownership, Some(request));
        printing.print("route", |store, instance| routing::call(store, instance, printing, request));
        let invoke =
            |instance: &mut _| route(program, instance, request).map_err(|fault| check_error(&call, &fault));
        let (decision, fuel) = invoke(&mut None)?;
        let (again, _) = invoke(&mut warm)?;
        if decision != again {
            return Err(CheckError::Battery(format!("{call}: the result is not deterministic")).into());
        }
        if let Some(node) = decision.node()
            && (node == here || !NODES.contains(&node))
        {
            return Err(CheckError::Battery(format!("{call}: invalid routing decision {decision}")).into());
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

/// Requests with each kind of client address, with and without the headers and labels that the policy names.
fn requests(program: &Program) -> [RequestData; 3] {
    let request = |client: IpAddr| RequestData {
        path: "/tenant-1/streams%20with/a-name".to_owned(),
        host: "streams.example:4437".to_owned(),
        client: Some(client),
        headers: program.headers().iter().map(|name| (name.clone(), "1".to_owned())).collect(),
        labels: made_up_labels(&program.label_keys().route),
    };
    [
        request([192, 0, 2, 1].into()),
        request([0x2001, 0xdb8, 0, 0, 0, 0, 0, 1].into()),
        RequestData { path: "/tenant-1".to_owned(), ..RequestData::default() },
    ]
}

fn route(
    program: &Program,
    instance: &mut Option<(Store<Guest>, Instance)>,
    request: RouteRequest<'_>,
) -> Result<(Action, u64), Fault> {
    let limits = Limits::STRICT;
    let (store, instance) = match instance {
        Some(instance) => instance,
        None => {
            let mut store = program.linked().store("route", limits.memory, limits.route_fuel);
            let created = program.instantiate(&mut store)?;
            instance.insert((store, created))
        }
    };
    let fuel = limits.route_fuel + labels::fuel(&program.label_keys().route);
    let allowance = program.linked().allowance("route", fuel);
    Guest::refuel(store, allowance);
    let result = routing::call(store, instance, program, request);
    Ok((check_call(store, result)?, allowance.fuel - store.get_fuel().unwrap_or(0)))
}
