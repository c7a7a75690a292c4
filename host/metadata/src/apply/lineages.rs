//! Keeps a cluster that has gone back in time from issuing an offset again.
//!
//! A restore cannot tell a store from a copy of it, whose original may have gone on. Nor can the first node to start
//! tell its volume from a snapshot. So data that is appended after either always gets offsets of a new lineage. See
//! `docs/design/archive.md`.

use crate::model::{Position, Stream, StreamId};
use crate::state::State;

impl State {
    /// Makes all later offsets differ from those that another continuation of this state has issued. Earlier offsets
    /// stay valid. Each stream stays as it is until its next `Open`.
    pub fn renew_offsets(&mut self, random: u32) {
        // An id then matches a given one of the other continuation as rarely as two checksums of offsets do. After
        // millions of renewals, ids still fit into a JavaScript number.
        self.next_stream.0 += u64::from(random);
        self.first_lineage_since_restore = Some(self.next_stream);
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
