//! The store on a real directory, with injected disk faults.

use bytes::Bytes;
use futures_util::StreamExt;
use headwater_node_env::{Disk, DiskFile, Env, FlushFailed, Folder, Lock};
use headwater_node_metadata::{
    Epoch, LogPoint, NodeId, ObjectKey, Position, Session, StreamEpoch, StreamId, WalFormat, WalSeq,
};
use headwater_node_store::recover::{Replayed, replay};
use headwater_node_store::testing::{Fault, Faults, Op};
use headwater_node_store::wal::seal::seal;
use headwater_node_store::{Kind, Record, Store, StoreError, Wal, WalError, WalSettings, collect, layout};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use tempfile::TempDir;

const N1: Session = Session { node: NodeId(1), epoch: Epoch(100) };
const N2: Session = Session { node: NodeId(2), epoch: Epoch(200) };

/// The machine's disk, with faults.
struct BadDisk {
    real: Arc<dyn Disk>,
    /// Creates left before the disk is full, and how many fail after that.
    room: AtomicI64,
    full: AtomicI64,
    /// Flushes of existing files that fail.
    bad_flushes: AtomicI64,
    /// Creates whose flush fails.
    bad_creates: AtomicI64,
    flushes: AtomicU64,
    log: Arc<BadLog>,
    /// Lives as long as the disk.
    _folder: Arc<TempDir>,
}

/// Faults of an open directory handle.
#[derive(Debug, Default)]
struct BadLog {
    /// File creations that fail because the disk is full.
    full: AtomicI64,
    /// Free-space checks that find only the reserve.
    cramped: AtomicI64,
    /// Flushes of a group that fail.
    bad_flushes: AtomicI64,
    /// Checks of the directory name that fail.
    bad_looks: AtomicI64,
    /// Directories that were opened through their parent, which syncs their entries.
    opened: Mutex<Vec<String>>,
    /// Renames the directory to this path before the next check.
    rename: Mutex<Option<(PathBuf, PathBuf)>>,
}

#[derive(Debug)]
struct BadFolder(Box<dyn Folder>, Arc<BadLog>);

#[derive(Debug)]
struct BadFile(Box<dyn DiskFile>, Arc<BadLog>);

impl Folder for BadFolder {
    fn create(&self, name: &str, len: u64) -> io::Result<Box<dyn DiskFile>> {
        if take(&self.1.full) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        Ok(Box::new(BadFile(self.0.create(name, len)?, self.1.clone())))
    }
    fn open(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        Ok(Box::new(BadFile(self.0.open(name)?, self.1.clone())))
    }
    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.0.rename(from, to)
    }
    fn remove(&self, name: &str) -> io::Result<()> {
        self.0.remove(name)
    }
    fn folder(&self, name: &str) -> io::Result<Box<dyn Folder>> {
        let opened = self.0.folder(name)?;
        self.1.opened.lock().expect("not poisoned").push(name.to_owned());
        Ok(Box::new(BadFolder(opened, self.1.clone())))
    }
    fn list(&self) -> io::Result<Vec<String>> {
        self.0.list()
    }
    fn is_at(&self, path: &Path) -> io::Result<bool> {
        self.0.is_at(path)
    }
    fn room(&self) -> io::Result<(u64, u64)> {
        Ok((if take(&self.1.cramped) { 64 << 20 } else { 1 << 40 }, 1 << 40))
    }
}

impl DiskFile for BadFile {
    fn len(&self) -> io::Result<u64> {
        self.0.len()
    }
    fn len_at(&self, path: &Path) -> io::Result<Option<u64>> {
        if take(&self.1.bad_looks) {
            return Err(io::ErrorKind::PermissionDenied.into());
        }
        if let Some((from, to)) = self.1.rename.lock().expect("not poisoned").take() {
            Env::real().disk.rename_new(&from, &to)?;
        }
        self.0.len_at(path)
    }
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.0.read_at(offset, buffer)
    }
    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.0.write_at(offset, bytes)
    }
    fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.set_len(len)
    }
    fn sync(&self) -> io::Result<()> {
        match take(&self.1.bad_flushes) {
            true => Err(io::Error::other("the medium is gone")),
            false => self.0.sync(),
        }
    }
}

fn take(count: &AtomicI64) -> bool {
    count.try_update(Ordering::SeqCst, Ordering::SeqCst, |n| (n > 0).then_some(n - 1)).is_ok()
}

