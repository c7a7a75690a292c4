//! In-memory tails of open streams: all uncommitted bytes, plus as many committed bytes as a shared budget
//! allows.
//!
//! A tail does not track durability. Callers bound their reads.

use bytes::Bytes;
use headwater_node_metadata::Position;
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::iter::once;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

/// A budget of memory shared by the tails of a node.
pub struct TailBudget {
    limit: u64,
    /// Memory used by cached committed bytes.
    used: AtomicU64,
    holders: Mutex<Holders>,
}

/// Tails that have committed bytes, oldest first.
#[derive(Default)]
struct Holders {
    tails: BTreeMap<u64, Weak<Mutex<Inner>>>,
    next: u64,
}

impl TailBudget {
    /// Caches up to `bytes` of committed data. Uncommitted data is always kept.
    pub fn new(bytes: u64) -> Arc<TailBudget> {
        Arc::new(TailBudget { limit: bytes, used: AtomicU64::new(0), holders: Mutex::default() })
    }

    /// Memory used by committed data, in bytes.
    pub fn used(&self) -> u64 {
        self.used.load(Ordering::Relaxed)
    }

    fn shrink(&self) {
        while self.used() > self.limit {
            let Some((_, oldest)) = self.holders.lock().tails.pop_first() else { return };
            if let Some(tail) = oldest.upgrade() {
                tail.lock().drop_committed();
            }
        }
    }
}

/// The tail of one stream. Cheap to clone. Locks are held only briefly.
#[derive(Clone)]
pub struct Tail {
    inner: Arc<Mutex<Inner>>,
}

struct Inner {
    budget: Arc<TailBudget>,
    /// Position of the first byte in memory.
    start: Position,
    end: Position,
    committed: Position,
    /// Pieces with the position of their first byte. Each is one or more records.
    pieces: VecDeque<(Position, Bytes)>,
    /// Where each record ends.
    ends: VecDeque<Position>,
    /// The pieces that start here or later are small, uncommitted records.
    unpacked: Position,
    /// Bytes charged to the budget.
    counted: u64,
    /// This tail's key in [`Holders`].
    holder: Option<u64>,
}

/// Upper bound on the overhead of a record: two queue slots and two allocations.
const PIECE_OVERHEAD: u64 = 128;

/// Reads coalesce pieces shorter than this.
const COALESCE_BELOW: usize = 4 << 10;
/// Target size of a coalesced piece.
const COALESCED_SIZE: usize = 64 << 10;
/// Small records are packed into pieces of this size while they are in the CPU's cache. A commit would have to
/// fetch each one from memory to copy it, and eviction once more to free it.
const PACKED_SIZE: u64 = 32 << 10;

impl Tail {
    /// An empty tail at the committed end of a stream that was just opened.
    pub fn new(budget: &Arc<TailBudget>, end: Position) -> Tail {
        let inner = Inner {
            budget: budget.clone(),
            start: end,
            end,
            committed: end,
            pieces: VecDeque::new(),
            ends: VecDeque::new(),
            unpacked: end,
            counted: 0,
            holder: None,
        };
        Tail { inner: Arc::new(Mutex::new(inner)) }
    }

    /// Appends the bytes of a record.
    pub fn push(&self, bytes: Bytes) {
        if bytes.is_empty() {
            return;
        }
        let mut inner = self.inner.lock();
        let start = inner.end;
        let len = bytes.len();
        let end = Position(start.0 + len as u64);
        inner.end = end;
        inner.ends.push_back(end);
        inner.pieces.push_back((start, bytes));
        if len >= COALESCE_BELOW {
            inner.unpacked = end;
        } else if end.0 - inner.unpacked.0 >= PACKED_SIZE {
            inner.pack();
        }
    }

    /// Position of the first byte in memory.
    pub fn start(&self) -> Position {
        self.inner.lock().start
    }

    /// Position after the last byte.
    pub fn end(&self) -> Position {
        self.inner.lock().end
    }

