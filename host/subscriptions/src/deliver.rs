//! Delivers a wake as a signed webhook request or as an event in a wake stream.
//!
//! Each generation is delivered once. A failed or uncertain delivery is recorded in the metadata log, which
//! schedules the next generation. A worker that did receive the wake is then fenced instead of running
//! alongside its successor.

use super::cluster::unread;
use super::webhook::SendError;
use super::{Inner, MAX_WAKE_STREAMS, WAKE_METHOD, shown};
use bytes::Bytes;
use headwater_node_env::{count, fail_point};
use headwater_node_metadata::decision::PlacementCause;
use headwater_node_metadata::*;
use headwater_node_protocol::media::is_json;
use headwater_node_stream::quota::Enforcement;
use headwater_node_stream::{Append, StreamError, Streams, log};
use headwater_node_transport::PeerError;
use http::{HeaderMap, HeaderValue, Request, StatusCode, header};
use http_body_util::{BodyExt, Full};
use serde::Deserialize;
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Delay after the first failure. It doubles with each further failure.
const FIRST_RETRY_MS: u64 = 1_000;
/// Upper bound on the retry delay, before jitter.
const MAX_RETRY_MS: u64 = 60_000;
/// Applies however long the lease is: the worker can acknowledge later, and other deliveries need the slot.
const WEBHOOK_TIMEOUT: Duration = Duration::from_secs(30);
/// Limits the list of streams in a webhook. Common web frameworks refuse bodies over 100 KB.
const MAX_LIST_BYTES: usize = 64 << 10;
/// How long to retry an append to a wake stream.
const EVENT_TIMEOUT: Duration = Duration::from_secs(10);
/// Delay between those retries.
const EVENT_RETRY_DELAY: Duration = Duration::from_millis(50);

/// The optional body of a webhook response.
#[derive(Deserialize)]
struct WebhookResponse {
    #[serde(default)]
    done: bool,
}

/// The result of a successful delivery.
enum Delivered {
    /// The worker received the wake.
    Accepted,
    /// The worker is done up to here.
    Done(BTreeMap<StreamId, Position>),
}

impl Inner {
    /// Delivers the wake of this generation and records the result in the metadata log.
    pub(super) async fn deliver(&self, streams: &Streams, id: SubscriptionId, generation: u64) {
        let present = self.log.view().subscription(id).filter(|it| it.generation == generation).cloned();
        let Some((subscription, wake)) = present.and_then(|it| it.wake.clone().map(|wake| (it, wake))) else {
            return;
        };

        fail_point!("subscription.deliver");
        let delivered = match &subscription.delivery {
            Delivery::Webhook(url) => self.call_webhook(&subscription, &wake, url).await,
            Delivery::WakeStream(path) => self.write(streams, &subscription, &wake, path).await,
        };
        fail_point!("subscription.delivered");

        let now_ms = self.agreed_ms().await;
        let again_ms = |now_ms| {
            // Read again, because a change of the URL during the delivery has reset the backoff.
            let retry = self.log.view().subscription(id).and_then(|it| it.retry);
            let failures = retry.map_or(0, |retry| retry.failures);
            now_ms + retry_delay_ms(failures, self.env.entropy.u64())
        };
        let command = match delivered {
            Ok(Delivered::Accepted) => Subscribe::Delivered { subscription: id, generation, now_ms },
            Ok(Delivered::Done(acks)) => {
                let tails = self.tails(&subscription.interest).await;
                let next = self.env.entropy.u128();
                let tails = unread(&self.log.view(), &subscription, &acks, &tails);
                let subscription = id;
                let wake = wake.id;
                Subscribe::Ack(Ack { subscription, generation, wake, acks, done: true, next, tails, now_ms })
            }
            Err(why) => {
                let again_ms = again_ms(now_ms);
                let root = &subscription.interest.root;
                let name = &subscription.name;
                let again_s = again_ms.saturating_sub(now_ms).div_ceil(1_000);
                tracing::warn!(?root, ?name, generation, ?why, again_s, "wake delivery failed");
                self.errors.record(id, now_ms, &why);
                Subscribe::Failed { subscription: id, generation, again_ms }
            }
        };

        let mut outcome = log::settle(&*self.log, &self.env, Command::Subscribe(command)).await;
        if outcome.as_ref().is_ok_and(wake_still_pending) {
            tracing::warn!(%id, generation, ?outcome, "wake result was rejected; scheduling redelivery");
            let failed = Subscribe::Failed { subscription: id, generation, again_ms: again_ms(now_ms) };
            outcome = log::settle(&*self.log, &self.env, Command::Subscribe(failed)).await;
        }
        // This fails only when the session has ended.
        if let Err(why) = outcome {
            tracing::debug!(%id, generation, %why, "failed to record the wake result; leaving it to the next session");
        }
    }

