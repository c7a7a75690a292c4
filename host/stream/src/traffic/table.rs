//! A bounded table of the traffic that an open stream's own counters do not have: live readers, requests sent
//! to other nodes, and the fading rates of streams that were released.

use super::flow::{Counts, Flow, Interval};
use headwater_node_metadata::{NodeId, StreamId};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;

const SHARDS: usize = 64;

/// A stream, and the node that its requests were sent to unless they were served here.
pub type FlowKey = (StreamId, Option<NodeId>);

#[derive(Default)]
struct Entry {
    flow: Flow,
    counts: Counts,
}

pub(crate) struct Table {
    shards: Vec<Mutex<HashMap<FlowKey, Entry>>>,
    shard_capacity: usize,
}

/// Counts a live reader until it is dropped.
pub struct CountedReader {
    table: Arc<Table>,
    stream: StreamId,
}

impl Table {
    pub(crate) fn new(capacity: usize) -> Table {
        Table { shards: (0..SHARDS).map(|_| Mutex::default()).collect(), shard_capacity: capacity / SHARDS }
    }

    /// Returns `None` if there is no room for a new entry.
    fn update(&self, key: FlowKey, change: impl FnOnce(&mut Entry)) -> Option<()> {
        if self.shard_capacity == 0 {
            return None;
        }
        let mut shard = self.shards[(key.0.0 % SHARDS as u64) as usize].lock();
        let has_room = shard.len() < self.shard_capacity;
        change(if has_room { shard.entry(key).or_default() } else { shard.get_mut(&key)? });
        Some(())
    }

    /// Adds rates as of the last sample, and counts since then.
    pub(crate) fn add(&self, key: FlowKey, flow: Flow, counts: Counts) {
        self.update(key, |entry| {
            entry.flow.appends += flow.appends;
            entry.flow.bytes += flow.bytes;
            entry.counts.appends += counts.appends;
            entry.counts.bytes = entry.counts.bytes.saturating_add(counts.bytes);
            entry.counts.reads += counts.reads;
        });
    }

    pub(crate) fn add_reader(self: &Arc<Table>, stream: StreamId) -> Option<CountedReader> {
        self.update((stream, None), |entry| {
            entry.flow.readers += 1;
            entry.counts.reads += 1;
        })?;
        Some(CountedReader { table: self.clone(), stream })
    }

    /// Ends an interval. A full shard forgets its quietest quarter, so that a busy newcomer finds room.
    pub(crate) fn sample(&self, interval: Interval) {
        for shard in &self.shards {
            let mut shard = shard.lock();
            shard.retain(|_, entry| {
                entry.flow = interval.advance(entry.flow, std::mem::take(&mut entry.counts));
                !entry.flow.is_negligible()
            });
            if shard.len() >= self.shard_capacity {
                let unread = shard.iter().filter(|(_, entry)| entry.flow.readers == 0);
                let mut quiet: Vec<_> = unread.map(|(key, entry)| (entry.flow.weight(), *key)).collect();
                quiet.sort_unstable_by(|a, b| a.0.total_cmp(&b.0).then(a.1.cmp(&b.1)));
                for (_, key) in quiet.iter().take(self.shard_capacity.div_ceil(4)) {
                    shard.remove(key);
                }
            }
            if shard.len() < shard.capacity() / 4 {
                shard.shrink_to_fit();
            }
        }
    }

    /// The flows at the end of `interval`, in no particular order.
    pub(crate) fn flows(&self, interval: Interval) -> Vec<(FlowKey, Flow)> {
        let mut flows = Vec::new();
        for shard in &self.shards {
            flows.extend(shard.lock().iter().map(|(key, it)| (*key, interval.advance(it.flow, it.counts))));
        }
        flows
    }
}

impl CountedReader {
    pub(crate) fn add(&self, counts: Counts) {
        self.table.add((self.stream, None), Flow::default(), counts);
    }
}

impl Drop for CountedReader {
    fn drop(&mut self) {
        // An entry with readers is never removed.
        self.table.update((self.stream, None), |entry| entry.flow.readers -= 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    fn seconds(seconds: u64) -> Interval {
        Interval::new(Duration::from_secs(seconds))
    }

    fn send(table: &Table, stream: u64, appends: u64) {
        table.add(
            (StreamId(stream), Some(NodeId(2))),
            Flow::default(),
            Counts { appends, ..Counts::default() },
        );
    }

    fn find(table: &Table, stream: u64) -> Option<Flow> {
        table.flows(seconds(0)).into_iter().find(|(key, _)| key.0.0 == stream).map(|(_, flow)| flow)
    }

    #[test]
    fn a_full_table_keeps_busy_streams_and_readers_and_admits_newcomers() {
        let table = Arc::new(Table::new(512));
        let reader = table.add_reader(StreamId(0));
        send(&table, 64, 100);
        (100..10_000).for_each(|stream| send(&table, stream, 1));
        assert_eq!(table.flows(seconds(0)).len(), 512);

        table.sample(seconds(2));
        send(&table, 64_000, 100);
        assert!(find(&table, 64).is_some() && find(&table, 64_000).is_some());

        table.sample(seconds(600));
        table.sample(seconds(600));
        assert_eq!((table.flows(seconds(0)).len(), find(&table, 0).unwrap().readers), (1, 1));
        drop(reader);
        table.sample(seconds(2));
        assert_eq!(table.flows(seconds(0)), []);
    }
}
