//! Decides whether a request that has failed is routed again, so that its client does not see a change of owner.
//! See `docs/design/requests.md`.

use crate::body::Body;
use crate::error::Problem;
use crate::exchange::Exchange;
use crate::request::{Sender, user_agent};
use crate::response;
use crate::setback::Setback;
use crate::shared::Shared;
use headwater_node_env::count;
use headwater_node_protocol::headers::{self, names};
use http::{HeaderMap, HeaderValue, Method, Response, StatusCode, header, request};
use std::time::Duration;

/// Marks a 200 that stands for a duplicate, and so has the stream's tail instead of the end of the append.
const RESENT: &str = "headwater-resent";
/// An attempt with less time would probably end with an unknown outcome.
const MIN_TIME_LEFT: Duration = Duration::from_secs(1);
/// How often an append is sent again for being early. The owner holds each attempt for 200 ms.
const MAX_EARLY: u8 = 10;

type Outcome = Result<Response<Body>, Problem>;

/// What has happened to the earlier attempts of one request.
#[derive(Debug)]
pub(crate) struct Resends {
    /// Whether it is safe for the request to take effect twice.
    is_repeatable: bool,
    /// This node has delayed the request, and so probably also those that its producer sent before it.
    was_delayed: bool,
    may_have_applied: bool,
    early: u8,
}

impl Resends {
    pub(crate) fn new(is_repeatable: bool) -> Resends {
        Resends { is_repeatable, was_delayed: false, may_have_applied: false, early: 0 }
    }

    /// Records that the request has waited for a change of owner.
    pub(crate) fn delayed(&mut self) {
        self.was_delayed = true;
    }

    /// Whether an earlier attempt may have taken effect without the client's knowledge.
    pub(crate) fn may_have_applied(&self) -> bool {
        self.may_have_applied
    }

    /// Whether to route the request again after this outcome.
    pub(crate) fn should_resend(
        &mut self,
        shared: &Shared,
        sender: Sender,
        exchange: &Exchange,
        outcome: &mut Outcome,
    ) -> bool {
        let setback = match outcome {
            Ok(response) if response.status().is_success() => None,
            Ok(response) => Setback::take(response.headers_mut()),
            Err(problem) => problem.setback(),
        };
        let Some(setback) = setback else { return false };

        let is_possible = sender == Sender::Client
            && exchange.upload.is_repeatable()
            && shared.env.clock.monotonic() + MIN_TIME_LEFT < exchange.deadline();
        // Otherwise no new owner will appear in this node's view, and the client should try another node.
        let is_promising = || !shared.is_cut_off() && shared.log.no_quorum().is_none();

        let should_resend = is_possible && is_promising() && self.allows(setback);
        if should_resend {
            count(&shared.counters.moved);
        }
        should_resend
    }

    fn allows(&mut self, setback: Setback) -> bool {
        match setback {
            Setback::NotApplied => {}
            Setback::Unknown if self.is_repeatable => self.may_have_applied = true,
            Setback::Early if self.was_delayed && self.early < MAX_EARLY => self.early += 1,
            Setback::Unknown | Setback::Early => return false,
        }
        self.delayed();
        true
    }

    /// Turns the outcome of the last attempt into that of the request.
    pub(crate) fn conclude(&self, head: &request::Parts, exchange: &Exchange, outcome: Outcome) -> Outcome {
        if !self.may_have_applied || head.method != Method::POST {
            return outcome;
        }

        let unknown =
            || Problem::outcome_unknown("the stream's owner failed; the append may still be stored");
        match outcome {
            Ok(mut response) if response.status() == StatusCode::NO_CONTENT => {
                // A conditional writer would expect this offset next, and overlook the appends before it.
                let is_conditional = head.headers.contains_key(names::EXPECTED_OFFSET)
                    || head.headers.contains_key(header::IF_MATCH);
                if !exchange.upload.is_empty()
                    && !is_conditional
                    && !is_reused_epoch(&head.headers, response.headers())
                {
                    *response.status_mut() = StatusCode::OK;
                    let headers = response.headers_mut();
                    headers.insert(RESENT, response::TRUE);
                    headers.append(header::ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_static(RESENT));
                }
                Ok(response)
            }
            // A refusal of the last attempt would suggest that nothing is stored.
            Ok(response) if response.status() == StatusCode::SERVICE_UNAVAILABLE => Err(unknown()),
            Err(problem) if problem.is_retryable() => Err(unknown()),
            outcome => outcome,
        }
    }
}

/// Whether a duplicate cannot be this node's own attempt. The Rust client has one append in flight, so a later
/// sequence number is from another instance of the producer.
fn is_reused_epoch(request: &HeaderMap, response: &HeaderMap) -> bool {
    let sent = headers::producer(request).ok().flatten().map(|producer| producer.seq);
    let stored = response.get(names::PRODUCER_SEQ).and_then(|seq| seq.to_str().ok()?.parse::<u64>().ok());
    user_agent::is_rust_client(request) && stored > sent
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_repeatable_request_is_sent_again_after_an_unknown_outcome() {
        for is_repeatable in [false, true] {
            let mut resends = Resends::new(is_repeatable);
            assert!(resends.allows(Setback::NotApplied) && !resends.may_have_applied());
            assert_eq!(resends.allows(Setback::Unknown), is_repeatable);
            assert_eq!(resends.may_have_applied(), is_repeatable);
        }
    }

    #[test]
    fn an_early_append_is_sent_again_only_after_a_delay_and_not_forever() {
        let mut resends = Resends::new(true);
        assert!(!resends.allows(Setback::Early));
        resends.delayed();
        assert_eq!((0..100).filter(|_| resends.allows(Setback::Early)).count(), usize::from(MAX_EARLY));
    }
}
