//! Collects what the sealed WALs know beyond the archive.

use crate::scan::wal::lacks_open;
use bytes::Bytes;
use headwater_node_metadata::{Session, State, StreamEpoch, StreamId};
use headwater_node_store::recover::Replayed;
use headwater_node_store::wal::METADATA_STREAM;
use std::collections::BTreeSet;

/// Committed changes that the archive may lack.
#[derive(Default)]
pub(super) struct Unarchived {
    /// The recent segments of all sessions.
    pub segments: Vec<Bytes>,
    /// The streams with records, and their epochs. Only the `Open` of epoch 1 did not wait for the archive.
    opens: BTreeSet<(Session, StreamId, StreamEpoch)>,
    /// Records of unknown streams are lost.
    has_unknown_loss: bool,
    /// The sessions whose WAL in the main store may have lost a recent segment.
    incomplete: BTreeSet<Session>,
}

impl Unarchived {
    /// Adds a group of a live session's WAL. Returns false if the group may have lost a recent segment.
    pub(crate) fn push(&mut self, session: Session, group: &Replayed) -> bool {
        let (Replayed::Records { records, .. } | Replayed::Damaged { salvaged: records, .. }) = group;
        for record in records {
            match record.stream {
                // A slice would keep the whole group in memory.
                METADATA_STREAM => self.segments.push(Bytes::copy_from_slice(&record.bytes)),
                stream => self.note_record(session, stream, record.epoch),
            }
        }
        match group {
            Replayed::Records { .. } => true,
            Replayed::Damaged { held: Some(held), .. } => {
                held.iter().for_each(|extent| self.note_record(session, extent.stream, extent.epoch));
                held.iter().all(|extent| extent.stream != METADATA_STREAM)
            }
            Replayed::Damaged { held: None, .. } => {
                self.note_unknown_loss();
                false
            }
        }
    }

    fn note_record(&mut self, session: Session, stream: StreamId, epoch: StreamEpoch) {
        if stream != METADATA_STREAM {
            self.opens.insert((session, stream, epoch));
        }
    }

    /// Whether a record follows an entry that had to be restorable first, and that the state lacks all the same.
    pub(crate) fn shows_lost_entries(&self, state: &State) -> bool {
        self.opens.iter().any(|&(session, id, epoch)| {
            // Otherwise a first open is adopted, or the creation of its stream was in a lost segment.
            let is_unexplained = epoch != StreamEpoch(1)
                || (state.stream(id).is_none() && !self.incomplete.contains(&session));
            is_unexplained && lacks_open(state, id, epoch)
        })
    }

    /// Notes that a WAL in the main store may have lost a recent segment.
    pub(crate) fn note_incomplete(&mut self, session: Session) {
        self.incomplete.insert(session);
    }

    /// Whether [`Unarchived::note_incomplete`] was called.
    pub(crate) fn is_incomplete(&self) -> bool {
        !self.incomplete.is_empty()
    }

    /// Notes that a WAL has lost records of unknown streams.
    pub(crate) fn note_unknown_loss(&mut self) {
        self.has_unknown_loss = true;
    }

    /// Applies the first opens, so that recovery replays their records.
    pub(crate) fn adopt(&self, state: &mut State) -> std::io::Result<()> {
        // Planted bug: see tests/simulation/workloads/planted.rs.
        headwater_node_env::fail_point_blocking!("bug.skip_adoption", {
            return Ok(());
        });
        for &(session, stream, epoch) in &self.opens {
            if epoch == StreamEpoch(1) {
                state.adopt_first_open(session, stream);
            }
        }
        if self.has_unknown_loss {
            state.branch_unopened()?;
        }
        Ok(())
    }
}
