//! Subscriptions, as a node works for them: what clients ask, and what is done unasked.
//!
//! The state is in the metadata log, which also orders whoever races: a wake belongs to the session whose
//! command issued it, and a worker is heard while its generation is the present one. So any node answers any
//! request, and nothing here is remembered that must not be lost. Appends never wait for a subscription:
//! `stream/ahead.rs` notes them, `plan.rs` decides from that and the view what to do, `run.rs` does it and
//! `deliver.rs` calls the worker, over `webhook.rs` (where to: `address.rs`) or a wake stream. `ask.rs` asks the
//! log and the other nodes, `keys.rs` has the keys, `shown.rs` what is shown.

mod address;
mod ask;
mod deliver;
mod keys;
mod plan;
mod run;
pub mod shown;
mod webhook;

pub use address::Forbidden;
pub use keys::BadToken;

use arc_swap::ArcSwapOption;
use ask::{awaits_recovery, positions, unread};
use headwater_env::{Env, count};
use headwater_metadata::*;
use headwater_node_peer::Peers;
use headwater_node_stream::{Log, Streams};
use keys::Keyring;
use percent_encoding::percent_decode_str;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::sync::Semaphore;
use webhook::Sender;

/// Durable ends in one command.
const MAX_TAILS: usize = 20_000;
/// Deliveries at a time; more wait.
const DELIVERIES: usize = 512;
/// Streams that a worker is shown with a wake; those with something to read come first, and what is left out
/// wakes it again.
const MAX_SHOWN: usize = 1_000;

headwater_env::counters! {
    /// What a node did for subscriptions.
    Counters, CounterSnapshot {
        /// Wakes issued here.
        wakes,
        /// Wakes that this node had given up: their node had ended before it delivered them, the worker's lease was
        /// over, or nobody had claimed them.
        abandoned_wakes,
        /// Webhooks that arrived.
        webhooks,
        /// Webhooks that did not.
        webhook_failures,
        /// Webhooks not sent because of where they would have gone.
        webhooks_forbidden,
        /// Events written to wake streams.
        wake_events,
        /// Events that could not be written.
        wake_event_failures,
        /// Claims granted.
        claims,
        /// Acknowledgements taken.
        acks,
        /// Requests of workers whose wake was over.
        fenced,
        /// Requests with a token that was not good.
        bad_tokens,
    }
}

/// Milliseconds since 1970.
type AgreedMs = Box<dyn Fn() -> Option<u64> + Send + Sync>;

/// What the work for subscriptions is made of.
pub struct Parts {
    /// This node.
    pub node: NodeId,
    /// Its address for clients.
    pub address: String,
    /// The replicated metadata.
    pub log: Arc<dyn Log>,
    /// The other nodes.
    pub peers: Arc<dyn Peers>,
    /// The streams of the present session.
    pub streams: Arc<ArcSwapOption<Streams>>,
    /// The surroundings.
    pub env: Env,
    /// The time by the nodes' wall clocks, once it is known. One for writing and judging: a lease that is over too
    /// early costs one more call, one that never ends the whole subscription.
    pub agreed_ms: AgreedMs,
    /// The cluster's secret.
    pub secret: Vec<u8>,
    /// Webhooks may go to this machine.
    pub loopback: bool,
}

/// The subscriptions, as this node works for them. Cheap to clone.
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
    deliveries: Semaphore,
    creating: Semaphore,
    counters: Counters,
}

/// What a worker says of its wake.
#[derive(Clone, Debug)]
pub struct Said {
    /// The number that it was given.
    pub wake: String,
    /// The generation that it was given.
    pub generation: u64,
    /// Paths and offsets up to which it is done.
    pub acks: Vec<(String, String)>,
    /// It is done with the wake.
    pub done: bool,
}

/// A wake that a worker has claimed.
#[derive(Clone, Debug)]
pub struct Claimed {
    /// Its number.
    pub wake: u128,
    /// Its generation.
    pub generation: u64,
    /// What the worker proves itself with.
    pub token: String,
    /// What there is to read.
    pub streams: Vec<shown::Shown>,
    /// How long it may be silent, in milliseconds.
    pub lease_ms: u64,
}

