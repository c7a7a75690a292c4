//! The requests, round trips and memory that a recovery needs.

use super::super::*;
use super::fake::*;
use super::until;
use futures_util::future::join_all;
use headwater_node_store::{MemoryBudget, layout};
use std::sync::atomic::Ordering::SeqCst;

fn produced(seq: u64, body: &str) -> Append {
    Append { producer: Some(Producer { id: "p".into(), epoch: 0, seq }), ..text(body) }
}

fn gets(process: &Process) -> u64 {
    process.streams.inner.stores.main.counters().snapshot().gets
}

/// Crashes an owner whose streams each have a checkpoint and one later record.
async fn crash_with_checkpoints(cluster: &Arc<Cluster>, count: usize) -> (Session, Vec<StreamId>) {
    let owner = cluster.start(1, 100, settings(), Crash::never());
    let mut ids = Vec::new();
    for n in 0..count {
        ids.push(owner.new_stream(&format!("/{n}"), "").await);
    }
    let append = |seq| join_all(ids.iter().map(|id| owner.streams.append(*id, produced(seq, "x"), &|| {})));
    assert!(append(0).await.iter().all(Result::is_ok));
    owner.streams.inner.signal.request();
    until(async || ids.iter().all(|id| cluster.view().stream(*id).unwrap().checkpoint.is_some())).await;
    owner.log.quorum.store(false, SeqCst);
    assert!(append(1).await.iter().all(Result::is_ok));
    owner.crash.now();
    (owner.session, ids)
}

/// Recovers a session and returns the serial store and metadata requests until its streams are released.
async fn round_trips(cluster: &Cluster, successor: &Process, retired: Session) -> u64 {
    successor.crash.slow.store(1_000, SeqCst);
    let clock = cluster.env().clock;
    let start = clock.monotonic();
    let (recovery, elapsed) = tokio::join!(successor.streams.recover(retired), async {
        until(async || cluster.view().open_count(retired) == 0).await;
        successor.crash.slow.store(0, SeqCst);
        clock.monotonic() - start
    });
    assert_eq!(recovery.unwrap().damaged, 0);
    elapsed.as_secs()
}

#[tokio::test(start_paused = true)]
async fn a_wal_of_200_objects_is_recovered_in_eight_round_trips() {
    let cluster = Cluster::new();
    let owner = cluster.start(1, 100, settings(), Crash::never());
    let id = owner.new_stream("/a", "").await;
    owner.streams.open(id).await.unwrap();
    owner.log.quorum.store(false, SeqCst);
    for _ in 0..200 {
        owner.put(id, "x").await;
    }
    owner.crash.now();
    let successor = cluster.start(1, 200, settings(), Crash::never());
    // Five to read the WAL, then the seal, the data object and the proposal.
    assert_eq!(round_trips(&cluster, &successor, owner.session).await, 8);
    assert!((200..270).contains(&gets(&successor)), "{}", gets(&successor));
    assert_eq!(successor.all(id).await, "x".repeat(200));
}

#[tokio::test(start_paused = true)]
async fn many_streams_share_checkpoint_reads() {
    let cluster = Cluster::new();
    let (retired, ids) = crash_with_checkpoints(&cluster, 1_100).await;
    let successor = cluster.start(1, 200, settings(), Crash::never());
    // Two to read the WAL, then the seal, the checkpoints, both data objects and two proposals.
    assert_eq!(round_trips(&cluster, &successor, retired).await, 7);
    successor.crash.slow.store(30, SeqCst);
    let retries =
        join_all(ids.iter().map(|id| successor.streams.append(*id, produced(1, "x"), &|| {}))).await;
    assert!(retries.into_iter().all(|retry| retry.unwrap().duplicate));
    assert!(gets(&successor) < 50, "{} reads to recover and reopen", gets(&successor));
}

#[tokio::test(start_paused = true)]
async fn a_corrupt_checkpoint_does_not_damage_its_neighbours() {
    let cluster = Cluster::new();
    let (retired, ids) = crash_with_checkpoints(&cluster, 3).await;
    let checkpoint = cluster.view().stream(ids[1]).unwrap().checkpoint.unwrap();
    // A changed timestamp still decodes, so only the checksum can tell.
    let offset = checkpoint.offset + u64::from(checkpoint.len) - 2;
    cluster.damage_at(layout::data(checkpoint.object).as_ref(), Some(offset)).await;
    cluster.start(1, 200, settings(), Crash::never()).streams.recover(retired).await.unwrap();
    let damaged: Vec<_> = ids.iter().map(|id| cluster.view().stream(*id).unwrap().damaged).collect();
    assert_eq!(damaged, [false, true, false]);
}

#[tokio::test(start_paused = true)]
async fn a_wal_larger_than_the_budget_is_uploaded_while_it_is_read() {
    let cluster = Cluster::new();
    let owner = cluster.start(1, 100, settings(), Crash::never());
    let closed = owner.new_stream("/closed", "").await;
    let long = owner.new_stream("/long", "").await;
    owner.streams.open(long).await.unwrap();
    owner.streams.append(closed, Append { eof: true, ..produced(0, "early") }, &|| {}).await.unwrap();
    owner.log.quorum.store(false, SeqCst);
    let bodies: Vec<_> = (0..32).map(|n| format!("{n:4}").repeat(64 << 10)).collect();
    for (seq, body) in (0..).zip(&bodies) {
        owner.streams.append(long, produced(seq, body), &|| {}).await.unwrap();
    }
    owner.crash.now();
    let budget = MemoryBudget::new(128 << 20);
    *cluster.memory.lock() = budget;
    let successor = cluster.start(1, 200, settings(), Crash::never());

    successor.crash.no_data.store(true, SeqCst);
    let stalled =
        cluster.env().timeout(Duration::from_secs(1), successor.streams.recover(owner.session)).await;
    let read = successor.streams.inner.stores.main.counters().snapshot().get_bytes;
    assert!(stalled.is_none() && read <= budget.recovery(), "read {read} bytes while uploads hang");

    successor.crash.no_data.store(false, SeqCst);
    assert_eq!(successor.streams.recover(owner.session).await.unwrap().bytes, (8 << 20) + 5);
    assert!(successor.all(long).await == bodies.concat());
    assert!(successor.streams.append(long, produced(31, "x"), &|| {}).await.unwrap().duplicate);
    // All bytes of this stream were uploaded before its checkpoint.
    assert_eq!(successor.all(closed).await, "early");
    assert!(cluster.view().stream(closed).unwrap().eof);
    let retry = successor.streams.append(closed, Append { eof: true, ..produced(0, "early") }, &|| {}).await;
    assert!(retry.unwrap().duplicate);
}
