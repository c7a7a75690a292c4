//! Subscription commands and their results.
//!
//! The proposer of a wake includes the *tails* that it knows: positions that are durable on a stream's owner
//! but not committed yet. Appends never wait for subscriptions.

use crate::model::*;
use crate::subscription::model::*;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Durable ends of streams, where they are past the committed ones.
pub type Tails = Vec<(StreamId, Position)>;

/// A change to a subscription.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Subscribe {
    /// Creates a subscription, or returns an existing one with the same configuration.
    Create(NewSubscription),
    /// Deletes a subscription. Later requests from its workers have no effect.
    Delete {
        /// The subscription.
        subscription: SubscriptionId,
    },
    /// Follows streams by name, starting at their tails.
    Link {
        /// The subscription.
        subscription: SubscriptionId,
        /// Paths below its root.
        paths: BTreeSet<Arc<str>>,
        /// The known tails of those streams.
        tails: Tails,
    },
    /// Stops following a stream by name. The pattern may still match it.
    Unlink {
        /// The subscription.
        subscription: SubscriptionId,
        /// The path.
        path: Arc<str>,
    },
    /// Issues a wake if there is unread data and the subscription is idle or has lost its worker.
    Wake {
        /// The subscription.
        subscription: SubscriptionId,
        /// The random id of the new wake.
        wake: u128,
        /// The known tails of its streams.
        tails: Tails,
        /// The proposer's wall clock, in Unix milliseconds.
        now_ms: u64,
    },
    /// Records that a wake was accepted by the receiver or appended to the wake stream.
    Delivered {
        /// The subscription.
        subscription: SubscriptionId,
        /// The wake's generation.
        generation: u64,
        /// The proposer's wall clock, in Unix milliseconds.
        now_ms: u64,
    },
    /// Records that a wake could not be delivered. The next wake has a new generation, which fences a
    /// receiver that accepted this one without responding.
    Failed {
        /// The subscription.
        subscription: SubscriptionId,
        /// The wake's generation.
        generation: u64,
        /// The earliest time of the next wake, in Unix milliseconds.
        again_ms: u64,
    },
    /// Assigns the pending wake to a worker, or a new one if there is unread data.
    Claim {
        /// The subscription.
        subscription: SubscriptionId,
        /// The worker's name.
        worker: Arc<str>,
        /// The random id to use if a new wake is issued.
        wake: u128,
        /// The known tails of the subscription's streams.
        tails: Tails,
        /// The proposer's wall clock, in Unix milliseconds.
        now_ms: u64,
    },
    /// Advances cursors, renews the worker's lease or completes the wake.
    Ack(Ack),
    /// Adds a webhook signing key and makes it the current one.
    AddKey {
        /// The key.
        key: SigningKey,
        /// The number of the last key that the proposer knows, so that only one of two concurrent additions
        /// applies.
        known: u64,
    },
    /// Changes the settings of a subscription. Its cursors and its wake stay.
    Change {
        /// The subscription.
        subscription: SubscriptionId,
        /// The new settings.
        change: SubscriptionChange,
    },
}

/// New settings for a subscription. Those that are `None` stay as they are.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SubscriptionChange {
    /// The URL of its webhook.
    pub url: Option<Arc<str>>,
    /// Worker lease duration in milliseconds.
    pub lease_ms: Option<u64>,
    /// Free-form description.
    pub description: Option<DescriptionChange>,
    /// Where the worker of its webhook reaches the cluster.
    pub origin: Option<Origin>,
}

/// A change of a description. MessagePack could not tell the values of a nested `Option` apart.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DescriptionChange {
    /// Replaces it.
    Set(Arc<str>),
    /// Removes it.
    Remove,
}

/// The parameters of a new subscription.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewSubscription {
    /// The client-assigned id.
    pub name: Arc<str>,
    /// The streams to follow.
    pub interest: Interest,
    /// How wakes are delivered.
    pub delivery: Delivery,
    /// Worker lease duration in milliseconds.
    pub lease_ms: u64,
    /// Free-form description.
    pub description: Option<Arc<str>>,
    /// Where its worker reaches the cluster.
    pub origin: Origin,
    /// The known tails of its streams. Existing data triggers no wake.
    pub tails: Tails,
    /// The proposer's wall clock, in Unix milliseconds.
    pub now_ms: u64,
}

/// A worker's acknowledgement.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ack {
    /// The subscription.
    pub subscription: SubscriptionId,
    /// The wake's generation.
    pub generation: u64,
    /// The wake's id.
    pub wake: u128,
    /// All data before these positions has been processed. Streams deleted since the wake are skipped, and
    /// the rest are applied atomically.
    pub acks: BTreeMap<StreamId, Position>,
    /// Whether the worker has finished this wake.
    pub done: bool,
    /// The random id of the next wake, used if there is unread data.
    pub next: u128,
    /// The known tails of the subscription's streams.
    pub tails: Tails,
    /// The proposer's wall clock, in Unix milliseconds.
    pub now_ms: u64,
}

/// The result of a subscription command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Subscribed {
    /// `Create`, `Change`: the new or existing subscription.
    Subscription(SubscriptionId),
    /// `Wake`, `Claim`, `Ack`: a wake was issued or claimed.
    Woken {
        /// The wake's generation.
        generation: u64,
        /// The wake's id.
        wake: u128,
    },
    /// `Wake`, `Claim`, `Ack`: there is no unread data and no active worker.
    Idle,
    /// No value.
    Done,
}

/// Why a subscription command was rejected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum SubscriptionError {
    /// The subscription does not exist.
    #[error("the subscription does not exist")]
    Missing,
    /// The name is taken.
    #[error(
        "a subscription with this id exists with a different configuration: use PATCH to change its URL, \
         lease or description and keep its cursors"
    )]
    Taken,
    /// The operation requires pull-wake delivery.
    #[error("operation requires a pull-wake subscription")]
    NotPullWake,
    /// Another worker holds the wake.
    #[error("`{holder}` has claimed generation {generation}")]
    Claimed {
        /// That worker's name.
        holder: Arc<str>,
        /// The wake's generation.
        generation: u64,
    },
    /// The wake is not the current one.
    #[error("stale wake: the subscription is at generation {generation}")]
    Fenced {
        /// The latest generation.
        generation: u64,
    },
    /// An acknowledgement of a stream that was never followed.
    #[error("the subscription does not follow stream {0}")]
    NotFollowed(StreamId),
    /// A limit was exceeded. The text is stored and hashed with the outcome, so it is part of the format.
    #[error("{0}")]
    TooLarge(String),
    /// The total size limit of all subscriptions is reached.
    #[error("cluster subscription limit reached: delete unused subscriptions")]
    NoRoom,
    /// The change requires webhook delivery.
    #[error("a pull-wake subscription has no webhook URL or callback origin to change")]
    NotWebhook,
}