impl Disk for BadDisk {
    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.real.create_dir_all(path)
    }
    fn list(&self, path: &Path) -> io::Result<Vec<PathBuf>> {
        self.real.list(path)
    }
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        self.real.read(path)
    }
    fn write_atomic(&self, path: &Path, contents: &[u8]) -> io::Result<()> {
        self.real.write_atomic(path, contents)
    }
    fn write_secret(&self, path: &Path, contents: &[u8]) -> io::Result<()> {
        self.real.write_secret(path, contents)
    }
    fn open(&self, path: &Path, create: bool) -> io::Result<Box<dyn DiskFile>> {
        self.real.open(path, create)
    }
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.real.rename(from, to)
    }
    fn remove(&self, path: &Path) -> io::Result<()> {
        self.real.remove(path)
    }
    fn lock(&self, path: &Path) -> io::Result<Box<dyn Lock>> {
        self.real.lock(path)
    }
    fn make_folder(&self, path: &Path) -> io::Result<Box<dyn Folder>> {
        Ok(Box::new(BadFolder(self.real.make_folder(path)?, self.log.clone())))
    }
    fn open_folder(&self, path: &Path) -> io::Result<Box<dyn Folder>> {
        Ok(Box::new(BadFolder(self.real.open_folder(path)?, self.log.clone())))
    }
    fn rename_new(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.real.rename_new(from, to)
    }
    fn is_local(&self, _: &Path) -> io::Result<bool> {
        Ok(true)
    }
    fn create_new(&self, path: &Path, contents: &[Bytes]) -> io::Result<()> {
        if !take(&self.room) && take(&self.full) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        self.real.create_new(path, contents)?;
        match take(&self.bad_creates) {
            true => Err(FlushFailed::wrap(io::Error::other("the medium is gone"))),
            false => Ok(()),
        }
    }
    fn flush(&self, path: &Path) -> io::Result<()> {
        self.flushes.fetch_add(1, Ordering::SeqCst);
        match take(&self.bad_flushes) {
            true => Err(FlushFailed::wrap(io::Error::other("the medium is gone"))),
            false => self.real.flush(path),
        }
    }
}

struct Setup {
    folder: Arc<TempDir>,
    disk: Arc<BadDisk>,
    store: Store,
    faults: Faults,
}

fn setup() -> Setup {
    let folder = Arc::new(TempDir::new().expect("a directory"));
    let mut env = Env::real();
    let disk = Arc::new(BadDisk {
        real: env.disk.clone(),
        room: AtomicI64::new(i64::MAX),
        full: AtomicI64::new(0),
        bad_flushes: AtomicI64::new(0),
        bad_creates: AtomicI64::new(0),
        flushes: AtomicU64::new(0),
        log: Arc::default(),
        _folder: folder.clone(),
    });
    env.disk = disk.clone();
    let faults = Faults::default();
    let url = format!("file://{}/store", folder.path().display());
    let store = Store::open(&url, env).expect("opened").wrapped(|objects| faults.wrap(objects));
    Setup { folder, disk, store, faults }
}

fn start(store: &Store) -> Wal {
    Wal::spawn(store, N1, 7, WalSettings::default(), Arc::new(()))
}

fn record(n: u64) -> Record {
    Record {
        stream: StreamId(1),
        epoch: StreamEpoch(1),
        start: Position(n),
        bytes: Bytes::from_static(b"x"),
        pointer: None,
        eof: false,
        meta: Bytes::new(),
    }
}

async fn append(wal: &Wal, n: u64) -> Result<WalSeq, WalError> {
    let record = record(n);
    let permit = wal.reserve(record.size()).await?;
    wal.submit(permit, record).await
}

async fn recovered(store: &Store) -> Vec<Replayed> {
    let log = seal(store, N1, 7, WalFormat::Objects, WalSeq(0), N2).await.expect("sealed");
    replay(store, &log).map(Result::unwrap).collect().await
}

#[tokio::test]
async fn directory_works_as_a_store() {
    let Setup { store, folder, .. } = setup();
    assert_eq!(store.kind(), Kind::File);
    store.probe().await.expect("proven");
    assert_eq!(store.cluster_id().await.expect("read"), None);
    store.claim_cluster(5).await.expect("claimed");
    store.claim_cluster(5).await.expect("its own is fine");
    assert_eq!(store.cluster_id().await.expect("read"), Some(5));
    let error = store.claim_cluster(6).await.expect_err("another cluster").to_string();
    assert!(error.contains("belongs to cluster") && error.ends_with(&format!("not {:032x}", 6)), "{error}");
    for (node, address) in [(10, "http://ten"), (1, "http://old"), (1, "http://one")] {
        store.put_peer(NodeId(node), address).await.expect("published");
    }
    let peers = store.peers().await.expect("read");
    assert_eq!(peers, [(NodeId(1), "http://one".into()), (NodeId(10), "http://ten".into())]);
    let wal = start(&store);
    for n in 0..20 {
        assert_eq!(append(&wal, n).await, Ok(WalSeq(n)));
    }
    // A second process that opens the same directory reads everything.
    let url = format!("file://{}/store", folder.path().display());
    let other = Store::open(&url, Env::real()).expect("opened");
    assert_eq!(recovered(&other).await.len(), 20);
    assert_eq!(append(&wal, 20).await, Err(WalError::Fenced { at: WalSeq(20) }));
}

