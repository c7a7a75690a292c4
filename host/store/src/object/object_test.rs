//! Tests of data objects, caching, compaction and garbage collection under store faults.

use super::reader::read_range;
use super::*;
use crate::cache::BlockCache;
use crate::testing::{Fault, Faults, Gate, Op};
use crate::{Kind, Store, collect, layout};
use bytes::Bytes;
use futures_util::{FutureExt, StreamExt, TryStreamExt};
use headwater_node_env::Env;
use headwater_node_env::sim::World;
use headwater_node_metadata::{Epoch, NodeId, Piece, Position, Run, Session, StreamEpoch, StreamId};
use object_store::ObjectStoreExt;
use object_store::memory::InMemory;
use std::sync::Arc;
use std::time::Duration;

const N1: Session = Session { node: NodeId(1), epoch: Epoch(100) };

fn stores() -> (Store, Store, Faults) {
    let faults = Faults::default();
    let sound = Store::from_object_store(Arc::new(InMemory::new()), Kind::Memory, Env::real());
    (sound.wrapped(|objects| faults.wrap(objects)), sound, faults)
}

fn text(len: usize, seed: usize) -> Bytes {
    (0..len).map(|n| ((n * 31 + seed) % 251) as u8).collect::<Vec<_>>().into()
}

/// An object with a large, a small and an empty stream.
fn object(keys: &Keys) -> (Object, Vec<Bytes>) {
    let mut writer = Writer::new(7);
    let bytes = vec![text(3_000_000, 1), text(10, 2), Bytes::new()];
    for (n, bytes) in bytes.iter().enumerate() {
        let pieces: Vec<_> = bytes.chunks(70_001).map(Bytes::copy_from_slice).collect();
        let checkpoint = Some(text(100 * n, n));
        writer.add(StreamId(n as u64), StreamEpoch(1), Position(1000), pieces, checkpoint, n == 2);
    }
    assert_eq!(writer.len(), 3_000_310);
    (writer.finish(keys), bytes)
}

async fn whole(store: &Store, run: &Run, from: u64, to: u64) -> Result<Vec<u8>, ReadError> {
    let pieces: Vec<Bytes> = read_range(store, run, Position(from), Position(to)).try_collect().await?;
    Ok(pieces.concat())
}

#[tokio::test(start_paused = true)]
async fn any_range_reads_back() {
    let (store, _, _) = stores();
    let keys = Keys::new(N1, 7);
    let (object, bytes) = object(&keys);
    put(&store, &object).await.expect("stored");
    put(&store, &object).await.expect("repeating is harmless");
    assert_eq!(object.runs.iter().map(|run| run.eof).collect::<Vec<_>>(), [false, false, true]);
    assert!(object.runs[2].run.is_none());

    let index = read_index(&store, object.key).await.expect("index");
    assert_eq!(index.entries.len(), 3);

    let cache = BlockCache::new(&store, 1 << 20, 200_000);
    for (n, run) in object.runs.iter().enumerate() {
        let checkpoint = read_checkpoint(&store, &run.checkpoint.expect("one")).await.expect("checkpoint");
        assert_eq!(checkpoint, text(100 * n, n));
        assert_eq!(index.entries[n].run, run.run);
        let Some(run) = run.run else { continue };
        let len = bytes[n].len() as u64;
        for (from, to) in
            [(0, len), (1, 2), (5, len - 1), (65_535, 65_537), (len - 1, len + 9), (len, len + 9)]
        {
            let expected = &bytes[n][from.min(len) as usize..to.min(len).max(from.min(len)) as usize];
            assert_eq!(whole(&store, &run, 1000 + from, 1000 + to).await.expect("read"), expected);
            let cached: Vec<Bytes> = cache
                .read(&run, Position(1000 + from), Position(1000 + to))
                .try_collect()
                .await
                .expect("read");
            assert_eq!(cached.concat(), expected);
        }
    }

    assert!(cache.bytes() <= 1 << 20);
    let counters = cache.counters();
    assert!(counters.hits > 0 && counters.evicted > 0, "{counters:?}");
}

