//! Wire forms of the Raft messages whose layout in openraft differs from that of the peer protocol.

use crate::types::{Config, LogId, Vote};
use openraft::raft::{self, AppendEntriesRequest, AppendError, AppendResult};
use serde::{Deserialize, Serialize};

/// The response to `/raft/append`.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum AppendResponse {
    Success,
    /// Never sent, because a follower accepts all entries or none. It keeps the positions of the later variants.
    PartialSuccess(Option<LogId>),
    Conflict,
    HigherVote(Vote),
}

impl From<AppendResult<Config>> for AppendResponse {
    fn from(result: AppendResult<Config>) -> AppendResponse {
        match result {
            Ok(_) => AppendResponse::Success,
            Err(AppendError::Conflict { log_id: _, hint: _ }) => AppendResponse::Conflict,
            Err(AppendError::HigherVote(vote)) => AppendResponse::HigherVote(vote),
        }
    }
}

impl AppendResponse {
    /// Adds the log ids that the request implies. Returns `None` if this cannot be a response to it.
    pub(crate) fn load(self, request: &AppendEntriesRequest<Config>) -> Option<AppendResult<Config>> {
        Some(match self {
            AppendResponse::Success => Ok(request.last_log_id()),
            AppendResponse::PartialSuccess(accepted) => Ok(accepted),
            AppendResponse::Conflict => {
                Err(AppendError::Conflict { log_id: request.prev_log_id?, hint: None })
            }
            AppendResponse::HigherVote(vote) => Err(AppendError::HigherVote(vote)),
        })
    }
}

/// A request to `/raft/vote` or `/raft/prevote`.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct VoteRequest {
    vote: Vote,
    last_log_id: Option<LogId>,
    /// The voter need not wait for the leader's lease to end.
    is_transfer: bool,
}

impl From<raft::VoteRequest<Config>> for VoteRequest {
    fn from(request: raft::VoteRequest<Config>) -> VoteRequest {
        let raft::VoteRequest { vote, last_log_id, leadership_transfer_from } = request;
        VoteRequest { vote, last_log_id, is_transfer: leadership_transfer_from.is_some() }
    }
}

impl VoteRequest {
    /// The request does not name the leader that it succeeds, so it applies to any leader of an earlier term.
    pub(crate) fn load(self, own_vote: Vote) -> raft::VoteRequest<Config> {
        let ends_lease = self.is_transfer && own_vote.leader_id.term < self.vote.leader_id.term;
        raft::VoteRequest {
            vote: self.vote,
            last_log_id: self.last_log_id,
            leadership_transfer_from: ends_lease.then_some(own_vote),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Entry;
    use crate::wire::message;
    use headwater_node_metadata::version::{V14, V18};
    use openraft::entry::RaftEntry;

    fn id(index: u64) -> LogId {
        openraft::testing::log_id::<Config>(5, 7, index)
    }

    #[test]
    fn append_responses_keep_their_layout_and_meaning() {
        let mut request = AppendEntriesRequest::<Config> {
            vote: Vote::new_committed(5, 7),
            prev_log_id: Some(id(8)),
            entries: vec![Entry::new_blank(id(9))],
            leader_commit: None,
        };
        let conflict = AppendError::Conflict { log_id: id(8), hint: None };
        let higher = AppendError::HigherVote(Vote::new(6, 2));
        let cases: [(AppendResult<Config>, &[u8], &[u8]); 3] = [
            (Ok(Some(id(9))), &[1, 0], b"\x05\xa7Success"),
            (Err(conflict), &[1, 2], b"\x05\xa8Conflict"),
            (Err(higher), &[1, 3, 6, 2, 0], b"\x05\x81\xaaHigherVote\x92\x92\x06\x02\xc2"),
        ];
        for (result, postcard, message_pack) in cases {
            let response = AppendResponse::from(result.clone());
            assert_eq!(message(V14, &response), postcard);
            assert_eq!(message(V18, &response), message_pack);
            assert_eq!(response.load(&request), Some(result));
        }
        request.prev_log_id = None;
        assert_eq!(AppendResponse::Conflict.load(&request), None);
    }

    #[test]
    fn only_a_transfer_from_an_earlier_term_ends_a_lease() {
        let leader = Vote::new_committed(5, 7);
        let ordinary = raft::VoteRequest::<Config>::new(Vote::new(6, 2), None);
        assert_eq!(VoteRequest::from(ordinary.clone()).load(leader), ordinary);

        let transfer = raft::VoteRequest { leadership_transfer_from: Some(leader), ..ordinary };
        let sent = VoteRequest::from(transfer.clone());
        assert_eq!(message(V14, &sent), [1, 6, 2, 0, 0, 1]);
        assert_eq!(message(V18, &sent), b"\x05\x93\x92\x92\x06\x02\xc2\xc0\xc3");
        assert_eq!(sent.load(leader), transfer);
        assert_eq!(sent.load(Vote::new_committed(6, 1)), ordinary);
    }
}
