//! A base and a sink that keep their rows in memory.

use super::{Base, Changes, Damage, Order, Row, Sink};
use std::collections::BTreeMap;
use std::io;
use std::ops::Bound;
use std::sync::Arc;

#[derive(Debug)]
struct MemoryBase(BTreeMap<Vec<u8>, Vec<u8>>);

/// Each write copies all rows, so it suits tests and states that are written once.
#[derive(Debug)]
pub struct MemorySink;

impl Sink for MemorySink {
    fn write(&self, changes: Changes) -> io::Result<Arc<dyn Base>> {
        Ok(Arc::new(MemoryBase(changes.into_rows().collect())))
    }
}

impl Base for MemoryBase {
    fn get(&self, key: &[u8]) -> Option<Vec<u8>> {
        self.0.get(key).cloned()
    }

    fn scan(&self, range: (Bound<&[u8]>, Bound<&[u8]>), order: Order, visit: &mut dyn FnMut(Row) -> bool) {
        let mut rows = self.0.range::<[u8], _>(range).map(|(key, value)| (key.clone(), value.clone()));
        match order {
            Order::Ascending => rows.all(visit),
            Order::Descending => rows.rev().all(visit),
        };
    }

    fn fail(&self, cause: &str) -> ! {
        Damage(cause.to_owned()).raise()
    }
}
