//! Tests of the file WAL on a real directory: sealing races, torn writes, corruption and segment reuse.

use super::read::SegmentReader;
use super::{ALIGN, END, SEGMENT, SPARE, name};
use crate::recover::{Replayed, delete_log, replay};
use crate::wal::seal::{SealedLog, seal};
use crate::wal::{Record, Ticket, Wal, WalError, WalSettings};
use crate::{Store, layout};
use bytes::Bytes;
use futures_util::StreamExt;
use headwater_node_env::{DiskFile, Env, Folder};
use headwater_node_metadata::{Epoch, NodeId, Position, Session, StreamEpoch, StreamId, WalFormat, WalSeq};
use parking_lot::Mutex;
use rustix::io::Errno;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;

const N1: Session = Session { node: NodeId(1), epoch: Epoch(100) };
const N2: Session = Session { node: NodeId(2), epoch: Epoch(200) };

/// An eighth of a file.
const EIGHTH: usize = SEGMENT as usize / 8;

struct Setup {
    _folder: TempDir,
    store: Store,
    wal: Wal,
    open: PathBuf,
    sealed: PathBuf,
}

/// A directory on a local file system. A container's overlay file system does not qualify.
fn local_folder() -> TempDir {
    let disk = Env::real().disk;
    let places = [std::env::temp_dir(), "/dev/shm".into()];
    let local = places.iter().find(|place| disk.is_local(place).unwrap_or(false));
    TempDir::new_in(local.expect("the temporary directory or /dev/shm is on a local file system"))
        .expect("a directory")
}

async fn setup() -> Setup {
    let folder = local_folder();
    let store = Store::open(&format!("file://{}", folder.path().display()), Env::real()).expect("opened");
    let form = store.prepare_log(N1, WalFormat::Files).await.expect("made");
    assert_eq!(form, WalFormat::Files, "the tests need a local file system");
    let wal = Wal::spawn(&store, N1, 7, WalSettings::default(), Arc::new(()));
    let at = |path| store.file_path(&path).expect("a directory");
    let open = at(layout::log_folder(N1));
    let sealed = at(layout::sealed_folder(N1));
    Setup { _folder: folder, store, wal, open, sealed }
}

fn record(n: u64, len: usize) -> Record {
    Record {
        stream: StreamId(n % 3),
        epoch: StreamEpoch(1),
        start: Position(n),
        bytes: Bytes::from(vec![n as u8; len]),
        pointer: None,
        eof: false,
        meta: Bytes::from_static(b"meta"),
    }
}

async fn submit(wal: &Wal, record: Record) -> Ticket {
    let permit = wal.reserve(record.size()).await.expect("memory");
    wal.submit(permit, record)
}

async fn append(wal: &Wal, n: u64, len: usize) {
    assert_eq!(submit(wal, record(n, len)).await.await, Ok(WalSeq(n)));
}

async fn sealed(store: &Store, from: u64) -> SealedLog {
    seal(store, N1, 7, WalFormat::Files, WalSeq(from), N2).await.expect("sealed")
}

async fn replayed(store: &Store, log: &SealedLog) -> Vec<Replayed> {
    replay(store, log).map(Result::unwrap).collect().await
}

fn sound(n: u64, len: usize) -> Replayed {
    Replayed::Records { seq: WalSeq(n), records: vec![record(n, len)] }
}

impl Setup {
    /// Overwrites bytes in a segment of the sealed WAL.
    fn overwrite(&self, file: &str, offset: u64, bytes: &[u8]) {
        let file = self.store.env().disk.open(&self.sealed.join(file), false).expect("there");
        file.write_at(offset, bytes).expect("written");
    }

    fn list(&self) -> Vec<String> {
        let names = self.store.env().disk.list(&self.sealed).expect("sealed");
        names.iter().filter_map(|path| Some(path.file_name()?.to_str()?.to_owned())).collect()
    }

