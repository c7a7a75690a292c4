//! Subscriptions: client requests and background wake delivery.
//!
//! All state is in the metadata log, which also resolves races. A wake belongs to the session that issued it,
//! and a worker's requests are accepted while its generation is current. Any node can therefore serve any
//! request, and local state is disposable. Appends never wait for a subscription.
//!
//! - `plan`, `run`: derive actions from the view and uncommitted stream ends, and execute them
//! - `slots`: how many deliveries run at once
//! - `deliver`, `webhook`, `address`: delivery to webhooks and wake streams
//! - `cluster`: requests to the metadata log and peers
//! - `keys`, `reseal`: signatures and tokens, and their key during a secret rotation
//! - [`backlog`], `errors`: what operators see
//! - [`shown`]: the representation sent to clients and workers

#![warn(unreachable_pub)]

mod address;
pub mod backlog;
mod cluster;
mod deliver;
mod errors;
mod keys;
mod plan;
mod reseal;
mod run;
pub mod shown;
mod slots;
mod webhook;

pub use address::Forbidden;
pub use keys::BadToken;

use arc_swap::ArcSwapOption;
use cluster::{awaits_recovery, positions, unread};
use errors::LastErrors;
use headwater_node_env::{Env, count};
use headwater_node_metadata::*;
use headwater_node_peer::{Peers, WakeError};
use headwater_node_stream::{Log, Streams};
use keys::Keyring;
use percent_encoding::percent_decode_str;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use webhook::Sender;

/// The method of a peer request that appends a wake event. It needs no credential. The frontend never forwards it,
/// so clients cannot send one.
pub const WAKE_METHOD: &str = "HEADWATER-WAKE";

/// Maximum durable ends in one command.
const MAX_TAILS: usize = 20_000;
/// Maximum streams listed in a wake. Pending streams come first, and omitted ones trigger another wake.
const MAX_WAKE_STREAMS: usize = 1_000;

headwater_node_env::counters! {
    /// Subscription counters of a node.
    Counters, CounterSnapshot {
        /// Subscription wakes that this node issued.
        wakes,
        /// Wakes abandoned because the issuing session ended before delivery, the lease expired, or no worker
        /// claimed them.
        abandoned_wakes,
        /// Webhooks delivered.
        webhooks,
        /// Webhook deliveries that failed.
        webhook_failures,
        /// Webhooks blocked because of a forbidden address.
        webhooks_forbidden,
        /// Events written to wake streams.
        wake_events,
        /// Events that could not be written to a wake stream.
        wake_event_failures,
        /// Wakes claimed by pull workers.
        claims,
        /// Worker acknowledgements accepted.
        acks,
        /// Worker requests rejected because their wake had ended.
        fenced,
        /// Worker requests with an invalid or expired token.
        bad_tokens,
    }
}

/// Milliseconds since 1970.
type AgreedMs = Box<dyn Fn() -> Option<u64> + Send + Sync>;

/// The dependencies of [`Subscriptions`].
pub struct Dependencies {
    /// This node.
    pub node: NodeId,
    /// Its address for clients.
    pub address: String,
    /// The replicated metadata.
    pub log: Arc<dyn Log>,
    /// The other nodes.
    pub peers: Arc<dyn Peers>,
    /// The streams of the current session.
    pub streams: Arc<ArcSwapOption<Streams>>,
    /// The clock, network and disk.
    pub env: Env,
    /// Cluster time, once known. The same value starts and expires leases: early expiry costs one extra
    /// delivery, whereas a lease that never expires stalls the subscription.
    pub agreed_ms: AgreedMs,
}

/// Settings of [`Subscriptions`].
pub struct Settings {
    /// The cluster's secret, which encrypts the signing keys.
    pub secret: Vec<u8>,
    /// Also decrypts signing keys, during a rotation of the secret.
    pub secondary_secret: Option<Vec<u8>>,
    /// Allows webhooks to loopback addresses.
    pub loopback: bool,
}