/// Why a request was refused.
#[derive(Debug, thiserror::Error)]
pub enum Refused {
    /// The cluster said no.
    #[error(transparent)]
    ByState(#[from] NotSubscribed),
    /// The URL of a webhook.
    #[error(transparent)]
    Forbidden(#[from] Forbidden),
    /// The token.
    #[error(transparent)]
    Token(#[from] BadToken),
    /// Nothing to claim.
    #[error("there is nothing to read")]
    NoWork,
    /// An offset that was not given out, or is past the end.
    #[error("{0}")]
    Offset(String),
    /// Not now.
    #[error("{0}")]
    Unavailable(String),
}

/// The durable ends that the metadata does not know yet, of this node's streams that an interest follows.
pub fn ends(streams: &Streams, interest: &Interest) -> Tails {
    let ends: BTreeMap<_, _> = streams.ahead_of(interest).into_iter().map(|it| (it.id, it.end)).collect();
    ends.into_iter().take(MAX_TAILS).collect()
}

impl Subscriptions {
    /// Work for them begins with [`Subscriptions::run`].
    pub fn new(parts: Parts) -> Subscriptions {
        let Parts { node, address, log, peers, streams, env, agreed_ms, secret, loopback } = parts;
        let (keys, sender) = (Keyring::new(&secret), Sender::new(env.clone(), loopback));
        let (deliveries, counters) = (Semaphore::new(DELIVERIES), Counters::default());
        let creating = Semaphore::new(1);
        let inner = Inner {
            node,
            address,
            log,
            peers,
            streams,
            env,
            agreed_ms,
            keys,
            sender,
            deliveries,
            creating,
            counters,
        };
        Subscriptions { inner: Arc::new(inner) }
    }

    /// What was done so far.
    pub fn counters(&self) -> CounterSnapshot {
        self.inner.counters.snapshot()
    }

    /// Works for them as long as the session lasts. `leads` says whether this node looks after what others
    /// leave undone.
    pub async fn run(self, streams: Streams, leads: impl Fn() -> bool) {
        run::run(self.inner, streams, leads).await;
    }

    /// Creates a subscription, or finds it with the same configuration; false then. The ends of its streams
    /// and the time are filled in here.
    pub async fn create(&self, mut new: NewSubscription) -> Result<(Arc<Subscription>, bool), Refused> {
        let inner = &self.inner;
        if let Delivery::Webhook(url) = &new.delivery {
            inner.sender.check(url).await?;
            inner.key().await?;
        }
        // Each may look at very many streams when it is applied: one at a time, so that what others want comes between.
        let _turn = inner.creating.acquire().await;
        new.tails = inner.tails(&new.interest).await;
        new.now_ms = inner.now_ms().await?;
        let (answer, applied) = inner.propose(Subscribe::Create(new)).await?;
        let Subscribed::Subscription(id) = answer else { return Err(odd(answer)) };
        let view = inner.log.view();
        Ok((view.subscription(id).cloned().ok_or(NotSubscribed::Missing)?, applied))
    }

    /// A subscription, with its streams as they are now.
    pub async fn find(&self, root: &str, name: &str) -> Result<(Arc<Subscription>, Tails), Refused> {
        let subscription = self.inner.find(root, name).await?;
        let tails = self.inner.tails(&subscription.interest).await;
        Ok((subscription, tails))
    }

    /// Ends a subscription. One that does not exist has ended.
    pub async fn delete(&self, root: &str, name: &str) -> Result<(), Refused> {
        let ended = match self.inner.find(root, name).await {
            Ok(found) => self.inner.propose(Subscribe::Delete { subscription: found.id }).await.map(drop),
            Err(error) => Err(error),
        };
        match ended {
            Err(Refused::ByState(NotSubscribed::Missing)) => Ok(()),
            other => other,
        }
    }

    /// Follows streams by name too.
    pub async fn link(&self, root: &str, name: &str, paths: BTreeSet<Arc<str>>) -> Result<(), Refused> {
        let found = self.inner.find(root, name).await?;
        let interest = Interest { root: root.into(), paths: paths.clone(), ..Interest::default() };
        let tails = self.inner.tails(&interest).await;
        self.inner.propose(Subscribe::Link { subscription: found.id, paths, tails }).await.map(drop)
    }

    /// No longer follows a stream by name. `sent`: its path in a URL. Most clients encode a path there, escapes of its
    /// own included; others send it as it is.
    pub async fn unlink(&self, root: &str, name: &str, sent: &str) -> Result<(), Refused> {
        let found = self.inner.find(root, name).await?;
        let decoded = percent_decode_str(sent).decode_utf8_lossy();
        let paths = [&*decoded, sent].map(|path| path.trim_start_matches('/'));
        let Some(path) = paths.into_iter().find_map(|path| found.interest.paths.get(path)) else {
            return Ok(());
        };
        let unlink = Subscribe::Unlink { subscription: found.id, path: path.clone() };
        self.inner.propose(unlink).await.map(drop)
    }

    /// A worker asks for the wake.
    pub async fn claim(&self, root: &str, name: &str, worker: Arc<str>) -> Result<Claimed, Refused> {
        let inner = &self.inner;
        let found = inner.find(root, name).await?;
        let key = inner.key().await?;
        let tails = inner.tails(&found.interest).await;
        let (now_ms, wake) = (inner.now_ms().await?, inner.env.entropy.u128());
        let told = unread(&inner.log.view(), &found, &BTreeMap::new(), &tails);
        let claim = Subscribe::Claim { subscription: found.id, worker, wake, tails: told, now_ms };
        match inner.propose(claim).await?.0 {
            Subscribed::Woken { generation, wake } => {
                count(&inner.counters.claims);
                let view = inner.log.view();
                let found = view.subscription(found.id).unwrap_or(&found);
                Ok(Claimed {
                    wake,
                    generation,
                    token: key.token(found.id, generation, now_ms),
                    streams: shown::streams(&view, found, &tails, MAX_SHOWN),
                    lease_ms: found.lease_ms,
                })
            }
            Subscribed::Idle => Err(Refused::NoWork),
            other => Err(odd(other)),
        }
    }

    /// A worker acknowledges, renews its lease, or is done. True when it, or another one, is woken again.
    pub async fn ack(&self, root: &str, name: &str, token: &str, said: Said) -> Result<bool, Refused> {
        let inner = &self.inner;
        let found = inner.find(root, name).await?;
        let (now_ms, view) = (inner.now_ms().await?, inner.log.view());
        let granted = inner.keys.verify(&view, token, found.id, now_ms).inspect_err(|_| {
            count(&inner.counters.bad_tokens);
        })?;
        let present = granted == said.generation && found.generation == said.generation;
        let wake = found.wake.as_ref().filter(|wake| present && shown::wake_id(wake.id) == said.wake);
        let Some(wake) = wake else {
            count(&inner.counters.fenced);
            return Err(NotSubscribed::Fenced { generation: found.generation }.into());
        };
        let needs_ends = said.done || !said.acks.is_empty();
        let (tails, complete) = match needs_ends {
            true => inner.ends(&found.interest).await,
            false => (Tails::new(), true),
        };
        let read = |tails| positions(&inner.log.view(), &found.interest, wake, &said.acks, tails);
        let mut acks = read(&tails);
        if complete && matches!(acks, Err(Refused::Offset(_))) {
            // What an owner has committed since it was asked may not be in the own view yet.
            inner.fresh().await?;
            acks = read(&tails);
        }
        let knows_all = complete && !awaits_recovery(&inner.log.view(), &found.interest);
        let acks = match acks {
            Err(Refused::Offset(why)) if !knows_all => {
                return Err(Refused::Unavailable(format!("{why}, or its owner does not answer")));
            }
            acks => acks?,
        };
        let tails = match said.done {
            true => unread(&inner.log.view(), &found, &acks, &tails),
            false => Tails::new(),
        };
        let ack = Ack {
            subscription: found.id,
            generation: said.generation,
            wake: wake.id,
            acks,
            done: said.done,
            next: inner.env.entropy.u128(),
            tails,
            now_ms,
        };
        let answer = inner.propose(Subscribe::Ack(ack)).await?.0;
        count(&inner.counters.acks);
        Ok(matches!(answer, Subscribed::Woken { .. }))
    }

    /// The public keys that verify webhooks.
    pub async fn keys(&self) -> Result<Value, Refused> {
        self.inner.fresh().await?;
        Ok(keys::published(&self.inner.log.view()))
    }

    /// The name of the key that signs now.
    pub fn key_id(&self) -> Option<String> {
        self.inner.keys.current(&self.inner.log.view()).0.map(|key| key.id().to_owned())
    }
}

/// An answer that does not fit the question: never, unless two versions disagree.
fn odd(answer: Subscribed) -> Refused {
    Refused::Unavailable(format!("an odd answer of the cluster: {answer:?}"))
}
