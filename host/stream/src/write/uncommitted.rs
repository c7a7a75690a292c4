//! Tracks durable but uncommitted stream ends, so that subscriptions wake without waiting for a commit.
//!
//! An append pays one atomic swap and never waits for subscribers. This only reduces latency: if the node
//! fails, recovery commits the records.

use crate::open::OpenStream;
use headwater_node_metadata::{Interest, Position, StreamId, View};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::sync::Notify;

/// The streams of a session that are ahead of the metadata.
#[derive(Default)]
pub(crate) struct UncommittedEnds {
    /// Ordered by name, so that a narrow interest scans few entries.
    streams: Mutex<BTreeMap<Key, Arc<OpenStream>>>,
    changed: Notify,
}

type Key = (Arc<str>, StreamId);

/// The durable end of a stream that is ahead of the metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DurableEnd {
    /// The stream.
    pub id: StreamId,
    /// Its name.
    pub name: Arc<str>,
    /// The position after its last durable byte.
    pub end: Position,
}

impl UncommittedEnds {
    /// Records that the stream has a new durable record. Called before the append is acknowledged.
    pub(crate) fn insert(&self, stream: &Arc<OpenStream>) {
        if !stream.listed.swap(true, Ordering::AcqRel) {
            self.streams.lock().insert(key(stream), stream.clone());
        }
    }

    /// Wakes the listener of [`UncommittedEnds::changed`], once for a group of records.
    pub(crate) fn notify(&self) {
        self.changed.notify_one();
    }

    /// Removes a stream that is no longer open. Its records are committed, or will be.
    pub(crate) fn remove(&self, stream: &Arc<OpenStream>) {
        let mut streams = self.streams.lock();
        if streams.get(&key(stream)).is_some_and(|current| Arc::ptr_eq(current, stream)) {
            streams.remove(&key(stream));
        }
    }

    /// Resolves once a record has become durable since the previous notification.
    pub(crate) async fn changed(&self) {
        self.changed.notified().await;
    }

    /// Lists the uncommitted ends in name order.
    pub(crate) fn list(&self) -> Vec<DurableEnd> {
        self.streams().iter().filter_map(|stream| end(stream)).collect()
    }

    /// Lists the streams with uncommitted records in name order.
    pub(crate) fn streams(&self) -> Vec<Arc<OpenStream>> {
        let mut streams = self.streams.lock();
        streams.retain(|_, stream| {
            // Clear the flag first, so that a record that becomes durable after the check re-adds its stream.
            stream.listed.swap(false, Ordering::AcqRel);
            let published = stream.published();
            let is_ahead = published.durable > published.committed;
            if is_ahead {
                stream.listed.store(true, Ordering::Release);
            }
            is_ahead
        });
        streams.values().cloned().collect()
    }

    /// Lists the uncommitted ends that match `interest`. A stream matched by both name and pattern may appear
    /// twice.
    pub(crate) fn followed(&self, view: &View, interest: &Interest) -> Vec<DurableEnd> {
        let linked: Vec<Key> = view.linked(interest).map(|stream| (stream.name.clone(), stream.id)).collect();
        // Other spellings of the anchor can sort anywhere.
        let anchor = interest
            .anchor()
            .map(|anchor| if view.is_exact_prefix(&anchor) { anchor } else { String::new() });
        let streams = self.streams.lock();
        let from = |name: &str| streams.range((Arc::from(name), StreamId(0))..).map(|(_, stream)| stream);
        let by_pattern = anchor
            .into_iter()
            .flat_map(|begin| from(&begin).take_while(move |stream| stream.name.starts_with(&*begin)))
            .filter(|stream| view.follows(interest, &stream.name));
        let followed = linked.iter().filter_map(|key| streams.get(key)).chain(by_pattern);
        followed.filter_map(|stream| end(stream)).collect()
    }
}

fn key(stream: &OpenStream) -> Key {
    (stream.name.clone(), stream.id)
}

/// The durable end, if it is not committed yet.
fn end(stream: &OpenStream) -> Option<DurableEnd> {
    let published = stream.published();
    let is_ahead = published.durable > published.committed;
    is_ahead.then(|| DurableEnd { id: stream.id, name: stream.name.clone(), end: published.durable })
}
