//! Tries every operation on the sampled streams, for the requests that nobody has sent yet.

use super::groups::{Effect, describe_operations, describe_streams, first_segment, limit_lines};
use super::router::Routers;
use super::sample::Case;
use super::senders::Sender;
use headwater_node_metadata::NodeId;
use headwater_node_policy::{Operation, Ownership, SampledRequest};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A made-up request whose admission would change.
pub(super) struct Difference {
    pub effect: Effect,
    pub request: SampledRequest,
    pub remark: String,
    pub reason: String,
}

/// The differences for a stream, with the first sender that shows each effect on each operation.
pub(super) fn try_stream<'a>(
    routers: &Routers<'_>,
    node: NodeId,
    case: &Case,
    senders: impl Iterator<Item = &'a Sender>,
) -> Vec<Difference> {
    let ownership = match case.stream.destination() {
        Some(owner) => Ownership::Opened(owner),
        None if case.is_made_up => Ownership::Unregistered,
        None => Ownership::Unplaced,
    };

    let mut found: Vec<Difference> = Vec::new();
    for sender in senders {
        let mut request =
            sender.request.with_target(&case.stream.name, sender.request.client()).in_state(ownership);
        for operation in Operation::ALL {
            request = request.into_operation(operation);
            let Some(difference) = try_request(routers, node, &request, sender) else { continue };
            if !found.iter().any(|it| it.effect == difference.effect && it.request.operation() == operation) {
                found.push(difference);
            }
        }
    }
    found
}

pub(super) fn try_request(
    routers: &Routers<'_>,
    node: NodeId,
    request: &SampledRequest,
    sender: &Sender,
) -> Option<Difference> {
    let (effect, reason) = routers.effect(node, request)?;
    let is_plausible = effect == Effect::Admits || !sender.has_made_up_value;
    is_plausible.then(|| Difference {
        effect,
        request: request.clone(),
        remark: sender.remark.clone(),
        reason,
    })
}

/// Such as ``rejects deletes of 19 streams below `/audit/` (...), which work now: 403 kept``.
pub(super) fn lines(differences: &[Difference]) -> Vec<String> {
    let mut streams = BTreeMap::<_, (BTreeSet<&'static str>, &str)>::new();
    for Difference { effect, request, remark, reason } in differences {
        let (operations, _) =
            streams.entry((effect, request.path(), remark)).or_insert((BTreeSet::new(), reason));
        operations.insert(request.operation().as_str());
    }

    let mut groups = BTreeMap::<_, (BTreeSet<Arc<str>>, &str)>::new();
    for ((effect, name, remark), (operations, reason)) in streams {
        let key = (effect, first_segment(name), operations, remark);
        groups.entry(key).or_insert((BTreeSet::new(), reason)).0.insert(name.into());
    }

    let lines = groups.into_iter().map(|((effect, _, operations, remark), (names, reason))| {
        let status = if *effect == Effect::Admits { "which are rejected now" } else { "which work now" };
        let operations = describe_operations(&operations);
        format!("{} {operations} {}{remark}, {status}: {reason}", effect.verb(), describe_streams(&names))
    });
    limit_lines(lines.collect(), "changes")
}
