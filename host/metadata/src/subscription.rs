//! Subscription types: durable cursors over streams that wake a worker when there is unread data.
//!
//! A subscription is idle or has one outstanding *wake*, with one worker and one generation. Unread data is
//! derived from its cursors and the streams' committed ends, which every append eventually reaches despite
//! node failures. The rules are in `apply/subscriptions.rs` and the indexes in `follow.rs`.

use crate::digest::Table;
use crate::glob;
use crate::model::*;
use bytes::Bytes;
use imbl::OrdMap;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::BTreeSet;
use std::sync::Arc;

/// What a subscription looks at.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Interest {
    /// The names of its streams begin with this, which ends in a slash; paths are what follows.
    pub root: Arc<str>,
    /// Paths that match this one.
    pub pattern: Option<Arc<str>>,
    /// Paths by name. The streams need not exist.
    pub paths: BTreeSet<Arc<str>>,
    /// The path that is never followed: the subscription's own wake stream, which would wake it for ever.
    pub never: Option<Arc<str>>,
}

impl Interest {
    /// The path of a stream, when its name is below the root.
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

    /// The name, or the beginning of all names up to a slash, that the pattern can match.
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
    /// At this node, or at whichever delivers when it is gone.
    Node(NodeId),
    /// At this base URL: a name or a balancer that is not a node's own address.
    Url(Arc<str>),
}

/// A subscription.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Subscription {
    /// Its id, never used twice.
    pub id: SubscriptionId,
    /// The id that its client gave it, unique below the root.
    pub name: Arc<str>,
    /// What it looks at.
    pub interest: Arc<Interest>,
    /// How it wakes.
    pub delivery: Delivery,
    /// Worker lease duration in milliseconds.
    pub lease_ms: u64,
    /// Free-form description.
    pub description: Option<Arc<str>>,
    /// Names the configuration that it was created with, so that the same again is recognised.
    pub declared: Digest,
    /// Where its worker reaches the cluster.
    pub origin: Origin,
    /// Milliseconds since 1970.
    pub created_ms: u64,
    /// Number of the last wake; 0 before the first.
    pub generation: u64,
    /// The wake on its way; none while it is idle.
    pub wake: Option<Wake>,
    /// Set after a delivery that failed, until one works.
    pub retry: Option<Retry>,
    /// What was acknowledged.
    pub cursors: Cursors,
}

impl Subscription {
    /// Everything before this position of a stream is acknowledged. A stream without a cursor is new: what
    /// it was given itself is not acknowledged, what it has from a fork's source is nobody's news. What was
    /// trimmed away cannot be read any more: it counts as acknowledged.
    pub fn acked(&self, stream: &Stream) -> Position {
        let begin = stream.fork.map_or(Position(0), |fork| fork.at);
        self.cursors.get(stream.id).unwrap_or(begin).max(stream.start)
    }
}

/// One generation: a worker has been called, or will be, or is at work.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Wake {
    /// Random, from who issued it.
    pub id: u128,
    /// The session that delivers it, and no other one.
    pub by: Session,
    /// The stream that it was issued for.
    pub cause: StreamId,
    /// It has reached a worker, or the wake stream.
    pub delivered: bool,
    /// The worker that claimed it.
    pub holder: Option<Arc<str>>,
    /// The end of the worker's lease, milliseconds since 1970. While nobody has claimed it: when the next event is
    /// written.
    pub until_ms: u64,
    /// So many events in a row that led to no claim came before this one.
    pub unclaimed: u32,
    /// Streams that were unlinked since: what their worker says of them does no harm.
    pub unlinked: BTreeSet<StreamId>,
    /// Streams from this one on are newer than the wake.
    pub newer: StreamId,
}

impl Wake {
    /// Whether a stream of this name may have been followed and be gone since the wake was issued. `now`: the one
    /// that has the name now.
    pub fn has_outlived(&self, interest: &Interest, name: &str, now: Option<&Stream>) -> bool {
        self.has_outlived_name(interest.follows(name), now)
    }

    /// Like [`Wake::has_outlived`], given whether the name is followed.
    #[doc(hidden)]
    pub fn has_outlived_name(&self, is_followed: bool, now: Option<&Stream>) -> bool {
        match now {
            Some(stream) if is_followed => stream.id >= self.newer,
            Some(stream) => self.unlinked.contains(&stream.id),
            None => is_followed,
        }
    }
}

/// After failed deliveries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retry {
    /// How many in a row.
    pub failures: u32,
    /// No new wake before this moment, milliseconds since 1970.
    pub at_ms: u64,
}

/// A key that signs webhooks. The private half is sealed by the nodes, with a secret that is not here.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SigningKey {
    /// The public half.
    pub public: [u8; 32],
    /// The private half, sealed.
    pub sealed: Bytes,
    /// Milliseconds since 1970.
    pub created_ms: u64,
}

/// Acknowledged positions by stream. Knows the sum of its entries, so that a digest over many of them costs
/// what has changed.
#[derive(Clone, Debug)]
pub struct Cursors(pub(crate) Table<StreamId, Cursor>);

/// A position in a [`Cursors`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Cursor(pub(crate) Position);

impl Cursors {
    /// The cursor of a stream.
    pub fn get(&self, stream: StreamId) -> Option<Position> {
        self.0.get(&stream).map(|cursor| cursor.0)
    }

    /// All of them, by stream.
    pub fn iter(&self) -> impl Iterator<Item = (StreamId, Position)> + '_ {
        self.0.map().iter().map(|(stream, cursor)| (*stream, cursor.0))
    }

    /// How many there are.
    pub fn len(&self) -> usize {
        self.0.map().len()
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.0.map().is_empty()
    }

    pub(crate) fn set(&mut self, stream: StreamId, position: Position) {
        self.0.insert(stream, Cursor(position));
    }

    pub(crate) fn remove(&mut self, stream: StreamId) {
        self.0.remove(&stream);
    }
}

impl Default for Cursors {
    fn default() -> Self {
        Cursors(Table::new())
    }
}

impl PartialEq for Cursors {
    fn eq(&self, other: &Self) -> bool {
        self.0.map() == other.0.map()
    }
}

impl Serialize for Cursors {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.map().serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Cursors {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let map = OrdMap::<StreamId, Cursor>::deserialize(deserializer)?;
        Ok(Cursors(map.into_iter().collect()))
    }
}
