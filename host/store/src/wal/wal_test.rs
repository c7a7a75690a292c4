//! Tests of the object WAL under store faults.

use super::seal::{SealedLog, seal};
use super::*;
use crate::recover::{Replayed, delete_log, replay};
use crate::testing::{Fault, Faults, Gate, Op};
use crate::{Kind, Store, layout};
use futures_util::StreamExt;
use headwater_node_env::Env;
use headwater_node_env::sim::World;
use headwater_node_metadata::{Epoch, NodeId, Session, WalFormat};
use object_store::memory::InMemory;
use object_store::{ObjectStore, ObjectStoreExt};
use parking_lot::Mutex;
use std::time::Duration;

const N1: Session = Session { node: NodeId(1), epoch: Epoch(100) };
const N2: Session = Session { node: NodeId(2), epoch: Epoch(200) };
const NONCE: u128 = 77;

/// A faulty store and its fault-free backend.
fn stores() -> (Store, Store, Faults) {
    let below: Arc<dyn ObjectStore> = Arc::new(InMemory::new());
    let faults = Faults::default();
    let sound = Store::from_object_store(below, Kind::Memory, Env::real());
    (sound.wrapped(|objects| faults.wrap(objects)), sound, faults)
}

/// A faulty bucket.
fn bucket() -> (Store, Faults) {
    let faults = Faults::default();
    let objects = faults.wrap(Arc::new(InMemory::new()));
    (Store::from_object_store(objects, Kind::S3, World::new(1).env("n1")), faults)
}

fn start(store: &Store, session: Session) -> Wal {
    Wal::spawn(store, session, NONCE, WalSettings::default(), Arc::new(()))
}

fn record(stream: u64, start: u64, text: &str) -> Record {
    Record {
        stream: StreamId(stream),
        epoch: StreamEpoch(1),
        start: Position(start),
        bytes: Bytes::copy_from_slice(text.as_bytes()),
        pointer: None,
        eof: false,
        meta: Bytes::from_static(b"meta"),
    }
}

async fn submit(wal: &Wal, record: Record) -> Ticket {
    let permit = wal.reserve(record.size()).await.expect("memory");
    wal.submit(permit, record)
}

/// Runs all ready tasks without advancing time.
async fn settle() {
    for _ in 0..200 {
        tokio::task::yield_now().await;
    }
}

async fn read_back(store: &Store, log: &SealedLog) -> Vec<Record> {
    let mut all = Vec::new();
    let mut replayed = replay(store, log).map(Result::unwrap);
    while let Some(object) = replayed.next().await {
        match object {
            Replayed::Records { records, .. } => all.extend(records),
            damaged => panic!("{damaged:?}"),
        }
    }
    all
}

#[tokio::test(start_paused = true)]
async fn acknowledged_records_replay_in_order() {
    let (store, _, _) = stores();
    let wal = start(&store, N1);
    let mut tickets = Vec::new();
    for n in 0..100 {
        tickets.push(submit(&wal, record(n % 7, n, "x")).await);
        if n % 10 == 0 {
            settle().await;
        }
    }

    let mut last = WalSeq(0);
    for ticket in tickets {
        let seq = ticket.await.expect("durable");
        assert!(seq >= last);
        last = seq;
    }
    assert_eq!(wal.durable(), WalSeq(last.0 + 1));

    let log = seal(&store, N1, NONCE, WalFormat::Objects, WalSeq(0), N2).await.expect("sealed");
    assert_eq!(
        log,
        SealedLog {
            session: N1,
            nonce: NONCE,
            form: WalFormat::Objects,
            from: WalSeq(0),
            end: wal.durable()
        }
    );

    let records = read_back(&store, &log).await;
    assert_eq!(records.len(), 100);
    assert!(records.iter().enumerate().all(|(n, found)| *found == record(n as u64 % 7, n as u64, "x")));
}

#[tokio::test(start_paused = true)]
async fn waiting_records_share_the_next_object() {
    let (store, _, faults) = stores();
    let gate = Gate::default();
    faults.add(Op::Put, "wal/", Fault::Late(gate.clone()), 1);
    let settings = WalSettings { in_flight: Some(1), ..WalSettings::default() };
    let wal = Wal::spawn(&store, N1, NONCE, settings, Arc::new(()));
    let first = submit(&wal, record(1, 0, "x")).await;
    settle().await;
    let mut others = Vec::new();
    for n in 1..64 {
        others.push(submit(&wal, record(1, n, "x")).await);
    }
    settle().await;
    gate.open();
    assert_eq!(first.await, Ok(WalSeq(0)));
    for ticket in others {
        assert_eq!(ticket.await, Ok(WalSeq(1)));
    }
    let counters = wal.counters();
    assert_eq!((counters.objects, counters.records, counters.largest_group), (2, 64, 63));
    assert_eq!((counters.overlapping, counters.in_flight_max), (0, 1));
}

