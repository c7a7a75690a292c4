//! Creates, recycles and deletes the segments of a file WAL.
//!
//! A new segment is filled with zeros, which doubles the bytes written, so trimmed segments are kept as spares.
//! The lock is never held during I/O.

use super::{SEGMENT, SPARE, name};
use crate::backend::free_space::check_free_space;
use headwater_node_env::{DiskFile, Folder};
use headwater_node_metadata::WalSeq;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::io;

const MAX_SPARES: usize = 32;
/// With less free space than this, only one spare is kept.
const AMPLE_SPACE: u64 = 8 * MAX_SPARES as u64 * SEGMENT;

/// The segments in a WAL directory. I/O is blocking.
pub(super) struct SegmentPool {
    pub folder: Box<dyn Folder>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The first sequence number and length of each segment in use, oldest first.
    used: VecDeque<(u64, u64)>,
    spares: Vec<String>,
    next_spare: u64,
    /// A spare is being created. Concurrent attempts would share a temporary file.
    preparing: bool,
    /// Segments that start before this group are deleted instead of recycled.
    recycle_from: u64,
}

impl SegmentPool {
    pub(super) fn new(folder: Box<dyn Folder>) -> SegmentPool {
        SegmentPool { folder, state: Mutex::default() }
    }

    /// Number of segments in use.
    pub(super) fn used(&self) -> u64 {
        self.state.lock().used.len() as u64
    }

    /// Starts a segment of `len` bytes whose first group is `seq`.
    pub(super) fn start(&self, seq: WalSeq, len: u64) -> io::Result<Box<dyn DiskFile>> {
        let name = name(seq.0);
        // A file left by an earlier attempt holds nothing acknowledged.
        self.folder.remove(&name)?;

        let spare = self.state.lock().spares.pop_if(|_| len == SEGMENT);
        let file = match spare.map(|spare| self.reuse(&spare, &name)) {
            // Something else may have removed the spare.
            Some(Err(error)) if error.kind() == io::ErrorKind::NotFound => self.create(&name, len)?,
            Some(reused) => reused?,
            None => self.create(&name, len)?,
        };
        self.state.lock().used.push_back((seq.0, len));
        Ok(file)
    }

    fn reuse(&self, spare: &str, name: &str) -> io::Result<Box<dyn DiskFile>> {
        self.folder.rename(spare, name).inspect_err(|_| drop(self.folder.remove(spare)))?;
        self.folder.open(name)
    }

    /// Creates a spare if there is none.
    pub(super) fn prepare(&self) {
        const UNFINISHED: &str = "spare.new";
        {
            let mut state = self.state.lock();
            if !state.spares.is_empty() || state.preparing {
                return;
            }
            state.preparing = true;
        }
        // After a failure, the segment is created on demand.
        let _ = self.create(UNFINISHED, SEGMENT).and_then(|_| self.recycle(UNFINISHED));
        self.state.lock().preparing = false;
    }

    /// Recycles or deletes the segments that lie entirely before `below`.
    pub(super) fn trim(&self, below: WalSeq) -> io::Result<()> {
        let mut limit = if check_free_space(&*self.folder, AMPLE_SPACE).is_ok() { MAX_SPARES } else { 1 };
        if self.used() == 1 {
            // Less than a segment was written since the last trim, so the load has dropped.
            limit = self.state.lock().spares.len().saturating_sub(1).clamp(1, limit);
        }

        while let Some((first, len)) = self.oldest_before(below) {
            if len == SEGMENT && self.is_recyclable(first, limit) {
                self.recycle(&name(first))?;
            } else {
                self.folder.remove(&name(first))?;
            }
            self.state.lock().used.pop_front_if(|oldest| oldest.0 == first);
        }

        while let Some(spare) = self.take_excess(limit) {
            self.folder.remove(&spare)?;
        }
        Ok(())
    }

    /// Replaces the spares, which hold old groups, with an empty one. Returns false if that is not ready yet.
    pub(super) fn renew_spares(&self) -> io::Result<bool> {
        // On a full disk, appends need the spares.
        check_free_space(&*self.folder, SEGMENT)?;
        while let Some(spare) = self.take_excess(0) {
            self.folder.remove(&spare).inspect_err(|_| self.state.lock().spares.push(spare.clone()))?;
        }
        self.prepare();
        Ok(!self.state.lock().spares.is_empty())
    }

