//! Writes uncommitted WAL records to the destination as data objects, so that a backup needs no WAL.

use anyhow::{Context, Result};
use bytes::Bytes;
use futures_util::stream::{self, StreamExt, TryStreamExt};
use headwater_node_metadata::{CloseReasons, Epoch, NodeId, Session, StreamRun};
use headwater_node_store::Store;
use headwater_node_store::object::{self, Keys, Writer};
use headwater_node_stream::checkpoint::Writers;
use headwater_node_stream::recover::offline::WalTail;
use std::time::Duration;

/// Target size of a data object.
const OBJECT_BYTES: u64 = 32 << 20;
/// Concurrent checkpoint reads.
const CONCURRENCY: usize = 32;
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(300);

/// Uploads the tails of one backup.
pub(crate) struct TailWriter<'a> {
    source: &'a Store,
    destination: &'a Store,
    keys: Keys,
    /// The uploaded runs, in commit order.
    pub runs: Vec<StreamRun>,
    /// For those runs that close their streams with a reason.
    pub reasons: CloseReasons,
    /// The size of each uploaded object.
    pub sizes: Vec<u64>,
}

impl<'a> TailWriter<'a> {
    pub(crate) fn new(source: &'a Store, destination: &'a Store) -> Self {
        // A random session keeps these keys apart from those of nodes and of other runs.
        let entropy = &source.env().entropy;
        let keys = Keys::new(Session { node: NodeId(0), epoch: Epoch(entropy.u64()) }, entropy.u128());
        TailWriter {
            source,
            destination,
            keys,
            runs: Vec::new(),
            reasons: CloseReasons::new(),
            sizes: Vec::new(),
        }
    }

    /// Uploads the tails of one WAL.
    pub(crate) async fn write(&mut self, tails: Vec<WalTail>) -> Result<()> {
        let source = self.source;
        let now = u32::try_from(source.env().now_ms() / 1000).unwrap_or(u32::MAX);
        let tails = stream::iter(tails).map(|tail| async move {
            let checkpoint = checkpoint_after(source, &tail).await;
            let checkpoint =
                checkpoint.with_context(|| format!("cannot read the producers of {}", tail.stream.name))?;
            anyhow::Ok((tail, checkpoint))
        });
        let mut tails = tails.buffered(CONCURRENCY);

        let mut writer = Writer::new(now);
        while let Some((WalTail { stream, runs, eof, close_reason, .. }, mut checkpoint)) =
            tails.try_next().await?
        {
            self.reasons.extend(close_reason.map(|reason| (stream.id, reason)));
            let mut runs = runs.into_iter().peekable();
            while let Some((start, records, times)) = runs.next() {
                let is_last = runs.peek().is_none();
                writer.add(
                    stream.id,
                    stream.epoch,
                    start,
                    records,
                    checkpoint.take_if(|_| is_last),
                    eof && is_last,
                );
                writer.set_times(times);
                if writer.len() >= OBJECT_BYTES {
                    self.upload(std::mem::replace(&mut writer, Writer::new(now))).await?;
                }
            }
        }

        if !writer.is_empty() {
            self.upload(writer).await?;
        }
        Ok(())
    }

    async fn upload(&mut self, writer: Writer) -> Result<()> {
        let object = writer.finish(&self.keys);
        let stored = self.source.env().timeout(UPLOAD_TIMEOUT, object::put(self.destination, &object)).await;
        stored
            .context("timed out writing to the destination; check that it is reachable and has space")??;
        self.sizes.push(object.len());
        self.runs.extend(object.runs);
        Ok(())
    }
}

/// The checkpoint at the end of a tail, if its records changed the producer state.
async fn checkpoint_after(source: &Store, tail: &WalTail) -> Result<Option<Bytes>> {
    if tail.metas.iter().all(|meta| meta.producer.is_none() && meta.seq.is_none()) {
        return Ok(None);
    }
    let mut stored = Vec::new();
    for checkpoint in &tail.checkpoints {
        stored.push(object::read_checkpoint(source, checkpoint).await?);
    }
    let mut writers = Writers::decode_layers(&stored)?;
    tail.metas.iter().for_each(|meta| writers.apply(meta));
    Ok(Some(writers.encode().into()))
}
