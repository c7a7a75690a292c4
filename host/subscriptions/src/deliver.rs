//! Delivers a wake: a signed request to a webhook, or an event in a wake stream.
//!
//! Once for each generation. What fails, or may have failed, is told to the metadata log, which puts the
//! next generation off; so a receiver that took the wake all the same is fenced, not joined by another one.

use super::ask::unread;
use super::webhook::NotSent;
use super::{Inner, MAX_SHOWN, shown};
use bytes::Bytes;
use headwater_env::{count, fail_point};
use headwater_metadata::*;
use headwater_node_protocol::media::is_json;
use headwater_node_stream::{Append, StreamError, Streams, log};
use headwater_raft::PeerError;
use http::{HeaderMap, HeaderValue, Request, StatusCode, header};
use http_body_util::{BodyExt, Full};
use serde::Deserialize;
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Pause after the first failure; each further one doubles it,
const FIRST_PAUSE: u64 = 1_000;
/// up to this.
const LONGEST_PAUSE: u64 = 60_000;
/// A receiver that does not answer for so long has failed, however long its lease is: it may acknowledge later,
/// and others wait for its place.
const ANSWER: Duration = Duration::from_secs(30);
/// An event that a wake stream does not take for so long has failed.
const EVENT: Duration = Duration::from_secs(10);
/// Between two attempts of that.
const AGAIN: Duration = Duration::from_millis(50);

/// What a receiver may answer.
#[derive(Deserialize)]
struct Answer {
    #[serde(default)]
    done: bool,
}

/// What became of a delivery.
enum Delivered {
    /// The worker has it.
    Taken,
    /// The worker is done up to here.
    Done(BTreeMap<StreamId, Position>),
}

impl Inner {
    /// Delivers the wake of this generation and tells the log what became of it.
    pub(super) async fn deliver(&self, streams: &Streams, id: SubscriptionId, generation: u64) {
        let Ok(_turn) = self.deliveries.acquire().await else { return };
        let view = self.log.view();
        let present = view.subscription(id).filter(|it| it.generation == generation).cloned();
        let Some((subscription, wake)) = present.and_then(|it| it.wake.clone().map(|wake| (it, wake))) else {
            return;
        };
        fail_point!("subscription.deliver");
        let delivered = match &subscription.delivery {
            Delivery::Webhook(url) => self.call(&subscription, &wake, url).await,
            Delivery::WakeStream(path) => self.write(streams, &subscription, &wake, path).await,
        };
        fail_point!("subscription.delivered");
        let now_ms = self.agreed_ms().await;
        let again_ms = |now_ms| {
            let failures = subscription.retry.map_or(0, |retry| retry.failures);
            now_ms + pause(failures, self.env.entropy.u64())
        };
        let command = match delivered {
            Ok(Delivered::Taken) => Subscribe::Delivered { subscription: id, generation, now_ms },
            Ok(Delivered::Done(acks)) => {
                let (tails, next) = (self.tails(&subscription.interest).await, self.env.entropy.u128());
                let tails = unread(&self.log.view(), &subscription, &acks, &tails);
                let (subscription, wake) = (id, wake.id);
                Subscribe::Ack(Ack { subscription, generation, wake, acks, done: true, next, tails, now_ms })
            }
            Err(why) => {
                let again_ms = again_ms(now_ms);
                let (root, name) = (&subscription.interest.root, &subscription.name);
                let again_s = again_ms.saturating_sub(now_ms).div_ceil(1_000);
                tracing::warn!(%root, %name, generation, %why, again_s, "a subscription's worker is not reached");
                Subscribe::Failed { subscription: id, generation, again_ms }
            }
        };
        let mut told = log::settle(&*self.log, &self.env, Command::Subscribe(command)).await;
        if told.as_ref().is_ok_and(leaves_the_wake) {
            tracing::warn!(%id, generation, ?told, "what a worker did is not taken: the next one does it again");
            let failed = Subscribe::Failed { subscription: id, generation, again_ms: again_ms(now_ms) };
            told = log::settle(&*self.log, &self.env, Command::Subscribe(failed)).await;
        }
        // No answer only when the session is over.
        if let Err(why) = told {
            tracing::debug!(%id, generation, %why, "the fate of a wake is left to the next session");
        }
    }

