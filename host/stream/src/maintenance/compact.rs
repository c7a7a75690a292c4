//! Merges small adjacent runs of open streams, so that metadata size and read cost do not grow with the
//! number of commits.
//!
//! Batches and data objects are both ordered by stream id, so a batch reads one range of each source object
//! however many streams it has. One command swaps in the new object, and garbage collection deletes the old ones.

use super::Maintenance;
use super::rewrite::BatchCapacity;
use crate::open::{OpenStream, Phase};
use bytes::Bytes;
use headwater_node_env::{add, count};
use headwater_node_metadata::{Command, Piece, Run, StreamId};
use headwater_node_store::object::{Object, ReadError, Times, Writer, read_times};
use std::sync::Arc;

/// A batch ends once its streams had this many older runs to read. An erasure waits for the batch.
const MAX_SWEPT_RUNS: usize = 100_000;

/// The bytes of a run and their times.
type Contents = (Bytes, Times);

/// Two or more adjacent runs that become one.
struct Merge {
    stream: Arc<OpenStream>,
    runs: Vec<Run>,
}

/// A new object, and the number of runs that each of its runs replaces.
struct Output {
    object: Object,
    replaced: Vec<usize>,
}

impl Maintenance {
    pub(crate) async fn compact_loop(self: Arc<Self>) {
        let mut ended = self.inner.ended.subscribe();
        let mut stopping = self.inner.stopping.subscribe();
        loop {
            tokio::select! {
                biased;
                _ = ended.wait_for(|ended| *ended) => return,
                _ = stopping.wait_for(|stopping| *stopping) => return,
                () = self.inner.env.clock.sleep(self.inner.settings.compact_every) => {}
            }
            self.compact_all().await;
        }
    }

    async fn compact_all(self: &Arc<Self>) {
        let mut streams = self.inner.registry.all().into_iter();
        while streams.len() > 0 && self.inner.check_session().is_ok() && !*self.inner.stopping.borrow() {
            let _lock = self.rewrite_lock.lock().await;
            let maintenance = self.clone();
            let (merges, rest) =
                self.inner.env.blocking(move || (maintenance.plan_merges(&mut streams), streams)).await;
            streams = rest;
            if merges.is_empty() {
                continue;
            }

            let read = self.read_runs(&merges).await;
            let maintenance = self.clone();
            if let Some(output) =
                self.inner.env.blocking(move || maintenance.concatenate(&merges, read)).await
            {
                self.replace(output).await;
            }
        }
    }

    /// Takes streams until a batch is full. Further merges of the last stream wait for the next pass.
    fn plan_merges(&self, streams: &mut impl Iterator<Item = Arc<OpenStream>>) -> Vec<Merge> {
        let view = self.inner.log.view();
        let now_ms = self.inner.earliest_ms();
        let mut swept = 0;
        let mut merges = Vec::new();
        let mut capacity = BatchCapacity::new(self.inner.stores.main.memory());
        for stream in streams {
            let Some((committed, now_ms)) = view.stream(stream.id).zip(now_ms) else { continue };
            if stream.published().phase != Phase::Serving {
                continue;
            }
            let sets = stream.compaction.lock().plan(&view, committed, self.inner.settings.run_bytes, now_ms);
            for runs in sets {
                capacity.add(runs.len(), runs.iter().map(Run::bytes).sum());
                merges.push(Merge { stream: stream.clone(), runs });
                if capacity.is_full() {
                    return merges;
                }
            }
            swept += stream.compaction.lock().take_swept();
            if swept >= MAX_SWEPT_RUNS {
                break;
            }
        }
        merges
    }

    /// Returns one result for each run of `merges`, in order.
    async fn read_runs(&self, merges: &[Merge]) -> Vec<Result<Contents, ReadError>> {
        let bytes = self.read_bytes(merges.iter().flat_map(Merge::pieces).collect()).await;
        let runs: Vec<Run> = merges.iter().flat_map(|merge| &merge.runs).copied().collect();
        let times = read_times(&self.inner.stores.main, &runs).await;
        bytes.into_iter().zip(times).map(|(bytes, times)| Ok((bytes?, times?))).collect()
    }

    /// Builds the new object from the merges whose runs could all be read.
    fn concatenate(&self, merges: &[Merge], read: Vec<Result<Contents, ReadError>>) -> Option<Output> {
        let mut read = read.into_iter();
        let mut writer = Writer::new(0);
        let mut replaced = Vec::new();
        for merge @ Merge { stream, runs } in merges {
            let Some((bytes, times)) = merge.join(read.by_ref().take(runs.len()).collect()) else {
                continue;
            };
            writer.set_written(runs.iter().map(|run| run.written).max().unwrap_or_default());
            writer.add(stream.id, stream.epoch, runs[0].start, [bytes], None, false);
            writer.set_times(times);
            replaced.push(runs.len());
        }

        if writer.is_empty() {
            None
        } else {
            Some(Output { object: writer.finish(&self.inner.keys), replaced })
        }
    }

    async fn replace(&self, Output { object, replaced }: Output) {
        let runs: Vec<_> = object.runs.iter().filter_map(|it| Some((it.stream, it.epoch, it.run?))).collect();
        if let Err(error) = self.install(vec![object], Command::Merge { runs: runs.clone() }).await {
            tracing::debug!(%error, "compaction failed; will retry");
        }
        let view = self.inner.log.view();
        for ((id, _, run), replaced) in runs.iter().zip(replaced) {
            if view.stream(*id).is_some_and(|stream| stream.runs.after(run.start).next() == Some(*run)) {
                count(&self.inner.counters.compactions);
                add(&self.inner.counters.compacted_runs, replaced as u64);
            }
        }
    }
}

impl Merge {
    fn pieces(&self) -> impl Iterator<Item = (StreamId, Piece)> {
        self.runs.iter().map(|run| (self.stream.id, Piece::Run(*run)))
    }

    /// Joins the contents of the runs, or records a failed read for the next pass.
    fn join(&self, read: Vec<Result<Contents, ReadError>>) -> Option<Contents> {
        let stream = &self.stream;
        match read.into_iter().collect::<Result<Vec<_>, _>>() {
            Ok(parts) => {
                let mut times = Times::new(self.runs.first()?.start);
                parts.iter().for_each(|part| times.extend(&part.1));
                Some((Vec::from_iter(parts.into_iter().map(|part| part.0)).concat().into(), times))
            }
            Err(error) => {
                tracing::debug!(stream = %stream.id, %error, "failed to read runs for compaction");
                stream.compaction.lock().record_failure(self.runs.last()?.end, error.is_loss());
                None
            }
        }
    }
}