    /// Marks everything before `end` as committed, and therefore evictable.
    pub fn committed(&self, end: Position) {
        let budget = {
            let mut inner = self.inner.lock();
            inner.committed = end.max(inner.committed).min(inner.end);
            inner.unpacked = inner.unpacked.max(inner.committed);
            let counted = inner.committed_size();
            let budget = inner.budget.clone();
            budget.used.fetch_add(counted.saturating_sub(inner.counted), Ordering::Relaxed);
            inner.counted = inner.counted.max(counted);
            if counted > 0 && inner.holder.is_none() {
                let mut holders = budget.holders.lock();
                let number = holders.next;
                holders.next += 1;
                holders.tails.insert(number, Arc::downgrade(&self.inner));
                inner.holder = Some(number);
            }
            budget
        };
        budget.shrink();
    }

    /// Finds the end of a read of about `limit` bytes: a record boundary, at least one record after `from`,
    /// capped at `to`. Returns `None` if `from` is no longer in memory.
    pub fn cut(&self, from: Position, to: Position, limit: u64) -> Option<Position> {
        let inner = self.inner.lock();
        if from < inner.start {
            return None;
        }
        let most = from.0.saturating_add(limit);
        let within = inner.ends.partition_point(|end| end.0 <= most);
        let first = inner.ends.partition_point(|end| *end <= from);
        let last = within.max(first + 1) - 1;
        Some(inner.ends.get(last).map_or(to, |end| to.min(*end)))
    }

    /// Returns the bytes from `from` to `to` (capped at the end) as slices, coalescing small ones. Returns
    /// `None` if `from` is no longer in memory and must be read from data objects.
    pub fn read(&self, from: Position, to: Position) -> Option<Vec<Bytes>> {
        let inner = self.inner.lock();
        if from < inner.start {
            return None;
        }
        let mut out = Vec::new();
        let mut slices = inner.slices(from, to);
        while let Some((bytes, range)) = slices.next() {
            // Size the buffer first, so that it never grows under the lock.
            let mut len = range.len();
            let mut following = 0;
            for (_, next) in slices.clone() {
                if range.len().max(next.len()) >= COALESCE_BELOW || len >= COALESCED_SIZE {
                    break;
                }
                len += next.len();
                following += 1;
            }
            // A slice would pin the whole piece, for as long as a slow client likes.
            if following == 0 && len >= bytes.len() / 2 {
                out.push(bytes.slice(range));
            } else {
                out.push(concatenate(once((bytes, range)).chain(slices.by_ref().take(following)), len));
            }
        }
        Some(out)
    }

    /// Like [`Tail::read`], but copies the bytes into one buffer.
    pub fn copy(&self, from: Position, to: Position) -> Option<Bytes> {
        let inner = self.inner.lock();
        let len = to.min(inner.end).0.saturating_sub(from.0) as usize;
        (from >= inner.start).then(|| concatenate(inner.slices(from, to), len))
    }

    /// Returns the piece that contains `at`, and the offset of `at` in it.
    pub fn record_at(&self, at: Position) -> Option<(Bytes, usize)> {
        let inner = self.inner.lock();
        let (bytes, range) = inner.slices(at, Position(at.0 + 1)).next()?;
        Some((bytes.clone(), range.start))
    }
}

fn concatenate<'a>(slices: impl Iterator<Item = (&'a Bytes, Range<usize>)>, len: usize) -> Bytes {
    let mut joined = Vec::with_capacity(len);
    slices.for_each(|(bytes, range)| joined.extend_from_slice(&bytes[range]));
    joined.into()
}

impl Inner {
    /// The pieces that overlap `from..to`, each with its overlapping range.
    fn slices(&self, from: Position, to: Position) -> impl Iterator<Item = (&Bytes, Range<usize>)> + Clone {
        let first = self.pieces.partition_point(|(start, bytes)| start.0 + bytes.len() as u64 <= from.0);
        self.pieces.range(first..).map_while(move |(start, bytes)| {
            let offset = |at: Position| at.0.saturating_sub(start.0).min(bytes.len() as u64) as usize;
            (offset(from) < offset(to)).then(|| (bytes, offset(from)..offset(to)))
        })
    }

