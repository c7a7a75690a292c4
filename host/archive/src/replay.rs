//! Rebuilds the state from the newest snapshot and the segments after it. Writes nothing.

use crate::objects::{LOG, SNAPSHOTS};
use crate::segment::{Head, Segment};
use crate::{Archive, ArchiveError};
use futures_util::stream::{self, StreamExt};
use headwater_metadata::{Candidate, Choice, Digest, Entry, NodeId, Placement, State, Subject, version};
use headwater_raft::ClusterId;
use headwater_store::Store;
use object_store::path::Path;

/// Segments read concurrently.
const READ_AHEAD: usize = 16;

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
    pub async fn load(&self) -> Result<Loaded, ArchiveError> {
        loop {
            let base = self.list(SNAPSHOTS).await?.pop();
            match self.load_from(base).await {
                // A running cluster has since pruned the archive.
                Err(ArchiveError::Missing(_)) if self.list(SNAPSHOTS).await?.pop() > base => {}
                result => return result,
            }
        }
    }

    async fn load_from(&self, base: Option<u64>) -> Result<Loaded, ArchiveError> {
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
        let segments = match self.segments_after(base, head).await {
            Err(ArchiveError::Missing(key)) if base == 0 && key.prefix_matches(&self.path(LOG)) => {
                return Err(ArchiveError::Missing(self.path(SNAPSHOTS)));
            }
            segments => segments?,
        };
        let state = self.read_snapshot(base).await?;
        let state = self.store.env().blocking(move || replay(state, &segments)).await?;
        Ok(Loaded { state, sealed: head.is_seal })
    }

    /// Reads backwards from `head` until the segments connect with the snapshot at `base`. Returns them in order.
    async fn segments_after(&self, base: u64, head: Head) -> Result<Vec<(Path, Segment)>, ArchiveError> {
        let read = |number| async move { (number, self.read_segment(number).await) };
        let mut reads = stream::iter((0..=head.number).rev()).map(read).buffered(READ_AHEAD);
        let (mut segments, mut needed) = (Vec::new(), head.last.index);
        while needed > base {
            let Some((number, read)) = reads.next().await else { break };
            let (_, segment) = read?.ok_or_else(|| ArchiveError::Missing(self.key(LOG, number)))?;
            if segment.index < needed {
                break;
            }
            needed = segment.after;
            segments.push((self.key(LOG, number), segment));
        }
        // A writer stores a snapshot before it leaves a gap.
        if needed > base {
            return Err(ArchiveError::Missing(self.key(SNAPSHOTS, needed)));
        }
        segments.reverse();
        Ok(segments)
    }
}

/// Applies consecutive segments, which may overlap.
pub(crate) fn replay(mut state: State, segments: &[(Path, Segment)]) -> Result<State, ArchiveError> {
    let mut mismatch = None;
    for (key, segment) in segments {
        for (index, entry) in &segment.entries {
            if let Entry::Upgrade(found) = **entry
                && !version::is_supported(found)
            {
                return Err(ArchiveError::unsupported(key, format!("cluster version {found}")));
            }
            if *index > state.index() {
                state.apply(*index, entry, &NativePlacement);
            }
        }
        state.advance(segment.index);
        // The last digest decides: an earlier one may come from a node that had diverged.
        if let Some(digest) = segment.digest {
            mismatch = (digest != state.digests().fencing).then_some(key);
        }
    }
    match mismatch {
        Some(key) => Err(ArchiveError::damaged(key, "the replayed state does not match its digest")),
        None => Ok(state),
    }
}

/// Replays placements without running policies. No fencing state depends on them.
struct NativePlacement;

impl Placement for NativePlacement {
    fn place(&self, _: Digest, _: &Subject, _: &[Candidate]) -> Choice {
        Choice::None
    }

    fn not_a_candidate(&self, _: Digest, _: NodeId) {}

    fn engine(&self) -> Digest {
        Digest::BUILTIN
    }
}
