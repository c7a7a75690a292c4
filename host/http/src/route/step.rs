//! The routing state machine. Pure: [`Router`](super::Router) gathers the facts and performs the steps.

use crate::request::Sender;
use headwater_node_metadata::NodeId;
use headwater_node_policy::{Decision, Operation};
use std::time::Duration;

/// Added to the delay each time a stream turns out to have moved again.
const RETRY_STEP: Duration = Duration::from_millis(20);

/// What one metadata view says about a request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Facts {
    pub sender: Sender,
    pub operation: Operation,
    /// The validated decision of the policy.
    pub decision: Decision,
    /// The view has a stream of this name.
    pub exists: bool,
    /// Only one node can serve the request.
    pub has_owner: bool,
    /// The stream must be placed for this request.
    pub needs_placement: bool,
    /// A peer has announced a higher applied index than this view has.
    pub view_is_behind: bool,
}

/// The next action for a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Run the handler on this node.
    Serve,
    /// Redirect or forward.
    Send(NodeId),
    /// Wait for the view to reach the peers' watermark, then route again.
    CatchUp,
    /// Run a read barrier, then route again.
    Barrier,
}

/// The action after a handler found that the stream has moved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Retry {
    /// Route again at once. Even a timer of zero would wait for the next millisecond.
    Now,
    /// Route again after this delay.
    After(Duration),
    /// Redirect or forward without consulting the view again.
    Send(NodeId),
}

/// What has been tried for one request.
#[derive(Debug, Default)]
pub(crate) struct Attempts {
    moves: u32,
    ran_barrier: bool,
}

impl Attempts {
    pub(crate) fn next_step(&mut self, facts: Facts) -> Step {
        let (Decision::Redirect(node) | Decision::Forward(node)) = facts.decision else { return Step::Serve };

        // A forwarded request cannot be forwarded again, so the first node places the stream.
        if facts.needs_placement {
            return Step::Serve;
        }

        // Any node can serve a stream without an owner. The sender's policy chose this one, and the
        // local policy may differ during a swap.
        if facts.sender == Sender::Peer && !facts.has_owner {
            return Step::Serve;
        }

        if facts.view_is_behind {
            return Step::CatchUp;
        }

        // A stream missing from this view may already have an owner other than `node`.
        if !facts.exists && facts.operation != Operation::Create && !self.ran_barrier {
            self.ran_barrier = true;
            return Step::Barrier;
        }

        Step::Send(node)
    }

    pub(crate) fn moved(&mut self, here: NodeId, owner: NodeId) -> Retry {
        let earlier = self.moves;
        self.moves += 1;
        match earlier {
            0 => Retry::Now,
            _ if owner == here => Retry::After(RETRY_STEP * earlier),
            _ => Retry::Send(owner),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HERE: NodeId = NodeId(1);
    const OTHER: NodeId = NodeId(2);
    const REMOTE: Facts = Facts {
        sender: Sender::Client,
        operation: Operation::Append,
        decision: Decision::Redirect(OTHER),
        exists: true,
        has_owner: true,
        needs_placement: false,
        view_is_behind: false,
    };
    const UNKNOWN: Facts = Facts { exists: false, has_owner: false, ..REMOTE };

    #[test]
    fn first_step() {
        for (facts, expected) in [
            (REMOTE, Step::Send(OTHER)),
            (Facts { decision: Decision::Forward(OTHER), ..REMOTE }, Step::Send(OTHER)),
            (Facts { decision: Decision::Here, view_is_behind: true, ..REMOTE }, Step::Serve),
            (Facts { needs_placement: true, has_owner: false, ..REMOTE }, Step::Serve),
            (Facts { view_is_behind: true, ..REMOTE }, Step::CatchUp),
            (Facts { sender: Sender::Peer, ..REMOTE }, Step::Send(OTHER)),
            (Facts { sender: Sender::Peer, ..UNKNOWN }, Step::Serve),
            (Facts { view_is_behind: true, ..UNKNOWN }, Step::CatchUp),
            (Facts { operation: Operation::Create, ..UNKNOWN }, Step::Send(OTHER)),
        ] {
            assert_eq!(Attempts::default().next_step(facts), expected, "{facts:?}");
        }
    }

    #[test]
    fn an_unknown_name_gets_one_barrier() {
        let mut attempts = Attempts::default();
        assert_eq!(attempts.next_step(UNKNOWN), Step::Barrier);
        assert_eq!(attempts.next_step(UNKNOWN), Step::Send(OTHER));
    }

    #[test]
    fn a_moved_stream_is_routed_again_but_never_sent_to_this_node() {
        let mut attempts = Attempts::default();
        assert_eq!(attempts.moved(HERE, OTHER), Retry::Now);
        assert_eq!(attempts.moved(HERE, OTHER), Retry::Send(OTHER));
        assert_eq!(attempts.moved(HERE, HERE), Retry::After(RETRY_STEP * 2));
    }
}