    /// Waits until a background thread has created a spare segment for the open WAL.
    async fn has_spare(&self) {
        let folder = self.store.env().disk.open_folder(&self.open).expect("open");
        for _ in 0..60_000 {
            if folder.list().expect("listed").iter().any(|name| name.starts_with(SPARE)) {
                return;
            }
            self.store.env().clock.sleep(Duration::from_millis(1)).await;
        }
        panic!("no spare segment was created");
    }
}

#[tokio::test]
async fn acknowledged_records_replay_and_sealed_wal_rejects_appends() {
    let setup = setup().await;
    let Setup { store, wal, .. } = &setup;
    for n in 0..20 {
        append(wal, n, 10).await;
    }
    wal.prove().await.expect("not sealed");
    assert_eq!(wal.counters().proofs, 1);
    assert_eq!(wal.counters().objects, 20, "checking the directory writes nothing");
    // A spare created later would be in the directory when the WAL is deleted.
    setup.has_spare().await;
    let log = sealed(store, 3).await;
    assert_eq!((log.from, log.end, log.form), (WalSeq(3), WalSeq(20), WalFormat::Files));
    assert_eq!(replayed(store, &log).await, (3..20).map(|n| sound(n, 10)).collect::<Vec<_>>());
    assert_eq!(wal.prove().await, Err(WalError::Fenced { at: WalSeq(19) }));
    assert!(wal.ended().borrow().is_some());
    assert!(wal.reserve(1).await.is_err());
    // Sealing again, from another node or after the files are deleted, finds the same end.
    assert_eq!(sealed(store, 3).await, log);
    assert!(delete_log(&store.on_any_server(), &log).await);
    assert_eq!(setup.list(), [END]);
    assert_eq!(sealed(store, 3).await, log);
    assert!(delete_log(&store.on_any_server(), &log).await);
}

/// Cases: ATT-05a.
#[tokio::test]
async fn seal_before_the_check_prevents_acknowledgement() {
    let setup = setup().await;
    let Setup { store, wal, .. } = &setup;
    append(wal, 0, 10).await;
    // The sealer has renamed but not read yet. The owner still writes and flushes to its directory.
    store.env().disk.rename_new(&setup.open, &setup.sealed).expect("renamed");
    assert_eq!(submit(wal, record(1, 10)).await.await, Err(WalError::Fenced { at: WalSeq(1) }));
    // Unacknowledged records may be present. Acknowledged ones must be.
    let log = sealed(store, 0).await;
    assert_eq!(log.end, WalSeq(2));
    assert_eq!(replayed(store, &log).await, [sound(0, 10), sound(1, 10)]);
}

/// Cases: ATT-05a.
#[tokio::test]
async fn missing_directory_is_an_error() {
    let setup = setup().await;
    let other = Session { epoch: Epoch(101), ..N1 };
    let error =
        seal(&setup.store, other, 7, WalFormat::Files, WalSeq(0), N2).await.expect_err("no directory");
    assert!(error.to_string().contains("neither") && error.to_string().contains("1/101"), "{error}");
    // Created before registration and never written: an empty WAL.
    let log = sealed(&setup.store, 0).await;
    assert_eq!((log.from, log.end), (WalSeq(0), WalSeq(0)));
    assert_eq!(submit(&setup.wal, record(0, 10)).await.await, Err(WalError::Fenced { at: WalSeq(0) }));
    // It is created only once.
    assert!(setup.store.prepare_log(other, WalFormat::Files).await.is_ok());
    assert!(setup.store.prepare_log(other, WalFormat::Files).await.is_err());
}

/// Cases: ATT-05b.
#[tokio::test]
async fn next_segment_uses_the_directory_handle() {
    let setup = setup().await;
    let Setup { store, wal, .. } = &setup;
    append(wal, 0, 7 * EIGHTH).await;
    let log = sealed(store, 0).await;
    // The next group needs a new file.
    assert_eq!(submit(wal, record(1, 7 * EIGHTH)).await.await, Err(WalError::Fenced { at: WalSeq(1) }));
    assert!(!setup.open.exists(), "the directory is not recreated");
    assert_eq!(log.end, WalSeq(1), "written after the end");
    assert_eq!(replayed(store, &log).await, [sound(0, 7 * EIGHTH)]);
}