    async fn call(&self, subscription: &Subscription, wake: &Wake, url: &str) -> Result<Delivered, String> {
        let key = self.key().await.map_err(|why| why.to_string())?;
        let tails = self.tails(&subscription.interest).await;
        let (now_ms, view) = (self.agreed_ms().await, self.log.view());
        let streams = shown::streams(&view, subscription, &tails, MAX_SHOWN);
        let base = shown::base(&view, &subscription.origin, &self.address);
        let body = json!({
            "subscription_id": subscription.name,
            "wake_id": shown::wake_id(wake.id),
            "generation": subscription.generation,
            "streams": streams.iter().map(shown::in_a_wake).collect::<Vec<_>>(),
            "callback_url": shown::action_url(&base, subscription, "callback"),
            "callback_token": key.token(subscription.id, subscription.generation, now_ms),
        });
        let body = Bytes::from(body.to_string());
        let signature = HeaderValue::try_from(key.sign(&body, now_ms)).map_err(|why| why.to_string())?;
        // A little less than the lease: that it failed is to be known before it counts as lost.
        let lease_ms = wake.until_ms.saturating_sub(now_ms);
        let limit = Duration::from_millis(lease_ms / 10 * 9).min(ANSWER);
        match self.sender.send(url, signature, body, limit).await {
            Ok(answer) => {
                count(&self.counters.webhooks);
                let done = serde_json::from_slice::<Answer>(&answer).is_ok_and(|answer| answer.done);
                let read = streams.iter().filter(|it| it.pending).map(|it| (it.id, it.end));
                Ok(if done { Delivered::Done(read.collect()) } else { Delivered::Taken })
            }
            Err(why) => {
                let forbidden = matches!(why, NotSent::Forbidden(_));
                count(if forbidden {
                    &self.counters.webhooks_forbidden
                } else {
                    &self.counters.webhook_failures
                });
                Err(why.to_string())
            }
        }
    }

    /// Writes the event, once at most: an attempt whose fate is unknown is a failure, and the next generation is
    /// another event. So the stream need not remember who wrote to it.
    async fn write(
        &self,
        streams: &Streams,
        subscription: &Subscription,
        wake: &Wake,
        path: &str,
    ) -> Result<Delivered, String> {
        let name = format!("{}{path}", subscription.interest.root);
        let view = self.log.view();
        let cause = view.stream(wake.cause).and_then(|it| subscription.interest.path(&it.name));
        let event = json!({
            "type": "wake",
            "subscription_id": subscription.name,
            "stream": cause,
            "generation": subscription.generation,
            "ts": self.agreed_ms().await,
        });
        let waits = || {
            let view = self.log.view();
            let now = view.subscription(subscription.id).and_then(|it| it.wake.as_ref());
            now.is_some_and(|now| now.id == wake.id && !now.delivered)
        };
        let until = self.env.clock.monotonic() + EVENT;
        loop {
            if !waits() {
                // Somebody has claimed it without waiting for the event.
                return Ok(Delivered::Taken);
            }
            let why = match self.append(streams, &name, &event.to_string()).await {
                Ok(()) => {
                    count(&self.counters.wake_events);
                    return Ok(Delivered::Taken);
                }
                Err(NotWritten::Now(why)) if self.env.clock.monotonic() < until => why,
                Err(NotWritten::Now(why) | NotWritten::GivenUp(why)) => {
                    count(&self.counters.wake_event_failures);
                    return Err(format!("the wake stream `{path}`: {why}"));
                }
            };
            tracing::debug!(stream = name, %why, "a wake stream does not take an event yet");
            self.env.clock.sleep(AGAIN).await;
        }
    }

    /// Appends one event, wherever the stream is.
    async fn append(&self, streams: &Streams, name: &str, event: &str) -> Result<(), NotWritten> {
        let view = self.log.view();
        let Some(stream) = view.stream_by_name(name).filter(|stream| !stream.deleted) else {
            return Err(NotWritten::GivenUp("it does not exist".to_owned()));
        };
        let json = is_json(&stream.content_type);
        let placed = match view.effective(stream) {
            // This node may have no room for streams at all.
            Effective::Unplaced | Effective::Closed(_) => streams.place(stream.id).await,
            _ => Ok(None),
        };
        let append = Append {
            content_type: Some(stream.content_type.to_string()),
            // A JSON stream stores its messages with a comma behind each.
            body: Ok(Bytes::from(format!("{event}{}", if json { ',' } else { '\n' }))),
            eof: false,
            producer: None,
            seq: None,
            expected: None,
        };
        let written = match placed {
            Ok(_) => streams.append(stream.id, append).await,
            Err(error) => Err(error),
        };
        match written {
            Ok(_) => Ok(()),
            Err(StreamError::Moved(node)) => {
                let body = if json { event.to_owned() } else { format!("{event}\n") };
                self.append_there(node, stream, body).await
            }
            Err(
                error @ (StreamError::Closed { .. }
                | StreamError::Damaged { .. }
                | StreamError::OutcomeUnknown(_)),
            ) => Err(NotWritten::GivenUp(error.to_string())),
            Err(error) => Err(NotWritten::Now(error.to_string())),
        }
    }

