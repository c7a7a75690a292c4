//! Calls the optional interface `headwater:context/inputs`.

use crate::bindings::extension::{Extension, inputs as wit};
use crate::config::PREPARE;
use crate::counters::Cause;
use crate::engine::{Guest, Limits};
use crate::fault::{Fault, check_call};
use crate::fuel::Allowance;
use crate::program::Program;
use headwater_node_metadata::Candidate;
use headwater_node_metadata::decision::{self, Context, Inputs, MAX_REASON, Rates, Traffic, group_prefix};
use std::collections::BTreeMap;
use std::sync::Arc;
use wasmtime::Store;

const MAX_WARNINGS: usize = 20;

/// The inputs that an accepted configuration uses.
pub(crate) fn wanted(
    store: &mut Store<Guest>,
    extension: &Extension,
    text: &str,
) -> wasmtime::Result<Inputs> {
    let wanted = extension.headwater_context_inputs().call_wants(store, text)?;
    Ok(Inputs {
        traffic: wanted.contains(wit::Wanted::TRAFFIC),
        groups: wanted.contains(wit::Wanted::GROUPS),
        ..Inputs::default()
    })
}

/// Names a stream's group on a fresh instance. `None` if the configuration uses no groups.
pub(crate) fn group(program: &Program, limits: Limits, name: &str) -> Result<Option<Arc<str>>, Fault> {
    if !program.inputs().groups {
        return Ok(None);
    }
    let call = |store: &mut Store<Guest>| match program.linked().extension(store)? {
        Some(extension) => extension.headwater_context_inputs().call_group_of(store, name),
        None => Ok(None),
    };
    program.print(format_args!("group {name}"), |store, _| call(store));
    let mut store = program.linked().store("group-of", limits.memory, limits.place_fuel);
    program.instantiate(&mut store)?;
    let result = call(&mut store);
    let group = check_call(&mut store, result)?.map(|group| group_prefix(name, &group));
    group.transpose().map_err(|message| Fault::of(Cause::Nonsense, message))
}

/// The policy's warnings about its configuration on these nodes, each on one line.
pub(crate) fn warnings(program: &Program, candidates: &[Candidate]) -> Result<Vec<String>, Fault> {
    let candidate =
        |it: &Candidate| wit::Candidate { id: it.id.0, slots: it.slots, labels: labels(&it.labels) };
    let candidates: Vec<_> = candidates.iter().map(candidate).collect();
    let call = |store: &mut Store<Guest>| match program.linked().extension(store)? {
        Some(extension) => extension.headwater_context_inputs().call_warnings(store, &candidates),
        None => Ok(Vec::new()),
    };
    program.print("warnings", |store, _| call(store));
    let allowance = Allowance { call: "warnings", ..PREPARE };
    let mut store = Guest::store(program.linked().engine(), Limits::STANDARD.memory, allowance);
    program.instantiate(&mut store)?;
    let result = call(&mut store);
    let line = |text: &String| text[..text.floor_char_boundary(MAX_REASON)].replace(char::is_control, " ");
    Ok(check_call(&mut store, result)?.iter().take(MAX_WARNINGS).map(line).collect())
}

/// Hands the context to the instance in `store`.
pub(crate) fn set(program: &Program, store: &mut Store<Guest>, context: &Context) -> wasmtime::Result<()> {
    match program.linked().extension(store)? {
        Some(extension) => extension.headwater_context_inputs().call_set_context(store, &convert(context)),
        None => Ok(()),
    }
}

/// The number of list items in a context. Each adds as much fuel as a candidate.
pub(crate) fn size(context: &Context) -> usize {
    let group = context.group.as_ref().and_then(|group| group.traffic.as_ref());
    context.nodes.len() + context.traffic.iter().chain(group).map(|traffic| traffic.via.len()).sum::<usize>()
}

fn convert(from: &Context) -> wit::Context {
    let nodes = from.nodes.iter().map(|node| wit::Node {
        id: node.id.0,
        labels: labels(&node.labels),
        groups: node.groups,
        load: node.load.map(rates),
    });
    wit::Context {
        cause: match from.cause {
            decision::PlacementCause::Unknown => wit::Cause::Unknown,
            decision::PlacementCause::Read => wit::Cause::Read,
            decision::PlacementCause::Write => wit::Cause::Write,
        },
        traffic: from.traffic.as_ref().map(traffic),
        group: from.group.as_ref().map(|group| wit::Group {
            prefix: group.prefix.to_string(),
            streams: group.streams,
            home: group.home.map(|node| node.0),
            traffic: group.traffic.as_ref().map(traffic),
        }),
        nodes: nodes.collect(),
    }
}

fn traffic(from: &Traffic) -> wit::Traffic {
    let via = from.via.iter().map(|(node, sent)| wit::Arrival { node: node.0, rates: rates(*sent) });
    wit::Traffic { total: rates(from.total), via: via.collect() }
}

fn rates(Rates { appends, bytes, readers }: Rates) -> wit::Rates {
    wit::Rates { appends, bytes, readers }
}

fn labels(from: &BTreeMap<String, String>) -> Vec<wit::Label> {
    from.iter().map(|(key, value)| wit::Label { key: key.clone(), value: value.clone() }).collect()
}
