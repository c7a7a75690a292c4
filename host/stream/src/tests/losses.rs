//! Reads and compaction of data that the store has lost.

use super::super::*;
use super::fake::*;
use super::long_reads::{commit_letters, start};
use super::{pause, until};
use headwater_node_metadata::*;
use headwater_node_store::layout;
use object_store::{ObjectStore, ObjectStoreExt};
use std::sync::atomic::Ordering;

async fn read_from(p: &Process, id: StreamId, position: u64) -> Result<(String, bool), StreamError> {
    let read = p.streams.read(id, ReadFrom::At(Position(position)), READ).await?;
    let up_to_date = read.up_to_date;
    Ok((bytes_of(read).await?, up_to_date))
}

fn damaged<T>(at: u64) -> Result<T, StreamError> {
    Err(StreamError::Damaged { at: Position(at) })
}

fn objects(p: &Process) -> &Arc<dyn ObjectStore> {
    p.streams.inner.stores.main.objects()
}

#[tokio::test(start_paused = true)]
async fn lost_data_is_damage_until_restored() {
    for truncated_to in [None, Some(0), Some(10)] {
        let (cluster, p, id) = start().await;
        let path = layout::data(commit_letters(&cluster, &p, id, "abc").await[1]);
        let intact = objects(&p).get(&path).await.unwrap().bytes().await.unwrap();
        match truncated_to {
            Some(len) => drop(objects(&p).put(&path, intact.slice(..len).into()).await.unwrap()),
            None => cluster.lose(&path).await,
        }
        // The first response detects the loss after it has started, and can still report the cause.
        assert_eq!(read_from(&p, id, 0).await, damaged(1));
        assert_eq!(read_from(&p, id, 0).await, Ok(("a".into(), false)));
        assert_eq!(read_from(&p, id, 1).await, damaged(1));
        assert_eq!(p.streams.follow(id, Position(1), READ, Duration::ZERO).await.map(drop), damaged(1));
        assert_eq!(read_from(&p, id, 2).await, Ok(("c".into(), true)));
        assert_eq!(p.streams.counters().damaged_streams, 1);

        objects(&p).put(&path, intact.into()).await.unwrap();
        assert_eq!(p.all(id).await, "abc");
        assert_eq!(p.streams.lost_data(), []);
    }
}

#[tokio::test(start_paused = true)]
async fn a_fork_reports_the_loss_of_inherited_data_until_it_is_trimmed() {
    let (cluster, p, id) = start().await;
    let object = commit_letters(&cluster, &p, id, "ab").await[0];
    let fork = p.new_fork("/fork", "/a").await;
    p.streams.delete(id, None).await.unwrap();
    cluster.lose(&layout::data(object)).await;
    assert_eq!(read_from(&p, fork, 0).await, damaged(0));
    assert_eq!(p.streams.lost_data(), [LostData { stream: fork, object, end: Some(Position(1)) }]);
    p.log.now(Command::Trim { stream: fork, start: Position(1) });
    assert_eq!(p.streams.lost_data(), []);
    assert_eq!(p.all(fork).await, "b");
}

#[tokio::test(start_paused = true)]
async fn a_briefly_missing_object_is_not_damage() {
    let (cluster, p, id) = start().await;
    let path = layout::data(commit_letters(&cluster, &p, id, "a").await[0]);
    let intact = objects(&p).get(&path).await.unwrap().bytes().await.unwrap();
    cluster.lose(&path).await;
    let (read, _) = tokio::join!(read_from(&p, id, 0), async {
        pause(Duration::from_millis(500)).await;
        objects(&p).put(&path, intact.into()).await.unwrap()
    });
    assert_eq!(read, Ok(("a".into(), true)));
    assert_eq!(p.streams.counters().damaged_streams, 0);
}

#[tokio::test(start_paused = true)]
async fn loss_is_not_declared_without_the_cluster_id_or_a_quorum() {
    let (cluster, p, id) = start().await;
    p.streams.inner.stores.main.claim_cluster(7).await.unwrap();
    cluster.lose(&layout::data(commit_letters(&cluster, &p, id, "a").await[0])).await;
    p.log.quorum.store(false, Ordering::SeqCst);
    assert!(matches!(read_from(&p, id, 0).await, Err(StreamError::Unavailable { .. })));
    p.log.quorum.store(true, Ordering::SeqCst);
    cluster.lose(&layout::cluster()).await;
    assert!(matches!(read_from(&p, id, 0).await, Err(StreamError::Store(_))));
    assert_eq!(p.streams.counters().damaged_streams, 0);
}

#[tokio::test(start_paused = true)]
async fn data_that_moves_while_its_loss_is_confirmed_is_not_damage() {
    let (cluster, p, id) = start().await;
    let path = layout::data(commit_letters(&cluster, &p, id, "a").await[0]);
    let stream = cluster.view().stream(id).unwrap().clone();
    let mut writer = headwater_node_store::object::Writer::new(0);
    writer.add(id, stream.epoch, Position(0), ["a".into()], None, false);
    let copy = writer.finish(p.streams.keys());
    headwater_node_store::object::put(&p.streams.inner.stores.main, &copy).await.unwrap();
    cluster.lose(&path).await;
    let from = *stream.runs.last().unwrap();
    let to = Piece::Run(Run { written: from.written, ..copy.runs[0].run.unwrap() });
    let (read, _) = tokio::join!(read_from(&p, id, 0), async {
        pause(Duration::from_millis(500)).await;
        p.log.now(Command::Relocate { moved: vec![Moved { stream: id, from: Piece::Run(from), to }] })
    });
    assert_eq!(read, Ok(("a".into(), true)));
    assert_eq!(p.streams.counters().damaged_streams, 0);
}

#[tokio::test(start_paused = true)]
async fn compaction_reports_loss_that_no_client_has_read() {
    let (cluster, p, id) = start().await;
    let object = commit_letters(&cluster, &p, id, "abcdefghijklmnop").await[3];
    cluster.lose(&layout::data(object)).await;
    until(async || p.streams.counters().damaged_streams == 1).await;
    assert_eq!(p.streams.lost_data(), [LostData { stream: id, object, end: Some(Position(4)) }]);
}

#[tokio::test(start_paused = true)]
async fn a_stream_with_a_gap_is_never_up_to_date() {
    let (cluster, one, id) = start().await;
    for word in ["a", "b", "c"] {
        one.put(id, word).await;
    }
    one.crash.now();
    cluster.lose(&layout::wal(one.session, WalSeq(1))).await;
    let two = cluster.start(1, 200, settings(), Crash::never());
    assert_eq!(two.streams.recover(one.session).await.unwrap().damaged, 1);
    assert_eq!(read_from(&two, id, 0).await, Ok(("a".into(), false)));
    assert_eq!(read_from(&two, id, 1).await, damaged(1));
    assert_eq!(
        two.streams.follow(id, Position(1), READ, Duration::from_secs(15)).await.map(drop),
        damaged(1)
    );
    assert_eq!(two.create(forked("/all", "/a", ReadFrom::Now)).await.map(drop), damaged(1));
    two.create(forked("/salvaged", "/a", ReadFrom::At(Position(1)))).await.unwrap();
}