/// Stores a second object while the first is in flight. Returns how often that was observed.
async fn overlap(in_flight: usize) -> (u64, u64) {
    let (store, sound, faults) = stores();
    let gate = Gate::default();
    faults.add(Op::Put, layout::wal(N1, WalSeq(0)), Fault::Late(gate.clone()), 1);
    let settings = WalSettings { in_flight: Some(in_flight), ..WalSettings::default() };
    let wal = Wal::spawn(&store, N1, NONCE, settings, Arc::new(()));
    let mut first = submit(&wal, record(1, 0, "a")).await;
    settle().await;
    let mut second = submit(&wal, record(1, 1, "b")).await;
    settle().await;
    let stored = sound.objects().head(&layout::wal(N1, WalSeq(1))).await.is_ok();
    assert_eq!(stored, in_flight > 1);
    // Stored but not acknowledged, because its predecessor is not stored yet.
    assert!(futures_util::poll!(&mut second).is_pending());
    assert!(futures_util::poll!(&mut first).is_pending());
    assert_eq!(wal.durable(), WalSeq(0));
    gate.open();
    assert_eq!(first.await, Ok(WalSeq(0)));
    assert_eq!(second.await, Ok(WalSeq(1)));
    let counters = wal.counters();
    (counters.overlapping, counters.in_flight_max)
}

#[tokio::test(start_paused = true)]
async fn uploads_overlap_and_are_acknowledged_in_order() {
    assert_eq!(overlap(4).await, (1, 2));
    assert_eq!(overlap(1).await, (0, 1), "the counter must see that nothing overlapped");
}

#[tokio::test(start_paused = true)]
async fn sink_is_notified_in_order_before_tickets() {
    #[derive(Default)]
    struct RecordingSink(Mutex<Vec<(WalSeq, usize)>>);
    impl Sink for RecordingSink {
        fn durable(&self, seq: WalSeq, records: &[Record]) {
            self.0.lock().push((seq, records.len()));
        }
    }
    let (store, _, faults) = stores();
    let gate = Gate::default();
    faults.add(Op::Put, layout::wal(N1, WalSeq(0)), Fault::Late(gate.clone()), 1);
    let sink = Arc::new(RecordingSink::default());
    let wal = Wal::spawn(&store, N1, NONCE, WalSettings::default(), sink.clone());
    let first = submit(&wal, record(1, 0, "a")).await;
    settle().await;
    let second = submit(&wal, record(1, 1, "b")).await;
    settle().await;
    assert!(sink.0.lock().is_empty());
    // The first record is logged even though its ticket was dropped.
    drop(first);
    gate.open();
    second.await.expect("durable");
    assert_eq!(*sink.0.lock(), [(WalSeq(0), 1), (WalSeq(1), 1)]);
}

/// Cases: OBJ-03.
#[tokio::test(start_paused = true)]
async fn lost_response_is_not_a_conflict() {
    for fault in [
        Fault::AnswerLost,
        Fault::DoneThenConflict,
        Fault::DoneThenPrecondition,
        Fault::DoneThenHang,
        Fault::Conflict,
        Fault::Unavailable,
        Fault::Hang,
    ] {
        let (store, _, faults) = stores();
        let wal = start(&store, N1);
        faults.add(Op::Put, "wal/", fault.clone(), 3);
        for n in 0..5 {
            let ticket = submit(&wal, record(1, n, "x")).await;
            assert_eq!(ticket.await, Ok(WalSeq(n)), "{fault:?}");
        }
        assert_eq!(faults.failed(), 3, "{fault:?}");
        let lost = store.counters().snapshot().lost_answers;
        let done = !matches!(fault, Fault::Conflict | Fault::Unavailable | Fault::Hang);
        assert_eq!(lost > 0, done, "{fault:?}");
        let log = seal(&store, N1, NONCE, WalFormat::Objects, WalSeq(0), N2).await.expect("sealed");
        assert_eq!(read_back(&store, &log).await.len(), 5, "{fault:?}");
    }
}

