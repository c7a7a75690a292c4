//! Compact persistent collections for the data that exists once per stream.

mod name_tree;
pub(crate) mod row;
mod stream_table;

pub(crate) use name_tree::NameTree;
pub(crate) use stream_table::StreamTable;

/// Grows by a quarter instead of doubling, because most nodes keep their spare capacity for a long time.
fn reserve<T>(values: &mut Vec<T>, additional: usize) {
    if values.capacity() - values.len() < additional {
        values.reserve_exact(additional.max(values.len() / 4));
    }
}

/// Byte strings in one buffer, each with a value. Users keep the total far below 4 GiB.
#[derive(Clone, Debug)]
struct List<V> {
    bytes: Vec<u8>,
    ends: Vec<u32>,
    values: Vec<V>,
}

impl<V> Default for List<V> {
    fn default() -> Self {
        List { bytes: Vec::new(), ends: Vec::new(), values: Vec::new() }
    }
}

impl<V> List<V> {
    fn len(&self) -> usize {
        self.values.len()
    }

    fn start(&self, index: usize) -> usize {
        index.checked_sub(1).map_or(0, |previous| self.ends[previous] as usize)
    }

    fn bytes(&self, index: usize) -> &[u8] {
        &self.bytes[self.start(index)..self.ends[index] as usize]
    }

    fn set_bytes(&mut self, index: usize, bytes: &[u8]) {
        let old = self.start(index)..self.ends[index] as usize;
        if old.len() != bytes.len() {
            self.ends[index..].iter_mut().for_each(|end| *end = *end - old.len() as u32 + bytes.len() as u32);
        }
        reserve(&mut self.bytes, bytes.len().saturating_sub(old.len()));
        self.bytes.splice(old, bytes.iter().copied());
    }

    fn insert(&mut self, index: usize, bytes: &[u8], value: V) {
        reserve(&mut self.ends, 1);
        reserve(&mut self.values, 1);
        self.ends.insert(index, self.start(index) as u32);
        self.values.insert(index, value);
        self.set_bytes(index, bytes);
    }

    fn remove(&mut self, index: usize) -> V {
        self.set_bytes(index, &[]);
        self.ends.remove(index);
        self.values.remove(index)
    }
}
