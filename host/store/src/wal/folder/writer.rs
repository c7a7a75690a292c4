//! Appends groups to the segments of a file WAL through an open directory handle.

use super::pool::SegmentPool;
use super::segment::aligned;
use super::{SEGMENT, name};
use crate::error::failure::{FailureKind, Reason};
use crate::metrics::health::Activity;
use crate::store::Store;
use crate::wal::WalError;
use crate::wal::log::Log;
use crate::{Pinned, layout};
use bytes::Bytes;
use headwater_node_env::serial::{SerialExecutor, WaitMode};
use headwater_node_env::{BoxFuture, DiskFile, Folder, WriteBuffer, fail_point_blocking, is_flush_failure};
use headwater_node_metadata::{Session, WalSeq};
use parking_lot::Mutex;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// A cut waits this often and long for a spare that is being created.
const CUT_ATTEMPTS: u32 = 20;
const CUT_DELAY: Duration = Duration::from_millis(100);
/// Larger groups take several writes.
const WRITE_BYTES: usize = SEGMENT as usize / 8;

/// A file WAL.
pub(crate) struct FolderLog {
    store: Store,
    session: Session,
    executor: SerialExecutor,
    shared: Arc<Shared>,
}

struct Shared {
    pool: SegmentPool,
    path: PathBuf,
    /// Where the directory is once it is sealed.
    sealed_path: PathBuf,
    state: Mutex<State>,
    /// The newest group. Readable without locking `state`, which is held during fsync.
    last: AtomicU64,
}

struct State {
    current: Option<ActiveSegment>,
    buffer: WriteBuffer,
}

struct ActiveSegment {
    file: Box<dyn DiskFile>,
    path: PathBuf,
    len: u64,
    offset: u64,
    /// The first group that must start another segment.
    until: u64,
}

enum Failure {
    Transient(Reason),
    Permanent(WalError),
}

impl FolderLog {
    /// `folder` is the handle held since the session's directory was created.
    pub(crate) fn new(store: &Store, session: Session, folder: Box<dyn Folder>, path: PathBuf) -> FolderLog {
        let sealed_path = store.file_path(&layout::sealed_folder(session)).unwrap_or_default();
        let shared = Arc::new(Shared::new(folder, path, sealed_path));
        let executor = SerialExecutor::new(store.env().clone());
        let log = FolderLog { store: store.clone(), session, executor, shared };
        log.prepare();
        log
    }

    /// Preallocates the next segment in the background.
    fn prepare(&self) {
        let shared = self.shared.clone();
        self.store.env().spawn_blocking(move || shared.pool.prepare());
    }

    async fn append(&self, seq: WalSeq, parts: Arc<[Bytes]>, mode: WaitMode) -> Result<(), WalError> {
        let stats = self.store.stats();
        let bytes = parts.iter().map(Bytes::len).sum();
        let started = self.store.now();

        let mut backoff = None;
        loop {
            let shared = self.shared.clone();
            let parts = parts.clone();
            match self.executor.run(mode, move || shared.append(seq, &parts)).await {
                Some(Ok(rolled)) => {
                    let now = self.store.now();
                    stats.wal_flushes.observe(now.saturating_sub(started));
                    stats.health.lock().record(Activity::FileWal, started..now, Ok(bytes));
                    if rolled {
                        self.prepare();
                    }
                    return Ok(());
                }
                Some(Err(Failure::Transient(reason))) => {
                    let time = started..self.store.now();
                    stats.health.lock().record(Activity::FileWal, time, Err(reason.clone()));
                    backoff.get_or_insert_with(|| self.store.backoff()).wait(&reason).await;
                }
                Some(Err(Failure::Permanent(error))) => {
                    if matches!(error, WalError::Fenced { .. }) {
                        tracing::info!(session = %self.session, %seq, "fenced: the WAL is sealed");
                    }
                    return Err(error);
                }
                None => return Err(WalError::Failed("WAL segment write panicked".into())),
            }
        }
    }

    async fn cut_segment(&self) -> io::Result<()> {
        let env = self.store.env();
        for _ in 0..CUT_ATTEMPTS {
            let shared = self.shared.clone();
            if env.blocking(move || shared.cut()).await? {
                return Ok(());
            }
            env.clock.sleep(CUT_DELAY).await;
        }
        Err(io::Error::other("no spare segment could be created"))
    }

