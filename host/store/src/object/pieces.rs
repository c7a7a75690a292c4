//! Reads many runs and checkpoints, with one request for neighbours in an object.

use super::AT_ONCE;
use super::reader::{ReadError, diagnose, get, unavailable};
use crate::format::checksum::crc32c;
use crate::{Kind, Store};
use bytes::Bytes;
use futures_util::stream::{self, StreamExt};
use headwater_node_metadata::{ObjectKey, Piece};
use std::ops::Range;
use tokio::sync::Semaphore;

/// Maximum size of a request for several pieces.
const MAX_SPAN_BYTES: u64 = 8 << 20;
/// Unneeded bytes that cost less than another request, on an object store and on a disk.
const MAX_GAP: u64 = 1 << 20;
const MAX_FILE_GAP: u64 = 64 << 10;

type Results = Vec<Result<Bytes, ReadError>>;

/// Where a piece is stored.
struct Location {
    /// Its index in the caller's list.
    index: usize,
    object: ObjectKey,
    range: Range<u64>,
    crc: u32,
}

/// One range request.
struct Span {
    object: ObjectKey,
    range: Range<u64>,
    pieces: Vec<Location>,
}

/// Reads and verifies `pieces`, and returns the results in the same order. Responses in flight take at most
/// `buffer_bytes`, or the size of one piece.
///
/// An I/O error fails all pieces that share its request, so it does not prove that each of them is lost.
pub async fn read_pieces(store: &Store, pieces: &[Piece], buffer_bytes: u64) -> Results {
    let buffer_bytes = buffer_bytes.min(u32::MAX.into());
    let buffer = &Semaphore::new(buffer_bytes as usize);
    let max_gap = if store.kind() == Kind::File { MAX_FILE_GAP } else { MAX_GAP };
    let spans = spans(pieces, max_gap, MAX_SPAN_BYTES.min(buffer_bytes));
    let reads = stream::iter(spans).map(|span| async move {
        // The semaphore is never closed.
        let _permit = buffer.acquire_many((span.range.end - span.range.start).min(buffer_bytes) as u32).await;
        (span.read(store).await, span)
    });
    let mut reads = reads.buffer_unordered(AT_ONCE);
    let mut results = vec![Ok(Bytes::new()); pieces.len()];
    while let Some((read, span)) = reads.next().await {
        for (piece, result) in span.pieces.iter().zip(read) {
            results[piece.index] = result;
        }
    }
    results
}

/// Groups the non-empty pieces into requests.
fn spans(pieces: &[Piece], max_gap: u64, max_bytes: u64) -> Vec<Span> {
    let locations = pieces.iter().enumerate().map(|(index, piece)| {
        let (offset, crc) = match piece {
            Piece::Run(run) => (run.offset, run.crc),
            Piece::Checkpoint(checkpoint) => (checkpoint.offset, checkpoint.crc),
        };
        Location { index, object: piece.object(), range: offset..offset + piece.bytes(), crc }
    });
    let mut locations: Vec<_> = locations.filter(|piece| !piece.range.is_empty()).collect();
    locations.sort_by_key(|piece| (piece.object, piece.range.start));
    let mut spans: Vec<Span> = Vec::new();
    for piece in locations {
        match spans.last_mut() {
            Some(span)
                if span.object == piece.object
                    && piece.range.start <= span.range.end + max_gap
                    && piece.range.end <= span.range.start + max_bytes =>
            {
                span.range.end = span.range.end.max(piece.range.end);
                span.pieces.push(piece);
            }
            _ => spans.push(Span { object: piece.object, range: piece.range.clone(), pieces: vec![piece] }),
        }
    }
    spans
}

impl Span {
    async fn read(&self, store: &Store) -> Results {
        let has_loss =
            |read: &Results| read.iter().any(|piece| piece.as_ref().is_err_and(ReadError::is_loss));
        let read = store.confirm_loss(|| self.attempt(store), has_loss).await;
        read.unwrap_or_else(|error| vec![Err(unavailable(self.object, error.to_string())); self.pieces.len()])
    }

