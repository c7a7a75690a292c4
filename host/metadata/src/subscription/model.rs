//! Subscription types: durable cursors over streams that wake a worker when there is unread data.
//!
//! A subscription is idle or has one outstanding *wake*, with one worker and one generation. Unread data is
//! derived from its cursors and the streams' committed ends, which every append eventually reaches despite
//! node failures. The rules are in `apply/subscriptions.rs` and the indexes in `follow.rs`.

use crate::glob;
use crate::model::*;
use crate::storage::layer::Layer;
use bytes::Bytes;
use serde::ser::SerializeMap;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The streams that a subscription follows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Interest {
    /// The common prefix of the stream names, ending in a slash. Paths are relative to it.
    pub root: Arc<str>,
    /// A pattern that selects paths.
    pub pattern: Option<Arc<str>>,
    /// Explicitly linked paths. The streams need not exist.
    pub paths: BTreeSet<Arc<str>>,
    /// A path that is never followed: the subscription's own wake stream, which would wake it endlessly.
    pub never: Option<Arc<str>>,
}

impl Interest {
    /// Returns a stream's path relative to the root, if its name is below the root.
    pub fn path<'n>(&self, name: &'n str) -> Option<&'n str> {
        name.strip_prefix(&*self.root)
    }

    /// Whether the stream of this name is followed, comparing bytes as cluster version 14 does.
    pub fn follows(&self, name: &str) -> bool {
        self.path(name).is_some_and(|path| {
            self.never.as_deref() != Some(path) && (self.paths.contains(path) || self.matches(path))
        })
    }

    /// Whether a path matches the pattern.
    pub fn matches(&self, path: &str) -> bool {
        self.pattern.as_ref().is_some_and(|pattern| glob::matches(pattern, path))
    }

    /// The literal prefix of the pattern, including the root. Every match is this name or below it.
    pub fn anchor(&self) -> Option<String> {
        let pattern = self.pattern.as_ref()?;
        Some(format!("{}{}", self.root, glob::anchor(pattern)).trim_end_matches('/').to_owned())
    }
}

/// How a subscription wakes its worker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Delivery {
    /// By a request to this URL.
    Webhook(Arc<str>),
    /// By an event in the stream of this path; workers race to claim it.
    WakeStream(Arc<str>),
}

/// Where a worker reaches the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Origin {
    /// At this node, or at the delivering node if this one is gone.
    Node(NodeId),
    /// At this base URL, such as a DNS name or a load balancer, which is not a node's own address.
    Url(Arc<str>),
}

/// A subscription.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Subscription {
    /// Its id, which is never reused.
    pub id: SubscriptionId,
    /// The client-assigned id, unique within the root.
    pub name: Arc<str>,
    /// The streams that it follows.
    pub interest: Arc<Interest>,
    /// How wakes are delivered.
    pub delivery: Delivery,
    /// Worker lease duration in milliseconds.
    pub lease_ms: u64,
    /// Free-form description.
    pub description: Option<Arc<str>>,
    /// Digest of the configuration that it was created with, to recognise an identical create.
    pub declared: Digest,
    /// Where its worker reaches the cluster.
    pub origin: Origin,
    /// The creation time, in Unix milliseconds.
    pub created_ms: u64,
    /// The generation of the last wake, or 0 before the first.
    pub generation: u64,
    /// The outstanding wake, or `None` while it is idle.
    pub wake: Option<Wake>,
    /// Set after a failed delivery, until one succeeds.
    pub retry: Option<Retry>,
    /// The acknowledged positions.
    pub cursors: Cursors,
}

impl Subscription {
    /// The position before which a stream is acknowledged. A stream without a cursor is new, so its own data
    /// is unread. Data inherited from a fork's source counts as acknowledged, and so does trimmed data, which
    /// can no longer be read, and data that is older than the subscription.
    pub fn acked(&self, stream: &Stream) -> Position {
        let begin = match stream.fork {
            _ if self.cursors.is_implicit(stream.id) => stream.end,
            Some(fork) => fork.at,
            None => Position(0),
        };
        self.cursors.get(stream.id).unwrap_or(begin).max(stream.start)
    }
}

/// The settings that a changed subscription was created with. Its `declared` digest covers these.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct OriginalSettings {
    pub(crate) delivery: Delivery,
    pub(crate) lease_ms: u64,
    pub(crate) description: Option<Arc<str>>,
}