#[tokio::test(start_paused = true)]
async fn concurrent_readers_share_one_block_fetch() {
    let (store, _, faults) = stores();
    let keys = Keys::new(N1, 7);
    let (object, bytes) = object(&keys);
    put(&store, &object).await.expect("stored");
    let cache = BlockCache::new(&store, 1 << 30, 1 << 20);
    let run = object.runs[1].run.expect("run");
    let reads = (0..50).map(|_| cache.read(&run, run.start, run.end).try_collect::<Vec<Bytes>>());
    for read in futures_util::future::join_all(reads).await {
        assert_eq!(read.expect("read").concat(), bytes[1]);
    }
    assert_eq!(faults.asked(Op::Get), 1, "a small run needs no index");
    assert_eq!(cache.counters().misses, 1);
}

/// The reader may stall forever, while others need the block for a different stream.
#[tokio::test(start_paused = true)]
async fn stalled_reader_does_not_block_others() {
    let (store, _, faults) = stores();
    let (object, bytes) = object(&Keys::new(N1, 7));
    put(&store, &object).await.expect("stored");
    let cache = BlockCache::new(&store, 1 << 30, 1 << 20);
    let run = object.runs[0].run.expect("run");
    let first: Vec<Bytes> =
        cache.read(&run, run.start, Position(run.start.0 + 1)).try_collect().await.expect("read");
    assert_eq!(first.concat(), bytes[0][..1]);
    let gate = Gate::default();
    faults.add(Op::Get, "data/", Fault::Late(gate.clone()), 2);
    let mut stops = cache.read(&run, run.start, run.end);
    assert!(stops.next().now_or_never().is_some(), "the first block is in memory");
    assert!(stops.next().now_or_never().is_none(), "the others are in flight");
    gate.open();
    let other = cache.read(&run, run.start, run.end).try_collect::<Vec<Bytes>>();
    let other = store
        .env()
        .timeout(Duration::from_secs(60), other)
        .await
        .expect("the reader waits only for the store");
    assert_eq!(other.expect("read").concat(), bytes[0]);
    assert_eq!(cache.counters().misses, 3, "each block was fetched once");
}

/// Cases: OBJ-03.
#[tokio::test(start_paused = true)]
async fn put_survives_lost_responses() {
    for fault in [Fault::AnswerLost, Fault::DoneThenConflict, Fault::DoneThenHang, Fault::Conflict] {
        let (store, _, faults) = stores();
        let (object, _) = object(&Keys::new(N1, 7));
        faults.add(Op::Put, "data/", fault.clone(), 1);
        put(&store, &object).await.unwrap_or_else(|error| panic!("{fault:?}: {error}"));
        assert_eq!(faults.failed(), 1);
    }
    // Another process that uses the same session's object numbers.
    let (store, _, _) = stores();
    put(&store, &object(&Keys::new(N1, 7)).0).await.expect("stored");
    let conflict = put(&store, &object(&Keys::new(N1, 8)).0).await;
    assert!(matches!(conflict, Err(PutError::Foreign { .. })), "{conflict:?}");
}

/// On a slow link, reading the object back takes as long as uploading it.
///
/// Cases: OBJ-03.
#[tokio::test(start_paused = true)]
async fn lost_response_rereads_a_large_object_once() {
    let (store, _, faults) = stores();
    let mut writer = Writer::new(7);
    writer.add(StreamId(1), StreamEpoch(1), Position(0), [text(32 << 20, 1)], None, false);
    let object = writer.finish(&Keys::new(N1, 7));
    let gate = Gate::default();
    faults.add(Op::Put, "data/", Fault::DoneThenConflict, 1);
    faults.add(Op::Get, "data/", Fault::Late(gate.clone()), 1);
    let slow = async {
        store.env().clock.sleep(Duration::from_secs(40)).await;
        gate.open();
    };
    let (stored, ()) = tokio::join!(put(&store, &object), slow);
    stored.expect("stored");
    assert_eq!(faults.asked(Op::Get), 1);
}

