//! Collects what the sealed WALs of live sessions know beyond the archive.

use headwater_metadata::{Session, State, StreamEpoch, StreamId};
use headwater_store::recover::Replayed;
use std::collections::BTreeSet;

/// Committed changes that the archive may lack.
#[derive(Default)]
pub(super) struct Unarchived {
    /// The streams with records at epoch 1. Their `Open` did not wait for the archive.
    first_opens: BTreeSet<(Session, StreamId)>,
    /// Records of unknown streams are lost.
    has_unknown_loss: bool,
}

impl Unarchived {
    /// Adds a group of a session's WAL.
    pub fn push(&mut self, session: Session, group: &Replayed) {
        let (Replayed::Records { records, .. } | Replayed::Damaged { salvaged: records, .. }) = group;
        let mut streams = Vec::from_iter(records.iter().map(|record| (record.stream, record.epoch)));
        match group {
            Replayed::Records { .. } => {}
            Replayed::Damaged { held: Some(held), .. } => {
                streams.extend(held.iter().map(|extent| (extent.stream, extent.epoch)))
            }
            Replayed::Damaged { held: None, .. } => self.note_unknown_loss(),
        }
        let first = streams.into_iter().filter(|(_, epoch)| *epoch == StreamEpoch(1));
        self.first_opens.extend(first.map(|(stream, _)| (session, stream)));
    }

    /// Notes that a WAL has lost records of unknown streams.
    pub fn note_unknown_loss(&mut self) {
        self.has_unknown_loss = true;
    }

    /// Applies the first opens, so that recovery replays their records.
    pub fn adopt(&self, state: &mut State) {
        // Planted bug: see tests/simulation/workloads/planted.rs.
        headwater_env::fail_point_blocking!("bug.skip_adoption", {
            return;
        });
        self.first_opens.iter().for_each(|(session, stream)| state.adopt_first_open(*session, *stream));
        if self.has_unknown_loss {
            state.branch_unopened();
        }
    }
}
