//! Copies of slow requests, and what happens when they arrive late.

use crate::metrics::stats::Method;
use crate::recover::{delete_log, replay};
use crate::testing::{Fault, Faults, Gate, Op};
use crate::wal::seal::seal;
use crate::{Kind, Record, Store, Wal, WalError, WalSettings, cut_wal, is_wal_erased, layout};
use futures_util::StreamExt;
use headwater_node_env::sim::World;
use headwater_node_metadata::{Epoch, NodeId, Position, Session, StreamEpoch, StreamId, WalFormat, WalSeq};
use object_store::memory::InMemory;
use object_store::path::Path;
use std::sync::Arc;
use std::time::Duration;

const N1: Session = Session { node: NodeId(1), epoch: Epoch(100) };
const N2: Session = Session { node: NodeId(2), epoch: Epoch(200) };

struct Bucket {
    store: Store,
    faults: Faults,
}

impl Bucket {
    /// One that has made no request yet.
    fn unmeasured() -> Bucket {
        let faults = Faults::default();
        let objects = faults.wrap(Arc::new(InMemory::new()));
        Bucket { store: Store::from_object_store(objects, Kind::S3, World::new(1).env("n1")), faults }
    }

    /// One whose requests are hedged after 50 ms.
    async fn probed() -> Bucket {
        let bucket = Bucket::unmeasured();
        bucket.store.probe().await.unwrap();
        bucket
    }

    async fn timed<T>(&self, work: impl Future<Output = T>) -> (T, u128) {
        let started = self.store.now();
        (work.await, (self.store.now() - started).as_millis())
    }

    /// Returns the milliseconds that a create takes.
    async fn create(&self, key: &str) -> u128 {
        let (found, millis) = self.timed(self.store.create_object(&Path::from(key), "contents".into())).await;
        assert_eq!(found.unwrap(), None);
        millis
    }

    /// Returns the milliseconds that a read takes.
    async fn read(&self, key: &str) -> u128 {
        let (found, millis) = self.timed(self.store.read_object(&Path::from(key))).await;
        assert_eq!(found.unwrap().unwrap(), "contents");
        millis
    }

    /// Holds the next request, and lets it through after `millis`.
    fn delay(&self, op: Op, fault: fn(Gate) -> Fault, millis: u64) {
        let gate = Gate::default();
        let delay = self.store.env().clock.sleep(Duration::from_millis(millis));
        self.faults.add(op, "", fault(gate.clone()), 1);
        tokio::spawn(async move {
            delay.await;
            gate.open();
        });
    }

    fn wal(&self) -> Wal {
        Wal::spawn(&self.store, N1, 7, WalSettings::default(), Arc::new(()))
    }

    async fn wal_objects(&self) -> Vec<u64> {
        let listed = self.store.list(layout::wal_of(N1)).await.unwrap();
        listed.iter().filter_map(layout::parse_wal).map(|(_, seq)| seq.0).collect()
    }
}

async fn append(wal: &Wal, start: u64) -> Result<WalSeq, WalError> {
    let stream = StreamId(1);
    let epoch = StreamEpoch(1);
    let start = Position(start);
    let record =
        Record { stream, epoch, start, bytes: "x".into(), pointer: None, eof: false, meta: "".into() };
    wal.submit(wal.reserve(record.size()).await?, record).await
}

#[tokio::test(start_paused = true)]
async fn slow_requests_are_hedged_with_growing_delays() {
    for (hanging, millis) in [(0, 0), (1, 50), (2, 150), (3, 350), (4, 2_000)] {
        let bucket = Bucket::probed().await;
        bucket.faults.add(Op::Put, "", Fault::Hang, hanging);
        bucket.faults.add(Op::Get, "", Fault::Hang, hanging);
        assert_eq!([bucket.create("a").await, bucket.read("a").await], [millis; 2]);
        assert_eq!(bucket.store.stats().hedges(Method::Put), hanging.min(3));
    }
}

