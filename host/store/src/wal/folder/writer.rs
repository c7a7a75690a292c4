//! Appends groups to the segments of a file WAL through an open directory handle.

use super::segment::aligned;
use super::{SEGMENT, SPARE, name};
use crate::free_space::check_free_space;
use crate::store::Store;
use crate::wal::WalError;
use crate::wal::log::Log;
use bytes::Bytes;
use headwater_env::{BoxFuture, DiskFile, Folder, fail_point_blocking, is_flush_failure};
use headwater_metadata::{Session, WalSeq};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// A file WAL.
pub(crate) struct FolderLog {
    store: Store,
    session: Session,
    shared: Arc<Shared>,
}

struct Shared {
    folder: Box<dyn Folder>,
    path: PathBuf,
    state: Mutex<State>,
    /// Readable without locking `state`, which is held during fsync.
    files: AtomicU64,
    last: AtomicU64,
}

#[derive(Default)]
struct State {
    /// First sequence number of each segment, oldest first.
    files: VecDeque<u64>,
    /// The active segment.
    current: Option<ActiveSegment>,
    spare: bool,
    /// A spare segment is being created. Concurrent attempts would share a temporary file.
    preparing: bool,
}

struct ActiveSegment {
    file: Box<dyn DiskFile>,
    len: u64,
    offset: u64,
}

enum Failure {
    Transient(String),
    Permanent(WalError),
}

impl FolderLog {
    /// `folder` is the handle held since the session's directory was created.
    pub(crate) fn new(store: &Store, session: Session, folder: Box<dyn Folder>, path: PathBuf) -> FolderLog {
        let shared = Arc::new(Shared {
            folder,
            path,
            state: Mutex::default(),
            files: AtomicU64::new(0),
            last: AtomicU64::new(0),
        });
        let log = FolderLog { store: store.clone(), session, shared };
        log.prepare();
        log
    }

    /// Preallocates the next segment in the background.
    fn prepare(&self) {
        let shared = self.shared.clone();
        self.store.env().spawn_blocking(move || shared.prepare());
    }

    async fn append(&self, seq: WalSeq, parts: Vec<Bytes>) -> Result<(), WalError> {
        let frame = Bytes::from(padded(&parts));
        drop(parts);
        let mut backoff = self.store.backoff();
        loop {
            let (shared, frame) = (self.shared.clone(), frame.clone());
            let written = self.store.env().spawn_blocking(move || shared.append(seq, &frame)).await;
            match written {
                Ok(Ok(rolled)) => {
                    if rolled {
                        self.prepare();
                    }
                    return Ok(());
                }
                Ok(Err(Failure::Transient(reason))) => backoff.wait(&reason).await,
                Ok(Err(Failure::Permanent(error))) => {
                    if matches!(error, WalError::Fenced { .. }) {
                        tracing::warn!(session = %self.session, %seq, "fenced: the WAL is sealed");
                    }
                    return Err(error);
                }
                Err(error) => return Err(WalError::Failed(error.to_string().into())),
            }
        }
    }

    async fn check_unsealed(&self) -> Result<(), WalError> {
        let shared = self.shared.clone();
        let at = WalSeq(self.shared.last.load(Ordering::Relaxed));
        let checked = self.store.env().spawn_blocking(move || shared.check(at)).await;
        match checked {
            Ok(Err(Failure::Permanent(error))) => Err(error),
            Ok(Err(Failure::Transient(reason))) => Err(WalError::Failed(reason.into())),
            Ok(Ok(())) => Ok(()),
            Err(error) => Err(WalError::Failed(error.to_string().into())),
        }
    }
}

impl Log for FolderLog {
    fn write(&self, seq: WalSeq, parts: Vec<Bytes>) -> BoxFuture<'_, Result<(), WalError>> {
        Box::pin(self.append(seq, parts))
    }

    fn check(&self) -> Option<BoxFuture<'_, Result<(), WalError>>> {
        Some(Box::pin(self.check_unsealed()))
    }

    fn delete(&self, _: WalSeq, below: WalSeq) -> BoxFuture<'_, bool> {
        let shared = self.shared.clone();
        Box::pin(async move {
            let trimmed = self.store.env().spawn_blocking(move || shared.trim(below)).await;
            matches!(trimmed, Ok(Ok(())))
        })
    }

    fn in_flight(&self) -> usize {
        1
    }

    fn overlaps(&self) -> bool {
        // One fsync covers all earlier writes, so pipelining gains nothing.
        false
    }

    fn pieces(&self, groups: u64) -> u64 {
        // Committed segments pile up while deletion is suspended, and must not trigger endless commits.
        self.shared.files.load(Ordering::Relaxed).min(groups + 1)
    }
}

impl Shared {
    /// Writes and syncs a group, then checks for a seal. Returns true if a new segment was started.
    fn append(&self, seq: WalSeq, frame: &[u8]) -> Result<bool, Failure> {
        let mut state = self.state.lock();
        self.last.store(seq.0, Ordering::Relaxed);
        let fits = state.current.as_ref().is_some_and(|file| file.offset + frame.len() as u64 <= file.len);
        if !fits {
            self.roll(&mut state, seq, frame.len() as u64).map_err(failure)?;
        }
        if let Some(current) = &mut state.current {
            current.file.write_at(current.offset, frame).map_err(failure)?;
            // Planted bug: see tests/simulation/planted.rs.
            fail_point_blocking!("bug.ack_before_sync", {
                self.check(seq)?;
                current.offset += frame.len() as u64;
                return Ok(!fits);
            });
            current.file.sync().map_err(|error| failed(&error))?;
            fail_point_blocking!("store.wal.before_check");
            self.check(seq)?;
            current.offset += frame.len() as u64;
        }
        Ok(!fits)
    }