    async fn check_unsealed(&self) -> Result<(), WalError> {
        let shared = self.shared.clone();
        let at = WalSeq(self.shared.last.load(Ordering::Relaxed));
        let checked = self.store.env().spawn_blocking(move || shared.check_between_writes(at)).await;
        match checked {
            Ok(Err(Failure::Permanent(error))) => Err(error),
            Ok(Err(Failure::Transient(reason))) => Err(WalError::Failed(reason.to_string().into())),
            Ok(Ok(())) => Ok(()),
            Err(error) => Err(WalError::Failed(error.to_string().into())),
        }
    }
}

impl Log for FolderLog {
    fn write(&self, seq: WalSeq, parts: Vec<Bytes>, mode: WaitMode) -> BoxFuture<'_, Result<(), WalError>> {
        Box::pin(self.append(seq, parts.into(), mode))
    }

    fn check(&self) -> Option<BoxFuture<'_, Result<(), WalError>>> {
        Some(Box::pin(self.check_unsealed()))
    }

    fn delete<'a>(&'a self, _: &'a Pinned, _: WalSeq, below: WalSeq) -> BoxFuture<'a, bool> {
        let shared = self.shared.clone();
        Box::pin(async move {
            let trimmed = self.store.env().spawn_blocking(move || shared.pool.trim(below)).await;
            matches!(trimmed, Ok(Ok(())))
        })
    }

    fn cut(&self) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(self.cut_segment())
    }

    fn in_flight(&self) -> usize {
        1
    }

    fn group_bytes(&self) -> usize {
        // A group that exceeds a segment cannot use a spare.
        SEGMENT as usize / 2
    }

    fn overlaps(&self) -> bool {
        // One fsync covers all earlier writes, so pipelining gains nothing.
        false
    }

    fn pieces(&self, groups: u64) -> u64 {
        // Committed segments pile up while deletion is suspended, and must not trigger endless commits.
        self.shared.pool.used().min(groups + 1)
    }
}

impl Shared {
    fn new(folder: Box<dyn Folder>, path: PathBuf, sealed_path: PathBuf) -> Shared {
        Shared {
            pool: SegmentPool::new(folder),
            path,
            sealed_path,
            state: Mutex::new(State { current: None, buffer: WriteBuffer::new(WRITE_BYTES) }),
            last: AtomicU64::new(0),
        }
    }

    /// Writes and syncs a group, then checks for a seal. Returns true if a new segment was started.
    fn append(&self, seq: WalSeq, parts: &[Bytes]) -> Result<bool, Failure> {
        let size = aligned(parts.iter().map(|part| part.len() as u64).sum());
        let state = &mut *self.state.lock();
        self.last.store(seq.0, Ordering::Relaxed);

        let fits =
            state.current.as_ref().is_some_and(|file| file.offset + size <= file.len && seq.0 < file.until);
        if !fits {
            let len = size.max(SEGMENT);
            let file = match self.pool.start(seq, len) {
                Ok(file) => file,
                Err(error) => return self.check_folder(seq).and(Err(failure(error))),
            };
            file.bypass_cache();
            let path = self.path.join(name(seq.0));
            state.current = Some(ActiveSegment { file, path, len, offset: 0, until: u64::MAX });
        }

        if let Some(current) = &mut state.current {
            state.buffer.write(&*current.file, current.offset, parts).map_err(failure)?;
            // Planted bug: see tests/simulation/workloads/planted.rs.
            fail_point_blocking!("bug.ack_before_sync", {
                self.check(current, seq)?;
                current.offset += size;
                return Ok(!fits);
            });
            current.file.sync().map_err(|error| failed(&error))?;
            fail_point_blocking!("store.wal.before_check");
            self.check(current, seq)?;
            current.offset += size;
        }
        Ok(!fits)
    }

    /// Ends the active segment after the newest group. Returns false if no spare is ready, because appends would
    /// then wait for one.
    fn cut(&self) -> io::Result<bool> {
        if !self.pool.renew_spares()? {
            return Ok(false);
        }
        let state = &mut *self.state.lock();
        // A retry of the newest group stays in its segment. Otherwise two segments could hold it.
        let next = self.last.load(Ordering::Relaxed) + 1;
        self.pool.recycle_from(next);
        if let Some(current) = &mut state.current {
            current.until = next;
        }
        Ok(true)
    }

    /// The fencing check that must precede every acknowledgement.
    fn check(&self, segment: &ActiveSegment, at: WalSeq) -> Result<(), Failure> {
        let len = segment.file.len_at(&segment.path).map_err(|error| lookup_failed(&segment.path, &error))?;
        if len == Some(segment.len) { Ok(()) } else { Err(self.explain_absence(&segment.path, at)) }
    }

