//! Writes the replayed records and the checkpoints of one `RecoverSession` command to data objects.
//!
//! Batches share no objects. Otherwise an object could become garbage before the second command refers to it.

use super::RecoverError;
use super::replay::{ReplayedStream, ReplayedStreams};
use crate::api::StreamError;
use crate::lifecycle::expiry;
use crate::maintenance::orphans::PendingObjects;
use crate::write::checkpoint::{DecodeError, Writers};
use crate::{Inner, age, seconds};
use bytes::Bytes;
use futures_util::stream::{self, StreamExt};
use headwater_node_metadata::{
    CloseReasons, Ownership, Recovered, Session, Stream, StreamId, StreamRun, View,
};
use headwater_node_store::object::{self, PutError, Times, Writer};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::task::JoinSet;

/// Maximum streams per batch.
const BATCH_STREAMS: usize = 1_000;
/// Batches that are prepared concurrently.
pub(super) const CONCURRENT_BATCHES: usize = 4;
/// Concurrent uploads per batch.
const CONCURRENT_UPLOADS: usize = 4;
/// Concurrent checkpoint reads per batch.
const CONCURRENT_READS: usize = 64;

/// Streams that are released by one command.
pub(super) struct Batch<'a> {
    inner: &'a Inner,
    retired: Session,
    pub ids: Vec<StreamId>,
    writer: Writer,
    uploads: JoinSet<Result<(), PutError>>,
    /// The contents of the finished objects.
    runs: BTreeMap<StreamId, Vec<StreamRun>>,
    guards: Vec<PendingObjects>,
}

/// A batch whose objects are durable.
pub(super) struct PreparedBatch {
    pub streams: Vec<Recovered>,
    pub reasons: CloseReasons,
    /// Set if a stream was left out because its checkpoint is currently unreadable.
    pub deferred: Option<RecoverError>,
    pub guards: Vec<PendingObjects>,
}

impl<'a> Batch<'a> {
    /// Divides the open streams of a session. There is always a batch, because the last one ends the recovery.
    pub(crate) fn split(inner: &'a Inner, view: &View, retired: Session) -> Vec<Self> {
        let batch = |ids: &[StreamId]| Batch {
            inner,
            retired,
            ids: ids.to_vec(),
            writer: Writer::new(0),
            uploads: JoinSet::new(),
            runs: BTreeMap::new(),
            guards: Vec::new(),
        };
        let ids: Vec<_> = view.open_in(retired).collect();
        if ids.is_empty() { vec![batch(&[])] } else { ids.chunks(BATCH_STREAMS).map(batch).collect() }
    }

    /// Starts uploading the records replayed so far.
    pub(crate) async fn spill(&mut self, found: &mut ReplayedStreams) -> Result<(), RecoverError> {
        let view = self.inner.log.view();
        let streams = self.open_streams(&view);
        let now_ms = self.inner.recovery_time_ms(&view, &streams).await?;
        for stream in streams {
            if let Some(tail) = found.get_mut(&stream.id) {
                self.write(&view, stream, tail, None, now_ms).await?;
            }
        }
        self.start_upload().await
    }

    /// Uploads the remaining records and the checkpoints.
    pub(crate) async fn prepare(mut self, mut found: ReplayedStreams) -> Result<PreparedBatch, RecoverError> {
        let inner = self.inner;
        let view = &*self.inner.log.view();
        let streams = self.open_streams(view);
        let now_ms = inner.recovery_time_ms(view, &streams).await?;

        let mut reads = Vec::new();
        for stream in streams {
            let mut tail = found.remove(&stream.id).unwrap_or_default();
            // Taken before any read starts, so that each page is fetched once.
            let page = stream.checkpoint.and_then(|checkpoint| inner.checkpoints.page(&checkpoint));
            reads.push(async move {
                let checkpoint = Box::pin(inner.checkpoint_after(view, stream, &mut tail)).await;
                drop(page);
                (stream, tail, checkpoint)
            });
        }

        let mut reads = stream::iter(reads).buffered(CONCURRENT_READS);
        let mut released = Vec::new();
        let mut deferred = None;
        let mut reasons = CloseReasons::new();
        while let Some((stream, mut tail, checkpoint)) = reads.next().await {
            match checkpoint {
                Ok(checkpoint) => {
                    self.write(view, stream, &mut tail, checkpoint, now_ms).await?;
                    inner.record_progress(self.retired);
                    released.push((stream, tail.eof, tail.damaged));
                    reasons.extend(tail.close_reason.map(|reason| (stream.id, reason)));
                }
                Err(why) => {
                    tracing::warn!(stream = %stream.id, %why, "stream recovery deferred");
                    deferred.get_or_insert(why);
                }
            }
        }

        self.start_upload().await?;
        self.wait_for_uploads(0).await?;

        let mut streams = Vec::new();
        for (stream, eof, damaged) in released {
            let empty =
                StreamRun { stream: stream.id, epoch: stream.epoch, run: None, checkpoint: None, eof };
            let mut runs = self.runs.remove(&stream.id).unwrap_or_default();
            let last = StreamRun { eof, ..runs.pop().unwrap_or(empty) };
            streams.extend(runs.into_iter().map(|run| Recovered { run, damaged: false, now_ms }));
            streams.push(Recovered { run: last, damaged, now_ms });
        }
        Ok(PreparedBatch { streams, reasons, deferred, guards: self.guards })
    }