/// A node's subscription service. Cheap to clone.
#[derive(Clone)]
pub struct Subscriptions {
    inner: Arc<Inner>,
}

struct Inner {
    node: NodeId,
    address: String,
    log: Arc<dyn Log>,
    peers: Arc<dyn Peers>,
    streams: Arc<ArcSwapOption<Streams>>,
    env: Env,
    agreed_ms: AgreedMs,
    keys: Keyring,
    sender: Sender,
    counters: Counters,
    errors: LastErrors,
}

/// A worker's acknowledgement, lease renewal or completion of a wake.
#[derive(Clone, Debug)]
pub struct AckRequest {
    /// The wake id.
    pub wake: String,
    /// The wake's generation.
    pub generation: u64,
    /// Stream paths and the offsets processed so far.
    pub acks: Vec<(String, String)>,
    /// Whether the worker has finished the wake.
    pub done: bool,
}

/// A wake that a worker has claimed.
#[derive(Clone, Debug)]
pub struct Claimed {
    /// The wake id.
    pub wake: u128,
    /// The wake's generation.
    pub generation: u64,
    /// The worker's bearer token.
    pub token: String,
    /// The streams to read.
    pub streams: Vec<shown::StreamStatus>,
    /// The lease duration in milliseconds.
    pub lease_ms: u64,
}