/// Cases: OBJ-04.
#[tokio::test(start_paused = true)]
async fn damaged_object_is_reported_and_never_served() {
    let (store, sound, _) = stores();
    let (object, _) = object(&Keys::new(N1, 7));
    put(&store, &object).await.expect("stored");
    let path = layout::data(object.key);
    let run = object.runs[0].run.expect("run");
    let stored = sound.objects().get(&path).await.expect("there").bytes().await.expect("read");
    let mut hole = stored.to_vec();
    hole[1_000_000..1_000_100].fill(0);
    let zeros = vec![0; stored.len()];
    let cut = stored[..stored.len() - 1000].to_vec();
    for damaged in [hole.clone(), zeros, cut, Vec::new()] {
        sound.objects().put(&path, damaged.into()).await.expect("damaged by hand");
        let error = whole(&store, &run, 1000, 2_000_000).await.expect_err("damaged");
        let ReadError::Damaged { object, .. } = error else { panic!("{error}") };
        assert_eq!(object, path.to_string());
    }
    // Blocks next to the damage remain readable.
    sound.objects().put(&path, hole.into()).await.expect("damaged by hand");
    assert_eq!(whole(&store, &run, 1000, 1100).await.expect("read"), text(100, 1));
    sound.objects().delete(&path).await.expect("deleted");
    let gone = ReadError::Gone { object: path.to_string(), key: object.key };
    assert_eq!(whole(&store, &run, 1000, 1100).await, Err(gone));
}

/// Cases: OBJ-01.
#[tokio::test(start_paused = true)]
async fn reads_retry_and_then_fail() {
    let (store, _, faults) = stores();
    let (object, bytes) = object(&Keys::new(N1, 7));
    put(&store, &object).await.expect("stored");
    let run = object.runs[1].run.expect("run");
    faults.add(Op::Get, "data/", Fault::Unavailable, 4);
    assert_eq!(whole(&store, &run, run.start.0, run.end.0).await.expect("read"), bytes[1]);
    faults.add(Op::Get, "data/", Fault::Unavailable, 100);
    let error = whole(&store, &run, run.start.0, run.end.0).await.expect_err("overloaded");
    assert!(matches!(error, ReadError::Unavailable { .. }), "{error}");
}

/// Cases: OBJ-04.
#[tokio::test(start_paused = true)]
async fn bad_sector_is_loss_while_writes_succeed() {
    let (store, _, faults) = stores();
    let (object, _) = object(&Keys::new(N1, 7));
    put(&store, &object).await.expect("stored");
    let checkpoint = object.runs[1].checkpoint.expect("it has one");
    faults.one_in(1, Op::Get, "data/", Fault::Unreadable);
    let error = read_checkpoint(&store, &checkpoint).await.expect_err("unreadable");
    assert!(matches!(error, ReadError::Damaged { .. }), "{error}");
    // The whole disk may be temporarily unavailable.
    faults.one_in(1, Op::Put, "probe/", Fault::Unavailable);
    let error = read_checkpoint(&store, &checkpoint).await.expect_err("unreadable");
    assert!(matches!(error, ReadError::Unavailable { .. }), "{error}");
}

#[tokio::test(start_paused = true)]
async fn only_objects_without_references_are_collected() {
    let (store, sound, _) = stores();
    let keys = Keys::new(N1, 7);
    let objects = [(); 3].map(|()| object(&keys).0);
    for object in &objects {
        put(&store, object).await.expect("stored");
    }

    let is_referenced = |key| key == objects[1].key;
    let orphans = collect::orphans(&sound, N1, is_referenced).await.expect("listed");
    assert_eq!(orphans, [objects[0].key, objects[2].key]);
    assert_eq!(collect::delete(&store.on_any_server(), &orphans).await, orphans);
    assert_eq!(collect::orphans(&sound, N1, |_| false).await.expect("listed"), [objects[1].key]);
}

/// Reads a whole run, as compaction does.
async fn read_run(store: &Store, run: &Run) -> Result<Bytes, ReadError> {
    read_pieces(store, &[Piece::Run(*run)], 1 << 20).await.remove(0)
}

/// Cases: OBJ-01.
#[tokio::test(start_paused = true)]
async fn garbage_collection_yields_to_failing_requests() {
    let faults = Faults::default();
    let env = World::new(1).env("n1");
    let store = Store::from_object_store(faults.wrap(Arc::new(InMemory::new())), Kind::S3, env.clone());
    let (object, _) = object(&Keys::new(N1, 7));
    faults.add(Op::Put, "data/", Fault::Unavailable, u64::MAX);
    assert!(env.timeout(Duration::from_secs(10), put(&store, &object)).await.is_none());
    assert!(collect::delete(&store.on_any_server(), &[object.key]).await.is_empty());
    assert_eq!((faults.asked(Op::Delete), store.counters().snapshot().deletes_put_off), (0, 1));
    faults.clear();
    put(&store, &object).await.expect("stored");
    assert_eq!(collect::delete(&store.on_any_server(), &[object.key]).await, [object.key]);
}