/// Cases: ATT-05c.
#[tokio::test]
async fn seal_uses_the_registered_format() {
    let setup = setup().await;
    let objects = Session { epoch: Epoch(102), ..N1 };
    let form = setup.store.prepare_log(objects, WalFormat::Objects).await.expect("nothing to do");
    assert_eq!(form, WalFormat::Objects);
    let wal = Wal::spawn(&setup.store, objects, 7, WalSettings::default(), Arc::new(()));
    assert_eq!(submit(&wal, record(0, 10)).await.await, Ok(WalSeq(0)));
    let log = seal(&setup.store, objects, 7, form, WalSeq(0), N2).await.expect("sealed");
    assert_eq!(replayed(&setup.store, &log).await, [sound(0, 10)]);
    assert!(submit(&wal, record(1, 10)).await.await.is_err());
    // No object key can collide with the name of a WAL directory.
    for key in [layout::wal(N1, WalSeq(0)), layout::data_of(N1), layout::cluster(), layout::probes()] {
        assert!(!key.prefix_matches(&"files".into()));
    }
    let memory = Store::open("memory://", Env::real()).expect("opened");
    assert_eq!(memory.prepare_log(N1, WalFormat::Files).await.expect("objects"), WalFormat::Objects);
    let error = seal(&memory, N1, 7, WalFormat::Files, WalSeq(0), N2).await.expect_err("another store");
    assert!(error.to_string().contains("requires a file:// store"), "{error}");
}

/// Cases: ATT-05d.
#[tokio::test]
async fn file_wal_is_refused_where_names_may_be_stale() {
    // Kernel pseudo file systems do not count as local.
    let env = Env::real();
    assert!(!env.disk.is_local("/proc".as_ref()).expect("a file system"));
    let folder = local_folder();
    assert!(env.disk.is_local(folder.path()).expect("a file system"));
}

#[tokio::test]
async fn segments_roll_over_and_are_recycled() {
    let setup = setup().await;
    let Setup { store, wal, .. } = &setup;
    for n in 0..20 {
        append(wal, n, 3 * EIGHTH).await;
        if n == 12 {
            // Two groups per segment: 0 1, 2 3, … Everything below 9 is committed.
            assert_eq!(wal.backlog().0, 7);
            wal.forget_below(WalSeq(9)).delete(&store.on_any_server()).await;
            assert_eq!(wal.backlog(), (3, 4 * 3 * EIGHTH as u64));
        }
    }
    append(wal, 20, 20 * EIGHTH).await;
    append(wal, 21, 10).await;
    let log = sealed(store, 9).await;
    assert_eq!(log.end, WalSeq(22));
    let expected = (9..20).map(|n| sound(n, 3 * EIGHTH));
    let expected: Vec<_> = expected.chain([sound(20, 20 * EIGHTH), sound(21, 10)]).collect();
    assert!(replayed(store, &log).await == expected, "every group from the trim point on");
    // Trimmed segments are deleted or recycled.
    let files = setup.list().iter().filter(|name| name.ends_with(".log")).count();
    assert_eq!(files, 8, "{:?}", setup.list());
}

#[tokio::test]
async fn undeleted_segments_are_not_backlog() {
    let Setup { wal, .. } = &setup().await;
    for n in 0..6 {
        append(wal, n, 3 * EIGHTH).await;
    }
    assert_eq!(wal.backlog().0, 3);
    drop(wal.forget_below(WalSeq(6)));
    assert_eq!(wal.backlog().0, 1);
}

