//! Rebuilds the state from the newest snapshot and the segments after it. Writes nothing.

use crate::objects::{LOG, SNAPSHOTS};
use crate::segment::{Head, Segment};
use crate::{Archive, ArchiveError};
use futures_util::future::join;
use futures_util::stream::{self, StreamExt};
use headwater_node_env::{BoxFuture, boxed};
use headwater_node_metadata::storage::Sink;
use headwater_node_metadata::{Entry, NativePlacement, State, version};
use headwater_node_raft::ClusterId;
use headwater_node_store::Store;
use object_store::path::Path;
use std::sync::Arc;

/// Segments that are read, and held in memory, at a time.
const READ_AHEAD: usize = 16;
/// The same for a log that fits into memory as a whole. A single node reads it at every start.
const SMALL_LOG_READ_AHEAD: usize = 64;
const SMALL_LOG_WEIGHT: u64 = 16 << 20;

/// The segment at which a replay begins.
struct Start {
    number: u64,
    weight_before: u64,
}

/// The contents of an archive.
pub struct Loaded {
    /// The state after the last archived entry.
    pub state: State,
    /// Whether a restore has ended the archive.
    pub sealed: bool,
}

/// Reads and verifies the archive of `cluster`, which may be running.
pub async fn load(store: &Store, cluster: ClusterId) -> Result<Loaded, ArchiveError> {
    store.cluster_id().await?;
    Archive::new(&store.scoped_to(cluster.0), cluster).load().await
}

