//! The rates of the responses with data that this node sends to its clients. They are only for `headwater top`.
//!
//! They have a [`Table`](super::Table) of their own, in which `appends` and `bytes` stand for reads and their bytes.

use super::table::CountedReader;
use super::{Counts, Flow, Interval, keep_busiest};
use crate::Streams;
use headwater_node_metadata::StreamId;
use serde::{Deserialize, Serialize};

/// The rate of a single read after 30 s.
const MIN_READS: f32 = 0.005;

/// The reads of one stream on one node.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct ReadFlow {
    /// Responses begun per second.
    pub reads: f32,
    /// Their bytes per second.
    pub bytes: f32,
}

/// A response that is being sent.
pub struct CountedRead(CountedReader);

impl CountedRead {
    /// Counts a piece of the response.
    pub fn add_bytes(&self, bytes: u64) {
        self.0.add(Counts { bytes, ..Counts::default() });
    }
}

impl Streams {
    /// Counts a response with data of a stream. `None` if statistics are off or have no room.
    pub fn count_read(&self, stream: StreamId) -> Option<CountedRead> {
        let reader = self.inner.reads.add_reader(stream)?;
        reader.add(Counts { appends: 1, ..Counts::default() });
        Some(CountedRead(reader))
    }

    /// The busiest flows as of now, ordered by stream.
    pub fn read_flows(&self) -> Vec<(StreamId, ReadFlow)> {
        let inner = &self.inner;
        let last = inner.load_sample.lock();
        let mut flows = inner.reads.flows(Interval::new(inner.env.clock.monotonic().saturating_sub(last.at)));
        drop(last);

        flows.retain(|(_, flow)| flow.appends >= MIN_READS || (flow.readers > 0 && flow.bytes >= 1.0));
        keep_busiest(&mut flows);

        let describe = |flow: Flow| ReadFlow { reads: flow.appends, bytes: flow.bytes };
        flows.into_iter().map(|((stream, _), flow)| (stream, describe(flow))).collect()
    }
}