#[tokio::test]
async fn invalid_url_is_rejected_clearly() {
    for (url, words) in [
        ("ftp://host/path", "unsupported scheme ftp; use file, s3, az, gs, postgres or memory"),
        ("nonsense", "relative URL"),
        ("s3://", "missing bucket name"),
        ("s3:///prefix", "missing bucket name"),
        ("file://host/path", "not a local file path"),
        ("file:///proc/nowhere", "invalid store URL file:///proc/nowhere"),
    ] {
        let error = Store::open(url, Env::real()).expect_err("refused").to_string();
        assert!(error.contains(words), "{error}");
    }
}

/// Cases: OBJ-04.
#[tokio::test]
async fn full_disk_makes_appends_wait() {
    let Setup { store, disk, .. } = setup();
    let wal = start(&store);
    disk.room.store(9, Ordering::SeqCst);
    disk.full.store(3, Ordering::SeqCst);
    for n in 0..15 {
        append(&wal, n).await.expect("eventually durable");
    }
    assert_eq!(disk.full.load(Ordering::SeqCst), 0);
    assert_eq!(store.counters().snapshot().retries, 3);
}

/// Unreferenced objects can be deleted, and there is space for the watermark that must be written first.
///
/// Cases: OBJ-04.
#[tokio::test]
async fn full_disk_can_be_emptied() {
    let Setup { store, disk, folder, .. } = setup();
    let url = format!("file://{}/store", folder.path().display());
    let other = Store::open(&url, store.env().clone()).expect("opened");
    let at = |index| LogPoint { term: 1, index };
    let garbage = ObjectKey { session: N1, number: 0 };
    let file = folder.path().join("store").join(layout::data(garbage).to_string());
    disk.create_dir_all(file.parent().expect("a directory")).expect("made");
    disk.real.write_atomic(&file, b"unlinked").expect("written");
    store.on_any_server().note_reached(at(1)).await.expect("there is free space");
    assert_eq!(other.reached().await.expect("read"), Some(at(1)));
    disk.room.store(0, Ordering::SeqCst);
    disk.full.store(i64::MAX, Ordering::SeqCst);
    // This is the only error that does not stop a starting node.
    let unproven = store.probe().await;
    assert!(matches!(unproven, Err(StoreError::Full(_))), "{unproven:?}");
    store.on_any_server().note_reached(at(5)).await.expect("without free space");
    // Its known watermark is gone, so it finds and uses the replacement.
    other.on_any_server().note_reached(at(7)).await.expect_err("the disk is full");
    other.on_any_server().note_reached(at(7)).await.expect("without free space");
    assert_eq!(Store::open(&url, Env::real()).expect("opened").reached().await.expect("read"), Some(at(7)));
    assert_eq!(collect::delete(&store.on_any_server(), &[garbage]).await, [garbage]);
    assert!(!file.exists());
}

/// Data directories may share the disk. Without free space, no node could start and empty the store.
///
/// Cases: OBJ-04.
#[tokio::test]
async fn store_leaves_a_reserve_of_free_space() {
    for form in [WalFormat::Objects, WalFormat::Files] {
        let Setup { store, disk, .. } = setup();
        disk.log.cramped.store(i64::MAX, Ordering::SeqCst);
        let unproven = store.probe().await;
        assert!(matches!(unproven, Err(StoreError::Full(_))), "{unproven:?}");
        store
            .on_any_server()
            .note_reached(LogPoint { term: 1, index: 1 })
            .await
            .expect("nothing is deleted without it");
        assert_eq!(store.prepare_log(N1, form).await.expect("made"), form);
        disk.log.cramped.store(3, Ordering::SeqCst);
        append(&start(&store), 0).await.expect("eventually durable");
        assert_eq!(disk.log.cramped.load(Ordering::SeqCst), 0);
    }
}