    async fn append_there(&self, node: NodeId, stream: &Arc<Stream>, body: String) -> Result<(), NotWritten> {
        let request = Request::post(&*stream.name)
            .header(header::CONTENT_TYPE, &*stream.content_type)
            .body(Full::new(Bytes::from(body)).map_err(|never| match never {}).boxed_unsync())
            .map_err(|why| NotWritten::GivenUp(why.to_string()))?;
        let answer = self.peers.forward(node, request).await.map_err(|error| match error {
            PeerError::Broken { .. } => NotWritten::GivenUp(error.to_string()),
            _ => NotWritten::Now(error.to_string()),
        })?;
        match answer.status().is_success() {
            true => Ok(()),
            false => Err(refused(answer.status(), answer.headers())),
        }
    }
}

/// Whether the log has refused what became of a wake, and the wake is still to be delivered. The worker had it: no
/// other one may get the same generation.
fn leaves_the_wake(outcome: &Outcome) -> bool {
    use NotSubscribed::{Fenced, Missing};
    match outcome {
        Outcome::Rejected(Rejection::Subscription(why)) => !matches!(why, Fenced { .. } | Missing),
        _ => false,
    }
}

/// Why an event is not in its stream, as far as is known.
enum NotWritten {
    /// It is not, and may be later.
    Now(String),
    /// It may be, or never will be.
    GivenUp(String),
}

/// What another node's refusal of an event means.
fn refused(status: StatusCode, headers: &HeaderMap) -> NotWritten {
    let why = format!("its node answered {status}");
    let after = headers.get(header::RETRY_AFTER).and_then(|after| after.to_str().ok()?.parse::<u64>().ok());
    match after {
        Some(after) if Duration::from_secs(after) <= EVENT => NotWritten::Now(why),
        // Without this header it may have been written; and a damaged stream waits for a person.
        _ => NotWritten::GivenUp(why),
    }
}

/// Milliseconds until the next attempt, after so many failures before this one. A fifth more or less, so
/// that those who failed together do not come back together.
fn pause(failures: u32, random: u64) -> u64 {
    let pause = FIRST_PAUSE.saturating_mul(1 << failures.min(10)).min(LONGEST_PAUSE);
    pause - pause / 5 + random % (pause / 5 * 2 + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wake_is_over_unless_its_acknowledgement_was_refused() {
        let refused = |why| leaves_the_wake(&Outcome::Rejected(Rejection::Subscription(why)));
        assert!(refused(NotSubscribed::NotFollowed(StreamId(1))));
        assert!(!refused(NotSubscribed::Fenced { generation: 2 }));
        assert!(!refused(NotSubscribed::Missing));
        let idle = headwater_metadata::Answer::Subscribed(Subscribed::Idle);
        assert!(!leaves_the_wake(&Outcome::Applied(idle)));
    }

    #[test]
    fn an_event_is_sent_again_to_another_node_that_takes_it_soon() {
        let again = |after: Option<u64>| {
            let after = after.map(|after| (header::RETRY_AFTER, HeaderValue::from(after)));
            let headers: HeaderMap = after.into_iter().collect();
            matches!(refused(StatusCode::SERVICE_UNAVAILABLE, &headers), NotWritten::Now(_))
        };
        assert!(again(Some(1)));
        assert!(!again(Some(60)), "a damaged stream, until a person has seen to it");
        assert!(!again(None), "it may have been written");
    }

    #[test]
    fn pauses_double_up_to_a_minute() {
        for (failures, expected) in [(0, 1_000), (1, 2_000), (5, 32_000), (6, 60_000), (60, 60_000)] {
            assert_eq!(pause(failures, 0), expected / 5 * 4);
            assert_eq!(pause(failures, expected / 5 * 2), expected / 5 * 6);
            assert!((expected / 5 * 4..=expected / 5 * 6).contains(&pause(failures, u64::MAX)));
        }
    }
}