/// Several pooled connections die silently, as when a load balancer goes away.
#[tokio::test(start_paused = true)]
async fn hung_put_is_retried_before_the_append_times_out() {
    let (store, faults) = bucket();
    faults.add(Op::Put, "wal/", Fault::Hang, 3);
    let wal = start(&store, N1);
    let ticket = submit(&wal, record(1, 0, "x")).await;
    let an_append = Duration::from_secs(10);
    assert_eq!(store.env().timeout(an_append, ticket).await, Some(Ok(WalSeq(0))));
    assert_eq!((store.counters().snapshot().retries, faults.asked(Op::Put)), (3, 4));
}

/// Connecting fails after several seconds.
#[tokio::test(start_paused = true)]
async fn unreachable_bucket_is_not_treated_as_slow() {
    let (refuses, faults) = bucket();
    let gate = Gate::default();
    let late = Faults::default();
    let store = refuses.wrapped(|objects| late.wrap(objects));
    late.add(Op::Put, "wal/", Fault::Late(gate.clone()), 1);
    faults.add(Op::Put, "wal/", Fault::Unavailable, 1);
    let path = layout::wal(N1, WalSeq(0));
    let parts = [Bytes::from_static(b"x")];
    let (created, ()) = tokio::join!(store.create_once(&path, &parts), async {
        store.env().clock.sleep(Duration::from_secs(5)).await;
        gate.open();
    });
    assert!(created.is_err(), "{created:?}");
    assert_eq!(store.slow_after(crate::metrics::stats::Method::Put, 1), None);
}

/// Each put takes three seconds and completes even if the sender gives up.
#[tokio::test(start_paused = true)]
async fn slow_bucket_gets_no_duplicate_requests() {
    let (store, faults) = bucket();
    let wal = start(&store, N1);
    for n in 0..5 {
        let gate = Gate::default();
        faults.add(Op::Put, layout::wal(N1, WalSeq(n)), Fault::Late(gate.clone()), u64::MAX);
        let ticket = submit(&wal, record(1, n, "x")).await;
        store.env().clock.sleep(Duration::from_secs(3)).await;
        gate.open();
        assert_eq!(ticket.await, Ok(WalSeq(n)));
    }
    assert_eq!(faults.asked(Op::Put), 6, "the first one, before it was known to be slow");
}

/// Cases: OBJ-03.
#[tokio::test(start_paused = true)]
async fn conflicting_writer_ends_the_session() {
    // The owner is paused before its put, a successor seals, and the owner resumes.
    let (store, sound, faults) = stores();
    let wal = start(&store, N1);
    submit(&wal, record(1, 0, "a")).await.await.expect("durable");
    let gate = Gate::default();
    faults.add(Op::Put, "wal/", Fault::Late(gate.clone()), 1);
    let late = submit(&wal, record(1, 1, "b")).await;
    settle().await;
    let log = seal(&sound, N1, NONCE, WalFormat::Objects, WalSeq(0), N2).await.expect("sealed");
    assert_eq!(log.end, WalSeq(1));
    gate.open();
    assert_eq!(late.await, Err(WalError::Fenced { at: WalSeq(1) }));
    let ended = wal.ended().borrow().clone();
    assert_eq!(ended, Some(WalError::Fenced { at: WalSeq(1) }));
    assert_eq!(wal.reserve(10).await.err(), ended);
    assert_eq!(wal.prove().await.err(), ended);
    assert_eq!(read_back(&sound, &log).await, [record(1, 0, "a")]);
}

/// Cases: ATT-06a.
#[tokio::test(start_paused = true)]
async fn sequence_number_never_changes_contents() {
    // A: put 0 = {r1} times out but is still in flight; r2 arrives; the first copy lands.
    let (store, sound, faults) = stores();
    let gate = Gate::default();
    faults.add(Op::Put, "wal/", Fault::Late(gate.clone()), 1);
    faults.add(Op::Put, "wal/", Fault::Unavailable, 3);
    let settings = WalSettings { in_flight: Some(1), ..WalSettings::default() };
    let wal = Wal::spawn(&store, N1, NONCE, settings, Arc::new(()));
    let first = submit(&wal, record(1, 0, "r1")).await;
    settle().await;
    store.env().clock.sleep(Duration::from_secs(16)).await;
    let second = submit(&wal, record(1, 2, "r2")).await;
    gate.open();
    assert_eq!(first.await, Ok(WalSeq(0)));
    assert_eq!(second.await, Ok(WalSeq(1)));
    let log = seal(&sound, N1, NONCE, WalFormat::Objects, WalSeq(0), N2).await.expect("sealed");
    assert_eq!(read_back(&sound, &log).await, [record(1, 0, "r1"), record(1, 2, "r2")]);

    // A process cloned with its memory: the same session and nonce, but different contents. Neither
    // mistakes the other's object for its own.
    let clone = start(&sound, Session { epoch: Epoch(101), ..N1 });
    let twin = start(&sound, Session { epoch: Epoch(101), ..N1 });
    clone_and_twin(&clone, &twin).await;
}