impl Archive {
    /// Reads and verifies the archive.
    pub fn load(&self) -> BoxFuture<'_, Result<Loaded, ArchiveError>> {
        boxed(|| self.load_latest())
    }

    async fn load_latest(&self) -> Result<Loaded, ArchiveError> {
        loop {
            let base = self.list(SNAPSHOTS).await?.pop();
            match self.load_from(base, self.new_sink()).await {
                // A running cluster has since pruned the archive.
                Err(ArchiveError::Missing(_)) if self.list(SNAPSHOTS).await?.pop() > base => {}
                result => return result,
            }
        }
    }

    /// Like [`Archive::load`], but into an empty sink, and so without retries.
    pub async fn load_into(&self, sink: Arc<dyn Sink>) -> Result<Loaded, ArchiveError> {
        self.load_from(self.list(SNAPSHOTS).await?.pop(), sink).await
    }

    async fn load_from(&self, base: Option<u64>, sink: Arc<dyn Sink>) -> Result<Loaded, ArchiveError> {
        // Read first: the archive always reaches an entry before the watermark does.
        let watermark = self.store.reached().await?.map_or(0, |point| point.index);
        let (base, head) = match (base, self.find_head(0).await?) {
            (Some(base), Some(head)) => (base, head),
            (None, None) => return Err(ArchiveError::Absent(self.prefix.clone())),
            (Some(_), None) => return Err(ArchiveError::Missing(self.key(LOG, 0))),
            (None, Some(head)) => (0, head),
        };
        if head.last.index < watermark {
            return Err(ArchiveError::Missing(self.key(LOG, head.number + 1)));
        }
        let (first, snapshot) =
            join(self.first_segment_after(base, head), self.read_snapshot(base, sink)).await;
        let first = match first {
            Err(ArchiveError::Missing(key)) if base == 0 && key.prefix_matches(&self.path(LOG)) => {
                return Err(ArchiveError::Missing(self.path(SNAPSHOTS)));
            }
            first => first?,
        };
        self.replay(snapshot?, first, head).await
    }

    /// Like [`Archive::load`], but reads only what follows an earlier result, if that is still there.
    pub(crate) async fn catch_up(&self, state: State) -> Result<Loaded, ArchiveError> {
        let watermark = self.store.reached().await?.map_or(0, |point| point.index);
        let Some(head) = self.find_head(0).await?.filter(|head| head.last.index >= watermark) else {
            return self.load().await;
        };
        let replayed = async {
            let first = self.first_segment_after(state.index(), head).await?;
            self.replay(state, first, head).await
        };
        match replayed.await {
            Err(ArchiveError::Missing(_)) => self.load().await,
            result => result,
        }
    }

    async fn replay(&self, state: State, first: Start, head: Head) -> Result<Loaded, ArchiveError> {
        let mut replay = Replay::new(state);
        let reads = stream::iter(first.number..=head.number).map(|number| self.require_segment(number));
        let is_small = head.weight.saturating_sub(first.weight_before) <= SMALL_LOG_WEIGHT;
        let read_ahead = if is_small { SMALL_LOG_READ_AHEAD } else { READ_AHEAD };
        let mut batches = reads.buffered(read_ahead).chunks(read_ahead);
        while let Some(batch) = batches.next().await {
            let batch = batch.into_iter().collect::<Result<Vec<_>, _>>()?;
            self.check_connected(replay.state.index(), &batch)?;
            replay = self.store.env().blocking(move || replay.apply(&batch)).await?;
        }
        Ok(Loaded { state: replay.finish()?, sealed: head.is_seal })
    }

    /// The first segment with entries after the snapshot at `base`, or the one after `head`.
    async fn first_segment_after(&self, base: u64, head: Head) -> Result<Start, ArchiveError> {
        if head.last.index <= base {
            return Ok(Start { number: head.number + 1, weight_before: head.weight });
        }

        // Pruning leaves one earlier segment, so this guess usually saves the search.
        let guess = self.first_listed().await?.saturating_add(1).min(head.number);
        if let Ok(Some((_, segment))) = self.read_segment(guess).await
            && (segment.after..segment.index).contains(&base)
        {
            return Ok(Start { number: guess, weight_before: segment.weight_before });
        }

        let mut low = 0;
        let mut high = head.number;
        while low < high {
            let middle = low.midpoint(high);
            // Earlier segments may be pruned, or damaged without harm.
            match self.read_segment(middle).await {
                Ok(Some((_, segment))) if segment.index > base => high = middle,
                Ok(_) | Err(ArchiveError::Damaged { .. }) => low = middle + 1,
                Err(error) => return Err(error),
            }
        }

        let first = self.require_segment(low).await?;
        if first.1.after > base && low > 0 {
            // This fails if the search has passed a segment that is needed.
            self.require_segment(low - 1).await?;
        }
        let start = Start { number: low, weight_before: first.1.weight_before };
        self.check_connected(base, &[first]).map(|()| start)
    }

    pub(crate) async fn require_segment(&self, number: u64) -> Result<(Path, Segment), ArchiveError> {
        let key = self.key(LOG, number);
        match self.read_segment(number).await? {
            Some((_, segment)) => Ok((key, segment)),
            None => Err(ArchiveError::Missing(key)),
        }
    }

    /// Fails unless the segments continue the log from `index`. A writer stores a snapshot before it leaves a gap.
    fn check_connected(&self, mut index: u64, segments: &[(Path, Segment)]) -> Result<(), ArchiveError> {
        for (_, segment) in segments {
            if segment.after > index {
                return Err(ArchiveError::Missing(self.key(SNAPSHOTS, segment.after)));
            }
            index = index.max(segment.index);
        }
        Ok(())
    }
}

/// A state to which segments are applied.
pub(crate) struct Replay {
    state: State,
    /// The last segment with a digest, if the state did not match it.
    mismatch: Option<Path>,
}

impl Replay {
    pub(crate) fn new(state: State) -> Replay {
        Replay { state, mismatch: None }
    }

    /// Applies consecutive segments, which may overlap.
    pub(crate) fn apply(mut self, segments: &[(Path, Segment)]) -> Result<Replay, ArchiveError> {
        for (key, segment) in segments {
            for (index, entry) in &segment.entries {
                if let Entry::Upgrade(found) = **entry
                    && !version::is_supported(found)
                {
                    return Err(ArchiveError::unsupported(key, format!("cluster version {found}")));
                }
                if *index > self.state.index() {
                    // No fencing state depends on a policy, so none is run.
                    self.state.apply(*index, entry, &NativePlacement);
                }
            }
            self.state.advance(segment.index);
            self.state.spill().map_err(ArchiveError::scratch)?;
            // The last digest decides: an earlier one may come from a node that had diverged.
            if let Some(digest) = segment.digest {
                self.mismatch = (digest != self.state.digests().fencing).then(|| key.clone());
            }
        }
        Ok(self)
    }

    pub(crate) fn finish(self) -> Result<State, ArchiveError> {
        match self.mismatch {
            Some(key) => Err(ArchiveError::damaged(&key, "the replayed state does not match its digest")),
            None => Ok(self.state),
        }
    }
}
