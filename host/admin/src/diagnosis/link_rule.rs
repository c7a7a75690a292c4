//! The findings for a node's links to its peers. Pure.

use super::text::warning;
use headwater_node_metadata::NodeId;
use headwater_node_peer::Finding;
use headwater_node_raft::LinkProblem;

/// Each remedy names the peer, so that only findings about the same peer are merged.
pub(crate) fn finding((peer, problem): (NodeId, LinkProblem)) -> Finding {
    match problem {
        LinkProblem::Broken => warning(
            "link_broken",
            format!("its link to node {peer} is broken, although other nodes reach that node"),
            format!("check the firewalls and routes to the peer listener of node {peer}"),
        ),
        LinkProblem::Slow { round_trip } => warning(
            "link_slow",
            format!("its link to node {peer} is slow: a round trip takes {} ms", round_trip.as_millis()),
            format!(
                "check the network path to node {peer}; if it is that distant, set --peer-rtt on every node"
            ),
        ),
        LinkProblem::Lossy { percent } => warning(
            "link_lossy",
            format!("its link to node {peer} is lossy: {percent} % of recent probes were delayed or lost"),
            format!("check the network path to node {peer} for packet loss and congestion"),
        ),
    }
}

pub(crate) fn unresolved_name(peer: NodeId, cause: &str) -> Finding {
    warning(
        "name_resolution_failing",
        format!(
            "name resolution fails for node {peer}, so new connections use its last known address: {cause}"
        ),
        "check DNS before you restart a node, which would have no known addresses",
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn findings_are_warnings_that_name_the_peer() {
        for (problem, code, text) in [
            (LinkProblem::Broken, "link_broken", "broken"),
            (LinkProblem::Slow { round_trip: Duration::from_millis(300) }, "link_slow", "300 ms"),
            (LinkProblem::Lossy { percent: 10 }, "link_lossy", "10 %"),
        ] {
            let Finding { code: found, is_error, message, remedy } = finding((NodeId(2), problem));
            assert_eq!((found.as_str(), is_error), (code, false));
            assert!(message.contains("node 2") && message.contains(text), "{message}");
            assert!(remedy.contains("node 2"), "{remedy}");
            assert_eq!(remedy.contains("--peer-rtt"), code == "link_slow");
        }
    }
}