async fn clone_and_twin(clone: &Wal, twin: &Wal) {
    submit(clone, record(1, 0, "of the one")).await.await.expect("durable");
    let lost = submit(twin, record(1, 0, "of the other")).await.await;
    assert!(matches!(lost, Err(WalError::Failed(_))), "{lost:?}");
    assert!(twin.ended().borrow().is_some());
}

/// Cases: ATT-06b.
#[tokio::test(start_paused = true)]
async fn store_without_conditional_puts_is_rejected() {
    let (store, _, faults) = stores();
    store.probe().await.expect("a healthy store");
    faults.add(Op::Put, "probe/", Fault::IgnoreCondition, 2);
    let error = store.probe().await.expect_err("no conditional puts");
    assert!(error.to_string().contains("If-None-Match"), "{error}");
    for (op, right) in [(Op::Put, "create"), (Op::Get, "read"), (Op::List, "list"), (Op::Delete, "delete")] {
        let (store, _, faults) = stores();
        faults.add(op, "probe", Fault::Denied, 100);
        let error = store.probe().await.expect_err("a permission is missing").to_string();
        assert!(error.contains(&format!("probe failed to {right}")), "{error}");
        assert!(op == Op::List || error.contains("403"), "{error}");
    }
}

/// Cases: ATT-18.
#[tokio::test(start_paused = true)]
async fn proof_after_a_seal_fails() {
    let (store, sound, faults) = stores();
    let wal = start(&store, N1);
    for n in 0..8 {
        submit(&wal, record(1, n, "x")).await.await.expect("durable");
    }
    // 1. Put 8 is slow. 2. The seal is created at 8. 3. The empty object 9 is created.
    let gate = Gate::default();
    faults.add(Op::Put, layout::wal(N1, WalSeq(8)), Fault::Late(gate.clone()), 1);
    let slow = submit(&wal, record(1, 8, "x")).await;
    settle().await;
    let log = seal(&sound, N1, NONCE, WalFormat::Objects, WalSeq(0), N2).await.expect("sealed");
    assert_eq!(log.end, WalSeq(8));
    let prover = wal.clone();
    let proof = tokio::spawn(async move { prover.prove().await });
    settle().await;
    sound.objects().head(&layout::wal(N1, WalSeq(9))).await.expect("9 was created after the seal");
    assert!(!proof.is_finished());
    gate.open();
    assert_eq!(proof.await.expect("joined"), Err(WalError::Fenced { at: WalSeq(8) }));
    assert_eq!(slow.await, Err(WalError::Fenced { at: WalSeq(8) }));
    assert_eq!(read_back(&sound, &log).await.len(), 8, "objects after the seal are never read");
    let beyond = SealedLog { end: WalSeq(10), ..log };
    assert_eq!(
        replay(&sound, &beyond).map(Result::unwrap).count().await,
        8,
        "regardless of the end that a sealer assumed"
    );
}

#[tokio::test(start_paused = true)]
async fn one_proof_serves_all_earlier_callers() {
    let (store, _, faults) = stores();
    let gate = Gate::default();
    faults.add(Op::Put, "wal/", Fault::Late(gate.clone()), 1);
    let settings = WalSettings { in_flight: Some(1), ..WalSettings::default() };
    let wal = Wal::spawn(&store, N1, NONCE, settings, Arc::new(()));
    let first = submit(&wal, record(1, 0, "x")).await;
    settle().await;
    let mut proofs = Vec::new();
    for _ in 0..10 {
        let wal = wal.clone();
        proofs.push(tokio::spawn(async move { wal.prove().await }));
    }
    settle().await;
    assert!(
        proofs.iter().all(|proof| !proof.is_finished()),
        "the upload in flight started before their calls"
    );
    gate.open();
    first.await.expect("durable");
    for proof in proofs {
        proof.await.expect("joined").expect("proven");
    }
    let counters = wal.counters();
    assert_eq!((counters.objects, counters.empty, counters.proofs), (2, 1, 10));
}

