//! Reads that overlap with commits, compaction and garbage collection.

use super::super::*;
use super::fake::*;
use super::{pause, until};
use futures_util::TryStreamExt;
use headwater_node_metadata::*;
use headwater_node_store::cache::Reservation;
use headwater_node_store::layout;
use std::sync::atomic::Ordering;

async fn commit(cluster: &Cluster, p: &Process, id: StreamId, end: Position) {
    p.streams.inner.signal.request();
    until(async || cluster.view().stream(id).unwrap().end == end).await;
}

/// Commits each letter to its own object.
pub(crate) async fn commit_letters(
    cluster: &Cluster,
    p: &Process,
    id: StreamId,
    letters: &str,
) -> Vec<ObjectKey> {
    for letter in letters.chars() {
        commit(cluster, p, id, p.put(id, &letter.to_string()).await).await;
    }
    cluster.view().stream(id).unwrap().runs.from(Position(0)).map(|run| run.object).collect()
}

/// Disables read-ahead and large chunks.
fn take_spare_memory(p: &Process) -> Vec<Reservation> {
    let memory = p.streams.inner.cache.memory();
    (0..30).rev().flat_map(|bits| std::iter::from_fn(move || memory.try_reserve(1 << bits, 0))).collect()
}

pub(crate) async fn start() -> (Arc<Cluster>, Process, StreamId) {
    let cluster = Cluster::new();
    let settings = Settings { tail_bytes: 0, compact_every: Duration::from_secs(30), ..settings() };
    let p = cluster.start(1, 100, settings, Crash::never());
    let id = p.new_stream("/a", "").await;
    (cluster, p, id)
}

#[tokio::test(start_paused = true)]
async fn read_continues_after_its_objects_are_compacted_and_deleted() {
    let (cluster, p, id) = start().await;
    let letters = "abcdefghijklmnop";
    let _memory = take_spare_memory(&p);
    let objects = commit_letters(&cluster, &p, id, letters).await;
    let read = p.streams.read(id, ReadFrom::Start, READ).await.unwrap();
    commit_letters(&cluster, &p, id, "q").await;
    until(async || cluster.view().stream(id).unwrap().runs.len() <= 2).await;
    // The read must reach the store, not only the cache.
    let misses = p.streams.inner.cache.counters().misses;
    for object in objects {
        cluster.lose(&layout::data(object)).await;
    }
    assert_eq!(bytes_of(read).await.unwrap(), letters);
    assert!(p.streams.inner.cache.counters().misses > misses);
}