    async fn call_webhook(
        &self,
        subscription: &Subscription,
        wake: &Wake,
        url: &str,
    ) -> Result<Delivered, String> {
        let key = self.key().await.map_err(|why| why.to_string())?;
        let tails = self.tails(&subscription.interest).await;
        let now_ms = self.agreed_ms().await;

        let view = self.log.view();
        let streams = listed_streams(&view, subscription, &tails);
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
        drop(view);

        let signature = HeaderValue::try_from(key.sign(&body, now_ms)).map_err(|why| why.to_string())?;
        self.log.archive_observable().await.map_err(|why| why.to_string())?;
        // Stay below the lease, so that the failure is recorded before the wake counts as abandoned.
        let lease_ms = wake.until_ms.saturating_sub(self.agreed_ms().await);
        let limit = Duration::from_millis(lease_ms / 10 * 9).min(WEBHOOK_TIMEOUT);

        match self.sender.send(url, signature, body, limit).await {
            Ok(response) => {
                count(&self.counters.webhooks);
                let done =
                    serde_json::from_slice::<WebhookResponse>(&response).is_ok_and(|response| response.done);
                let read = streams.iter().filter(|it| it.pending).map(|it| (it.id, it.end));
                Ok(if done { Delivered::Done(read.collect()) } else { Delivered::Accepted })
            }
            Err(why) => {
                let forbidden = matches!(why, SendError::Forbidden(_));
                count(if forbidden {
                    &self.counters.webhooks_forbidden
                } else {
                    &self.counters.webhook_failures
                });
                Err(why.to_string())
            }
        }
    }

    /// Writes the event at most once. An unknown outcome counts as failure and the next generation writes a
    /// new event, so the stream needs no producer state.
    async fn write(
        &self,
        streams: &Streams,
        subscription: &Subscription,
        wake: &Wake,
        path: &str,
    ) -> Result<Delivered, String> {
        let name = format!("{}{path}", subscription.interest.root);
        let view = self.log.view();
        let cause = view.stream(wake.cause).and_then(|it| view.worker_path(&subscription.interest, &it.name));
        let event = json!({
            "type": "wake",
            "subscription_id": subscription.name,
            "stream": cause,
            "generation": subscription.generation,
            "ts": self.agreed_ms().await,
        });
        drop(view);

        self.log.archive_observable().await.map_err(|why| why.to_string())?;
        let waits = || {
            let view = self.log.view();
            let now = view.subscription(subscription.id).and_then(|it| it.wake.as_ref());
            now.is_some_and(|now| now.id == wake.id && !now.delivered)
        };

        let until = self.env.clock.monotonic() + EVENT_TIMEOUT;
        loop {
            if !waits() {
                // A worker claimed the wake without waiting for the event.
                return Ok(Delivered::Accepted);
            }
            let why = match self.append(streams, &subscription.interest, path, &event.to_string()).await {
                Ok(()) => {
                    count(&self.counters.wake_events);
                    return Ok(Delivered::Accepted);
                }
                Err(EventError::Retryable(why)) if self.env.clock.monotonic() < until => why,
                Err(EventError::Retryable(why) | EventError::Permanent(why)) => {
                    count(&self.counters.wake_event_failures);
                    return Err(format!("cannot append to wake stream `{path}`: {why}"));
                }
            };
            tracing::debug!(stream = name, %why, "append to wake stream failed; retrying");
            self.env.clock.sleep(EVENT_RETRY_DELAY).await;
        }
    }

    /// Appends one event, wherever the stream is.
    async fn append(
        &self,
        streams: &Streams,
        interest: &Interest,
        path: &str,
        event: &str,
    ) -> Result<(), EventError> {
        let view = self.log.view();
        let Some(stream) = view.stream_at_path(interest, path).filter(|stream| !stream.deleted) else {
            return Err(EventError::Permanent("stream not found".to_owned()));
        };

        let json = is_json(&stream.content_type);
        let placed = match view.effective(stream) {
            // Request placement, because this node may not accept streams.
            Effective::Unplaced | Effective::Released(_) => {
                streams.place(stream.id, PlacementCause::Unknown).await
            }
            _ => Ok(None),
        };

        let append = Append {
            content_type: Some(stream.content_type.clone()),
            // A JSON stream stores a comma after each message.
            body: Ok(Bytes::from(format!("{event}{}", if json { ',' } else { '\n' }))),
            eof: false,
            producer: None,
            seq: None,
            expected: None,
            enforcement: Enforcement::Exempt,
            close_reason: None,
        };
        let written = match placed {
            Ok(_) => streams.append(stream.id, append, &|| {}).await,
            Err(error) => Err(error),
        };

        match written {
            Ok(_) => Ok(()),
            Err(StreamError::Moved(node)) => {
                let body = if json { event.to_owned() } else { format!("{event}\n") };
                self.append_remote(node, stream, body).await
            }
            Err(
                error @ (StreamError::Quota(_)
                | StreamError::Closed { .. }
                | StreamError::Damaged { .. }
                | StreamError::OutcomeUnknown(_)),
            ) => Err(EventError::Permanent(error.to_string())),
            Err(error) => Err(EventError::Retryable(error.to_string())),
        }
    }