#[tokio::test(start_paused = true)]
async fn either_seal_or_upload_wins_the_race() {
    // The upload succeeded but its response is delayed. The seal follows it, so the record counts.
    let (store, sound, faults) = stores();
    let gate = Gate::default();
    faults.add(Op::Put, "wal/", Fault::AnswerLate(gate.clone()), 1);
    let wal = start(&store, N1);
    let ticket = submit(&wal, record(1, 0, "x")).await;
    settle().await;
    let log = seal(&sound, N1, NONCE, WalFormat::Objects, WalSeq(0), N2).await.expect("sealed");
    assert_eq!(log.end, WalSeq(1));
    gate.open();
    assert_eq!(ticket.await, Ok(WalSeq(0)), "acknowledged and visible to the successor");
    assert_eq!(read_back(&sound, &log).await, [record(1, 0, "x")]);
    let next = submit(&wal, record(1, 1, "y")).await.await;
    assert_eq!(next, Err(WalError::Fenced { at: WalSeq(1) }));
}

#[tokio::test(start_paused = true)]
async fn records_below_the_seal_are_acknowledged() {
    // Object 1 cannot hit a seal while 0 is missing, because a seal takes the first unused number. So 1 is
    // fenced only when 0 exists, and 0 may be acknowledged afterwards.
    let (store, sound, faults) = stores();
    let gate = Gate::default();
    faults.add(Op::Put, layout::wal(N1, WalSeq(0)), Fault::AnswerLate(gate.clone()), 1);
    let wal = start(&store, N1);
    let first = submit(&wal, record(1, 0, "x")).await;
    settle().await;
    let log = seal(&sound, N1, NONCE, WalFormat::Objects, WalSeq(0), N2).await.expect("sealed");
    let second = submit(&wal, record(1, 1, "y")).await.await;
    assert_eq!(second, Err(WalError::Fenced { at: WalSeq(1) }));
    assert!(wal.ended().borrow().is_some());
    gate.open();
    assert_eq!(first.await, Ok(WalSeq(0)));
    assert_eq!(read_back(&sound, &log).await, [record(1, 0, "x")]);
}

#[tokio::test(start_paused = true)]
async fn repeated_and_concurrent_seals_agree() {
    let (store, sound, faults) = stores();
    let wal = start(&store, N1);
    for n in 0..40 {
        submit(&wal, record(1, n, "x")).await.await.expect("durable");
    }
    faults.add(Op::Put, "wal/", Fault::AnswerLost, 1);
    faults.add(Op::Get, "wal/", Fault::Unavailable, 5);
    let (one, two) = tokio::join!(
        seal(&store, N1, NONCE, WalFormat::Objects, WalSeq(0), N2),
        seal(&sound, N1, NONCE, WalFormat::Objects, WalSeq(3), N1)
    );
    let one = one.expect("sealed");
    let two = two.expect("sealed");
    assert_eq!((one.end, two.end), (WalSeq(40), WalSeq(40)));
    assert_eq!(
        seal(&sound, N1, NONCE, WalFormat::Objects, WalSeq(40), N2).await.expect("sealed").end,
        WalSeq(40)
    );
}

/// Cases: OBJ-07.
#[tokio::test(start_paused = true)]
async fn stale_listing_hides_no_record() {
    let (store, _, faults) = stores();
    let wal = start(&store, N1);
    for n in 0..30 {
        submit(&wal, record(1, n, "x")).await.await.expect("durable");
    }
    faults.hide(|path| layout::parse_wal(path).is_some_and(|(_, seq)| seq.0 > 10));
    let log = seal(&store, N1, NONCE, WalFormat::Objects, WalSeq(0), N2).await.expect("sealed");
    assert_eq!(read_back(&store, &log).await.len(), 30);
    assert_eq!(faults.asked(Op::List), 0, "nothing depends on a listing");
}