    /// Keeps the segments that start before `seq` from becoming spares.
    pub(super) fn recycle_from(&self, seq: u64) {
        self.state.lock().recycle_from = seq;
    }

    fn is_recyclable(&self, first: u64, limit: usize) -> bool {
        let state = self.state.lock();
        first >= state.recycle_from && state.spares.len() < limit
    }

    fn oldest_before(&self, below: WalSeq) -> Option<(u64, u64)> {
        let state = self.state.lock();
        (state.used.get(1)?.0 <= below.0).then(|| state.used[0])
    }

    fn take_excess(&self, limit: usize) -> Option<String> {
        let spares = &mut self.state.lock().spares;
        if spares.len() > limit { spares.pop() } else { None }
    }

    /// Turns a file into a spare, or deletes it if that fails.
    fn recycle(&self, name: &str) -> io::Result<()> {
        let spare = {
            let mut state = self.state.lock();
            state.next_spare += 1;
            format!("{SPARE}{}", state.next_spare)
        };
        if self.folder.rename(name, &spare).is_err() {
            return self.folder.remove(&spare).and_then(|()| self.folder.remove(name));
        }
        self.state.lock().spares.push(spare);
        Ok(())
    }

    fn create(&self, name: &str, len: u64) -> io::Result<Box<dyn DiskFile>> {
        check_free_space(&*self.folder, len)?;
        // Remove a partial file so it does not hold the remaining space while we wait for more.
        self.folder.create(name, len).inspect_err(|_| drop(self.folder.remove(name)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use headwater_node_env::{Disk, RealDisk};
    use std::path::Path;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

    #[derive(Debug, Default)]
    struct Usage {
        created: AtomicU64,
        free: AtomicU64,
    }

    /// A directory that counts new files and leaves them empty.
    #[derive(Debug)]
    struct Metered(Box<dyn Folder>, Arc<Usage>);

    impl Folder for Metered {
        fn create(&self, name: &str, _: u64) -> io::Result<Box<dyn DiskFile>> {
            self.1.created.fetch_add(1, Relaxed);
            self.0.create(name, 0)
        }
        fn open(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
            self.0.open(name)
        }
        fn rename(&self, from: &str, to: &str) -> io::Result<()> {
            self.0.rename(from, to)
        }
        fn remove(&self, name: &str) -> io::Result<()> {
            self.0.remove(name)
        }
        fn list(&self) -> io::Result<Vec<String>> {
            self.0.list()
        }
        fn is_at(&self, path: &Path) -> io::Result<bool> {
            self.0.is_at(path)
        }
        fn room(&self) -> io::Result<(u64, u64)> {
            Ok((self.1.free.load(Relaxed), u64::MAX))
        }
    }

    #[test]
    fn spares_follow_the_load_and_the_free_space() {
        let directory = tempfile::tempdir().unwrap();
        let usage = Arc::new(Usage::default());
        usage.free.store(u64::MAX, Relaxed);
        let folder = Metered(RealDisk.open_folder(directory.path()).unwrap(), usage.clone());
        let pool = SegmentPool::new(Box::new(folder));
        let mut next = 0;
        let mut spares_after = |segments: usize, len| {
            for _ in 0..segments {
                pool.start(WalSeq(next), len).unwrap();
                next += 1;
            }
            pool.trim(WalSeq(next)).unwrap();
            pool.folder.list().unwrap().len() - 1
        };

        assert_eq!(spares_after(2, 2 * SEGMENT), 0, "oversized segments are deleted");
        assert_eq!(spares_after(MAX_SPARES + 5, SEGMENT), MAX_SPARES);
        usage.created.store(0, Relaxed);
        assert_eq!(spares_after(10, SEGMENT), MAX_SPARES);
        pool.prepare();
        assert_eq!(usage.created.load(Relaxed), 0, "a steady load creates no file");
        assert_eq!(spares_after(0, SEGMENT), MAX_SPARES - 1);
        usage.free.store(AMPLE_SPACE, Relaxed);
        assert_eq!(spares_after(2, SEGMENT), 1);
    }
}
