//! The rule, as a pure function: the same arguments give the same answer, on every node and for ever.

use headwater_policy_sdk::{Candidate, NodeId, Subject};

/// One of the candidates' ids (they come in id order), or `None` to leave the choice to the host.
///
/// The subject is the stream: `name` is the path of its URL, as in `/logs/1`, then there are `content_type` and
/// `proposer`, the node that the request arrived at. A candidate has `slots`, its weight, and `assigned`, its streams.
pub fn choose(_subject: &Subject, candidates: &[Candidate]) -> Option<NodeId> {
    candidates.iter().min_by_key(|candidate| (candidate.assigned, candidate.id)).map(|candidate| candidate.id)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(id: NodeId, slots: u32, assigned: u64) -> Candidate {
        Candidate { id, slots, assigned, labels: Vec::new(), load: None }
    }

    #[test]
    fn the_fewest_streams_win_whatever_the_slots() {
        assert_eq!(choose(&Subject::default(), &[node(1, 9, 2), node(2, 1, 1)]), Some(2));
    }

    #[test]
    fn a_tie_goes_to_the_lowest_id() {
        assert_eq!(choose(&Subject::default(), &[node(1, 1, 3), node(2, 1, 3)]), Some(1));
    }

    #[test]
    fn nobody_is_there() {
        assert_eq!(choose(&Subject::default(), &[]), None);
    }
}