    /// Does not wait for a write in progress, which checks its segment itself.
    fn check_between_writes(&self, at: WalSeq) -> Result<(), Failure> {
        let state = self.state.try_lock();
        match state.as_ref().and_then(|state| state.current.as_ref()) {
            Some(segment) => self.check(segment, at),
            None => self.check_folder(at),
        }
    }

    fn check_folder(&self, at: WalSeq) -> Result<(), Failure> {
        let is_there =
            self.pool.folder.is_at(&self.path).map_err(|error| lookup_failed(&self.path, &error))?;
        if is_there { Ok(()) } else { Err(self.explain_absence(&self.path, at)) }
    }

    /// Tells a seal from anything else that has taken `path` away.
    fn explain_absence(&self, path: &Path, at: WalSeq) -> Failure {
        match self.pool.folder.is_at(&self.sealed_path) {
            Ok(true) => Failure::Permanent(WalError::Fenced { at }),
            Ok(false) => Failure::Permanent(WalError::Removed(path.display().to_string().into())),
            Err(error) => lookup_failed(&self.sealed_path, &error),
        }
    }
}

fn lookup_failed(path: &Path, error: &io::Error) -> Failure {
    Failure::Transient(format!("{}: {error}", path.display()).into())
}

fn failed(error: &io::Error) -> Failure {
    Failure::Permanent(WalError::Failed(format!("WAL segment I/O failed: {error}").into()))
}

fn failure(error: io::Error) -> Failure {
    match error.kind() {
        _ if is_flush_failure(&error) => failed(&error),
        // Space may be freed. Other errors on an open file are permanent.
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded | io::ErrorKind::Interrupted => {
            Failure::Transient(Reason::new(
                FailureKind::of(&error),
                format!("WAL segment I/O failed: {error}"),
            ))
        }
        _ => failed(&error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;
    use std::sync::Barrier;
    use std::sync::atomic::AtomicUsize;

    /// A directory without space for a segment. The test controls when the first create fails.
    #[derive(Clone, Debug)]
    struct Full {
        begun: Arc<AtomicUsize>,
        gate: Arc<Barrier>,
        there: Arc<Mutex<BTreeSet<String>>>,
    }

    impl Full {
        /// `waiting`: whether the first file waits for the test.
        fn new(waiting: bool) -> Full {
            let begun = AtomicUsize::new(usize::from(!waiting));
            Full { begun: Arc::new(begun), gate: Arc::new(Barrier::new(2)), there: Arc::default() }
        }

        fn log(&self) -> Shared {
            Shared::new(Box::new(self.clone()), PathBuf::new(), PathBuf::new())
        }
    }

    impl Folder for Full {
        fn create(&self, name: &str, _: u64) -> io::Result<Box<dyn DiskFile>> {
            self.there.lock().insert(name.to_owned());
            if self.begun.fetch_add(1, Ordering::SeqCst) == 0 {
                self.gate.wait();
                self.gate.wait();
            }
            Err(io::ErrorKind::StorageFull.into())
        }
        fn open(&self, _: &str) -> io::Result<Box<dyn DiskFile>> {
            Err(io::ErrorKind::NotFound.into())
        }
        fn rename(&self, _: &str, _: &str) -> io::Result<()> {
            Ok(())
        }
        fn remove(&self, name: &str) -> io::Result<()> {
            self.there.lock().remove(name);
            Ok(())
        }
        fn list(&self) -> io::Result<Vec<String>> {
            Ok(Vec::new())
        }
        fn is_at(&self, _: &Path) -> io::Result<bool> {
            Ok(true)
        }
    }

    #[test]
    fn one_spare_is_created_at_a_time() {
        let folder = Full::new(true);
        let shared = folder.log();
        std::thread::scope(|scope| {
            scope.spawn(|| shared.pool.prepare());
            folder.gate.wait();
            shared.pool.prepare();
            folder.gate.wait();
        });
        assert_eq!(folder.begun.load(Ordering::SeqCst), 1, "the second one left it to the first");
        shared.pool.prepare();
        assert_eq!(folder.begun.load(Ordering::SeqCst), 2, "it hit a full disk, which may have space now");
    }

    /// Cases: OBJ-04.
    #[test]
    fn partial_segment_is_removed_on_a_full_disk() {
        let folder = Full::new(false);
        let written = folder.log().append(WalSeq(0), &["group".into()]);
        assert!(matches!(written, Err(Failure::Transient(_))));
        assert_eq!(*folder.there.lock(), BTreeSet::new());
    }
}
