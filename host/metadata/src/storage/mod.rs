//! Keeps the large tables on a disk, with only their recent changes in memory. See `docs/design/metadata.md`.
//!
//! This crate does no I/O itself. It reads a [`Base`], and hands [`Changes`] to a [`Sink`]. Neither affects any query
//! or digest. Keys and values are part of the snapshot format from cluster version 18.
//!
//! - `layer`, `streams`: tables of changes above a base
//! - `key`: keys that sort as bytes, and the prefix of each table
//! - `flush`, `head`: moving the changes into a base, and opening a state from one
//! - `check`: recomputes the digests and indexes from a base
//! - `memory`: a base and a sink without a disk
//! - `pieces`: a temporary index from objects to their pieces

mod check;
mod flush;
mod head;
pub(crate) mod key;
pub(crate) mod layer;
mod memory;
mod pieces;
pub(crate) mod streams;

pub use flush::Flushed;
pub(crate) use head::catch_failure;
pub use memory::MemorySink;
pub use pieces::PieceIndex;

use imbl::OrdSet;
use key::Prefix;
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::io;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

/// A key and its value.
pub type Row = (Vec<u8>, Vec<u8>);

/// The direction of a scan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    /// Lowest key first.
    Ascending,
    /// Highest key first.
    Descending,
}

impl Order {
    pub(crate) fn precedes<T: Ord>(self, a: &T, b: &T) -> bool {
        match self {
            Order::Ascending => a < b,
            Order::Descending => a > b,
        }
    }
}

/// An immutable, ordered map.
///
/// Reads cannot fail, because garbage collection deletes whatever the state does not know. A base that cannot read
/// must stop its caller as [`Base::fail`] does.
pub trait Base: Debug + Send + Sync {
    /// The value of a key.
    fn get(&self, key: &[u8]) -> Option<Vec<u8>>;

    /// Passes the rows of a range to `visit` until it returns false. The range is not inverted.
    fn scan(&self, range: (Bound<&[u8]>, Bound<&[u8]>), order: Order, visit: &mut dyn FnMut(Row) -> bool);

    /// Reports that the contents are damaged. It unwinds with a [`Damage`], or ends the process.
    fn fail(&self, cause: &str) -> !;
}

/// What a failed read unwinds with. Any other panic is a bug.
#[derive(Debug)]
pub struct Damage(pub String);

impl Damage {
    /// Unwinds without the message of a panic.
    pub fn raise(self) -> ! {
        std::panic::resume_unwind(Box::new(self))
    }
}

#[cfg(panic = "abort")]
compile_error!("the repair of damaged metadata needs `panic = \"unwind\"`");

/// Makes new bases.
pub trait Sink: Debug + Send + Sync {
    /// Applies changes to the base that this sink returned last. An empty sink accepts any base, and copies it. Blocks.
    fn write(&self, changes: Changes) -> io::Result<Arc<dyn Base>>;
}

/// The difference between a base and its successor.
#[derive(Debug, Default)]
pub struct Changes {
    /// `None` stands for an empty base.
    pub base: Option<Arc<dyn Base>>,
    /// The new values. `None` removes a key.
    pub rows: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
    /// All keys with these prefixes are removed afterwards. None is a prefix of another.
    pub cleared: BTreeSet<Vec<u8>>,
}

impl Changes {
    /// All rows of the successor, in order.
    pub fn into_rows(self) -> impl Iterator<Item = Row> + Send {
        let Changes { base, rows, cleared } = self;
        let stored = Scan::new(base, Bound::Unbounded, Bound::Unbounded, Order::Ascending);
        merge(rows.into_iter(), stored, Order::Ascending).filter(move |(key, _)| {
            let mut before = cleared.range::<Vec<u8>, _>(..=key);
            before.next_back().is_none_or(|prefix| !key.starts_with(prefix))
        })
    }
}

/// Where a state is stored.
#[derive(Clone, Debug, Default)]
pub(crate) struct Storage {
    pub(crate) base: Option<Arc<dyn Base>>,
    /// The sink from which the state was loaded.
    pub(crate) sink: Option<Arc<dyn Sink>>,
    /// The tables of streams and subscriptions that were removed since the last flush.
    pub(crate) cleared: OrdSet<Prefix>,
    /// Whether this process has confirmed the sum over the referenced objects against the streams.
    pub(crate) is_sum_confirmed: Arc<AtomicBool>,
}

