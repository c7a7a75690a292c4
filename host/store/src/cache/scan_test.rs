//! Round trips, request counts and memory bounds of reads.

use super::*;
use crate::object::{Keys, Writer, put};
use crate::{MemoryBudget, layout};
use futures_util::{FutureExt, TryStreamExt};
use headwater_node_env::Env;
use headwater_node_env::sim::World;
use headwater_node_metadata::{Epoch, NodeId, Session, StreamEpoch, StreamId};
use object_store::ObjectStoreExt;
use object_store::memory::InMemory;
use object_store::throttle::{ThrottleConfig, ThrottledStore};
use std::time::Duration;

const MIB: usize = 1 << 20;
const ROUND_TRIP: Duration = Duration::from_millis(30);

fn bucket(latency: Duration) -> Store {
    let config = ThrottleConfig { wait_get_per_call: latency, ..ThrottleConfig::default() };
    let objects = Arc::new(ThrottledStore::new(InMemory::new(), config));
    Store::from_object_store(objects, Kind::Memory, World::new(1).env("n1"))
}

fn directory() -> (tempfile::TempDir, Store) {
    let root = tempfile::tempdir().unwrap();
    let store = Store::open(&format!("file://{}", root.path().display()), Env::real()).unwrap();
    (root, store)
}

struct Fixture {
    store: Store,
    cache: BlockCache,
    runs: Vec<Run>,
    bytes: Bytes,
}

impl Fixture {
    /// Stores each run in its own object, after a run of another stream.
    async fn new(store: Store, lens: &[usize]) -> Fixture {
        let total: usize = lens.iter().sum();
        let bytes = Bytes::from((0..251).collect::<Vec<u8>>().repeat(total / 251 + 1)).slice(..total);
        let keys = Keys::new(Session { node: NodeId(1), epoch: Epoch(100) }, 7);
        let mut runs = Vec::new();
        let mut at = 0;
        for len in lens {
            let mut writer = Writer::new(7);
            writer.add(StreamId(1), StreamEpoch(1), Position(0), [Bytes::from("other")], None, false);
            writer.add(
                StreamId(2),
                StreamEpoch(1),
                Position(at as u64),
                [bytes.slice(at..at + len)],
                None,
                false,
            );
            let object = writer.finish(&keys);
            put(&store, &object).await.unwrap();
            runs.push(object.runs[1].run.unwrap());
            at += len;
        }
        Fixture { cache: BlockCache::new(&store, 4 << 20, 256 << 10), store, runs, bytes }
    }

    fn scan(&self, from: usize, to: usize) -> BoxStream<'static, Result<Bytes, ReadError>> {
        self.cache.read_runs(self.runs.iter().map(|run| (*run, Position(from as u64)..Position(to as u64))))
    }

    fn gets(&self) -> u64 {
        self.store.counters().snapshot().gets
    }

    /// Checks the bytes of a read, and returns its round trips and requests.
    async fn read(&self, mut from: usize, to: usize) -> (u128, u64) {
        let clock = &self.store.env().clock;
        let started = clock.monotonic();
        let gets = self.gets();
        let mut scan = self.scan(from, to);
        while let Some(piece) = scan.try_next().await.unwrap() {
            assert!(piece == self.bytes[from..from + piece.len()], "wrong bytes at {from}");
            from += piece.len();
        }
        assert_eq!(from, to);
        ((clock.monotonic() - started).as_millis() / ROUND_TRIP.as_millis(), self.gets() - gets)
    }
}

#[tokio::test(start_paused = true)]
async fn small_runs_are_fetched_in_parallel_without_indexes() {
    let fixture = Fixture::new(bucket(ROUND_TRIP), &[100; 250]).await;
    assert_eq!(fixture.read(0, 25_000).await, (2, 250));
    assert_eq!(fixture.store.counters().snapshot().get_bytes, 25_000);
    assert_eq!(fixture.read(150, 24_950).await, (0, 0));
}

#[tokio::test(start_paused = true)]
async fn an_index_is_fetched_in_parallel_with_the_data() {
    let fixture = Fixture::new(bucket(ROUND_TRIP), &[MIB]).await;
    assert_eq!(fixture.read(10, 20).await, (1, 2));
}