#[tokio::test(start_paused = true)]
async fn stalled_reads_are_resent_without_a_measurement() {
    for (stalls, millis) in [(0, 0), (1, 2_000), (2, 4_000), (3, 8_000)] {
        let bucket = Bucket::unmeasured();
        bucket.create("a").await;
        bucket.faults.add(Op::Get, "", Fault::Hang, stalls);
        assert_eq!((bucket.read("a").await, bucket.faults.asked(Op::Get)), (millis, stalls + 1));
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_response_is_used_after_a_resend() {
    let bucket = Bucket::probed().await;
    bucket.create("a").await;
    bucket.delay(Op::Get, Fault::Late, 3_000);
    bucket.faults.add(Op::Get, "", Fault::Hang, 10);
    assert_eq!(bucket.read("a").await, 3_000);
}

#[tokio::test(start_paused = true)]
async fn a_late_response_does_not_delay_the_next_hedge() {
    let bucket = Bucket::probed().await;
    bucket.delay(Op::Put, Fault::AnswerLate, 3_000);
    assert_eq!(bucket.create("a").await, 50);
    bucket.store.env().clock.sleep(Duration::from_secs(10)).await;
    bucket.faults.add(Op::Put, "", Fault::Hang, 1);
    assert_eq!(bucket.create("b").await, 50);
    assert_eq!(bucket.store.counters().snapshot().retries, 0);
    assert_eq!(bucket.store.condition(), Default::default());
}

#[tokio::test(start_paused = true)]
async fn a_store_that_throttles_gets_no_hedges() {
    let bucket = Bucket::probed().await;
    bucket.faults.add(Op::Put, "", Fault::Unavailable, 3);
    bucket.create("a").await;
    bucket.delay(Op::Put, Fault::Late, 1_000);
    assert_eq!(bucket.create("b").await, 1_000);
}

#[tokio::test(start_paused = true)]
async fn a_copy_that_conflicts_with_the_original_waits_for_it() {
    let bucket = Bucket::probed().await;
    bucket.delay(Op::Put, Fault::Late, 1_000);
    bucket.faults.add(Op::Put, "", Fault::Conflict, u64::MAX);
    assert_eq!(bucket.create("a").await, 1_000);
}

#[tokio::test(start_paused = true)]
async fn of_two_writers_with_copies_one_gets_the_key() {
    let bucket = Bucket::probed().await;
    let path = Path::from("a");
    bucket.delay(Op::Put, Fault::Late, 1_000);
    let (slow, quick) = tokio::join!(
        biased;
        bucket.store.create_object(&path, "slow".into()),
        bucket.store.create_object(&path, "contents".into()),
    );
    assert_eq!((slow.unwrap(), quick.unwrap()), (Some("contents".into()), None));
    bucket.store.wait_for_copies().await;
    bucket.read("a").await;
}

#[tokio::test(start_paused = true)]
async fn an_erasure_waits_for_a_copy_that_arrives_after_the_trim() {
    let bucket = Bucket::probed().await;
    let wal = bucket.wal();
    bucket.delay(Op::Put, Fault::Late, 3_000);
    append(&wal, 0).await.unwrap();
    let end = cut_wal(&wal).await.unwrap();
    wal.forget_below(end).delete(&bucket.store.on_any_server()).await;
    assert!(is_wal_erased(&wal, &bucket.store.on_any_server(), end).await);
    bucket.store.env().clock.sleep(Duration::from_secs(5)).await;
    assert_eq!(bucket.wal_objects().await, [0; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_copy_that_arrives_after_the_seal_changes_no_recovery() {
    let bucket = Bucket::probed().await;
    let store = &bucket.store;
    let wal = bucket.wal();
    bucket.delay(Op::Put, Fault::Late, 3_000);
    append(&wal, 0).await.unwrap();
    let log = seal(store, N1, 7, WalFormat::Objects, WalSeq(0), N2).await.unwrap();
    assert_eq!((log.end, replay(store, &log).map(Result::unwrap).count().await), (WalSeq(1), 1));
    assert!(delete_log(&store.on_any_server(), &log).await);
    store.wait_for_copies().await;
    assert_eq!(bucket.wal_objects().await, [0, 1]);
    assert_eq!(seal(store, N1, 7, WalFormat::Objects, WalSeq(0), N2).await.unwrap(), log);
    assert_eq!(append(&wal, 1).await, Err(WalError::Fenced { at: WalSeq(1) }));
}

#[tokio::test(start_paused = true)]
async fn a_seal_that_overtakes_all_copies_fences_the_writer() {
    let bucket = Bucket::probed().await;
    let wal = bucket.wal();
    bucket.delay(Op::Put, Fault::Late, 3_000);
    let sealing = async {
        bucket.store.env().clock.sleep(Duration::from_millis(10)).await;
        seal(&bucket.store, N1, 7, WalFormat::Objects, WalSeq(0), N2).await.unwrap().end
    };
    assert_eq!(tokio::join!(append(&wal, 0), sealing), (Err(WalError::Fenced { at: WalSeq(0) }), WalSeq(0)));
}
