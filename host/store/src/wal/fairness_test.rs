//! Tests of how small and large records share a WAL.

use super::*;
use crate::testing::{Fault, Faults, Gate, Op};
use crate::{Kind, Store};
use headwater_node_env::Clock;
use headwater_node_env::sim::World;
use headwater_node_metadata::{Epoch, NodeId, Session};
use object_store::memory::InMemory;
use parking_lot::Mutex;
use proptest::prelude::*;
use std::collections::BTreeMap;

const SESSION: Session = Session { node: NodeId(1), epoch: Epoch(100) };
const SMALL: usize = 100;
const LARGE: usize = 100 << 10;
const HUGE: usize = 2 << 20;
/// The time that a slow write takes.
const SLOW: Duration = Duration::from_millis(100);

/// The stream and start of the records in each durable group.
#[derive(Default)]
struct Groups(Mutex<Vec<Vec<(u64, u64)>>>);

impl Sink for Groups {
    fn durable(&self, _: WalSeq, records: &[Record]) {
        self.0.lock().push(records.iter().map(|record| (record.stream.0, record.start.0)).collect());
    }
}

/// A WAL that writes one group of 150 KiB at a time.
struct Fixture {
    wal: Wal,
    faults: Faults,
    clock: Arc<dyn Clock>,
    groups: Arc<Groups>,
}

impl Fixture {
    fn new(settings: WalSettings) -> Fixture {
        let faults = Faults::default();
        let groups = Arc::new(Groups::default());
        let objects = faults.wrap(Arc::new(InMemory::new()));
        let store = Store::from_object_store(objects, Kind::S3, World::new(1).env("n1"));
        let settings = WalSettings { in_flight: Some(1), object_bytes: 150 << 10, ..settings };
        let wal = Wal::spawn(&store, SESSION, 7, settings, groups.clone());
        Fixture { wal, faults, clock: store.env().clock.clone(), groups }
    }

    fn submit(&self, stream: u64, start: u64, len: usize) -> Ticket {
        let stream = StreamId(stream);
        let epoch = StreamEpoch(1);
        let start = Position(start);
        let record = Record {
            stream,
            epoch,
            start,
            bytes: vec![0; len].into(),
            pointer: None,
            eof: false,
            meta: Bytes::new(),
        };
        self.wal.submit(self.wal.try_reserve(record.size()).expect("memory"), record)
    }

    /// Submits a huge record to stream 1, and runs `meanwhile` during its slow write.
    async fn write_slowly<T>(&self, meanwhile: impl FnOnce() -> T) -> T {
        self.submit(9, 0, SMALL).await.unwrap();
        let gate = Gate::default();
        self.faults.add(Op::Put, "wal/", Fault::Late(gate.clone()), 1);
        let huge = self.submit(1, 0, HUGE);
        self.clock.sleep(SLOW).await;
        let result = meanwhile();
        gate.open();
        huge.await.unwrap();
        result
    }

    async fn time(&self, ticket: Ticket) -> Duration {
        let started = self.clock.monotonic();
        ticket.await.unwrap();
        self.clock.monotonic() - started
    }

    /// The groups that hold these records, if they are all queued at once.
    async fn groups_of(self, records: &[(u64, usize)]) -> Vec<Vec<(u64, u64)>> {
        for (start, (stream, len)) in (0..).zip(records) {
            drop(self.submit(*stream, start, *len));
        }
        self.wal.shutdown().await;
        self.groups.0.lock().clone()
    }
}

#[tokio::test(start_paused = true)]
async fn small_records_overtake_only_other_streams() {
    let records = [(1, HUGE), (2, HUGE), (1, SMALL), (3, SMALL)];
    let groups = Fixture::new(WalSettings::default()).groups_of(&records).await;
    assert_eq!(groups, [[(3, 3)], [(1, 0)], [(2, 1)], [(1, 2)]]);
}

#[tokio::test(start_paused = true)]
async fn a_backlog_of_small_records_does_not_starve_a_large_one() {
    let records = [&[(1, HUGE)][..], &[(2, 60 << 10); 10]].concat();
    let groups = Fixture::new(WalSettings::default()).groups_of(&records).await;
    assert_eq!(groups[1], [(2, 3), (2, 4), (1, 0)]);
}

#[tokio::test(start_paused = true)]
async fn large_records_pause_after_one_has_delayed_another_stream() {
    let fixture = Fixture::new(WalSettings::default());
    let (large, small) =
        fixture.write_slowly(|| (fixture.submit(1, 1, HUGE), fixture.submit(2, 0, SMALL))).await;
    assert_eq!(fixture.time(small).await, Duration::ZERO);
    assert_eq!(fixture.time(fixture.submit(2, 1, SMALL)).await, Duration::ZERO);
    assert_eq!(fixture.time(large).await, 2 * SLOW);
}

#[tokio::test(start_paused = true)]
async fn large_records_that_delay_nobody_never_pause() {
    let fixture = Fixture::new(WalSettings::default());
    let (_, large) = fixture.write_slowly(|| (fixture.submit(1, 1, SMALL), fixture.submit(2, 0, HUGE))).await;
    assert_eq!(fixture.time(large).await, Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn large_records_leave_memory_for_small_ones() {
    let fixture = Fixture::new(WalSettings { memory_bytes: HUGE, ..WalSettings::default() });
    let _all = fixture.wal.reserve(HUGE).await.unwrap();
    assert!(fixture.wal.try_reserve(LARGE).is_none());
    fixture.submit(1, 0, SMALL).await.unwrap();
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn every_stream_keeps_its_order(
        records in prop::collection::vec((1..5u64, prop::sample::select(vec![SMALL, 60 << 10, LARGE])), 1..30),
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build()?;
        let groups = runtime.block_on(async { Fixture::new(WalSettings::default()).groups_of(&records).await });
        let mut last = BTreeMap::new();
        prop_assert_eq!(groups.concat().len(), records.len());
        for (stream, start) in groups.concat() {
            prop_assert!(last.insert(stream, start) < Some(start), "{groups:?}");
        }
    }
}
