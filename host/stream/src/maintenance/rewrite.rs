//! The batch limits and I/O that compaction and relocation share.

use super::Maintenance;
use crate::api::StreamError;
use crate::write::commit::{MAX_RUNS, OBJECT_BYTES};
use bytes::Bytes;
use futures_util::stream::{self, StreamExt};
use headwater_node_metadata::{Command, Piece, StreamId};
use headwater_node_store::MemoryBudget;
use headwater_node_store::object::{self, Object, ReadError};

/// Maximum pieces that a batch reads, which bounds the time to apply its command.
pub(crate) const MAX_INPUTS: usize = 20_000;
/// Indexes that are read, or objects that are uploaded, at once.
pub(crate) const CONCURRENCY: usize = 16;

/// The remaining capacity of a batch. The last addition may exceed it.
pub(crate) struct BatchCapacity {
    bytes: u64,
    inputs: usize,
    outputs: usize,
}

impl BatchCapacity {
    /// Takes half of the budget. The rest is for responses in flight and the last addition.
    pub(crate) fn new(memory: MemoryBudget) -> BatchCapacity {
        BatchCapacity {
            bytes: OBJECT_BYTES.min(memory.rewrites() / 2),
            inputs: MAX_INPUTS,
            outputs: MAX_RUNS,
        }
    }

    /// Accounts for one new piece that is made from `inputs` old ones.
    pub(crate) fn add(&mut self, inputs: usize, bytes: u64) {
        self.bytes = self.bytes.saturating_sub(bytes);
        self.inputs = self.inputs.saturating_sub(inputs);
        self.outputs = self.outputs.saturating_sub(1);
    }

    pub(crate) fn is_full(&self) -> bool {
        self.bytes == 0 || self.inputs == 0 || self.outputs == 0
    }
}

impl Maintenance {
    /// Reads a batch and reports what is lost. The caller holds `rewrite_lock` until it has dropped the bytes.
    pub(super) async fn read_bytes(&self, batch: Vec<(StreamId, Piece)>) -> Vec<Result<Bytes, ReadError>> {
        let (ids, pieces): (Vec<_>, Vec<_>) = batch.into_iter().unzip();
        let store = &self.inner.stores.main;
        let results = object::read_pieces(store, &pieces, store.memory().rewrites() / 4).await;

        let mut lost = Vec::new();
        for ((id, piece), result) in ids.into_iter().zip(pieces.iter().copied()).zip(&results) {
            lost.extend(result.as_ref().err().filter(|it| it.is_loss()).map(|it| (id, piece, it.clone())));
        }
        if !lost.is_empty()
            && let Err(error) = self.inner.losses.record(&lost).await
        {
            tracing::warn!(%error, "cannot tell whether unreadable data is still needed");
        }
        results
    }

    /// Uploads objects and proposes the only command that may reference them. Between two commands, an
    /// object could be unlinked and deleted.
    pub(super) async fn install(&self, objects: Vec<Object>, command: Command) -> Result<(), StreamError> {
        self.inner.archive_registration().await?;
        let _guard = self.inner.orphans.guard(objects.iter().map(|object| object.key));
        let puts = stream::iter(objects)
            .map(|object| async move { object::put(&self.inner.stores.main, &object).await });
        // No upload is abandoned, because one that landed later would escape the orphan collection.
        let results: Vec<_> = puts.buffer_unordered(CONCURRENCY).collect().await;
        let stored: Result<(), _> = results.into_iter().collect();
        stored.map_err(|error| StreamError::Store(error.to_string().into()))?;
        self.inner.settle(command).await.map(drop)
    }
}