    /// Replaces the unpacked pieces with one.
    fn pack(&mut self) {
        let count = self.pieces.iter().rev().take_while(|(start, _)| *start >= self.unpacked).count();
        let first = self.pieces.len() - count;
        let start = self.pieces[first].0;
        let mut packed = Vec::with_capacity((self.end.0 - start.0) as usize);
        self.pieces.drain(first..).for_each(|(_, bytes)| packed.extend_from_slice(&bytes));
        self.pieces.push_back((start, packed.into()));
        self.unpacked = self.end;
    }

    /// Memory used by committed records.
    fn committed_size(&self) -> u64 {
        if self.committed <= self.start {
            return 0;
        }
        let records = self.ends.partition_point(|end| *end < self.committed) + 1;
        self.committed.0 - self.start.0 + records as u64 * PIECE_OVERHEAD
    }

    /// Evicts fully committed pieces.
    fn drop_committed(&mut self) {
        self.holder = None;
        while let Some((start, bytes)) = self.pieces.front() {
            let end = Position(start.0 + bytes.len() as u64);
            if end > self.committed {
                break;
            }
            self.start = end;
            self.pieces.pop_front();
        }
        let evicted = self.ends.partition_point(|end| *end <= self.start);
        self.ends.drain(..evicted);
        // The budget does not count empty slots.
        self.ends.shrink_to(2 * self.ends.len());
        self.pieces.shrink_to(2 * self.pieces.len());
        let left = self.committed_size();
        self.budget.used.fetch_sub(self.counted.saturating_sub(left), Ordering::Relaxed);
        self.counted = left.min(self.counted);
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.budget.used.fetch_sub(self.counted, Ordering::Relaxed);
        if let Some(number) = self.holder {
            self.budget.holders.lock().tails.remove(&number);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn all(tail: &Tail, from: u64, to: u64) -> Option<Vec<u8>> {
        tail.read(Position(from), Position(to)).map(|pieces| pieces.concat())
    }

    #[test]
    fn uncommitted_bytes_are_never_evicted() {
        let budget = TailBudget::new(PIECE_OVERHEAD + 10);
        let tail = Tail::new(&budget, Position(100));
        for _ in 0..10 {
            tail.push(Bytes::from_static(b"0123456789"));
        }
        assert_eq!((tail.start(), tail.end()), (Position(100), Position(200)));
        tail.committed(Position(110));
        assert_eq!((tail.start(), budget.used()), (Position(100), PIECE_OVERHEAD + 10));
        tail.committed(Position(135));
        // Over budget: whole pieces are evicted, and the partly committed one stays.
        assert_eq!((tail.start(), budget.used()), (Position(130), PIECE_OVERHEAD + 5));
        assert_eq!(all(&tail, 129, 140), None);
        assert_eq!(all(&tail, 132, 141).as_deref(), Some(&b"234567890"[..]));
        drop(tail);
        assert_eq!(budget.used(), 0);
    }

    #[test]
    fn reads_end_at_piece_boundaries() {
        let tail = Tail::new(&TailBudget::new(0), Position(10));
        for piece in ["one", "three", "fifteen"] {
            tail.push(Bytes::from_static(piece.as_bytes()));
        }
        let rows = [
            (10, 25, 0, 13),
            (10, 25, 3, 13),
            (10, 25, 7, 13),
            (10, 25, 8, 18),
            (11, 25, 1, 13),
            (13, 25, 1, 18),
            (13, 18, 100, 18),
            (18, 25, 1, 25),
            (10, 25, 100, 25),
            (25, 25, 5, 25),
        ];
        for (from, to, limit, end) in rows {
            let cut = tail.cut(Position(from), Position(to), limit);
            assert_eq!(cut, Some(Position(end)), "{from}..{to} limit {limit}");
        }
        assert_eq!(tail.cut(Position(9), Position(25), 5), None);
    }

    #[test]
    fn packed_records_keep_their_boundaries() {
        let tail = Tail::new(&TailBudget::new(0), Position(0));
        let records: Vec<Bytes> = (0..100).map(|number| vec![number; 1000].into()).collect();
        records.iter().for_each(|record| tail.push(record.clone()));
        assert_eq!(tail.inner.lock().pieces.len(), 4);
        assert_eq!(tail.cut(Position(1000), tail.end(), 2500), Some(Position(3000)));
        tail.committed(Position(40_000));
        assert_eq!(tail.start(), Position(33_000), "a partly committed piece stays");
        assert_eq!(tail.cut(Position(40_000), tail.end(), 1), Some(Position(41_000)));
        assert_eq!(all(&tail, 33_000, 100_000), Some(records[33..].concat()));
    }

    #[test]
    fn oldest_tail_is_evicted_first() {
        let budget = TailBudget::new(2 * (PIECE_OVERHEAD + 10) + 5);
        let tails: Vec<_> = (0..3).map(|_| Tail::new(&budget, Position(0))).collect();
        for tail in &tails {
            tail.push(Bytes::from_static(b"0123456789"));
            tail.committed(Position(10));
        }
        let starts: Vec<_> = tails.iter().map(|tail| tail.start().0).collect();
        assert_eq!((starts, budget.used()), (vec![10, 0, 0], 2 * (PIECE_OVERHEAD + 10)));
    }

    #[test]
    fn dropped_tails_leave_no_state() {
        let budget = TailBudget::new(1000);
        for _ in 0..10 {
            let tail = Tail::new(&budget, Position(0));
            tail.push(Bytes::from_static(b"0123456789"));
            tail.committed(Position(10));
        }
        assert_eq!((budget.used(), budget.holders.lock().tails.len()), (0, 0));
    }

    #[test]
    fn small_pieces_count_their_overhead() {
        let budget = TailBudget::new(64 << 10);
        let tail = Tail::new(&budget, Position(0));
        for end in 1..10_000 {
            tail.push(Bytes::from_static(b"x"));
            tail.committed(Position(end));
            assert!(tail.inner.lock().pieces.len() <= 512);
        }
    }

    proptest! {
        #[test]
        fn pushed_bytes_read_back(
            lens in proptest::collection::vec(prop_oneof![9 => 0usize..50, 1 => 4000usize..9000], 0..80),
            from in 0u64..20_000, len in 0u64..20_000, commit in 0u64..20_000, limit in 0u64..5_000,
        ) {
            let budget = TailBudget::new(limit);
            let tail = Tail::new(&budget, Position(0));
            let whole: Vec<u8> = (0..lens.iter().sum::<usize>()).map(|n| (n % 251) as u8).collect();
            let mut at = 0;
            for len in lens {
                tail.push(Bytes::copy_from_slice(&whole[at..at + len]));
                at += len;
            }
            tail.committed(Position(commit));
            prop_assert!(tail.start().0 <= commit);
            prop_assert!(budget.used() <= limit.max(9000 + PIECE_OVERHEAD));
            let copy = tail.copy(Position(from), Position(from + len));
            prop_assert_eq!(copy.map(Vec::from), all(&tail, from, from + len));
            let byte = tail.record_at(Position(from)).map(|(record, offset)| record[offset]);
            prop_assert_eq!(byte, whole.get(from as usize).copied().filter(|_| from >= tail.start().0));
            match all(&tail, from, from + len) {
                None => prop_assert!(from < tail.start().0),
                Some(bytes) => {
                    let end = whole.len().min((from + len) as usize);
                    prop_assert_eq!(&bytes, &whole[(from as usize).min(end)..end]);
                }
            }
        }
    }
}