/// The directory is moved or unmounted under a running node, replaced by an empty one, and later restored.
///
/// Cases: OBJ-04.
#[tokio::test]
async fn missing_directory_blocks_writes() {
    let Setup { store, folder, .. } = setup();
    store.claim_cluster(1).await.expect("claimed");
    let wal = start(&store);
    append(&wal, 0).await.expect("durable");

    let here = folder.path().join("store");
    let away = folder.path().join("away");
    store.env().disk.rename(&here, &away).expect("moved");
    for empty in [false, true] {
        if empty {
            store.env().disk.create_dir_all(&here).expect("made");
        }
        let clock = store.env().clock.clone();
        tokio::select! {
            stored = append(&wal, 1) => panic!("{stored:?}"),
            () = clock.sleep(std::time::Duration::from_millis(300)) => {}
        }
        let error = store.probe().await.expect_err("not the store").to_string();
        assert!(error.contains("bucket or directory not found"), "{error}");
        store.prepare_log(N2, WalFormat::Files).await.expect_err("not the store");
    }

    std::fs::remove_dir(&here).expect("it has nothing in it");
    store.env().disk.rename(&away, &here).expect("back");
    append(&wal, 2).await.expect("durable");
    store.probe().await.expect("the store");

    let found = recovered(&store).await;
    let records = found.iter().map(|found| match found {
        Replayed::Records { records, .. } => records.len(),
        damaged => panic!("{damaged:?}"),
    });
    assert_eq!(records.sum::<usize>(), 4, "{found:?}");
}

/// The directory disappears briefly after the WAL is sealed.
///
/// Cases: OBJ-04.
#[tokio::test]
async fn missing_directory_loses_no_record() {
    for form in [WalFormat::Objects, WalFormat::Files] {
        let Setup { store, folder, .. } = setup();
        store.claim_cluster(1).await.expect("claimed");
        assert_eq!(store.prepare_log(N1, form).await.expect("made"), form);
        let wal = start(&store);
        for n in 0..3 {
            append(&wal, n).await.expect("durable");
        }
        let log = seal(&store, N1, 7, form, WalSeq(0), N2).await.expect("sealed");
        let here = folder.path().join("store");
        let away = folder.path().join("away");
        store.env().disk.rename(&here, &away).expect("moved");
        let (found, ()) = tokio::join!(replay(&store, &log).map(Result::unwrap).collect::<Vec<_>>(), async {
            store.env().clock.sleep(std::time::Duration::from_millis(500)).await;
            store.env().disk.rename(&away, &here).expect("back");
        });
        assert_eq!(found.len(), 3);
        assert!(found.iter().all(|found| matches!(found, Replayed::Records { .. })), "{found:?}");
    }
}

/// Another process or thread has created the directory but not synced it yet.
///
/// Cases: OBJ-04.
#[tokio::test]
async fn existing_directory_is_synced_before_a_put_succeeds() {
    let Setup { store, disk, folder, .. } = setup();
    disk.create_dir_all(&folder.path().join("store/wal/1/100")).expect("made");
    append(&start(&store), 0).await.expect("durable");
    assert_eq!(*disk.log.opened.lock().expect("not poisoned"), ["wal", "1", "100"]);
}

#[tokio::test]
async fn a_failed_flush_ends_the_session() {
    let Setup { store, disk, .. } = setup();
    let wal = start(&store);
    append(&wal, 0).await.expect("durable");
    disk.bad_creates.store(1, Ordering::SeqCst);
    let error = append(&wal, 1).await.expect_err("not known to be durable");
    assert!(error.to_string().contains("flush failed"), "{error}");
    assert_eq!(append(&wal, 2).await, Err(error), "nothing is accepted afterwards");
}

/// Cases: ATT-24b.
#[tokio::test]
async fn existing_object_is_synced_before_it_is_trusted() {
    let Setup { store, disk, faults, .. } = setup();
    let wal = start(&store);
    // The first put created the object but its response was lost. The second finds the object.
    faults.add(Op::Put, "wal/", Fault::AnswerLost, 1);
    append(&wal, 0).await.expect("durable");
    assert_eq!(disk.flushes.load(Ordering::SeqCst), 1);
    assert_eq!(store.counters().snapshot().lost_answers, 1);
    faults.add(Op::Put, "wal/", Fault::AnswerLost, 1);
    disk.bad_flushes.store(1, Ordering::SeqCst);
    let error = append(&wal, 1).await.expect_err("not flushed");
    assert!(error.to_string().contains("flush failed"), "{error}");
}

