//! Adds streams and runs without commands, for tools that build a large state. It never runs through the log.
//!
//! Each command hashes its stream twice, so replaying the history of millions of streams would take hours. Nothing is
//! validated here: names must be new, and runs contiguous.

use crate::model::{Run, Stream, StreamId, SubscriptionId};
use crate::state::State;

impl State {
    /// Adds released streams, which get the next ids. The subscription has read each to its end.
    pub fn add_read_streams(&mut self, streams: Vec<(Stream, Vec<Run>)>, subscription: SubscriptionId) {
        let mut ends = Vec::new();
        for (mut stream, runs) in streams {
            stream.end = runs.last().map_or(stream.start, |run| run.end);
            stream.runs = runs.into_iter().collect();
            let end = stream.end;
            ends.push((self.add_stream(stream), end));
        }
        self.change_subscription(subscription, &[], |subscription| {
            ends.into_iter().for_each(|(id, end)| subscription.cursors.set(id, end));
        });
    }

    /// Adds runs at the end of a stream that no subscription follows.
    pub fn add_runs(&mut self, id: StreamId, runs: &[Run]) {
        self.modify_stream(id, |stream| {
            for run in runs {
                stream.runs.push(*run);
                stream.end = run.end;
            }
        });
        runs.iter().for_each(|run| self.link_run(id, run));
    }
}