#[tokio::test(start_paused = true)]
async fn read_fails_after_its_bytes_are_trimmed_and_deleted() {
    let (cluster, p, id) = start().await;
    let _memory = take_spare_memory(&p);
    let objects = commit_letters(&cluster, &p, id, "abc").await;
    let read = p.streams.read(id, ReadFrom::Start, READ).await.unwrap();
    assert!(matches!(p.log.now(Command::Trim { stream: id, start: Position(2) }), Outcome::Applied(_)));
    cluster.lose(&layout::data(objects[1])).await;
    assert!(bytes_of(read).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn read_reaches_a_tail_that_is_evicted_during_its_first_fetch() {
    let (cluster, p, id) = start().await;
    commit_letters(&cluster, &p, id, "a").await;
    let end = p.put(id, "b").await;
    p.crash.slow.store(5_000, Ordering::SeqCst);
    let (read, ()) = tokio::join!(p.streams.read(id, ReadFrom::Start, READ), async {
        pause(Duration::from_millis(100)).await;
        p.crash.slow.store(0, Ordering::SeqCst);
        commit(&cluster, &p, id, end).await;
    });
    let read = read.unwrap();
    assert!(read.up_to_date);
    assert_eq!(bytes_of(read).await.unwrap(), "ab");
    assert_eq!(p.streams.counters().reads_overtaken, 1);
}

#[tokio::test(start_paused = true)]
async fn short_stream_with_many_runs_is_read_in_one_round_trip() {
    let (cluster, p, id) = start().await;
    let letters = "abcdefghijklmno";
    assert_eq!(commit_letters(&cluster, &p, id, letters).await.len(), letters.len());
    p.crash.slow.store(100, Ordering::SeqCst);
    // One more round trip confirms ownership, because this node has no lease.
    assert_eq!(cluster.env().timeout(Duration::from_millis(250), p.all(id)).await.unwrap(), letters);
}

#[tokio::test(start_paused = true)]
async fn tail_is_read_in_smaller_chunks_without_spare_memory() {
    let (_cluster, p, id) = start().await;
    let records = ["a".repeat(10), "b".repeat(600_000), "c".repeat(10)];
    for record in &records {
        p.put(id, record).await;
    }
    let largest_chunk = async || {
        let body = p.streams.read(id, ReadFrom::Start, READ).await.unwrap().body;
        let chunks: Vec<_> = body.try_collect().await.unwrap();
        assert!(chunks.concat() == records.concat().as_bytes());
        chunks.iter().map(|chunk| chunk.len()).max()
    };
    assert_eq!(largest_chunk().await, Some(256 << 10));
    let _memory = take_spare_memory(&p);
    assert_eq!(largest_chunk().await, Some(64 << 10));
}

/// Commits each letter to its own object, which then takes 100 ms to read.
async fn cold_letters(letters: &str) -> (Arc<Cluster>, Process, StreamId, Vec<ObjectKey>) {
    let (cluster, p, id) = start().await;
    let objects = commit_letters(&cluster, &p, id, letters).await;
    p.crash.slow.store(100, Ordering::SeqCst);
    (cluster, p, id, objects)
}

async fn page(p: &Process, id: StreamId, at: u64) -> Result<String, StreamError> {
    bytes_of(p.streams.read(id, ReadFrom::At(Position(at)), 1).await?).await
}

#[tokio::test(start_paused = true)]
async fn pages_share_their_read_ahead_from_the_second_on() {
    let letters = "abcdefghijklmno";
    let (cluster, p, id, _) = cold_letters(letters).await;
    let misses = || p.streams.inner.cache.counters().misses;
    let clock = cluster.env().clock;
    let started = clock.monotonic();
    let mut read = page(&p, id, 0).await.unwrap();
    assert_eq!(misses(), 1, "a single page fetches nothing else");

    for at in 1..14 {
        read += &page(&p, id, at).await.unwrap();
    }
    assert_eq!(read, letters[..14]);
    assert!(clock.monotonic() - started < Duration::from_millis(250));
    assert_eq!(misses(), 15);
}

#[tokio::test(start_paused = true)]
async fn a_reader_that_leaves_frees_its_read_ahead() {
    let (_cluster, p, id, _) = cold_letters("abcdef").await;
    let memory = p.streams.inner.cache.memory();
    let quarter = headwater_node_store::MemoryBudget::default().reads() / 8;
    for at in 0..2 {
        page(&p, id, at).await.unwrap();
    }
    assert!(memory.try_reserve(quarter, 0).is_none(), "the read-ahead counts as read memory");

    pause(Duration::from_secs(6)).await;
    assert!(memory.try_reserve(quarter, 0).is_some());
    assert_eq!(page(&p, id, 2).await.unwrap(), "c");
}

#[tokio::test(start_paused = true)]
async fn a_lost_object_fails_only_its_own_page() {
    let (cluster, p, id, objects) = cold_letters("abcdef").await;
    cluster.lose(&layout::data(objects[3])).await;
    for (at, letter) in [(0, "a"), (1, "b"), (2, "c")] {
        assert_eq!(page(&p, id, at).await.unwrap(), letter);
    }
    assert_eq!(page(&p, id, 3).await, Err(StreamError::Damaged { at: Position(3) }));
    assert_eq!(page(&p, id, 4).await.unwrap(), "e");
}