#[tokio::test]
async fn a_segment_can_mix_format_versions() {
    let setup = setup().await;
    let Setup { store, wal, open, .. } = &setup;
    append(wal, 0, 10).await;
    append(wal, 1, 10).await;
    let segment = store.env().disk.read(&open.join(name(0))).expect("written");
    assert_eq!([segment[8], segment[ALIGN as usize + 8]], [2, 2]);
    // The read has cached the block that this write replaces.
    append(wal, 2, 10).await;
    let log = sealed(store, 0).await;

    let first = crate::wal::format::encode(N1, 7, WalSeq(0), WalSeq(0), None, &[record(0, 10)]);
    setup.overwrite(&name(0), 0, &crate::format::header::in_version_1(first.concat()));
    assert_eq!(replayed(store, &log).await, [0, 1, 2].map(|n| sound(n, 10)));
}

/// The disk fills while the next segment is created. Recycling a trimmed segment unblocks the WAL.
#[tokio::test]
async fn abandoned_segment_does_not_end_the_wal() {
    let setup = setup().await;
    let Setup { store, wal, .. } = &setup;
    append(wal, 0, 5 * EIGHTH).await;
    append(wal, 1, 5 * EIGHTH).await;
    wal.forget_below(WalSeq(1)).delete(&store.on_any_server()).await;
    // It becomes the next segment, unless one is already being created.
    setup.has_spare().await;
    let begun = ["the beginning".into()];
    store.env().disk.create_new(&setup.open.join(name(2)), &begun).expect("written");
    append(wal, 2, 5 * EIGHTH).await;
    assert_eq!(sealed(store, 1).await.end, WalSeq(3));
}

#[tokio::test]
async fn stale_group_in_recycled_segment_is_ignored() {
    let setup = setup().await;
    let Setup { store, wal, .. } = &setup;
    for n in 0..3 {
        append(wal, n, 5 * EIGHTH).await;
    }
    wal.forget_below(WalSeq(2)).delete(&store.on_any_server()).await;
    // The segment of group 0 or 1 is recycled for 3, and still holds the old group after the new one.
    append(wal, 3, 10).await;
    append(wal, 4, 8 * EIGHTH).await;
    let log = sealed(store, 2).await;
    let expected = [sound(2, 5 * EIGHTH), sound(3, 10), sound(4, 8 * EIGHTH)];
    assert!(replayed(store, &log).await == expected);
}

#[tokio::test]
async fn torn_write_ends_the_wal() {
    let setup = setup().await;
    let Setup { store, wal, .. } = &setup;
    for n in 0..3 {
        append(wal, n, 10_000).await;
    }
    // The owner crashes during the third write: the header is on disk, the end is not.
    store.env().disk.rename_new(&setup.open, &setup.sealed).expect("renamed");
    setup.overwrite(&name(0), 2 * 3 * ALIGN + ALIGN, &[0; 100]);
    let log = sealed(store, 0).await;
    assert_eq!(log.end, WalSeq(2));
    assert_eq!(replayed(store, &log).await, [sound(0, 10_000), sound(1, 10_000)]);
}

/// Cases: OBJ-04.
#[tokio::test]
async fn inner_damage_is_reported_and_replay_continues() {
    let setup = setup().await;
    let Setup { store, wal, .. } = &setup;
    for n in 0..6 {
        append(wal, n, 10_000).await;
    }
    store.env().disk.rename_new(&setup.open, &setup.sealed).expect("renamed");
    // Damage one bit of group 1 and all of group 3, and truncate group 5.
    setup.overwrite(&name(0), 3 * ALIGN + 5_000, &[0xff]);
    setup.overwrite(&name(0), 9 * ALIGN, &[0; 3 * ALIGN as usize]);
    setup.overwrite(&name(0), 15 * ALIGN + 5_000, &[0xff]);
    let log = sealed(store, 0).await;
    assert_eq!(log.end, WalSeq(5));
    let found = replayed(store, &log).await;
    assert_eq!(found.len(), 5);
    for (n, found) in found.into_iter().enumerate() {
        match found {
            Replayed::Damaged { seq, object, reason, held, .. } => {
                assert!(n == 1 || n == 3);
                assert_eq!(seq, WalSeq(n as u64));
                assert!(object.contains("files/1/100"), "{object}");
                assert!(!reason.is_empty());
                assert_eq!(held.expect("its successor says")[0].stream, StreamId(n as u64 % 3));
            }
            other => assert_eq!(other, sound(n as u64, 10_000)),
        }
    }
}

