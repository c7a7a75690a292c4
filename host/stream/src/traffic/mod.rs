//! This node's part of the traffic statistics. See `docs/design/placement.md`.

mod flow;
mod reads;
mod table;

pub(crate) use flow::{Counts, Interval, Meter};
pub use flow::{Flow, TRAFFIC_WINDOW};
pub use reads::{CountedRead, ReadFlow};
pub(crate) use table::Table;
pub use table::{CountedReader, FlowKey};

use crate::Streams;
use headwater_node_metadata::{NodeId, StreamId};

/// Entries in the [`Table`] of a node. Its hash maps are then full at 7/8 of a power of two.
pub(crate) const TABLE_CAPACITY: usize = 7 << 14;
/// Flows in a node's report, which must fit an RPC response.
const MAX_REPORTED: usize = 100_000;

impl Streams {
    /// Counts an append that this node redirected or forwarded.
    pub fn count_sent_append(&self, stream: StreamId, owner: NodeId, bytes: u64) {
        let counts = Counts { appends: 1, bytes, reads: 0 };
        self.inner.registry.traffic.add((stream, Some(owner)), Flow::default(), counts);
    }

    /// Counts a live read that this node redirected or forwarded.
    pub fn count_sent_read(&self, stream: StreamId, owner: NodeId) {
        let counts = Counts { reads: 1, ..Counts::default() };
        self.inner.registry.traffic.add((stream, Some(owner)), Flow::default(), counts);
    }

    /// Counts a live read that this node serves or relays.
    pub fn count_reader(&self, stream: StreamId) -> Option<CountedReader> {
        self.inner.registry.traffic.add_reader(stream)
    }

    /// The busiest flows as of now, ordered by key. A key can occur twice. `None` if statistics are off.
    pub fn flows(&self) -> Option<Vec<(FlowKey, Flow)>> {
        let inner = &self.inner;
        if !inner.settings.traffic_stats {
            return None;
        }
        let last = inner.load_sample.lock();
        let interval = Interval::new(inner.env.clock.monotonic().saturating_sub(last.at));
        let mut flows = inner.registry.traffic.flows(interval);
        inner.registry.for_each(|stream| {
            let (flow, counts) = stream.usage.meter.lock().read(stream.usage.totals());
            flows.push(((stream.id, None), interval.advance(flow, counts)));
        });
        drop(last);
        flows.retain(|(_, flow)| !flow.is_negligible());
        keep_busiest(&mut flows);
        Some(flows)
    }
}

/// Cuts flows to the size of a report, and orders them by key.
fn keep_busiest(flows: &mut Vec<(FlowKey, Flow)>) {
    if flows.len() > MAX_REPORTED {
        flows.select_nth_unstable_by(MAX_REPORTED, |a, b| {
            b.1.weight().total_cmp(&a.1.weight()).then(a.0.cmp(&b.0))
        });
        flows.truncate(MAX_REPORTED);
    }
    flows.sort_by_key(|(key, _)| *key);
}
