//! Validates a policy's routing decision. Pure.
//!
//! A policy may misdirect a request but must not cause a loop. Its decision stands if it leads to the owner
//! or, without an owner, to a node where the same policy would serve the request. Policy instances may keep
//! state, so the second case is checked on fresh instances. Otherwise the native rule decides. A rejection
//! always stands.

use crate::target::owner;
use headwater_node_metadata::{Digest, NodeId, Stream};
use headwater_node_policy::{Action, Decision, Memory, Operation, Ownership, RouteOutcome, native_route};
use headwater_node_stream::is_renewed_by_reads;

/// A routing decision and its origin.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Route {
    /// What to do with the request.
    pub action: Action,
    /// The state of the stream that it was made for.
    pub ownership: Ownership,
    /// The policy that decided, or `None` for the native rule.
    pub policy: Option<Digest>,
    /// The policy's decision was invalid.
    pub overruled: bool,
    /// The policy saw the request.
    pub used_request: bool,
}

/// Routes a request. `decide` calls the policy on behalf of a node.
pub(crate) fn route(
    here: NodeId,
    ownership: Ownership,
    decide: impl Fn(Memory, NodeId) -> RouteOutcome,
) -> Route {
    let mut outcome = decide(Memory::Kept, here);
    if let (Some(node), None) = (outcome.action.node(), owner(ownership)) {
        if outcome.used_request {
            // A redirect changes the Host, so the next decision is unknown. A forwarded request cannot loop.
            outcome.action = Action::Route(Decision::Forward(node));
        } else {
            outcome = decide(Memory::Empty, here);
        }
    }

    let ends_at = |node| outcome.used_request || decide(Memory::Empty, node).action.node().is_none();
    let stands = matches!(outcome.action, Action::Reject(..))
        || match (outcome.action.node(), owner(ownership)) {
            (None, owner) => owner.is_none_or(|owner| owner == here),
            (Some(node), Some(owner)) => node == owner && owner != here,
            (Some(node), None) => node != here && ends_at(node),
        };

    let action = if stands { outcome.action } else { Action::Route(native_route(here, ownership)) };
    let policy = outcome.policy.filter(|_| stands && outcome.fallback.is_none());
    Route { action, ownership, policy, overruled: !stands, used_request: outcome.used_request }
}