/// Cases: OBJ-05.
#[tokio::test(start_paused = true)]
async fn old_probe_objects_are_deleted() {
    let (store, sound, _) = stores();
    let mut before = Default::default();
    let left = |number| layout::probe(number);
    for number in 1..=2 {
        sound.objects().put(&left(number), "x".into()).await.expect("left");
        collect::delete_probes(&store, &mut before).await;
    }
    let there = sound.list(layout::probes()).await.expect("listed");
    assert_eq!(there, [left(2)], "the second may belong to a running probe");
    store.probe().await.expect("proven");
}

#[tokio::test(start_paused = true)]
async fn collection_stays_in_its_session_and_stops_on_errors() {
    let (store, sound, faults) = stores();
    let ten = Session { node: NodeId(10), epoch: Epoch(100) };
    let later = Session { node: NodeId(1), epoch: Epoch(1001) };
    for session in [N1, ten, later] {
        put(&store, &object(&Keys::new(session, 7)).0).await.expect("stored");
    }
    let orphans = collect::orphans(&sound, N1, |_| false).await.expect("listed");
    assert_eq!(orphans.iter().map(|key| key.session).collect::<Vec<_>>(), [N1]);
    faults.add(Op::Delete, "data/", Fault::Unavailable, 3);
    assert!(collect::delete(&store.on_any_server(), &orphans).await.is_empty());
    assert_eq!(collect::delete(&store.on_any_server(), &orphans).await, orphans);
    faults.add(Op::List, "data/", Fault::Unavailable, 100);
    assert!(collect::orphans(&store, ten, |_| false).await.is_err(), "a failing listing is not an empty one");
}

/// Stores a small object after `change` has rewritten it.
async fn put_changed(store: &Store, change: impl FnOnce(Vec<u8>) -> Vec<u8>) -> Object {
    let mut writer = Writer::new(7);
    writer.add(StreamId(1), StreamEpoch(1), Position(0), [text(10, 1)], Some(text(10, 2)), false);
    let object = writer.finish(&Keys::new(N1, 7));
    put(store, &object).await.expect("stored");
    let path = layout::data(object.key);
    let stored = store.objects().get(&path).await.expect("exists").bytes().await.expect("read");
    store.objects().put(&path, change(stored.to_vec()).into()).await.expect("replaced");
    object
}

fn assert_unsupported<T>(result: Result<T, ReadError>, object: &Object) {
    let Err(error) = result else { panic!("the object was read") };
    let expected = format!("{} cannot be read: unsupported format version 2,", layout::data(object.key));
    assert!(!error.is_loss() && error.to_string().contains(&expected), "{error}");
}

#[tokio::test(start_paused = true)]
async fn unsupported_object_version_is_not_loss() {
    let (store, _, _) = stores();
    let object = put_changed(&store, |mut bytes| {
        bytes[crate::format::header::LEN..].fill(0xa5);
        crate::format::header::with_next_version(bytes)
    })
    .await;
    let (run, checkpoint) = object.runs[0].run.zip(object.runs[0].checkpoint).expect("both were written");
    assert_unsupported(whole(&store, &run, 0, 10).await, &object);
    assert_unsupported(read_checkpoint(&store, &checkpoint).await, &object);
    assert_unsupported(read_run(&store, &run).await, &object);
}

#[tokio::test(start_paused = true)]
async fn unsupported_index_version_is_not_loss() {
    let (store, _, _) = stores();
    let object = put_changed(&store, |bytes| [&bytes[..bytes.len() - 1], b"2"].concat()).await;
    assert_unsupported(read_index(&store, object.key).await, &object);
}

#[tokio::test(start_paused = true)]
async fn version_checks_add_no_request_to_a_successful_read() {
    let (store, backend, faults) = stores();
    let run = put_changed(&backend, |bytes| bytes).await.runs[0].run.expect("run");
    assert_eq!(whole(&store, &run, 0, 10).await.expect("read"), text(10, 1));
    assert_eq!(faults.asked(Op::Get), 2, "the index and one block");
    assert_eq!(read_run(&store, &run).await.expect("read"), text(10, 1));
    assert_eq!(faults.asked(Op::Get), 3);
}
