//! A read snapshot of an engine.

use crate::{Engine, Failure};
use headwater_metadata::storage::{Base, Order, Row};
use redb::ReadOnlyTable;
use std::fmt;
use std::ops::Bound;
use std::panic::{panic_any, resume_unwind};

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
        // A node reports or repairs the failure. A command has only the message of the panic.
        if self.engine.is_scratch() { panic_any(message) } else { resume_unwind(Box::new(message)) }
    }

    fn expect<T>(&self, read: Result<T, redb::StorageError>) -> T {
        read.unwrap_or_else(|error| self.stop(self.engine.failure(&error.into())))
    }
}

impl Base for Snapshot {
    fn get(&self, key: &[u8]) -> Option<Vec<u8>> {
        self.expect(self.table.get(key)).map(|value| value.value().to_vec())
    }

    fn scan(&self, range: (Bound<&[u8]>, Bound<&[u8]>), order: Order, visit: &mut dyn FnMut(Row) -> bool) {
        let mut rows = self.expect(self.table.range::<&[u8]>(range));
        while let Some(row) = if order == Order::Ascending { rows.next() } else { rows.next_back() } {
            let (key, value) = self.expect(row);
            if !visit((key.value().to_vec(), value.value().to_vec())) {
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