    async fn append_remote(
        &self,
        node: NodeId,
        stream: &Arc<Stream>,
        body: String,
    ) -> Result<(), EventError> {
        let request = Request::builder()
            .method(WAKE_METHOD)
            .uri(&*stream.name)
            .header(header::CONTENT_TYPE, stream.content_type.as_bytes())
            .body(Full::new(Bytes::from(body)).map_err(|never| match never {}).boxed_unsync())
            .map_err(|why| EventError::Permanent(why.to_string()))?;
        let response = self.peers.forward(node, request).await.map_err(|error| match error {
            PeerError::Broken { .. } => EventError::Permanent(error.to_string()),
            _ => EventError::Retryable(error.to_string()),
        })?;
        match response.status().is_success() {
            true => Ok(()),
            false => Err(classify_response(response.status(), response.headers())),
        }
    }
}

/// As many streams as fit into a webhook, and at least one.
fn listed_streams(view: &View, subscription: &Subscription, tails: &Tails) -> Vec<shown::StreamStatus> {
    let fitting = |streams: &[shown::StreamStatus]| {
        let mut bytes = 0;
        let fits = |stream: &&shown::StreamStatus| {
            bytes += shown::in_a_wake(stream).to_string().len() + 1;
            bytes <= MAX_LIST_BYTES
        };
        streams.iter().take_while(fits).count().max(1)
    };
    let mut streams = shown::streams(view, subscription, tails, MAX_WAKE_STREAMS);
    let count = fitting(&streams);
    if count < streams.len() {
        // Listed again, because the limit decides how far each generation rotates.
        streams = shown::streams(view, subscription, tails, count);
        streams.truncate(fitting(&streams));
    }
    streams
}

/// Whether the result was rejected while the wake remains pending. A worker has already received this
/// generation, so it must not be delivered again.
fn wake_still_pending(outcome: &Outcome) -> bool {
    use SubscriptionError::{Fenced, Missing};
    match outcome {
        Outcome::Rejected(Rejection::Subscription(why)) => !matches!(why, Fenced { .. } | Missing),
        _ => false,
    }
}

/// An error appending a wake event.
enum EventError {
    /// The event was not written, and a retry may succeed.
    Retryable(String),
    /// The event may have been written, or never can be.
    Permanent(String),
}

/// Classifies the owner's error response.
fn classify_response(status: StatusCode, headers: &HeaderMap) -> EventError {
    let why = format!("the owner responded with {status}");
    let after = headers.get(header::RETRY_AFTER).and_then(|after| after.to_str().ok()?.parse::<u64>().ok());
    match after {
        Some(after) if Duration::from_secs(after) <= EVENT_TIMEOUT => EventError::Retryable(why),
        // Without the header the event may have been written. A long delay means a damaged stream awaiting an
        // operator.
        _ => EventError::Permanent(why),
    }
}

/// Retry delay after `failures` earlier failures, with ±20% jitter so that retries do not synchronize.
fn retry_delay_ms(failures: u32, random: u64) -> u64 {
    let delay = FIRST_RETRY_MS.saturating_mul(1 << failures.min(10)).min(MAX_RETRY_MS);
    delay - delay / 5 + random % (delay / 5 * 2 + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wake_ends_unless_its_acknowledgement_is_rejected() {
        let refused = |why| wake_still_pending(&Outcome::Rejected(Rejection::Subscription(why)));
        assert!(refused(SubscriptionError::NotFollowed(StreamId(1))));
        assert!(!refused(SubscriptionError::Fenced { generation: 2 }));
        assert!(!refused(SubscriptionError::Missing));
        let idle = headwater_node_metadata::Answer::Subscribed(Subscribed::Idle);
        assert!(!wake_still_pending(&Outcome::Applied(idle)));
    }

    #[test]
    fn events_are_retried_only_after_brief_rejections() {
        let again = |after: Option<u64>| {
            let after = after.map(|after| (header::RETRY_AFTER, HeaderValue::from(after)));
            let headers: HeaderMap = after.into_iter().collect();
            matches!(classify_response(StatusCode::SERVICE_UNAVAILABLE, &headers), EventError::Retryable(_))
        };
        assert!(again(Some(1)));
        assert!(!again(Some(60)), "a damaged stream needs an operator");
        assert!(!again(None), "it may have been written");
    }

    #[test]
    fn backoff_doubles_up_to_a_minute() {
        for (failures, expected) in [(0, 1_000), (1, 2_000), (5, 32_000), (6, 60_000), (60, 60_000)] {
            assert_eq!(retry_delay_ms(failures, 0), expected / 5 * 4);
            assert_eq!(retry_delay_ms(failures, expected / 5 * 2), expected / 5 * 6);
            assert!((expected / 5 * 4..=expected / 5 * 6).contains(&retry_delay_ms(failures, u64::MAX)));
        }
    }
}
