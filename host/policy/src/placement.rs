//! One placement call, on a fresh instance so that earlier calls cannot affect it.
//!
//! A guest error is the same on every node; a host error makes apply wait. No clock is read, because timing
//! differs between nodes.

use crate::bindings::{self, v2, v3};
use crate::context;
use crate::engine::{Guest, Limits};
use crate::fault::{Fault, check_call};
use crate::labels;
use crate::program::{Instance, Program};
use headwater_node_metadata::decision::{Context, MAX_REASON, PlaceRequest, Trigger, Verdict};
use headwater_node_metadata::{Candidate, NodeId, Subject};
use std::sync::Arc;
use std::time::Duration;
use wasmtime::Store;

/// The average time that a placement may take before it counts as a fault. The shipped policies need less
/// than 1% of it.
pub(crate) fn time(candidates: usize) -> Duration {
    Duration::from_millis(10) + Duration::from_micros(100) * u32::try_from(candidates).unwrap_or(u32::MAX)
}

/// The arguments of a placement call.
#[derive(Clone, Copy)]
pub(crate) struct PlaceInput<'a> {
    pub subject: &'a Subject,
    pub candidates: &'a [Candidate],
    pub previous: Option<NodeId>,
    pub trigger: Trigger,
    /// Ignored unless the configuration uses optional inputs.
    pub context: Option<&'a Context>,
}

impl<'a> From<&PlaceRequest<'a>> for PlaceInput<'a> {
    fn from(request: &PlaceRequest<'a>) -> Self {
        let PlaceRequest { subject, candidates, previous, trigger, context, .. } = *request;
        PlaceInput { subject, candidates, previous, trigger, context }
    }
}

/// A policy's verdict, and the fuel that the call used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct MeteredVerdict {
    /// `None` is a refusal or leaves the choice to the native rule.
    pub node: Option<NodeId>,
    pub refused: bool,
    pub reason: Arc<str>,
    /// Fuel used. Never part of the state: engines may differ in it.
    pub fuel: u64,
}

impl MeteredVerdict {
    pub(crate) fn verdict(&self) -> Verdict {
        match self.node {
            Some(node) => Verdict::Node(node, self.reason.clone()),
            None if self.refused => Verdict::Refuse(self.reason.clone()),
            None => Verdict::NoPreference(self.reason.clone()),
        }
    }

    /// Fails if the policy chose a node that is not a candidate.
    pub(crate) fn validate(&self, candidates: &[Candidate]) -> Result<(), Fault> {
        let invalid = self.node.filter(|node| candidates.iter().all(|candidate| candidate.id != *node));
        invalid.map_or(Ok(()), |node| Err(Fault::not_a_candidate(node)))
    }
}

/// Calls the policy on a fresh instance.
pub(crate) fn place(
    program: &Program,
    limits: Limits,
    input: PlaceInput<'_>,
) -> Result<MeteredVerdict, Fault> {
    use v3::placement::Choice;
    let context = input.context.filter(|_| program.inputs().any());
    let keys = &program.label_keys().place;
    let fuel =
        limits.place_fuel(input.candidates.len() + context.map_or(0, context::size)) + labels::fuel(keys);
    let run = |store: &mut Store<Guest>, instance: &Instance| {
        context.map_or(Ok(()), |it| context::set(program, store, it))?;
        labels::set(program, store, keys, &input.subject.labels)?;
        call(store, instance, input)
    };
    program.print(format_args!("place {}", input.subject.name), run);
    let mut store = program.linked().store("place", limits.memory, fuel);
    let instance = program.instantiate(&mut store)?;
    let result = run(&mut store, &instance);
    let v3::placement::Verdict { choice, reason } = check_call(&mut store, result)?;
    Ok(MeteredVerdict {
        node: if let Choice::Node(node) = choice { Some(NodeId(node)) } else { None },
        refused: matches!(choice, Choice::Refuse),
        reason: reason[..reason.floor_char_boundary(MAX_REASON)].replace(char::is_control, " ").into(),
        fuel: store.data().allowance.fuel - store.get_fuel().unwrap_or(0),
    })
}

/// Like [`place`], but a stream first joins its group if the policy permits that, as in apply.
pub(crate) fn place_in_group(
    program: &Program,
    limits: Limits,
    input: PlaceInput<'_>,
) -> Result<MeteredVerdict, Fault> {
    let group =
        input.context.and_then(|context| context.group.as_ref()).filter(|_| input.trigger.follows_group());
    if let Some(group) = group
        && let Some(home) = input.candidates.iter().find(|candidate| Some(candidate.id) == group.home)
    {
        let candidates = std::slice::from_ref(home);
        let check = place(program, limits, PlaceInput { candidates, trigger: Trigger::Check, ..input })?;
        if !check.refused {
            return Ok(MeteredVerdict { node: Some(home.id), reason: group.reason().into(), ..check });
        }
    }
    place(program, limits, input)
}

fn call(
    store: &mut Store<Guest>,
    instance: &Instance,
    input: PlaceInput<'_>,
) -> wasmtime::Result<v3::placement::Verdict> {
    use v3::placement::{Choice, Verdict};
    match instance {
        Instance::V2(policy) => {
            let candidates: Vec<_> = input.candidates.iter().map(v2::candidate).collect();
            let subject = bindings::subject_v2(input.subject);
            let node = policy.headwater_policy_placement().call_place(store, &subject, &candidates)?;
            Ok(Verdict { choice: node.map_or(Choice::NoPreference, Choice::Node), reason: String::new() })
        }
        Instance::V3(policy) => {
            let candidates: Vec<_> = input.candidates.iter().map(v3::candidate).collect();
            policy.headwater_policy_placement().call_place(store, &bindings::subject_v3(input), &candidates)
        }
    }
}