/// An error from a subscription request.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    /// The metadata state machine rejected it.
    #[error(transparent)]
    ByState(#[from] SubscriptionError),
    /// The webhook URL is not allowed.
    #[error(transparent)]
    Forbidden(#[from] Forbidden),
    /// The token is invalid or expired.
    #[error(transparent)]
    Token(#[from] BadToken),
    /// Nothing to claim.
    #[error("the subscription has no pending work")]
    NoWork,
    /// The stream did not issue the offset, or it is past the end.
    #[error("{0}")]
    Offset(String),
    /// Temporarily unavailable.
    #[error("{0}")]
    Unavailable(String),
}

/// Returns the uncommitted durable ends of local streams that match `interest`.
pub fn ends(streams: &Streams, interest: &Interest) -> Tails {
    let ends: BTreeMap<_, _> = streams.ahead_of(interest).into_iter().map(|it| (it.id, it.end)).collect();
    ends.into_iter().take(MAX_TAILS).collect()
}

impl Dependencies {
    /// Creates the service. [`Subscriptions::run`] starts its background work.
    pub fn build(self, settings: Settings) -> Subscriptions {
        let Dependencies { node, address, log, peers, streams, env, agreed_ms } = self;
        let keys = Keyring::new(&settings.secret, settings.secondary_secret.as_deref());
        let sender = Sender::new(env.clone(), settings.loopback);
        let counters = Counters::default();
        let errors = LastErrors::default();
        let inner =
            Inner { node, address, log, peers, streams, env, agreed_ms, keys, sender, counters, errors };
        Subscriptions { inner: Arc::new(inner) }
    }
}

impl Subscriptions {
    /// Returns a snapshot of the counters.
    pub fn counters(&self) -> CounterSnapshot {
        self.inner.counters.snapshot()
    }

    /// The last failed wake of each subscription on this node.
    pub fn wake_errors(&self) -> BTreeMap<SubscriptionId, WakeError> {
        self.inner.errors.list()
    }

    /// Fetches the uncommitted ends of all streams, for [`backlog::measure`]. The flag is false if some are missing.
    pub async fn uncommitted_ends(&self) -> (Tails, bool) {
        let everything = Interest { root: "/".into(), pattern: Some("**".into()), ..Interest::default() };
        let (tails, is_complete) = self.inner.ends(&everything).await;
        (tails, is_complete && !awaits_recovery(&self.inner.log.view(), &everything))
    }

    /// Issues and delivers wakes for the lifetime of the session. `leads` says whether this node also
    /// performs the leader's duties.
    pub async fn run(self, streams: Streams, leads: impl Fn() -> bool) {
        run::run(self.inner, streams, leads).await;
    }

    /// Creates a subscription, filling in its stream ends and timestamp. The flag is false if it already
    /// existed with the same configuration.
    pub async fn create(&self, mut new: NewSubscription) -> Result<(Arc<Subscription>, bool), RequestError> {
        let inner = &self.inner;
        if let Delivery::Webhook(url) = &new.delivery {
            inner.sender.check(url).await?;
            inner.key().await?;
        }

        new.tails = inner.tails(&new.interest).await;
        new.now_ms = inner.now_ms().await?;
        let (response, applied) = inner.propose(Subscribe::Create(new)).await?;
        let Subscribed::Subscription(id) = response else { return Err(unexpected(response)) };
        let view = inner.log.view();
        Ok((view.subscription(id).cloned().ok_or(SubscriptionError::Missing)?, applied))
    }

    /// Changes the settings of a subscription, and returns it.
    pub async fn change(
        &self,
        root: &str,
        name: &str,
        change: SubscriptionChange,
    ) -> Result<Arc<Subscription>, RequestError> {
        let inner = &self.inner;
        let id = inner.find(root, name).await?.id;
        if let Some(url) = &change.url {
            inner.sender.check(url).await?;
        }

        inner.propose(Subscribe::Change { subscription: id, change }).await?;
        Ok(inner.log.view().subscription(id).cloned().ok_or(SubscriptionError::Missing)?)
    }

    /// Returns a subscription and the uncommitted ends of its streams.
    pub async fn find(&self, root: &str, name: &str) -> Result<(Arc<Subscription>, Tails), RequestError> {
        let subscription = self.inner.find(root, name).await?;
        let tails = self.inner.tails(&subscription.interest).await;
        Ok((subscription, tails))
    }

    /// Deletes a subscription. Succeeds if it does not exist.
    pub async fn delete(&self, root: &str, name: &str) -> Result<(), RequestError> {
        let ended = match self.inner.find(root, name).await {
            Ok(found) => self.inner.propose(Subscribe::Delete { subscription: found.id }).await.map(drop),
            Err(error) => Err(error),
        };
        match ended {
            Err(RequestError::ByState(SubscriptionError::Missing)) => Ok(()),
            other => other,
        }
    }

    /// Adds explicit links to streams.
    pub async fn link(&self, root: &str, name: &str, paths: BTreeSet<Arc<str>>) -> Result<(), RequestError> {
        let found = self.inner.find(root, name).await?;
        let interest =
            Interest { root: found.interest.root.clone(), paths: paths.clone(), ..Interest::default() };
        let tails = self.inner.tails(&interest).await;
        self.inner.propose(Subscribe::Link { subscription: found.id, paths, tails }).await.map(drop)
    }

    /// Removes an explicit link. `sent` is the path as it appears in the URL. Most clients percent-encode it,
    /// including its own escapes, and others send it verbatim.
    pub async fn unlink(&self, root: &str, name: &str, sent: &str) -> Result<(), RequestError> {
        let found = self.inner.find(root, name).await?;
        let decoded = percent_decode_str(sent).decode_utf8_lossy();
        let paths = [&*decoded, sent].map(|path| path.trim_start_matches('/'));
        let view = self.inner.log.view();
        let interest = &found.interest;
        let exact = paths.into_iter().find_map(|path| interest.paths.get(path));
        let equivalent = |path| view.link_to(interest, &format!("{}{path}", interest.root));
        let Some(path) = exact.or_else(|| paths.into_iter().find_map(equivalent)) else {
            return Ok(());
        };
        let unlink = Subscribe::Unlink { subscription: found.id, path: path.clone() };
        self.inner.propose(unlink).await.map(drop)
    }

    /// Claims the wake for a worker.
    pub async fn claim(&self, root: &str, name: &str, worker: Arc<str>) -> Result<Claimed, RequestError> {
        let inner = &self.inner;
        let found = inner.find(root, name).await?;
        let key = inner.key().await?;
        let tails = inner.tails(&found.interest).await;
        let now_ms = inner.now_ms().await?;
        let wake = inner.env.entropy.u128();
        let pending = unread(&inner.log.view(), &found, &BTreeMap::new(), &tails);
        let claim = Subscribe::Claim { subscription: found.id, worker, wake, tails: pending, now_ms };
        match inner.propose(claim).await?.0 {
            Subscribed::Woken { generation, wake } => {
                count(&inner.counters.claims);
                let view = inner.log.view();
                let found = view.subscription(found.id).unwrap_or(&found);
                Ok(Claimed {
                    wake,
                    generation,
                    token: key.token(found.id, generation, now_ms),
                    streams: shown::without_idle(shown::streams(&view, found, &tails, MAX_WAKE_STREAMS)),
                    lease_ms: found.lease_ms,
                })
            }
            Subscribed::Idle => Err(RequestError::NoWork),
            other => Err(unexpected(other)),
        }
    }

    /// Acknowledges offsets, renews the lease or completes the wake. Returns true if another wake was issued.
    pub async fn ack(
        &self,
        root: &str,
        name: &str,
        token: &str,
        request: AckRequest,
    ) -> Result<bool, RequestError> {
        let inner = &self.inner;
        let found = inner.find(root, name).await?;
        let now_ms = inner.now_ms().await?;
        let view = inner.log.view();
        let granted = inner.keys.verify(&view, token, found.id, now_ms).inspect_err(|_| {
            count(&inner.counters.bad_tokens);
        })?;

        let present = granted == request.generation && found.generation == request.generation;
        let wake = found.wake.as_ref().filter(|wake| present && shown::wake_id(wake.id) == request.wake);
        let Some(wake) = wake else {
            count(&inner.counters.fenced);
            return Err(SubscriptionError::Fenced { generation: found.generation }.into());
        };

        let needs_ends = request.done || !request.acks.is_empty();
        let (tails, complete) = match needs_ends {
            true => inner.ends(&found.interest).await,
            false => (Tails::new(), true),
        };
        let read = |tails| positions(&inner.log.view(), &found.interest, wake, &request.acks, tails);
        let mut acks = read(&tails);
        if complete && matches!(acks, Err(RequestError::Offset(_))) {
            // An owner's latest commit may not be in the local view yet.
            inner.barrier().await?;
            acks = read(&tails);
        }

        let knows_all = complete && !awaits_recovery(&inner.log.view(), &found.interest);
        let acks = match acks {
            Err(RequestError::Offset(why)) if !knows_all => {
                return Err(RequestError::Unavailable(format!(
                    "{why}, or the stream's owner is unreachable"
                )));
            }
            acks => acks?,
        };

        let tails = match request.done {
            true => unread(&inner.log.view(), &found, &acks, &tails),
            false => Tails::new(),
        };
        let ack = Ack {
            subscription: found.id,
            generation: request.generation,
            wake: wake.id,
            acks,
            done: request.done,
            next: inner.env.entropy.u128(),
            tails,
            now_ms,
        };

        let response = inner.propose(Subscribe::Ack(ack)).await?.0;
        count(&inner.counters.acks);
        Ok(matches!(response, Subscribed::Woken { .. }))
    }

    /// Whether, by the local view, `token` was issued to a worker of this subscription. It may have expired.
    pub fn is_worker_token(&self, root: &str, name: &str, token: &str) -> bool {
        let view = self.inner.log.view();
        let subscription = view.subscription_by_name(root, name);
        subscription.is_some_and(|found| self.inner.keys.verify(&view, token, found.id, 0).is_ok())
    }

    /// The public keys that verify webhooks.
    pub async fn keys(&self) -> Result<Value, RequestError> {
        self.inner.barrier().await?;
        Ok(keys::published(&self.inner.log.view()))
    }

    /// The id of the current signing key.
    pub fn key_id(&self) -> Option<String> {
        self.inner.keys.current(&self.inner.log.view()).0.map(|key| key.id().to_owned())
    }
}

/// The error for a response that does not match its command, which only a version mismatch can cause.
fn unexpected(response: Subscribed) -> RequestError {
    RequestError::Unavailable(format!("unexpected metadata response: {response:?}"))
}
