//! Reads consecutive numbers of an object WAL whose end is unknown, with adaptive read-ahead.

use super::Record;
use super::format::{self, Decoded};
use crate::format::header::check_version;
use crate::{Store, StoreError, layout};
use futures_util::stream::{FuturesOrdered, StreamExt};
use headwater_node_env::BoxFuture;
use headwater_node_metadata::{Session, WalSeq};
use std::time::Duration;

/// Concurrent reads at first. The window doubles with each round trip, so a short WAL costs few requests.
const MIN_WINDOW: u64 = 16;
const MAX_WINDOW: u64 = 64;
/// A read that takes this much longer than the quickest one has waited in the store's queue, as live appends then do.
const MAX_QUEUE_DELAY: Duration = Duration::from_millis(150);
/// The object size assumed before any has been read.
const ASSUMED_BYTES: u64 = 1 << 20;

/// The result of reading one sequence number.
pub(super) struct Slot {
    pub seq: WalSeq,
    pub contents: Contents,
    /// The durable watermark in the object's header.
    pub durable: WalSeq,
    bytes: u64,
}

pub(super) enum Contents {
    /// Missing or undecodable. Only a create can tell whether the number is taken.
    Nothing,
    Seal,
    Records(Vec<Record>),
}

/// An endless sequence of slots.
pub(super) struct Scan<'a> {
    store: &'a Store,
    session: Session,
    reads: FuturesOrdered<BoxFuture<'a, (Result<Slot, StoreError>, Duration)>>,
    /// The first number that has not been requested.
    requested: u64,
    window: u64,
    quickest: Duration,
    /// The size of the largest recent object.
    object_bytes: u64,
}

impl<'a> Scan<'a> {
    pub(crate) fn new(store: &'a Store, session: Session, from: WalSeq) -> Self {
        let reads = FuturesOrdered::new();
        Scan {
            store,
            session,
            reads,
            requested: from.0,
            window: MIN_WINDOW,
            quickest: Duration::MAX,
            object_bytes: ASSUMED_BYTES,
        }
    }

    /// Returns the next slot. Reads ahead no further than `wanted` slots, including that one.
    pub(crate) async fn next(&mut self, wanted: u64) -> Result<Slot, StoreError> {
        // The caller has the other half of the budget.
        let fitting = self.store.memory().recovery() / 2 / self.object_bytes.max(1);
        while (self.reads.len() as u64) < self.window.min(fitting).min(wanted).max(1) {
            let store = self.store;
            let read = read_slot(self.store, self.session, WalSeq(self.requested));
            self.reads.push_back(Box::pin(async move {
                let started = store.now();
                (read.await, store.now().saturating_sub(started))
            }));
            self.requested += 1;
        }

        let (slot, latency) = self.reads.next().await.expect("a read is in flight");
        let slot = slot?;

        self.quickest = self.quickest.min(latency);
        let is_queued = latency > self.quickest + MAX_QUEUE_DELAY;
        self.window = if is_queued { self.window - 1 } else { self.window + 1 }.clamp(MIN_WINDOW, MAX_WINDOW);
        self.object_bytes = slot.bytes.max(self.object_bytes - self.object_bytes / 8);
        Ok(slot)
    }
}

async fn read_slot(store: &Store, session: Session, seq: WalSeq) -> Result<Slot, StoreError> {
    let path = layout::wal(session, seq);
    let failed = |reason| StoreError::Failed { what: format!("read {path}"), reason };
    let Some(object) = store.get(&path).await.map_err(failed)? else {
        return Ok(Slot { seq, contents: Contents::Nothing, durable: WalSeq(0), bytes: 0 });
    };

    check_version(&object).map_err(|error| failed(error.to_string()))?;
    let contents = match format::decode(session, seq, &object) {
        Ok(Decoded::Seal { .. }) => Contents::Seal,
        Ok(Decoded::Records { records, .. }) => Contents::Records(records),
        Err(_) => Contents::Nothing,
    };
    let durable = format::durable_before(session, seq, &object);
    Ok(Slot { seq, contents, durable, bytes: object.len() as u64 })
}

#[cfg(test)]
#[path = "scan_test.rs"]
mod tests;
