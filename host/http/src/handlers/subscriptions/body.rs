//! Parses and validates the JSON bodies of subscription requests. Pure.

use crate::cors::parse_origin;
use headwater_node_metadata::{Delivery, DescriptionChange, Interest, Origin, SubscriptionChange, glob};
use headwater_node_subscriptions::AckRequest;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer};
use std::collections::BTreeSet;
use std::sync::Arc;

const LEASE_MS: std::ops::RangeInclusive<u64> = 1_000..=600_000;
const DEFAULT_LEASE_MS: u64 = 30_000;

/// Why a body was rejected.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Invalid(String);

fn invalid<T>(why: impl Into<String>) -> Result<T, Invalid> {
    Err(Invalid(why.into()))
}

/// The requested configuration of a subscription.
pub(crate) struct SubscriptionSpec {
    /// What it follows.
    pub interest: Interest,
    /// How wakes are delivered.
    pub delivery: Delivery,
    /// Duration of a worker's lease.
    pub lease_ms: u64,
    /// Free-form description.
    pub description: Option<Arc<str>>,
}

#[derive(Deserialize)]
struct Create {
    #[serde(rename = "type")]
    kind: String,
    pattern: Option<String>,
    #[serde(default)]
    streams: Option<Vec<String>>,
    webhook: Option<Webhook>,
    wake_stream: Option<String>,
    lease_ttl_ms: Option<u64>,
    description: Option<String>,
}

#[derive(Deserialize)]
struct Webhook {
    url: String,
}

/// The subscription that a body describes; its paths are below `root`.
pub(crate) fn subscription(root: &str, body: &[u8]) -> Result<SubscriptionSpec, Invalid> {
    let create: Create = read(body)?;
    let wake_stream = create.wake_stream.as_deref().map(plain).filter(|path| !path.is_empty());
    let delivery = match (create.kind.as_str(), create.webhook, wake_stream) {
        ("webhook", Some(webhook), _) => Delivery::Webhook(webhook.url.into()),
        ("webhook", None, _) => return invalid("a webhook subscription needs webhook.url"),
        ("pull-wake", _, Some(path)) => Delivery::WakeStream(path.into()),
        ("pull-wake", _, None) => return invalid("a pull-wake subscription needs wake_stream"),
        _ => return invalid("type must be `webhook` or `pull-wake`"),
    };
    let never = match &delivery {
        Delivery::WakeStream(path) => Some(path.clone()),
        Delivery::Webhook(_) => None,
    };
    let pattern = create.pattern.as_deref().map(plain).filter(|pattern| !pattern.is_empty());
    if pattern.is_some_and(|pattern| !glob::is_pattern(pattern)) {
        return invalid("`*` and `**` in a pattern must be whole segments");
    }
    let paths = paths(create.streams.unwrap_or_default())?;
    if pattern.is_none() && paths.is_empty() {
        return invalid("a subscription needs a pattern, streams, or both");
    }
    let lease_ms = check_lease(create.lease_ttl_ms.unwrap_or(DEFAULT_LEASE_MS))?;
    let interest = Interest { root: root.into(), pattern: pattern.map(Arc::from), paths, never };
    Ok(SubscriptionSpec { interest, delivery, lease_ms, description: create.description.map(Arc::from) })
}

/// Other fields are refused, so that no part of a change is ignored.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Change {
    #[serde(deserialize_with = "present")]
    webhook: Option<WebhookChange>,
    #[serde(deserialize_with = "present")]
    lease_ttl_ms: Option<u64>,
    #[serde(deserialize_with = "present")]
    description: Option<Option<String>>,
    #[serde(deserialize_with = "present")]
    callback_origin: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct WebhookChange {
    url: String,
}

/// Tells a field that is `null` from one that is absent.
fn present<'de, D: Deserializer<'de>, T: Deserialize<'de>>(deserializer: D) -> Result<Option<T>, D::Error> {
    T::deserialize(deserializer).map(Some)
}

/// The change that the body of a `PATCH` describes.
pub(crate) fn change(body: &[u8]) -> Result<SubscriptionChange, Invalid> {
    let given: Change = read(body)?;
    let description = given.description.map(|description| match description {
        Some(text) => DescriptionChange::Set(text.into()),
        None => DescriptionChange::Remove,
    });

    Ok(SubscriptionChange {
        url: given.webhook.map(|webhook| webhook.url.into()),
        lease_ms: given.lease_ttl_ms.map(check_lease).transpose()?,
        description,
        origin: given.callback_origin.as_deref().map(callback_origin).transpose()?,
    })
}

fn check_lease(lease_ms: u64) -> Result<u64, Invalid> {
    if !LEASE_MS.contains(&lease_ms) {
        return invalid("lease_ttl_ms must be between 1000 and 600000");
    }
    Ok(lease_ms)
}

fn callback_origin(text: &str) -> Result<Origin, Invalid> {
    match parse_origin(text) {
        Ok(url) if url.starts_with("http://") || url.starts_with("https://") => Ok(Origin::Url(url.into())),
        _ => invalid(
            "callback_origin must be an HTTP or HTTPS origin without a path, such as https://streams.example",
        ),
    }
}

/// The paths of streams that a subscription shall follow, too.
pub(crate) fn streams(body: &[u8]) -> Result<BTreeSet<Arc<str>>, Invalid> {
    #[derive(Deserialize)]
    struct Streams {
        streams: Vec<String>,
    }
    paths(read::<Streams>(body)?.streams)
}

/// The name of a worker that claims a wake.
pub(crate) fn worker(body: &[u8]) -> Result<Arc<str>, Invalid> {
    #[derive(Deserialize)]
    struct Claim {
        worker: String,
    }
    let Claim { worker } = read(body)?;
    if worker.is_empty() { invalid("`worker` is empty") } else { Ok(worker.into()) }
}

#[derive(Deserialize)]
struct Acks {
    wake_id: String,
    generation: u64,
    #[serde(default)]
    acks: Vec<Ack>,
    #[serde(default)]
    done: bool,
}

#[derive(Deserialize)]
struct Ack {
    stream: String,
    offset: String,
}

/// Parses an acknowledgement. A release acknowledges nothing.
pub(crate) fn ack(body: &[u8], released: bool) -> Result<AckRequest, Invalid> {
    let given: Acks = read(body)?;
    let mut acks = if released { Vec::new() } else { given.acks };
    // A worker written for the reference servers sends their start offset for a stream that it has not read.
    acks.retain(|ack| ack.offset != headwater_node_protocol::offset::ORIGIN);
    Ok(AckRequest {
        wake: given.wake_id,
        generation: given.generation,
        acks: acks.into_iter().map(|ack| (plain(&ack.stream).to_owned(), ack.offset)).collect(),
        done: given.done || released,
    })
}

/// A path below the root, without the slash that some put before it.
pub(crate) fn plain(path: &str) -> &str {
    path.trim_start_matches('/')
}

fn read<T: DeserializeOwned>(body: &[u8]) -> Result<T, Invalid> {
    let body = headwater_node_protocol::json::strip_bom(body);
    serde_json::from_slice(body).or_else(|why| invalid(format!("invalid request body: {why}")))
}

fn paths(given: Vec<String>) -> Result<BTreeSet<Arc<str>>, Invalid> {
    let paths: BTreeSet<Arc<str>> = given.iter().map(|path| Arc::from(plain(path))).collect();
    if paths.contains("") { invalid("a stream has no path") } else { Ok(paths) }
}
