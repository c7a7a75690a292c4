//! Keeps a cluster that has gone back in time from issuing an offset again.
//!
//! A restore cannot tell a store from a copy of it, whose original may have gone on. Nor can the first node to start
//! tell its volume from a snapshot. So data that is appended after either always gets offsets of a new lineage. See
//! `docs/design/archive.md`.

use crate::model::{Position, Stream, StreamEpoch, StreamId};
use crate::state::State;
use crate::version::V22;
use std::collections::BTreeMap;
use std::io;

/// Where the records of each stream and epoch end in the WALs that await recovery.
pub type WalEnds = BTreeMap<(StreamId, StreamEpoch), Position>;

impl State {
    /// Makes all later offsets differ from those that another continuation of this state has issued. Earlier offsets
    /// stay valid. Only [spilling](State::spill) can fail.
    pub fn renew_offsets(&mut self, random: u32, wal_ends: &WalEnds) -> io::Result<()> {
        if self.version >= V22 {
            self.renew_offsets_on_open(random);
            return Ok(());
        }

        // Earlier versions have no rule for `Open` that could do this on demand.
        self.skip_stream_ids(random);
        self.change_streams(is_appendable, |state, stream| {
            let logged = wal_ends.get(&(stream.id, stream.epoch)).copied();
            state.renew_lineage(stream.id, logged.map_or(stream.end, |end| end.max(stream.end)));
        })
    }

    /// Like [`State::renew_offsets`], but leaves each stream as it is until its next `Open`.
    pub(super) fn renew_offsets_on_open(&mut self, random: u32) {
        self.skip_stream_ids(random);
        self.first_lineage_since_restore = Some(self.next_stream);
    }

    /// An id then matches a given one of the other continuation as rarely as two checksums of offsets do. After
    /// millions of renewals, ids still fit into a JavaScript number.
    fn skip_stream_ids(&mut self, random: u32) {
        self.next_stream.0 += u64::from(random);
    }

    /// Called when a stream is opened, so a stream that stays idle costs nothing.
    pub(super) fn renew_lineage_if_due(&mut self, id: StreamId) {
        let Some(first) = self.first_lineage_since_restore else { return };
        let Some(stream) = self.stream(id) else { return };

        if stream.offsets < first && is_appendable(stream) {
            self.renew_lineage(id, stream.end);
        }
    }

    /// Starts a lineage after `end`. One that has no data is replaced, so that only appends make the history grow.
    fn renew_lineage(&mut self, id: StreamId, end: Position) {
        let offsets = self.next_stream;
        self.next_stream = StreamId(offsets.0 + 1);

        self.change_stream(id, |stream| {
            let has_data = stream.losses.last().is_none_or(|(began, _)| *began != end);
            if has_data {
                stream.losses.push((end, stream.offsets));
            }
            stream.offsets = offsets;
        });
    }
}

pub(super) fn is_appendable(stream: &Stream) -> bool {
    !stream.eof && !stream.deleted
}