#[tokio::test(start_paused = true)]
async fn trim_deletes_below_the_point_where_sealing_starts() {
    let (store, sound, faults) = stores();
    let wal = start(&store, N1);
    for n in 0..10 {
        submit(&wal, record(n % 2, n, "x")).await.await.expect("durable");
    }

    // Stream 0 is committed up to 5 (its records 0, 2, 4), and stream 1 completely.
    let trim = wal.trim_point(|extent| extent.stream == StreamId(1) || extent.end <= Position(5));
    assert_eq!(trim, WalSeq(6));
    assert_eq!(wal.trim_point(|_| true), WalSeq(10));
    assert_eq!(wal.backlog(), (10, 10));

    faults.add(Op::Delete, "wal/", Fault::Unavailable, 3);
    wal.forget_below(trim).delete(&store.on_any_server()).await;
    wal.forget_below(trim).delete(&store.on_any_server()).await;
    assert_eq!(wal.backlog(), (4, 4));
    for seq in 0..10 {
        let exists = sound.objects().head(&layout::wal(N1, WalSeq(seq))).await.is_ok();
        assert_eq!(exists, seq >= 6, "{seq}");
    }

    let log = seal(&store, N1, NONCE, WalFormat::Objects, trim, N2).await.expect("sealed");
    assert_eq!(log.end, WalSeq(10));
    assert_eq!(read_back(&store, &log).await.len(), 4);

    // After recovery, everything but the seal is deleted. Node 10 is unaffected.
    let ten = start(&sound, Session { node: NodeId(10), epoch: Epoch(100) });
    submit(&ten, record(1, 0, "x")).await.await.expect("durable");
    assert!(delete_log(&store.on_any_server(), &log).await);
    let left = sound.list(layout::wal_of(N1)).await.expect("listed");
    assert_eq!(left, [layout::wal(N1, log.end)]);
    assert_eq!(sound.list(layout::wal_of(ten.session())).await.expect("listed").len(), 1);
    assert_eq!(seal(&store, N1, NONCE, WalFormat::Objects, log.end, N2).await.expect("sealed").end, log.end);
}

/// Cases: OBJ-04.
#[tokio::test(start_paused = true)]
async fn zeroed_object_is_reported_with_its_streams() {
    let (store, sound, _) = stores();
    let wal = start(&store, N1);
    for n in 0..6 {
        submit(&wal, record(n, 0, "x")).await.await.expect("durable");
    }

    for (seq, contents) in [(2, vec![0u8; 300]), (4, Vec::new())] {
        let path = layout::wal(N1, WalSeq(seq));
        sound.objects().put(&path, contents.into()).await.expect("damaged by hand");
    }

    let log = seal(&store, N1, NONCE, WalFormat::Objects, WalSeq(0), N2).await.expect("sealed");
    assert_eq!(log.end, WalSeq(6), "a damaged object still occupies its number");

    let replayed: Vec<_> = replay(&store, &log).map(Result::unwrap).collect().await;
    assert_eq!(replayed.len(), 6);
    for (n, object) in replayed.into_iter().enumerate() {
        match object {
            Replayed::Records { seq, records } => {
                assert_eq!((seq, records), (WalSeq(n as u64), vec![record(n as u64, 0, "x")]));
            }
            Replayed::Damaged { seq, object, reason, held, .. } => {
                assert!(n == 2 || n == 4);
                assert_eq!(object, layout::wal(N1, seq).to_string());
                assert!(reason.contains(if n == 2 { "zeros" } else { "header is truncated" }), "{reason}");
                let held = held.expect("its successor is intact");
                assert_eq!(held.len(), 1);
                assert_eq!((held[0].stream, held[0].end), (StreamId(n as u64), Position(1)));
            }
        }
    }
}

/// Cases: OBJ-04.
#[tokio::test(start_paused = true)]
async fn missing_object_does_not_end_the_wal() {
    for lost in [vec![0], vec![2, 3, 4], vec![1, 4]] {
        let (store, sound, _) = stores();
        let wal = start(&store, N1);
        for n in 0..6 {
            submit(&wal, record(n, 0, "x")).await.await.expect("durable");
        }

        let lose = |seq| {
            let sound = sound.clone();
            let path = layout::wal(N1, WalSeq(seq));
            async move { sound.objects().delete(&path).await.expect("deleted by hand") }
        };
        for seq in &lost {
            lose(*seq).await;
        }

        let log = seal(&store, N1, NONCE, WalFormat::Objects, WalSeq(0), N2).await.expect("sealed");
        assert_eq!(log.end, WalSeq(6), "{lost:?}");
        let is_damaged = |it| match it {
            Replayed::Damaged { seq, .. } => Some(seq.0),
            Replayed::Records { .. } => None,
        };
        let damaged: Vec<u64> = replay(&store, &log)
            .map(Result::unwrap)
            .collect::<Vec<_>>()
            .await
            .into_iter()
            .filter_map(is_damaged)
            .collect();
        assert_eq!(damaged, lost);

        // The last object is lost too, but the seal proves that it existed.
        lose(5).await;
        let again = seal(&store, N1, NONCE, WalFormat::Objects, WalSeq(0), N2).await.expect("sealed");
        assert_eq!(again, log);
    }
}

