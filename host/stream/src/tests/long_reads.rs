//! Reads that overlap with commits, compaction and garbage collection.

use super::super::*;
use super::fake::*;
use super::{pause, until};
use headwater_metadata::*;
use headwater_store::layout;
use std::sync::atomic::Ordering;

async fn commit(cluster: &Cluster, p: &Process, id: StreamId, end: Position) {
    p.streams.inner.signal.request();
    until(async || cluster.view().stream(id).unwrap().end == end).await;
}

/// Commits each letter to its own object.
async fn commit_letters(cluster: &Cluster, p: &Process, id: StreamId, letters: &str) -> Vec<ObjectKey> {
    for letter in letters.chars() {
        commit(cluster, p, id, p.put(id, &letter.to_string()).await).await;
    }
    cluster.view().stream(id).unwrap().runs.from(Position(0)).map(|run| run.object).collect()
}

async fn start() -> (Arc<Cluster>, Process, StreamId) {
    let cluster = Cluster::new();
    let options = Options { tail_bytes: 0, compact_every: Duration::from_secs(30), ..options() };
    let p = cluster.start(1, 100, options, Crash::never());
    let id = p.new_stream("/a", "").await;
    (cluster, p, id)
}

#[tokio::test(start_paused = true)]
async fn read_continues_after_its_objects_are_compacted_and_deleted() {
    let (cluster, p, id) = start().await;
    let letters = "abcdefghijklmnop";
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