/// Whether an operation needs an owner, so that a stream that has none is placed first.
pub(crate) fn needs_owner(operation: Operation, stream: &Stream) -> bool {
    match operation {
        _ if stream.damaged => false,
        Operation::Append => true,
        Operation::Tail => !stream.eof || is_renewed_by_reads(stream.expiry),
        Operation::Read => is_renewed_by_reads(stream.expiry),
        Operation::Create | Operation::Inspect | Operation::Delete => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::target::ownership;
    use headwater_node_metadata::{Effective, Epoch, Session, Transfer};

    const HERE: NodeId = NodeId(1);
    const OTHER: NodeId = NodeId(2);
    const THIRD: NodeId = NodeId(3);

    fn routed(decision: Decision) -> RouteOutcome {
        RouteOutcome { action: Action::Route(decision), policy: None, fallback: None, used_request: false }
    }

    fn every_effective() -> Vec<(Effective, Decision)> {
        let session = |node| Session { node, epoch: Epoch(7) };
        let transfer = |source, target| Effective::Transferring(Transfer { source, target });
        vec![
            (Effective::Unregistered, Decision::Here),
            (transfer(HERE, OTHER), Decision::Redirect(OTHER)),
            (transfer(OTHER, HERE), Decision::Here),
            (transfer(OTHER, THIRD), Decision::Redirect(THIRD)),
            (Effective::Opened(session(HERE)), Decision::Here),
            (Effective::Opened(session(OTHER)), Decision::Redirect(OTHER)),
            (Effective::Placed(HERE), Decision::Here),
            (Effective::Placed(OTHER), Decision::Redirect(OTHER)),
            (Effective::Unplaced, Decision::Here),
            (Effective::Released(HERE), Decision::Here),
            (Effective::Released(OTHER), Decision::Here),
        ]
    }

    #[test]
    fn native_rule_covers_every_effective_owner() {
        for (effective, expected) in every_effective() {
            let ownership = ownership(effective);
            let route = route(HERE, ownership, |_, node| routed(native_route(node, ownership)));
            assert_eq!((route.action.decision(), route.overruled), (expected, false), "{effective:?}");
        }
    }

    #[test]
    fn forwarding_to_the_owner_is_not_overruled() {
        let forward = |node, ownership| match native_route(node, ownership) {
            Decision::Redirect(owner) => Decision::Forward(owner),
            other => other,
        };
        for (effective, expected) in every_effective() {
            let ownership = ownership(effective);
            let route = route(HERE, ownership, |_, node| routed(forward(node, ownership)));
            let expected = match expected {
                Decision::Redirect(node) => Decision::Forward(node),
                other => other,
            };
            assert_eq!((route.action.decision(), route.overruled), (expected, false), "{effective:?}");
        }
    }

    /// Cases: RTE-01.
    #[test]
    fn always_redirecting_policy_cannot_loop() {
        let elsewhere = |_, node| routed(Decision::Redirect(if node == HERE { OTHER } else { HERE }));
        for (effective, _) in every_effective() {
            let ownership = ownership(effective);
            // From every node, the redirects end after a few hops.
            for start in [HERE, OTHER, THIRD] {
                let mut at = start;
                let mut hops = 0;
                while let Decision::Redirect(node) = route(at, ownership, elsewhere).action.decision() {
                    at = node;
                    hops += 1;
                    assert!(hops <= 2, "{effective:?} from {start}");
                }
            }
        }
    }

    #[test]
    fn policy_chooses_the_node_for_unowned_streams() {
        let all_to_third =
            |_, node| routed(if node == THIRD { Decision::Here } else { Decision::Redirect(THIRD) });
        for ownership in [Ownership::Unregistered, Ownership::Unplaced, Ownership::Closed(OTHER)] {
            let route = route(HERE, ownership, all_to_third);
            assert_eq!(
                (route.action.decision(), route.overruled),
                (Decision::Redirect(THIRD), false),
                "{ownership:?}"
            );
        }
        let route = route(HERE, Ownership::Opened(OTHER), all_to_third);
        assert_eq!((route.action.decision(), route.overruled), (Decision::Redirect(OTHER), true));
    }

    /// Cases: RTE-01.
    #[test]
    fn inconsistent_policy_cannot_loop() {
        let requested = std::cell::Cell::new(0);
        // An instance that has seen a request redirects elsewhere; a fresh one lets node 2 serve.
        let inconsistent = |memory, node| {
            requested.set(requested.get() + 1);
            let other = if node == HERE { OTHER } else { HERE };
            routed(match memory {
                Memory::Kept => Decision::Redirect(other),
                Memory::Empty if node == OTHER => Decision::Here,
                Memory::Empty => Decision::Redirect(OTHER),
            })
        };
        for ownership in [Ownership::Unregistered, Ownership::Unplaced, Ownership::Closed(OTHER)] {
            assert_eq!(
                route(HERE, ownership, inconsistent).action.decision(),
                Decision::Redirect(OTHER),
                "{ownership:?}"
            );
            assert_eq!(
                route(OTHER, ownership, inconsistent).action.decision(),
                Decision::Here,
                "{ownership:?}"
            );
        }
        assert!(requested.get() > 0);
    }

    #[test]
    fn rejections_are_never_overruled() {
        let rejected = RouteOutcome { action: Action::Reject(403, "no".into()), ..routed(Decision::Here) };
        for (effective, _) in every_effective() {
            let route = route(HERE, ownership(effective), |_, _| rejected.clone());
            assert_eq!((&route.action, route.overruled), (&rejected.action, false), "{effective:?}");
        }
    }

    #[test]
    fn a_request_aware_policy_redirects_only_to_the_owner() {
        let named = Action::RedirectTo(OTHER, "internal".into());
        let decide =
            |_, _| RouteOutcome { action: named.clone(), used_request: true, ..routed(Decision::Here) };
        for (ownership, expected) in [
            (Ownership::Opened(OTHER), named.clone()),
            (Ownership::Opened(THIRD), Action::Route(Decision::Redirect(THIRD))),
            (Ownership::Unregistered, Action::Route(Decision::Forward(OTHER))),
        ] {
            assert_eq!(route(HERE, ownership, decide).action, expected, "{ownership:?}");
        }
    }

    #[test]
    fn serving_another_nodes_stream_is_overruled() {
        let always_here = |_, _| routed(Decision::Here);
        let route = route(HERE, Ownership::Opened(OTHER), always_here);
        assert_eq!((route.action.decision(), route.overruled), (Decision::Redirect(OTHER), true));
    }
}