/// One generation of a subscription: a wake that is pending, delivered or being processed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Wake {
    /// A random id, chosen by the issuer.
    pub id: u128,
    /// The only session that may deliver it.
    pub by: Session,
    /// The stream that it was issued for.
    pub cause: StreamId,
    /// Whether it has reached a worker or the wake stream.
    pub delivered: bool,
    /// The worker that claimed it.
    pub holder: Option<Arc<str>>,
    /// The end of the worker's lease in Unix milliseconds. While the wake is unclaimed, the time at which the
    /// next event is written.
    pub until_ms: u64,
    /// The number of consecutive unclaimed events before this one.
    pub unclaimed: u32,
    /// Streams unlinked since the wake was issued. Acknowledgements for them are ignored.
    pub unlinked: BTreeSet<StreamId>,
    /// Streams with this id or higher were created after the wake.
    pub newer: StreamId,
}

impl Wake {
    /// Whether a followed stream with this name may have been deleted or unlinked since the wake was issued.
    /// `now` is the stream that currently has the name.
    pub fn has_outlived(&self, is_followed: bool, now: Option<&Stream>) -> bool {
        match now {
            Some(stream) if is_followed => stream.id >= self.newer,
            Some(stream) => self.unlinked.contains(&stream.id),
            None => is_followed,
        }
    }
}

/// The backoff state after failed deliveries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retry {
    /// The number of consecutive failures.
    pub failures: u32,
    /// The earliest time of the next wake, in Unix milliseconds.
    pub at_ms: u64,
}

/// A webhook signing key. Nodes encrypt the private key with a secret that is not stored in the metadata.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SigningKey {
    /// The public key.
    pub public: [u8; 32],
    /// The encrypted private key.
    pub sealed: Bytes,
    /// The creation time, in Unix milliseconds.
    pub created_ms: u64,
}

/// Acknowledged positions by stream. Maintains the sum of its entries' hashes, so that updating the digest
/// costs only as much as the change.
#[derive(Clone, Debug)]
pub struct Cursors {
    pub(crate) table: Layer<StreamId, Cursor>,
    /// Streams with lower ids are older than the subscription. Until they get a cursor, which their next commit
    /// gives them, they are acknowledged up to their end. It is 0 before cluster version 18.
    pub(crate) first_new: StreamId,
}

/// A position in a [`Cursors`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Cursor(pub(crate) Position);

impl Cursors {
    /// The cursor of a stream.
    pub fn get(&self, stream: StreamId) -> Option<Position> {
        self.table.get(&stream).map(|cursor| cursor.0)
    }

    /// Iterates over the cursors by stream id.
    pub fn iter(&self) -> impl Iterator<Item = (StreamId, Position)> + '_ {
        self.table.iter().map(|(stream, cursor)| (stream, cursor.0))
    }

    /// The number of cursors.
    pub fn len(&self) -> usize {
        self.table.len() as usize
    }

    /// Whether there are no cursors.
    pub fn is_empty(&self) -> bool {
        self.table.is_empty()
    }

    /// Whether a stream is older than the subscription and has had no data since, so that it needs no cursor.
    pub fn is_implicit(&self, stream: StreamId) -> bool {
        stream < self.first_new && self.get(stream).is_none()
    }

    pub(crate) fn set(&mut self, stream: StreamId, position: Position) {
        self.table.insert(stream, Cursor(position));
    }

    pub(crate) fn remove(&mut self, stream: StreamId) {
        self.table.remove(&stream);
    }
}

impl Default for Cursors {
    fn default() -> Self {
        Cursors { table: Layer::new(), first_new: StreamId(0) }
    }
}

impl PartialEq for Cursors {
    fn eq(&self, other: &Self) -> bool {
        self.table == other.table && self.first_new == other.first_new
    }
}

impl Serialize for Cursors {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(Some(self.len()))?;
        self.table.iter().try_for_each(|(stream, cursor)| map.serialize_entry(&stream, &cursor))?;
        map.end()
    }
}

impl<'de> Deserialize<'de> for Cursors {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let map = BTreeMap::<StreamId, Cursor>::deserialize(deserializer)?;
        Ok(Cursors { table: map.into_iter().collect(), ..Cursors::default() })
    }
}