#[tokio::test(start_paused = true)]
async fn a_long_read_takes_two_round_trips_and_does_not_evict_small_reads() {
    for slowdown in [1, 20] {
        let fixture = Fixture::new(bucket(ROUND_TRIP * slowdown), &[100, 16 * MIB, 16 * MIB, 32 * MIB]).await;
        fixture.read(0, 100).await;
        let (round_trips, requests) = fixture.read(100, fixture.bytes.len()).await;
        assert!(requests <= 28, "{requests} requests");
        assert_eq!(round_trips, 2 * u128::from(slowdown));
        assert_eq!(fixture.read(0, 100).await, (0, 0));
    }
}

#[tokio::test(start_paused = true)]
async fn read_ahead_shrinks_for_a_slow_client_or_store() {
    // A slow client has the rest of the current request and the next one.
    for (latency, pause, max_ahead) in [(ROUND_TRIP, 1, 2 + 4), (Duration::from_secs(3), 0, 0)] {
        let fixture = Fixture::new(bucket(latency), &[24 * MIB]).await;
        let mut scan = fixture.scan(0, 24 * MIB);
        for _ in 0..4 * 14 {
            scan.try_next().await.unwrap().unwrap();
            fixture.store.env().clock.sleep(Duration::from_secs(pause)).await;
        }
        let fetched = fixture.store.counters().snapshot().get_bytes >> 20;
        assert!(fetched <= 14 + max_ahead, "{fetched} MiB fetched at a latency of {latency:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn stalled_readers_stay_within_the_budget_and_block_no_admitted_reader() {
    let budget = MemoryBudget::new(MemoryBudget::MIN_LIMIT);
    let mut fixture = Fixture::new(bucket(ROUND_TRIP).with_memory(budget), &[8 * MIB]).await;
    fixture.cache = BlockCache::new(&fixture.store, 0, 256 << 10);
    let memory = fixture.cache.memory();
    let mut stalled = Vec::new();
    while let Some(admission) = memory.admit(u64::MAX).now_or_never() {
        let mut scan = fixture.scan(0, 8 * MIB);
        stalled.push((admission, scan.try_next().await.unwrap(), scan));
    }
    let fetched = fixture.store.counters().snapshot().get_bytes;
    assert!(stalled.len() > 20 && fetched <= budget.reads(), "{} readers hold {fetched}", stalled.len());
    let (scarce, _) = fixture.read(0, 8 * MIB).await;
    drop(stalled);
    assert!(memory.admit(u64::MAX).now_or_never().is_some());
    assert!(fixture.read(0, 8 * MIB).await.0 < scarce / 4);
}

#[tokio::test]
async fn large_file_runs_bypass_the_cache() {
    let (_root, store) = directory();
    let fixture = Fixture::new(store, &[10, 3 * MIB, 70_000, MIB + 1]).await;
    let len = fixture.bytes.len();
    for (from, to) in [(0, len), (9, 11), (65_540, 65_542), (MIB, len - 1), (len - 1, len)] {
        fixture.read(from, to).await;
    }
    assert_eq!(fixture.cache.counters().misses, 2, "only the small runs");
}

#[tokio::test]
async fn damage_is_reported_for_small_and_large_runs() {
    for len in [100, MIB] {
        let (_root, store) = directory();
        let fixture = Fixture::new(store, &[len]).await;
        let objects = fixture.store.objects();
        let run = fixture.runs[0];
        let path = layout::data(run.object);
        let mut stored = objects.get(&path).await.unwrap().bytes().await.unwrap().to_vec();
        let middle = run.offset as usize + len / 2;
        let truncated = stored[..middle + 20].to_vec();
        stored[middle] ^= 1;
        let error = async || fixture.scan(0, len).try_collect::<Vec<_>>().await.err();
        for damaged in [stored, truncated] {
            objects.put(&path, damaged.into()).await.unwrap();
            assert!(matches!(error().await, Some(ReadError::Damaged { .. })), "{len}");
        }
        objects.delete(&path).await.unwrap();
        assert!(matches!(error().await, Some(ReadError::Gone { .. })), "{len}");
    }
}
