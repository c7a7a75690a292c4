//! The requests that sealing an object WAL makes.

use super::*;
use crate::recover::delete_log;
use crate::testing::{Fault, Faults, Op};
use crate::wal::seal::Sealer;
use crate::{Kind, MemoryBudget};
use headwater_node_env::sim::World;
use headwater_node_metadata::{Epoch, NodeId, Position, StreamEpoch, StreamId, WalFormat};
use object_store::ObjectStoreExt;
use object_store::memory::InMemory;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

const OWNER: Session = Session { node: NodeId(1), epoch: Epoch(100) };
const SUCCESSOR: Session = Session { node: NodeId(2), epoch: Epoch(200) };

fn bucket() -> (Store, Faults) {
    let faults = Faults::default();
    let objects = faults.wrap(Arc::new(InMemory::new()));
    (Store::from_object_store(objects, Kind::S3, World::new(1).env("n1")), faults)
}

/// Writes one record of `size` bytes per number, to the stream with that id.
async fn write(store: &Store, numbers: Range<u64>, size: usize) {
    for seq in numbers.map(WalSeq) {
        let record = Record {
            stream: StreamId(seq.0),
            epoch: StreamEpoch(1),
            start: Position(0),
            bytes: vec![0; size].into(),
            pointer: None,
            eof: false,
            meta: Default::default(),
        };
        let object = format::encode(OWNER, 7, seq, seq, None, &[record]).concat();
        store.objects().put(&layout::wal(OWNER, seq), object.into()).await.unwrap();
    }
}

/// Takes all groups from a new sealer and returns their stream ids.
async fn read_groups(store: &Store, from: u64) -> (Sealer<'_>, Vec<u64>) {
    let mut sealer = Sealer::new(store, OWNER, 7, WalFormat::Objects, WalSeq(from));
    let mut ids = Vec::new();
    while let Some(records) = sealer.next_group().await.unwrap() {
        ids.push(records[0].stream.0);
    }
    (sealer, ids)
}

#[tokio::test(start_paused = true)]
async fn objects_are_read_once_and_trimmed_ones_never() {
    let (store, faults) = bucket();
    write(&store, 0..400, 1).await;
    let (sealer, ids) = read_groups(&store, 100).await;
    assert_eq!((ids, sealer.position()), ((100..400).collect(), WalSeq(400)));
    let log = sealer.seal(SUCCESSOR).await.unwrap();
    assert!(delete_log(&store.on_any_server(), &log).await);
    assert_eq!(store.list(layout::wal_of(OWNER)).await.unwrap(), [layout::wal(OWNER, WalSeq(400))]);
    // Deletion reads the seal.
    assert!(faults.asked(Op::Get) <= 300 + MAX_WINDOW + 1, "{}", faults.asked(Op::Get));
}

#[tokio::test(start_paused = true)]
async fn groups_after_a_gap_or_written_during_the_scan_are_left_for_replay() {
    let (store, _) = bucket();
    write(&store, 0..3, 1).await;
    write(&store, 4..6, 1).await;
    let (mut sealer, ids) = read_groups(&store, 0).await;
    write(&store, 6..9, 1).await;
    assert_eq!(sealer.next_group().await.unwrap(), None);
    assert_eq!((ids, sealer.position()), (vec![0, 1, 2], WalSeq(3)));
    assert_eq!(sealer.seal(SUCCESSOR).await.unwrap().end, WalSeq(9));
}

#[tokio::test(start_paused = true)]
async fn read_ahead_shrinks_for_large_objects() {
    for (size, expected) in [(1, MAX_WINDOW), (250 << 10, 10)] {
        let (store, faults) = bucket();
        let store = store.with_memory(MemoryBudget::new(128 << 20));
        crate::testing::allow_hedges(&store, false);
        write(&store, 0..50, size).await;
        faults.add(Op::Get, layout::wal(OWNER, WalSeq(50)), Fault::Hang, 1);
        assert!(store.env().timeout(Duration::from_secs(1), read_groups(&store, 0)).await.is_none());
        assert_eq!(faults.asked(Op::Get) - 50, expected, "objects of {size} bytes");
    }
}