#[tokio::test(start_paused = true)]
async fn writes_during_the_end_search_are_replayed() {
    let (_, sound, _) = stores();
    let looks = Faults::default();
    let gate = Gate::default();
    let slow = sound.wrapped(|objects| looks.wrap(objects));
    let wal = start(&sound, N1);
    submit(&wal, record(1, 0, "x")).await.await.expect("durable");
    // Object 1 is checked before it is written, and object 2 afterwards.
    looks.add(Op::Get, layout::wal(N1, WalSeq(2)), Fault::Late(gate.clone()), 1);
    let sealing =
        tokio::spawn(async move { seal(&slow, N1, NONCE, WalFormat::Objects, WalSeq(0), N2).await });
    settle().await;
    for n in 1..4 {
        submit(&wal, record(1, n, "x")).await.await.expect("durable");
    }
    gate.open();
    let log = sealing.await.expect("joined").expect("sealed");
    assert_eq!((log.end, read_back(&sound, &log).await.len()), (WalSeq(4), 4));
}

#[tokio::test(start_paused = true)]
async fn slow_store_applies_backpressure() {
    let (store, _, faults) = stores();
    faults.add(Op::Put, "wal/", Fault::Unavailable, 200);
    let settings = WalSettings { memory_bytes: 1000, ..WalSettings::default() };
    let wal = Wal::spawn(&store, N1, NONCE, settings, Arc::new(()));
    assert!(matches!(wal.reserve(1001).await, Err(WalError::TooLarge { size: 1001, limit: 1000 })));
    let permit = wal.reserve(1000).await.expect("memory");
    let ticket = wal.submit(permit, record(1, 0, "x"));
    let env = store.env().clone();
    assert!(env.timeout(Duration::from_secs(30), wal.reserve(1)).await.is_none());
    ticket.await.expect("durable once the store recovers");
    wal.reserve(1000).await.expect("memory");
    assert!(faults.failed() > 10);
    assert!(store.counters().snapshot().retries > 10);
}

#[tokio::test(start_paused = true)]
async fn object_size_is_bounded_except_for_one_large_record() {
    let (store, _, faults) = stores();
    let gate = Gate::default();
    faults.add(Op::Put, "wal/", Fault::Late(gate.clone()), 1);
    let settings = WalSettings { in_flight: Some(1), object_bytes: 1000, ..WalSettings::default() };
    let wal = Wal::spawn(&store, N1, NONCE, settings, Arc::new(()));
    let mut tickets = vec![submit(&wal, record(1, 0, "x")).await];
    settle().await;
    let large = "y".repeat(5000);
    for text in [&large[..200], &large[..200], &large[..200], &large, &large[..200]] {
        tickets.push(submit(&wal, record(1, 1, text)).await);
    }
    gate.open();
    let mut numbers = Vec::new();
    for ticket in tickets {
        numbers.push(ticket.await.expect("durable").0);
    }
    assert_eq!(numbers, [0, 1, 1, 1, 2, 3]);
}

#[tokio::test(start_paused = true)]
async fn shutdown_flushes_submitted_records() {
    let (store, _, _) = stores();
    let wal = start(&store, N1);
    let ticket = submit(&wal, record(1, 0, "x")).await;
    wal.shutdown().await;
    assert_eq!(ticket.await, Ok(WalSeq(0)));
    let permit = wal_permit();
    assert_eq!(wal.submit(permit, record(1, 1, "y")).await, Err(WalError::Shutdown));
    assert_eq!(wal.reserve(1).await.err(), Some(WalError::Shutdown));
}

#[tokio::test(start_paused = true)]
async fn only_urgent_metadata_does_not_wait_for_the_interval() {
    let (store, _) = bucket();
    let settings = crate::wal::WalSettings { interval: Duration::from_millis(250), ..Default::default() };
    let wal = Wal::spawn(&store, N1, NONCE, settings, Arc::new(()));
    let now = || store.env().clock.monotonic().as_millis();
    for start in 0..2 {
        submit(&wal, record(1, start, "x")).await.await.expect("durable");
    }
    assert_eq!((wal.log_metadata("entries".into(), true).await, now()), (Ok(WalSeq(2)), 0));
    submit(&wal, record(1, 2, "x")).await.await.expect("durable");
    assert_eq!(now(), 250, "later records wait again");
    assert_eq!((wal.log_metadata("entries".into(), false).await, now()), (Ok(WalSeq(4)), 500));
}