/// Cases: OBJ-04.
#[tokio::test]
async fn damage_at_the_start_is_a_gap() {
    let setup = setup().await;
    let Setup { store, wal, .. } = &setup;
    for n in 0..3 {
        append(wal, n, 10_000).await;
    }
    store.env().disk.rename_new(&setup.open, &setup.sealed).expect("renamed");
    setup.overwrite(&name(0), 0, &[0; ALIGN as usize]);
    let log = sealed(store, 0).await;
    assert_eq!(log.end, WalSeq(3));
    let found = replayed(store, &log).await;
    assert!(matches!(&found[0], Replayed::Damaged { seq: WalSeq(0), .. }), "{:?}", found[0]);
    assert_eq!(found[1..], [sound(1, 10_000), sound(2, 10_000)]);
}

/// Cases: OBJ-04.
#[tokio::test]
async fn zeroed_segment_is_a_gap() {
    let setup = setup().await;
    let Setup { store, wal, .. } = &setup;
    for n in 0..3 {
        append(wal, n, 5 * EIGHTH).await;
    }
    let log = sealed(store, 0).await;
    setup.overwrite(&name(1), 0, &vec![0; SEGMENT as usize]);
    let found = replayed(store, &log).await;
    assert_eq!(found.len(), 3);
    assert!(matches!(&found[1], Replayed::Damaged { seq: WalSeq(1), held: Some(_), .. }), "{:?}", found[1]);
    assert!(found[2] == sound(2, 5 * EIGHTH));
}

/// Each group takes one block.
#[tokio::test]
async fn a_deleted_or_truncated_last_segment_is_loss() {
    for (from, len, is_lost) in [
        (0, None, true),
        (2, None, true),
        (0, Some(0), true),
        (2, Some(ALIGN), true),
        (0, Some(2 * ALIGN), true),
        (0, Some(2 * ALIGN + 20), true),
        (0, Some(4 * ALIGN), false),
    ] {
        let setup = setup().await;
        let Setup { store, wal, open, .. } = &setup;
        let disk = Env::real().disk;
        setup.has_spare().await;
        for n in 0..3 {
            append(wal, n, 10).await;
        }
        // With nothing committed, only the second spare shows that there was a segment.
        disk.write_atomic(&open.join(format!("{SPARE}9")), b"").expect("written");
        match len {
            Some(len) => disk.open(&open.join(name(0)), false).expect("there").set_len(len).expect("cut"),
            None => disk.remove(&open.join(name(0))).expect("deleted"),
        }
        let found = replayed(store, &sealed(store, from).await).await;
        let ends_in_loss = matches!(found.last(), Some(Replayed::Damaged { held: None, .. }));
        assert_eq!(ends_in_loss, is_lost, "from {from}, {len:?} bytes: {found:?}");
    }
}

/// A directory on a disk with bad blocks or transient errors.
#[derive(Debug)]
struct Faulty {
    folder: Box<dyn Folder>,
    passing: Arc<Mutex<Vec<Errno>>>,
    bad: Range<u64>,
}

#[derive(Debug)]
struct FaultyFile {
    file: Box<dyn DiskFile>,
    passing: Arc<Mutex<Vec<Errno>>>,
    bad: Range<u64>,
}

fn refuse(passing: &Mutex<Vec<Errno>>) -> io::Result<()> {
    passing.lock().pop().map_or(Ok(()), |error| Err(error.into()))
}

impl Folder for Faulty {
    fn create(&self, name: &str, len: u64) -> io::Result<Box<dyn DiskFile>> {
        self.folder.create(name, len)
    }
    fn open(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        refuse(&self.passing)?;
        let file = self.folder.open(name)?;
        let passing = self.passing.clone();
        Ok(Box::new(FaultyFile { file, passing, bad: self.bad.clone() }))
    }
    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.folder.rename(from, to)
    }
    fn remove(&self, name: &str) -> io::Result<()> {
        self.folder.remove(name)
    }
    fn list(&self) -> io::Result<Vec<String>> {
        refuse(&self.passing)?;
        self.folder.list()
    }
    fn is_at(&self, path: &Path) -> io::Result<bool> {
        self.folder.is_at(path)
    }
}

