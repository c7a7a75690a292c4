//! Durable ends of open streams that the metadata does not know yet: what wakes a subscription long before
//! a commit does.
//!
//! An append notes its stream here, which costs an atomic swap, and waits for nobody. What gets lost with
//! this node is committed by its recovery, so nothing rests on this list but speed.

use super::open::OpenStream;
use headwater_metadata::{Interest, Position, StreamId};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::sync::Notify;

/// The streams of a session that are ahead of the metadata.
#[derive(Default)]
pub struct Ahead {
    /// By name, so that whoever follows a few streams looks at few.
    streams: Mutex<BTreeMap<Key, Arc<OpenStream>>>,
    news: Notify,
}

type Key = (Arc<str>, StreamId);

/// A stream that is ahead.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DurableEnd {
    /// The stream.
    pub id: StreamId,
    /// Its name.
    pub name: Arc<str>,
    /// The position after its last durable byte.
    pub end: Position,
}

impl Ahead {
    /// A record of the stream has become durable. Comes before its append is answered.
    pub fn note(&self, stream: &Arc<OpenStream>) {
        if !stream.noted.swap(true, Ordering::AcqRel) {
            self.streams.lock().insert(key(stream), stream.clone());
        }
        self.news.notify_one();
    }

    /// The stream is not open any more: everything in it is committed, or will be.
    pub fn forget(&self, stream: &Arc<OpenStream>) {
        let mut streams = self.streams.lock();
        if streams.get(&key(stream)).is_some_and(|there| Arc::ptr_eq(there, stream)) {
            streams.remove(&key(stream));
        }
    }

    /// Resolves when something has become durable since it last did.
    pub async fn news(&self) {
        self.news.notified().await;
    }

    /// What is ahead now, by name.
    pub fn list(&self) -> Vec<DurableEnd> {
        let mut streams = self.streams.lock();
        let mut ahead = Vec::with_capacity(streams.len());
        streams.retain(|_, stream| {
            // The mark goes first: a record that becomes durable after the look notes its stream again.
            stream.noted.swap(false, Ordering::AcqRel);
            let end = end(stream);
            if end.is_some() {
                stream.noted.store(true, Ordering::Release);
            }
            ahead.extend(end.clone());
            end.is_some()
        });
        ahead
    }

    /// What is ahead now of the streams that an interest follows. One that it follows in two ways may come twice.
    pub fn followed(&self, interest: &Interest) -> Vec<DurableEnd> {
        let streams = self.streams.lock();
        let from = |name: &str| streams.range((Arc::from(name), StreamId(0))..).map(|(_, stream)| stream);
        let by_name = interest.paths.iter().flat_map(|path| {
            let name = format!("{}{path}", interest.root);
            from(&name).take_while(move |stream| *stream.name == *name)
        });
        let by_pattern = interest
            .anchor()
            .into_iter()
            .flat_map(|begin| from(&begin).take_while(move |stream| stream.name.starts_with(&*begin)));
        let followed = by_name.chain(by_pattern).filter(|stream| interest.follows(&stream.name));
        followed.filter_map(|stream| end(stream)).collect()
    }
}

fn key(stream: &OpenStream) -> Key {
    (stream.name.clone(), stream.id)
}

/// The durable end, when the metadata does not know it.
fn end(stream: &OpenStream) -> Option<DurableEnd> {
    let published = stream.published();
    let is_ahead = published.durable > published.committed;
    is_ahead.then(|| DurableEnd { id: stream.id, name: stream.name.clone(), end: published.durable })
}