#[tokio::test(start_paused = true)]
async fn interval_delays_writes_unless_idle_full_or_closing() {
    let (store, faults) = bucket();
    let interval = Duration::from_millis(250);
    let settings = crate::wal::WalSettings { object_bytes: 1000, interval, ..Default::default() };
    let wal = Wal::spawn(&store, N1, NONCE, settings, Arc::new(()));
    let clock = &store.env().clock;
    let progress = || (clock.monotonic().as_millis(), faults.asked(Op::Put));

    submit(&wal, record(1, 0, "x")).await.await.expect("durable");
    wal.prove().await.expect("unsealed");
    assert_eq!(progress(), (0, 2), "the first two groups");

    let early = submit(&wal, record(1, 1, "x")).await;
    clock.sleep(Duration::from_millis(100)).await;
    let late = submit(&wal, record(1, 2, "x")).await;
    assert_eq!(tokio::join!(early, late, wal.prove()), (Ok(WalSeq(2)), Ok(WalSeq(2)), Ok(())));
    assert_eq!(progress(), (250, 3), "one group for the interval");

    wal.prove().await.expect("unsealed");
    assert_eq!(progress(), (500, 4), "a proof alone");

    clock.sleep(Duration::from_millis(300)).await;
    submit(&wal, record(1, 3, "x")).await.await.expect("durable");
    assert_eq!(progress(), (800, 5), "idle");

    let first = submit(&wal, record(2, 0, &"x".repeat(600))).await;
    settle().await;
    let overflow = submit(&wal, record(3, 0, &"x".repeat(600))).await;
    first.await.expect("durable");
    settle().await;
    assert_eq!(progress(), (800, 6), "full");

    wal.shutdown().await;
    overflow.await.expect("durable");
    assert_eq!(progress(), (800, 7), "closing");
}

/// A permit from another WAL, which suffices to call `submit`.
fn wal_permit() -> Permit {
    let (store, _, _) = stores();
    let wal = start(&store, N2);
    futures_util::FutureExt::now_or_never(wal.reserve(1)).expect("free").expect("open")
}

#[tokio::test(start_paused = true)]
async fn dropping_the_handle_stops_the_wal() {
    let (store, _, faults) = stores();
    faults.add(Op::Put, "wal/", Fault::Hang, u64::MAX);
    let wal = start(&store, N1);
    let ticket = submit(&wal, record(1, 0, "x")).await;
    settle().await;
    drop(wal);
    assert_eq!(ticket.await, Err(WalError::Shutdown));
}

async fn put_next_version(store: &Store) {
    let object = format::encode(N1, NONCE, WalSeq(0), WalSeq(0), None, &[record(1, 0, "x")]).concat();
    let object = crate::format::header::with_next_version(object);
    store.objects().put(&layout::wal(N1, WalSeq(0)), object.into()).await.expect("stored");
}

async fn assert_seal_rejects_version(store: &Store) {
    let result = seal(store, N1, NONCE, WalFormat::Objects, WalSeq(0), N2).await;
    let error = result.expect_err("unsupported version").to_string();
    let path = layout::wal(N1, WalSeq(0));
    assert!(error.contains(&format!("{path}: unsupported format version 4, this build reads 3")), "{error}");
    assert_eq!(store.list(layout::wal_of(N1)).await.expect("listed"), [path]);
}

#[tokio::test(start_paused = true)]
async fn unsupported_version_fails_the_seal() {
    let (store, backend, faults) = stores();
    put_next_version(&backend).await;
    assert_seal_rejects_version(&store).await;
    assert_eq!(faults.asked(Op::Put), 0);
}

#[tokio::test(start_paused = true)]
async fn unsupported_version_that_races_the_seal_fails_it() {
    let (store, backend, faults) = stores();
    let gate = Gate::default();
    faults.add(Op::Put, "wal/", Fault::Late(gate.clone()), 1);
    tokio::join!(assert_seal_rejects_version(&store), async {
        settle().await;
        assert_eq!(faults.asked(Op::Put), 1, "the seal is in flight");
        put_next_version(&backend).await;
        gate.open();
    });
}

#[tokio::test(start_paused = true)]
async fn unsupported_version_fails_the_replay_and_is_not_deleted() {
    let (store, backend, _) = stores();
    put_next_version(&backend).await;
    let form = WalFormat::Objects;
    let path = layout::wal(N1, WalSeq(0));
    let log = SealedLog { session: N1, nonce: NONCE, form, from: WalSeq(0), end: WalSeq(1) };
    let first = replay(&store, &log).next().await.expect("one object");
    let error = first.expect_err("unsupported version").to_string();
    assert!(error.contains(&format!("{path}: unsupported format version 4,")), "{error}");
    crate::recover::delete_rest(&store.on_any_server(), N1, form).await;
    assert_eq!(store.list(layout::wal_of(N1)).await.expect("listed"), [path]);
}