impl DiskFile for FaultyFile {
    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }
    fn len_at(&self, path: &Path) -> io::Result<Option<u64>> {
        self.file.len_at(path)
    }
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        refuse(&self.passing)?;
        let hits = offset < self.bad.end && self.bad.start < offset + buffer.len() as u64;
        if hits { Err(Errno::IO.into()) } else { self.file.read_at(offset, buffer) }
    }
    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.file.write_at(offset, bytes)
    }
    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }
    fn sync(&self) -> io::Result<()> {
        self.file.sync()
    }
}

impl Setup {
    /// Which groups of the sealed WAL are readable under these faults.
    async fn sound(&self, passing: &[Errno], bad: Range<u64>) -> Vec<bool> {
        let folder = self.store.env().disk.open_folder(&self.sealed).expect("sealed");
        let passing = Arc::new(Mutex::new(passing.to_vec()));
        let folder = Arc::new(Faulty { folder, passing, bad });
        let mut reader = SegmentReader::new(&self.store, folder, N1, 7, 0).await.expect("listed");
        let mut found = Vec::new();
        while let Some(groups) = reader.step().await {
            found.extend(groups.into_iter().map(|(_, group)| group.is_ok()));
        }
        found
    }
}

/// Three groups of three blocks each.
///
/// Cases: OBJ-04.
#[tokio::test(start_paused = true)]
async fn transient_read_errors_lose_nothing_unlike_bad_blocks() {
    let setup = setup().await;
    for n in 0..3 {
        append(&setup.wal, n, 10_000).await;
    }
    sealed(&setup.store, 0).await;
    let passing = [Errno::MFILE, Errno::NFILE, Errno::NOMEM, Errno::INTR, Errno::IO, Errno::IO];
    assert_eq!(setup.sound(&passing, 0..0).await, [true; 3]);
    let block = |n: u64| n * ALIGN..n * ALIGN + 1;
    assert_eq!(setup.sound(&[], block(4)).await, [true, false, true]);
    // At the end of the WAL, a torn write is indistinguishable from an acknowledged one.
    assert_eq!(setup.sound(&[], block(7)).await, [true, true, false]);
    assert_eq!(setup.sound(&[], block(9)).await, [true, true, true, false]);
    assert_eq!(setup.sound(&[], block(10)).await, [true; 3]);
}

#[tokio::test]
async fn client_bytes_are_never_parsed_as_a_group() {
    let setup = setup().await;
    let Setup { store, wal, .. } = &setup;
    append(wal, 0, 10).await;
    // A client that knows everything but the nonce sends forged groups as its payload.
    let forged = crate::wal::format::encode(N1, 8, WalSeq(5), WalSeq(5), None, &[record(5, 10)]).concat();
    let mut payload = vec![0; 64 << 10];
    for at in (0..payload.len() - 1024).step_by(512) {
        let len = forged.len().min(512);
        payload[at..at + len].copy_from_slice(&forged[..len]);
    }
    let carrier = Record { bytes: payload.into(), ..record(1, 0) };
    assert_eq!(submit(wal, carrier).await.await, Ok(WalSeq(1)));
    store.env().disk.rename_new(&setup.open, &setup.sealed).expect("renamed");
    // The enclosing group is torn, so its payload is scanned for headers.
    setup.overwrite(&name(0), ALIGN, &[0; 200]);
    let log = sealed(store, 0).await;
    assert_eq!(log.end, WalSeq(1));
    assert_eq!(replayed(store, &log).await, [sound(0, 10)]);
}