/// Cases: OBJ-04.
#[tokio::test]
async fn power_loss_leftovers_are_handled() {
    let Setup { store, folder, disk, .. } = setup();
    let wal = start(&store);
    for n in 0..4 {
        append(&wal, n).await.expect("durable");
    }
    let file = |seq: u64| folder.path().join("store").join(layout::wal(N1, WalSeq(seq)).to_string());
    // The owner left an unfinished file under the next number, and one object is empty.
    let mut unfinished = file(4).into_os_string();
    unfinished.push("#4711000001");
    disk.real.write_atomic(Path::new(&unfinished), b"half").expect("written");
    disk.real.write_atomic(&file(1), b"").expect("written");
    disk.real.write_atomic(&file(2), &[0; 200]).expect("written");
    let replayed = recovered(&store).await;
    assert_eq!(replayed.len(), 4, "unfinished files are not part of the WAL");
    for (n, object) in replayed.iter().enumerate() {
        match object {
            Replayed::Records { .. } => assert!(n == 0 || n == 3),
            Replayed::Damaged { object, .. } => {
                assert!(n == 1 || n == 2);
                assert!(object.ends_with(&format!("1/100/{n:020}")), "{object}");
            }
        }
    }
    assert_eq!(collect::delete_unfinished(&store, N1).await, 1);
    assert!(!Path::new(&unfinished).exists());
    assert!(file(3).exists());
}

#[tokio::test]
async fn owner_stops_at_a_foreign_object() {
    let Setup { store, folder, disk, .. } = setup();
    let wal = start(&store);
    append(&wal, 0).await.expect("durable");
    let file = folder.path().join("store").join(layout::wal(N1, WalSeq(1)).to_string());
    disk.real.write_atomic(&file, b"").expect("written");
    let error = append(&wal, 1).await.expect_err("taken").to_string();
    assert!(error.contains("wal/1/100/00000000000000000001 is damaged"), "{error}");
}

async fn start_files(store: &Store) -> Wal {
    let form = store.prepare_log(N1, WalFormat::Files).await.expect("made");
    assert_eq!(form, WalFormat::Files);
    start(store)
}

#[tokio::test]
async fn file_wal_waits_for_space_and_retries_transient_errors() {
    let Setup { store, disk, .. } = setup();
    disk.log.full.store(3, Ordering::SeqCst);
    let wal = start_files(&store).await;
    for n in 0..5 {
        disk.log.bad_looks.store(n, Ordering::SeqCst);
        assert_eq!(append(&wal, n as u64).await, Ok(WalSeq(n as u64)));
    }
    assert_eq!(disk.log.full.load(Ordering::SeqCst), 0);
    assert!(store.counters().snapshot().retries >= 10);
    let log = seal(&store, N1, 7, WalFormat::Files, WalSeq(0), N2).await.expect("sealed");
    assert_eq!(log.end, WalSeq(5));
    let found: Vec<_> = replay(&store, &log).map(Result::unwrap).collect().await;
    assert!(found.iter().all(|found| matches!(found, Replayed::Records { .. })), "{found:?}");
}

#[tokio::test]
async fn failed_file_wal_flush_ends_the_session() {
    let Setup { store, disk, .. } = setup();
    let wal = start_files(&store).await;
    append(&wal, 0).await.expect("durable");
    disk.log.bad_flushes.store(1, Ordering::SeqCst);
    let error = append(&wal, 1).await.expect_err("not known to be durable");
    assert!(error.to_string().contains("the medium is gone"), "{error}");
    assert_eq!(append(&wal, 2).await, Err(error), "nothing is accepted afterwards");
}

/// Cases: ATT-05a.
#[tokio::test]
async fn rename_between_flush_and_check_prevents_acknowledgement() {
    let Setup { store, disk, folder, .. } = setup();
    let wal = start_files(&store).await;
    append(&wal, 0).await.expect("durable");
    let at = |path: object_store::path::Path| folder.path().join("store").join(path.to_string());
    let rename = (at(layout::log_folder(N1)), at(layout::sealed_folder(N1)));
    *disk.log.rename.lock().expect("not poisoned") = Some(rename);
    assert_eq!(append(&wal, 1).await, Err(WalError::Fenced { at: WalSeq(1) }));
    assert_eq!(append(&wal, 2).await, Err(WalError::Fenced { at: WalSeq(1) }));
    // The successor renamed first and now reads all acknowledged records, and possibly more.
    let log = seal(&store, N1, 7, WalFormat::Files, WalSeq(0), N2).await.expect("sealed");
    assert_eq!(replay(&store, &log).map(Result::unwrap).collect::<Vec<_>>().await.len(), 2);
}