    async fn attempt(&self, store: &Store) -> Results {
        let response = match get(store, self.object, Some(self.range.clone())).await {
            Ok(response) => response,
            Err(error) => return vec![Err(error); self.pieces.len()],
        };
        let verified: Vec<_> = self.pieces.iter().map(|piece| self.extract(&response, piece)).collect();
        if verified.iter().all(Option::is_some) {
            return verified.into_iter().flatten().map(Ok).collect();
        }
        let error = diagnose(store, self.object, "checksum mismatch in a run or checkpoint".into()).await;
        verified.into_iter().map(|bytes| bytes.ok_or_else(|| error.clone())).collect()
    }

    fn extract(&self, response: &Bytes, piece: &Location) -> Option<Bytes> {
        let [start, end] = [piece.range.start, piece.range.end].map(|at| (at - self.range.start) as usize);
        let bytes = response.get(start..end).filter(|bytes| crc32c(bytes) == piece.crc)?;
        // A slice would keep the gaps in memory.
        Some(if self.pieces.len() == 1 { response.slice_ref(bytes) } else { Bytes::copy_from_slice(bytes) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::object::{Keys, Writer, put};
    use headwater_node_env::Env;
    use headwater_node_metadata::{Epoch, NodeId, Position, Session, StreamEpoch, StreamId};

    /// Two objects with ten runs each. Run `n` is 100 times the byte `n`.
    async fn stored() -> (Store, Vec<Piece>) {
        let store = Store::open("memory://", Env::real()).unwrap();
        let keys = Keys::new(Session { node: NodeId(1), epoch: Epoch(1) }, 1);
        let mut pieces = Vec::new();
        for numbers in [0..10u8, 10..20] {
            let mut writer = Writer::new(0);
            for n in numbers {
                writer.add(
                    StreamId(n.into()),
                    StreamEpoch(1),
                    Position(0),
                    [vec![n; 100].into()],
                    None,
                    false,
                );
            }
            let object = writer.finish(&keys);
            put(&store, &object).await.unwrap();
            pieces.extend(object.runs.iter().map(|it| Piece::Run(it.run.unwrap())));
        }
        (store, pieces)
    }

    #[tokio::test(start_paused = true)]
    async fn neighbours_share_a_request_within_the_buffer_size() {
        for (buffer_bytes, requests) in [(1 << 20, 2), (300, 4), (1, 6)] {
            let (store, pieces) = stored().await;
            let wanted = [19, 2, 10, 0, 9, 11];
            let read = read_pieces(&store, &wanted.map(|n| pieces[n]), buffer_bytes).await;
            assert_eq!(read, wanted.map(|n| Ok(Bytes::from(vec![n as u8; 100]))));
            assert_eq!(store.counters().snapshot().gets, requests);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_large_gap_is_not_read() {
        let (_, pieces) = stored().await;
        let spans = spans(&[pieces[0], pieces[2], pieces[5]], 100, MAX_SPAN_BYTES);
        assert_eq!(Vec::from_iter(spans.iter().map(|span| span.range.end - span.range.start)), [300, 100]);
    }

    #[tokio::test(start_paused = true)]
    async fn only_damaged_and_missing_pieces_fail() {
        let (store, mut pieces) = stored().await;
        let Piece::Run(run) = &mut pieces[8] else { unreachable!() };
        run.crc ^= 1;
        crate::collect::delete(&store.on_any_server(), &[pieces[10].object()]).await;
        let read = read_pieces(&store, &pieces[7..11], 1 << 20).await;
        assert!(matches!(
            read[..],
            [Ok(_), Err(ReadError::Damaged { .. }), Ok(_), Err(ReadError::Gone { .. })]
        ));
    }
}