#[tokio::test]
async fn records_are_grouped_during_a_flush() {
    let setup = setup().await;
    let Setup { store, wal, .. } = &setup;
    let mut tickets = Vec::new();
    for n in 0..500 {
        tickets.push(submit(wal, record(n, 10)).await);
    }
    for ticket in tickets {
        ticket.await.expect("durable");
    }
    let counters = wal.counters();
    assert!(counters.objects < 100 && counters.largest_group > 10, "{counters:?}");
    assert_eq!((counters.overlapping, counters.in_flight_max), (0, 1));
    setup.has_spare().await;
    let log = sealed(store, 0).await;
    let mut records = Vec::new();
    for found in replayed(store, &log).await {
        let Replayed::Records { records: more, .. } = found else { panic!("{found:?}") };
        records.extend(more);
    }
    assert_eq!(records, (0..500).map(|n| record(n, 10)).collect::<Vec<_>>());
}

fn next_version_group(nonce: u128, seq: u64) -> Vec<u8> {
    let group = crate::wal::format::encode(N1, nonce, WalSeq(seq), WalSeq(seq), None, &[record(seq, 10)]);
    crate::format::header::with_next_version(group.concat())
}

#[tokio::test]
async fn unsupported_version_fails_the_seal() {
    // At offset 0 the nonce need not match: another version may store it elsewhere.
    for (seq, nonce, has_end) in [(0, 8, false), (1, 7, false), (1, 7, true)] {
        let setup = setup().await;
        let Setup { store, wal, .. } = &setup;
        append(wal, 0, 10).await;
        append(wal, 1, 10).await;
        store.env().disk.rename_new(&setup.open, &setup.sealed).expect("renamed");
        if has_end {
            sealed(store, 0).await;
        }
        setup.overwrite(&name(0), seq * ALIGN, &next_version_group(nonce, seq));
        let result = seal(store, N1, 7, WalFormat::Files, WalSeq(0), N2).await;
        let error = result.expect_err("unsupported version").to_string();
        let expected = format!("{}: unsupported format version 4, this build reads 3", name(0));
        assert!(error.contains(&expected), "{error}");
        assert_eq!(setup.sealed.join(END).exists(), has_end);
        assert!(setup.sealed.join(name(0)).exists());
    }
}

#[tokio::test]
async fn unsupported_version_without_the_nonce_is_client_data() {
    let setup = setup().await;
    let Setup { store, wal, .. } = &setup;
    append(wal, 0, 10).await;
    store.env().disk.rename_new(&setup.open, &setup.sealed).expect("renamed");
    // What a payload could leave at an aligned offset of a recycled segment.
    setup.overwrite(&name(0), ALIGN, &next_version_group(8, 1));
    assert_eq!(replayed(store, &sealed(store, 0).await).await, [sound(0, 10)]);
}

#[tokio::test]
async fn unsupported_version_fails_the_replay() {
    let setup = setup().await;
    let Setup { store, wal, .. } = &setup;
    append(wal, 0, 10).await;
    append(wal, 1, 10).await;
    let log = sealed(store, 0).await;
    setup.overwrite(&name(0), ALIGN, &next_version_group(7, 1));
    let first = replay(store, &log).next().await.expect("one result");
    let error = first.expect_err("unsupported version").to_string();
    assert!(error.contains(&format!("{}: unsupported format version 4,", name(0))), "{error}");
}

#[tokio::test]
async fn unsupported_end_marker_version_fails_the_seal_and_keeps_the_wal() {
    let setup = setup().await;
    let Setup { store, wal, .. } = &setup;
    append(wal, 0, 10).await;
    sealed(store, 0).await;
    setup.overwrite(END, 0, b"version 2\n\xff");
    let result = seal(store, N1, 7, WalFormat::Files, WalSeq(0), N2).await;
    let error = result.expect_err("unsupported version").to_string();
    assert!(error.contains("end: unsupported format version 2,"), "{error}");
    assert!(!crate::recover::delete_rest(&store.on_any_server(), N1, WalFormat::Files).await);
    assert!(setup.sealed.join(name(0)).exists());
}
