//! Tries every operation on the sampled streams, for the requests that nobody has sent yet.

use super::groups::{Effect, describe_operations};
use super::router::Routers;
use super::sample::Case;
use super::senders::Sender;
use headwater_node_admin_api::rehearsal::RegressionKind;
use headwater_node_admin_api::stream_groups::StreamGroup;
use headwater_node_metadata::NodeId;
use headwater_node_policy::{Operation, Ownership, SampledRequest};
use std::collections::{BTreeMap, BTreeSet};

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

/// A group for each stream, effect and sender.
pub(super) fn groups(differences: &[Difference]) -> Vec<StreamGroup> {
    let mut streams = BTreeMap::<_, (BTreeSet<&'static str>, &str)>::new();
    for Difference { effect, request, remark, reason } in differences {
        let (operations, _) =
            streams.entry((effect, request.path(), remark)).or_insert((BTreeSet::new(), reason));
        operations.insert(request.operation().as_str());
    }

    let groups = streams.into_iter().map(|((effect, name, remark), (operations, reason))| {
        let (kind, status) = match effect {
            Effect::Admits => (RegressionKind::Admitted, "which are rejected now"),
            Effect::FailsOn => (RegressionKind::RouteFailed, "which work now"),
            _ => (RegressionKind::Rejected, "which work now"),
        };
        let effect = format!("{} {}", effect.verb(), describe_operations(&operations));
        StreamGroup::new(kind, effect, name, format!("{remark}, {status}"), reason.to_owned())
    });
    groups.collect()
}
