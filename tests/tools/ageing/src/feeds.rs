//! A few fast streams with an age limit. Their runs are too large to merge.

use crate::history::{History, Part};
use anyhow::Result;
use headwater_node_metadata::{Command, Position, Retention};

const RETAINED_SECONDS: u64 = 30 * 86_400;
const BYTES_PER_SECOND: u64 = 5_000_000;
/// At this rate, commits are triggered by size.
const RUNS_PER_SECOND: u64 = 2;
const RUNS_PER_OBJECT: usize = 7;
/// The runs of this long are added at once.
const BATCH_SECONDS: u64 = 400;

/// Stores only the last second of each feed, so none can be read from its start.
pub async fn run(history: &mut History, count: u64, end: u64) -> Result<Vec<String>> {
    let names = Vec::from_iter((0..count).map(|number| format!("/feeds/{number}")));
    let streams = history.create(&names, Retention { age: Some(RETAINED_SECONDS), bytes: None })?;
    // What is older would be trimmed.
    history.now = history.now.max(end.saturating_sub(RETAINED_SECONDS + 60));
    let (started, bytes, mut start) = (history.now, BYTES_PER_SECOND / RUNS_PER_SECOND, Position(0));
    let mut by_stream = vec![Vec::new(); streams.len()];
    while history.now < end {
        history.now += 1;
        for _ in 0..RUNS_PER_SECOND {
            let written = history.now;
            let parts = Vec::from_iter(streams.iter().map(|&stream| Part { stream, start, bytes, written }));
            let mut placed = Vec::new();
            for parts in parts.chunks(RUNS_PER_OBJECT) {
                placed.extend(history.object(parts, written == end).await?);
            }
            by_stream.iter_mut().zip(placed).for_each(|(runs, run)| runs.push(run));
            start.0 += bytes;
        }
        if !(end - history.now).is_multiple_of(BATCH_SECONDS) {
            continue;
        }
        for (id, runs) in streams.iter().zip(&mut by_stream) {
            history.state.add_runs(*id, &std::mem::take(runs));
        }
        history.settle()?;
        if let Some(expired) = (history.now - started).checked_sub(RETAINED_SECONDS) {
            let start = Position(expired * BYTES_PER_SECOND);
            history.propose(streams.iter().map(|&stream| Command::Trim { stream, start }).collect())?;
            history.collect()?;
        }
    }
    Ok(Vec::new())
}