    /// The fencing check that must precede every acknowledgement.
    fn check(&self, at: WalSeq) -> Result<(), Failure> {
        match self.folder.is_at(&self.path) {
            Ok(true) => Ok(()),
            Ok(false) => Err(Failure::Permanent(WalError::Fenced { at })),
            Err(error) => Err(Failure::Transient(format!("{}: {error}", self.path.display()))),
        }
    }

    /// Starts the next segment.
    fn roll(&self, state: &mut State, seq: WalSeq, needed: u64) -> io::Result<()> {
        let name = name(seq.0);
        // A file left by an earlier attempt holds nothing acknowledged.
        self.folder.remove(&name)?;
        let (file, len) = if state.spare && needed <= SEGMENT {
            self.folder.rename(SPARE, &name)?;
            state.spare = false;
            (self.folder.open(&name)?, SEGMENT)
        } else {
            let len = needed.max(SEGMENT);
            let made = self.create(&name, len);
            // Remove a partial file so it does not hold the remaining space while we wait for more.
            (made.inspect_err(|_| drop(self.folder.remove(&name)))?, len)
        };
        state.files.push_back(seq.0);
        self.files.store(state.files.len() as u64, Ordering::Relaxed);
        state.current = Some(ActiveSegment { file, len, offset: 0 });
        Ok(())
    }

    fn create(&self, name: &str, len: u64) -> io::Result<Box<dyn DiskFile>> {
        check_free_space(&*self.folder, len)?;
        self.folder.create(name, len)
    }

    fn prepare(&self) {
        const UNFINISHED: &str = "spare.new";
        {
            let mut state = self.state.lock();
            if state.spare || state.preparing {
                return;
            }
            state.preparing = true;
        }
        let made = self.folder.remove(UNFINISHED).and_then(|()| self.create(UNFINISHED, SEGMENT));
        let made = made.and_then(|_| self.folder.rename(UNFINISHED, SPARE)).is_ok();
        if !made {
            // Out of space. The segment will be created on demand.
            drop(self.folder.remove(UNFINISHED));
        }
        let mut state = self.state.lock();
        state.spare |= made;
        state.preparing = false;
    }

    /// Removes segments that lie entirely before `below`, recycling one as the spare.
    fn trim(&self, below: WalSeq) -> io::Result<()> {
        let mut state = self.state.lock();
        while state.files.get(1).is_some_and(|second| *second <= below.0) {
            let Some(first) = state.files.front().copied() else { break };
            // A spare in preparation will take the same name.
            if state.spare || state.preparing {
                self.folder.remove(&name(first))?;
            } else {
                self.folder.rename(&name(first), SPARE)?;
                state.spare = true;
            }
            state.files.pop_front();
            self.files.store(state.files.len() as u64, Ordering::Relaxed);
        }
        Ok(())
    }
}

/// Concatenates `parts` and pads with zeros to the alignment.
fn padded(parts: &[Bytes]) -> Vec<u8> {
    let len: usize = parts.iter().map(Bytes::len).sum();
    let mut frame = Vec::with_capacity(aligned(len as u64) as usize);
    parts.iter().for_each(|part| frame.extend_from_slice(part));
    frame.resize(aligned(len as u64) as usize, 0);
    frame
}

fn failed(error: &io::Error) -> Failure {
    Failure::Permanent(WalError::Failed(format!("WAL segment I/O failed: {error}").into()))
}

fn failure(error: io::Error) -> Failure {
    match error.kind() {
        _ if is_flush_failure(&error) => failed(&error),
        // Space may be freed. Other errors on an open file are permanent.
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded | io::ErrorKind::Interrupted => {
            Failure::Transient(format!("WAL segment I/O failed: {error}"))
        }
        _ => failed(&error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;
    use std::path::Path;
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
            Shared {
                folder: Box::new(self.clone()),
                path: PathBuf::new(),
                state: Mutex::default(),
                files: AtomicU64::new(0),
                last: AtomicU64::new(0),
            }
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
    fn undeleted_segments_are_not_backlog() {
        let store = Store::open("memory://", headwater_env::Env::real()).unwrap();
        let session = Session { node: Default::default(), epoch: Default::default() };
        let log = FolderLog { store, session, shared: Arc::new(Full::new(false).log()) };
        log.shared.files.store(2_000, Ordering::Relaxed);
        assert_eq!([0, 10_000].map(|groups| log.pieces(groups)), [1, 2_000]);
    }

    #[test]
    fn one_spare_file_is_made_at_a_time() {
        let folder = Full::new(true);
        let shared = folder.log();
        std::thread::scope(|scope| {
            scope.spawn(|| shared.prepare());
            folder.gate.wait();
            shared.prepare();
            folder.gate.wait();
        });
        assert_eq!(folder.begun.load(Ordering::SeqCst), 1, "the second one left it to the first");
        shared.prepare();
        assert_eq!(folder.begun.load(Ordering::SeqCst), 2, "which found no room: that may have changed");
    }

    #[test]
    fn obj_04_half_a_file_does_not_stay_while_there_is_no_room() {
        let folder = Full::new(false);
        let written = folder.log().append(WalSeq(0), &[0; 4096]);
        assert!(matches!(written, Err(Failure::Transient(_))));
        assert_eq!(*folder.there.lock(), BTreeSet::new());
    }
}
