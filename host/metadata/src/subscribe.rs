//! Subscription commands and their results.
//!
//! The proposer of a wake includes the *tails* that it knows: positions that are durable on a stream's owner
//! but not committed yet. Appends never wait for subscriptions.

use crate::model::*;
use crate::subscription::*;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Durable ends of streams, where they are past the committed ones.
pub type Tails = Vec<(StreamId, Position)>;

/// One change of a subscription.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Subscribe {
    /// Creates one, or finds it with the same configuration.
    Create(NewSubscription),
    /// Ends one: nothing that its workers send counts any more.
    Delete {
        /// Which.
        subscription: SubscriptionId,
    },
    /// Follows streams by name, from their tails on.
    Link {
        /// The subscription.
        subscription: SubscriptionId,
        /// Paths below its root.
        paths: BTreeSet<Arc<str>>,
        /// What is known of their ends.
        tails: Tails,
    },
    /// No longer follows a stream by name. The pattern may still match it.
    Unlink {
        /// The subscription.
        subscription: SubscriptionId,
        /// The path.
        path: Arc<str>,
    },
    /// Issues a wake if the subscription is idle, or its worker is lost, and there is something to read.
    Wake {
        /// The subscription.
        subscription: SubscriptionId,
        /// Random number of the new wake.
        wake: u128,
        /// What is known of its streams' ends.
        tails: Tails,
        /// Milliseconds since 1970, at the proposer.
        now_ms: u64,
    },
    /// A wake has arrived: the receiver took it, or it is in the wake stream.
    Delivered {
        /// The subscription.
        subscription: SubscriptionId,
        /// The wake's.
        generation: u64,
        /// Milliseconds since 1970, at the proposer.
        now_ms: u64,
    },
    /// A wake could not be delivered. The next one is another generation, so that a receiver that took it
    /// and did not say so is fenced.
    Failed {
        /// The subscription.
        subscription: SubscriptionId,
        /// The wake's.
        generation: u64,
        /// No next one before this moment, milliseconds since 1970.
        again_ms: u64,
    },
    /// A worker takes the wake that waits, or a new one when there is something to read.
    Claim {
        /// The subscription.
        subscription: SubscriptionId,
        /// Its name.
        worker: Arc<str>,
        /// Random number, should the wake be new.
        wake: u128,
        /// What is known of the streams' ends.
        tails: Tails,
        /// Milliseconds since 1970, at the proposer.
        now_ms: u64,
    },
    /// A worker moves cursors, renews its lease, or is done.
    Ack(Ack),
    /// Adds a key that signs webhooks from now on.
    AddKey {
        /// The key.
        key: SigningKey,
        /// How many keys the proposer knows of: of two that add one at the same time only one does.
        known: u64,
    },
}

/// What a new subscription is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewSubscription {
    /// The id that its client gave it.
    pub name: Arc<str>,
    /// What it looks at.
    pub interest: Interest,
    /// How it wakes.
    pub delivery: Delivery,
    /// Worker lease duration in milliseconds.
    pub lease_ms: u64,
    /// Free-form description.
    pub description: Option<Arc<str>>,
    /// Where its worker reaches the cluster.
    pub origin: Origin,
    /// What is known of the ends of its streams: what is there already is no news.
    pub tails: Tails,
    /// Milliseconds since 1970, at the proposer.
    pub now_ms: u64,
}

/// A worker's acknowledgement.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ack {
    /// The subscription.
    pub subscription: SubscriptionId,
    /// The wake's generation.
    pub generation: u64,
    /// The wake's number.
    pub wake: u128,
    /// Everything before these positions is done. Streams that are gone since the wake are left out; of the
    /// others all or none are taken.
    pub acks: BTreeMap<StreamId, Position>,
    /// The worker is done with this wake.
    pub done: bool,
    /// Random number of the next wake, should there be something to read.
    pub next: u128,
    /// What is known of the streams' ends.
    pub tails: Tails,
    /// Milliseconds since 1970, at the proposer.
    pub now_ms: u64,
}

/// The result of a subscription command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Subscribed {
    /// `Create`: the subscription, new or already there.
    Subscription(SubscriptionId),
    /// `Wake`, `Claim`, `Ack`: this generation is on its way now.
    Woken {
        /// Its number.
        generation: u64,
        /// Its wake.
        wake: u128,
    },
    /// `Wake`, `Claim`, `Ack`: there is nothing to read, and nobody at it.
    Idle,
    /// No value.
    Done,
}

/// Why a subscription command was rejected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum SubscriptionError {
    /// No such subscription (any more).
    #[error("the subscription does not exist")]
    Missing,
    /// The name is taken.
    #[error("a subscription with this id exists with a different configuration")]
    Taken,
    /// Not with this way of waking.
    #[error("operation requires a pull-wake subscription")]
    NotPullWake,
    /// Another worker is at it.
    #[error("`{holder}` has claimed generation {generation}")]
    Claimed {
        /// Its name.
        holder: Arc<str>,
        /// The wake's generation.
        generation: u64,
    },
    /// The wake is not the present one.
    #[error("stale wake: the subscription is at generation {generation}")]
    Fenced {
        /// The last one issued.
        generation: u64,
    },
    /// An acknowledgement of a stream that was never followed.
    #[error("the subscription does not follow stream {0}")]
    NotFollowed(StreamId),
    /// A limit was exceeded. The text is stored and hashed with the outcome, so it is part of the format.
    #[error("{0}")]
    TooLarge(String),
    /// The limit of all subscriptions together.
    #[error("cluster subscription limit reached: delete unused subscriptions")]
    NoRoom,
}

/// Alias of [`SubscriptionError`].
pub use SubscriptionError as NotSubscribed;
