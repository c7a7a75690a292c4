//! Streams whose appends each come from a new producer.

use super::super::*;
use super::fake::*;
use super::until;
use futures_util::future::join_all;

fn from_producer(number: u64) -> Append {
    let producer = Producer { id: format!("{number:036}").into(), epoch: 0, seq: 0 };
    Append { producer: Some(producer), ..text("x") }
}

/// Appends once for each producer, and commits.
async fn commit(p: &Process, id: StreamId, producers: std::ops::Range<u64>) {
    for appended in
        join_all(producers.map(|number| p.streams.append(id, from_producer(number), &|| {}))).await
    {
        assert!(!appended.unwrap().duplicate);
    }
    p.streams.request_commit();
    until(async || p.streams.ahead().is_empty()).await;
}

fn checkpoint_sizes(cluster: &Cluster, id: StreamId) -> Vec<u32> {
    let view = cluster.view();
    view.checkpoints(view.stream(id).unwrap()).iter().map(|it| it.len).collect()
}

async fn assert_known(p: &Process, id: StreamId, producers: u64) {
    for number in 0..producers {
        assert!(
            p.streams.append(id, from_producer(number), &|| {}).await.unwrap().duplicate,
            "producer {number}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_commit_stores_only_the_new_producers_and_all_stay_known() {
    let cluster = Cluster::new();
    let one = cluster.start(1, 100, settings(), Crash::never());
    let [id, bulk] = [one.new_stream("/a", "").await, one.new_stream("/bulk", "").await];
    one.put(bulk, &"x".repeat(1 << 20)).await;
    commit(&one, id, 0..900).await;
    commit(&one, id, 900..950).await;
    commit(&one, id, 950..951).await;
    let sizes = checkpoint_sizes(&cluster, id);
    assert!(matches!(sizes[..], [(40_000..), 2_000..2_500, 0..100]), "{sizes:?}");

    // The oldest layer moves to another object, and the next owner builds on it.
    one.streams.delete(bulk, None).await.unwrap();
    one.streams.relocate(&mut Default::default()).await;
    assert_eq!(one.streams.counters().relocated, 2);
    one.streams.release(id).await.unwrap();
    commit(&one, id, 951..952).await;
    assert_eq!(checkpoint_sizes(&cluster, id)[..2], sizes[..2]);
    assert_known(&one, id, 952).await;

    one.streams.append(id, from_producer(952), &|| {}).await.unwrap();
    one.crash.now();
    let two = cluster.start(2, 100, settings(), Crash::never());
    cluster.evict(&two, one.session);
    two.streams.recover(one.session).await.unwrap();
    assert_known(&two, id, 953).await;
    assert_eq!(two.all(id).await.len(), 953);
}
