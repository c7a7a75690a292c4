//! A read snapshot of an engine.

use crate::{Engine, Failure};
use headwater_node_metadata::storage::{Base, Damage, Order, Row};
use redb::{ReadOnlyTable, ReadableTable};
use std::fmt;
use std::ops::{Bound, RangeBounds};

/// While it exists, redb reuses no page that it can reach.
pub(crate) struct Snapshot {
    // Declared first, so that it is dropped before the database.
    pub table: ReadOnlyTable<&'static [u8], &'static [u8]>,
    pub engine: Engine,
}

impl Snapshot {
    fn stop(&self, failure: Failure) -> ! {
        self.engine.report(&failure);
        let message = format!("cannot read the metadata from {}", failure.cause);
        // A node reports or repairs the failure. A command may have nothing that catches it.
        if self.engine.is_scratch() {
            headwater_node_env::stderr::report_error(&message);
        }
        Damage(message).raise()
    }

    fn read<T>(&self, read: impl FnOnce() -> Result<T, redb::Error>) -> T {
        self.engine.attempt(read).unwrap_or_else(|failure| self.stop(failure))
    }
}

impl Base for Snapshot {
    fn get(&self, key: &[u8]) -> Option<Vec<u8>> {
        self.read(|| Ok(self.table.get(key)?.map(|value| value.value().to_vec())))
    }

    fn scan(&self, range: (Bound<&[u8]>, Bound<&[u8]>), order: Order, visit: &mut dyn FnMut(Row) -> bool) {
        let mut rows = self.read(|| Ok(self.table.range(range)?));
        let mut next_row = || {
            let row = if order == Order::Ascending { rows.next() } else { rows.next_back() };
            Ok(row.transpose()?.map(|(key, value)| (key.value().to_vec(), value.value().to_vec())))
        };
        let mut unread = (range.0.map(<[u8]>::to_vec), range.1.map(<[u8]>::to_vec));
        while let Some((key, value)) = self.read(&mut next_row) {
            // After a lost write, a page can have the rows of any other.
            if !unread.contains(&key) {
                self.fail("rows are out of order");
            }
            match order {
                Order::Ascending => unread.0 = Bound::Excluded(key.clone()),
                Order::Descending => unread.1 = Bound::Excluded(key.clone()),
            }
            if !visit((key, value)) {
                return;
            }
        }
    }

    fn fail(&self, cause: &str) -> ! {
        self.stop(self.engine.damage(cause))
    }
}

impl fmt::Debug for Snapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.engine.fmt(f)
    }
}