/// Reads a range of a base in pages that grow, because most scans need only their first row.
pub(crate) struct Scan {
    /// `None` after the last page.
    base: Option<Arc<dyn Base>>,
    from: Bound<Vec<u8>>,
    to: Bound<Vec<u8>>,
    order: Order,
    page: std::vec::IntoIter<Row>,
    page_rows: usize,
}

impl Scan {
    const MAX_PAGE_ROWS: usize = 512;
    const MAX_PAGE_BYTES: usize = 256 << 10;

    pub(crate) fn new(
        base: Option<Arc<dyn Base>>,
        from: Bound<Vec<u8>>,
        to: Bound<Vec<u8>>,
        order: Order,
    ) -> Scan {
        Scan { base, from, to, order, page: Vec::new().into_iter(), page_rows: 2 }
    }

    fn read_page(&mut self) -> Option<()> {
        let range = (self.from.as_ref().map(Vec::as_slice), self.to.as_ref().map(Vec::as_slice));
        let base = self.base.take().filter(|_| !is_empty(range))?;
        let mut rows = Vec::new();
        let mut bytes = 0;
        let mut is_full = false;
        base.scan(range, self.order, &mut |row| {
            bytes += row.0.len() + row.1.len();
            rows.push(row);
            is_full = rows.len() == self.page_rows || bytes >= Self::MAX_PAGE_BYTES;
            !is_full
        });
        let last = Bound::Excluded(rows.last()?.0.clone());
        match self.order {
            Order::Ascending => self.from = last,
            Order::Descending => self.to = last,
        }
        self.base = is_full.then_some(base);
        self.page = rows.into_iter();
        self.page_rows = Self::MAX_PAGE_ROWS.min(4 * self.page_rows);
        Some(())
    }
}

impl Iterator for Scan {
    type Item = Row;

    fn next(&mut self) -> Option<Row> {
        self.page.next().or_else(|| self.read_page().and_then(|()| self.page.next()))
    }
}

pub(crate) fn is_empty<K: Ord>(range: (Bound<K>, Bound<K>)) -> bool {
    match range {
        (Bound::Included(from), Bound::Included(to)) => from > to,
        (Bound::Included(from) | Bound::Excluded(from), Bound::Included(to) | Bound::Excluded(to)) => {
            from >= to
        }
        _ => false,
    }
}

/// Applies changes to stored entries. Both are sorted in `order`.
pub(crate) fn merge<K: Ord, V>(
    changes: impl Iterator<Item = (K, Option<V>)>,
    stored: impl Iterator<Item = (K, V)>,
    order: Order,
) -> impl Iterator<Item = (K, V)> {
    let mut changes = changes.peekable();
    let mut stored = stored.peekable();
    std::iter::from_fn(move || {
        loop {
            let first = match (changes.peek(), stored.peek()) {
                (None, _) => Ordering::Greater,
                (Some(_), None) => Ordering::Less,
                (Some((changed, _)), Some((key, _))) if order == Order::Ascending => changed.cmp(key),
                (Some((changed, _)), Some((key, _))) => key.cmp(changed),
            };
            match first {
                Ordering::Greater => return stored.next(),
                Ordering::Equal => drop(stored.next()),
                Ordering::Less => {}
            }
            if let (key, Some(value)) = changes.next()? {
                return Some((key, value));
            }
        }
    })
}

/// Passes each key whose value differs between two sorted maps to `changed`, with its later value.
pub(crate) fn for_each_difference<'a, K: Ord + 'a, V: 'a>(
    earlier: impl Iterator<Item = (&'a K, &'a V)>,
    later: impl Iterator<Item = (&'a K, &'a V)>,
    is_same: impl Fn(&V, &V) -> bool,
    mut changed: impl FnMut(&K, Option<&V>),
) {
    let mut earlier = earlier.peekable();
    for (key, value) in later {
        while let Some((removed, _)) = earlier.next_if(|(old, _)| *old < key) {
            changed(removed, None);
        }
        if earlier.next_if(|(old, _)| *old == key).is_none_or(|(_, old)| !is_same(old, value)) {
            changed(key, Some(value));
        }
    }
    earlier.for_each(|(removed, _)| changed(removed, None));
}
