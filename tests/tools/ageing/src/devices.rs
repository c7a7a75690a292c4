//! Long-lived streams that each get 200 bytes every 5 seconds.
//!
//! A year of all their commits would take days to apply. They all have the same runs, so one device is followed commit
//! by commit, and its final runs are added to each.

use crate::history::{EPOCH, History, OBJECT_BYTES, OBJECT_RUNS, Part};
use anyhow::{Context, Result};
use headwater_node_metadata::{Command, Position, Retention, Run, StreamId, WalSeq};
use headwater_node_stream::{CompactionPlanner, Settings};

const BYTES_PER_SECOND: u64 = 40;

/// Returns the names of the devices whose data is stored.
pub async fn run(
    history: &mut History,
    count: u64,
    end: u64,
    sample_every: u64,
    commit_seconds: u64,
) -> Result<Vec<String>> {
    let (runs, rewritten) = one_device(history.scratch()?, end, commit_seconds)?;
    let bytes: u64 = runs.iter().map(Run::bytes).sum();
    history.figures.insert("runs_per_stream", runs.len() as f64);
    history.figures.insert("rewritten_per_byte", rewritten as f64 / bytes as f64);

    let names = Vec::from_iter((0..count).map(|number| format!("/devices/{number}")));
    let mut streams = Vec::new();
    for names in names.chunks(OBJECT_RUNS) {
        streams.extend(history.create(names, Retention::default())?);
    }
    // A node checks the newest object when it starts, so the sample comes last.
    let sampled = count.div_ceil(sample_every) as usize;
    let (sample, others) = streams.split_at(sampled);
    for (streams, is_stored) in [(others, false), (sample, true)] {
        for streams in streams.chunks(OBJECT_RUNS) {
            add_runs(history, streams, &runs, is_stored).await?;
        }
    }
    history.now = end;
    Ok(names[..sampled].to_vec())
}

/// Gives each stream runs like these, in objects that they share.
async fn add_runs(history: &mut History, streams: &[StreamId], runs: &[Run], is_stored: bool) -> Result<()> {
    let mut by_stream = vec![Vec::new(); streams.len()];
    for run in runs {
        let mut placed = Vec::new();
        for streams in streams.chunks(OBJECT_BYTES.div_ceil(run.bytes()) as usize) {
            let parts = Vec::from_iter(streams.iter().map(|id| part(*id, run)));
            placed.extend(history.object(&parts, is_stored).await?);
        }
        by_stream.iter_mut().zip(placed).for_each(|(runs, run)| runs.push(run));
    }
    streams.iter().zip(by_stream).for_each(|(id, runs)| history.state.add_runs(*id, &runs));
    history.settle()
}

fn part(stream: StreamId, run: &Run) -> Part {
    Part { stream, start: run.start, bytes: run.bytes(), written: run.written.into() }
}

/// Returns the final runs, and the bytes that compaction has rewritten.
fn one_device(mut history: History, end: u64, commit_seconds: u64) -> Result<(Vec<Run>, u64)> {
    let stream = history.create(&["/device".to_owned()], Retention::default())?[0];
    let (settings, mut planner) = (Settings::default(), CompactionPlanner::default());
    let (started, mut start, mut rewritten) = (history.now, Position(0), 0);
    let bytes = BYTES_PER_SECOND * commit_seconds;
    while history.now + commit_seconds <= end {
        history.now += commit_seconds;
        let runs = history.imagine(&[Part { stream, start, bytes, written: history.now }]);
        history.propose(vec![Command::Commit { runs, trim: WalSeq(0) }])?;
        start.0 += bytes;
        if !(history.now - started).is_multiple_of(settings.compact_every.as_secs()) {
            continue;
        }
        let committed = history.state.stream(stream).context("the device is gone")?;
        for runs in planner.plan(&history.state, committed, settings.run_bytes, history.now * 1_000) {
            let merged = Run { start: runs[0].start, ..runs[runs.len() - 1] };
            let run = history.imagine(&[part(stream, &merged)])[0].run.context("an empty merge")?;
            history.propose(vec![Command::Replace { stream, epoch: EPOCH, run }])?;
            history.collect()?;
            rewritten += run.bytes();
        }
    }
    let committed = history.state.stream(stream).context("the device is gone")?;
    Ok((committed.runs.after(Position(0)).collect(), rewritten))
}
