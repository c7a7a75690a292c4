//! Shares encoded `data` events among the live readers of a stream, so that an append is encoded once.

use headwater_metadata::StreamId;
use headwater_node_protocol::sse::{Encoder, State};
use parking_lot::Mutex;
use std::sync::Arc;

/// Readers of a stream wake together, so an entry is needed only briefly.
const SLOTS: usize = 16;
/// Larger events are not kept.
const MAX_EVENT: usize = 96 << 10;
/// Room for a `control` event.
const CONTROL_SIZE: usize = 256;

/// The latest `data` event of recently read streams.
#[derive(Default)]
pub struct EventCache {
    slots: [Mutex<Option<Arc<Entry>>>; SLOTS],
}

struct Entry {
    /// The stream, the length of the piece and whether it closes the stream.
    key: (StreamId, usize, bool),
    /// Includes the position and lineage, which together with the key identify the bytes.
    before: Encoder,
    after: Encoder,
    data: String,
}

impl EventCache {
    /// Like [`Encoder::piece`] for the last piece of a read. The `control` event has the reader's own state.
    pub fn encode(&self, id: StreamId, encoder: &mut Encoder, piece: &[u8], state: State) -> String {
        let (slot, key) = (&self.slots[id.0 as usize % SLOTS], (id, piece.len(), state.closed));
        let cached = slot.lock().clone();
        let entry = match cached.filter(|entry| entry.key == key && entry.before == *encoder) {
            Some(entry) => {
                encoder.clone_from(&entry.after);
                entry
            }
            None => {
                let before = encoder.clone();
                let data = encoder.data(piece, state.closed, state.cursor);
                let entry = Arc::new(Entry { key, before, after: encoder.clone(), data });
                if entry.data.len() <= MAX_EVENT {
                    *slot.lock() = Some(entry.clone());
                }
                entry
            }
        };
        let mut events = String::with_capacity(entry.data.len() + CONTROL_SIZE);
        events.push_str(&entry.data);
        encoder.control(state, &mut events);
        events
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use headwater_metadata::Position;
    use headwater_node_protocol::sse::Encoding;

    const ID: StreamId = StreamId(1);
    const TAIL: State = State { up_to_date: true, closed: false, cursor: 1 };

    fn encoder(lineage: StreamId, from: u64) -> Encoder {
        Encoder::new(Encoding::Text, lineage.into(), Position(from))
    }

    #[test]
    fn events_are_shared_only_between_readers_in_the_same_state() {
        let mut after_return = encoder(ID, 0);
        after_return.piece(b"\r", None, 1);
        let piece = &b"\nab\xf0"[..];
        let readers = [
            (ID, encoder(ID, 1), piece, TAIL, true),
            (ID, encoder(ID, 1), piece, State { cursor: 2, up_to_date: false, ..TAIL }, true),
            (ID, encoder(ID, 1), piece, State { closed: true, ..TAIL }, false),
            (ID, encoder(ID, 1), &piece[..2], TAIL, false),
            (ID, encoder(ID, 2), piece, TAIL, false),
            (ID, encoder(StreamId(9), 1), piece, TAIL, false),
            (ID, after_return, piece, TAIL, false),
            (StreamId(1 + SLOTS as u64), encoder(ID, 1), piece, TAIL, false),
        ];
        for (id, mut reader, bytes, state, shared) in readers {
            let (cache, mut alone) = (EventCache::default(), reader.clone());
            cache.encode(ID, &mut encoder(ID, 1), piece, TAIL);
            let entry = || cache.slots[1].lock().clone().unwrap();
            let first = entry();
            assert_eq!(
                cache.encode(id, &mut reader, bytes, state),
                alone.piece(bytes, Some(state), state.cursor)
            );
            assert_eq!((reader, Arc::ptr_eq(&first, &entry())), (alone, shared));
        }
    }
}