    /// Waits until at most `remaining` uploads are in flight.
    pub(crate) async fn wait_for_uploads(&mut self, remaining: usize) -> Result<(), RecoverError> {
        while self.uploads.len() > remaining
            && let Some(joined) = self.uploads.join_next().await
        {
            let stored = joined.map_err(|error| StreamError::Store(error.to_string().into()))?;
            stored.map_err(|error| StreamError::Store(error.to_string().into()))?;
            self.inner.record_progress(self.retired);
        }
        Ok(())
    }

    /// The streams that no concurrent recovery has released.
    fn open_streams<'v>(&self, view: &'v View) -> Vec<&'v Arc<Stream>> {
        let streams = self.ids.iter().filter_map(|id| view.stream(*id));
        streams.filter(|stream| stream.ownership == Ownership::Opened(self.retired)).collect()
    }

    /// Moves the buffered records of a stream into objects.
    async fn write(
        &mut self,
        view: &View,
        stream: &Stream,
        tail: &mut ReplayedStream,
        mut checkpoint: Option<Bytes>,
        now_ms: u64,
    ) -> Result<(), RecoverError> {
        let budget = self.inner.stores.main.memory().recovery();
        let object_bytes = budget / (CONCURRENT_BATCHES * CONCURRENT_UPLOADS) as u64;
        // Only streams with an age limit are known to have cluster time in their records.
        let written_ms =
            view.retention(stream.id).age.map_or(now_ms, |_| age::recovered_at(&tail.metas, now_ms));
        let mut runs = tail.take_runs(self.inner.settings.run_bytes);
        if runs.is_empty() && checkpoint.is_some() {
            runs.push((tail.end(), Vec::new(), Times::new(tail.end())));
        }
        let mut runs = runs.into_iter();
        while let Some((start, bytes, times)) = runs.next() {
            let checkpoint = checkpoint.take_if(|_| runs.len() == 0);
            self.writer.set_written(seconds(written_ms));
            self.writer.add(stream.id, stream.epoch, start, bytes, checkpoint, false);
            self.writer.set_times(times);
            if self.writer.len() >= object_bytes {
                self.start_upload().await?;
            }
        }
        Ok(())
    }

    /// Finishes the current object, if there is one, and uploads it in the background.
    async fn start_upload(&mut self) -> Result<(), RecoverError> {
        if self.writer.is_empty() {
            return Ok(());
        }
        self.inner.archive_registration().await?;
        self.wait_for_uploads(CONCURRENT_UPLOADS - 1).await?;
        let object = std::mem::replace(&mut self.writer, Writer::new(0)).finish(&self.inner.keys);
        self.guards.push(self.inner.orphans.guard([object.key]));
        for run in &object.runs {
            let runs = self.runs.entry(run.stream).or_default();
            match runs.last_mut() {
                // An entry without bytes would release the stream even if the runs before it were rejected.
                Some(last) if run.run.is_none() => last.checkpoint = run.checkpoint,
                _ => runs.push(run.clone()),
            }
        }
        let store = self.inner.stores.main.clone();
        self.uploads.spawn(async move { object::put(&store, &object).await });
        Ok(())
    }
}

impl Inner {
    /// The timestamp for recovered streams. Other nodes evaluate expiry, retention and close timers against it.
    async fn recovery_time_ms(&self, view: &View, streams: &[&Arc<Stream>]) -> Result<u64, StreamError> {
        let needs_cluster_time = streams.iter().any(|stream| {
            expiry::needs_cluster_time(stream.expiry, view.retention(stream.id))
                || view.close_after(stream.id).is_some()
        });
        if needs_cluster_time {
            return self.wait_cluster_ms(self.deadline()).await;
        }
        Ok(self.wall_ms())
    }

    /// Returns the checkpoint after the replayed records, if they changed the producer state.
    async fn checkpoint_after(
        &self,
        view: &View,
        stream: &Stream,
        found: &mut ReplayedStream,
    ) -> Result<Option<Bytes>, RecoverError> {
        if found.metas.iter().all(|meta| meta.producer.is_none() && meta.seq.is_none()) {
            return Ok(None);
        }

        let mut writers = match self.read_checkpoints(stream.id, view.checkpoints(stream)).await {
            Ok(stored) => match Writers::decode_layers(&stored) {
                Ok(writers) => writers,
                Err(why @ DecodeError::Version(_)) => {
                    return Err(RecoverError::OtherBuild { stream: stream.id, why });
                }
                Err(error @ DecodeError::Malformed) => {
                    tracing::error!(stream = %stream.id, %error, "cannot decode producer checkpoint");
                    found.damaged = true;
                    Writers::default()
                }
            },
            Err(error @ object::ReadError::Unavailable { .. }) => {
                return Err(StreamError::Store(error.to_string().into()).into());
            }
            Err(error) => {
                tracing::error!(stream = %stream.id, %error, "producer checkpoint is lost");
                found.damaged = true;
                Writers::default()
            }
        };

        found.metas.iter().for_each(|meta| writers.apply(meta));
        Ok(Some(writers.encode().into()))
    }
}
