//! Tests of retention and of forks of trimmed streams.

use super::super::*;
use super::fake::*;
use headwater_node_metadata::*;

#[tokio::test(start_paused = true)]
async fn fork_reads_data_trimmed_from_its_source() {
    let cluster = Cluster::new();
    let p = cluster.start(1, 100, settings(), Crash::never());
    let source = p.new_stream("/s", "").await;
    let place = p.put(source, "one").await;
    let fork = p.new_fork("/f", "/s").await;
    p.put(source, "two").await;
    p.streams.release(source).await.expect("closes");
    let trim = Command::Trim { stream: source, start: Position(6) };
    assert!(matches!(p.log.now(trim), Outcome::Applied(_)));
    assert_eq!((p.all(source).await, p.all(fork).await), (String::new(), "one".to_owned()));
    let gone = p.streams.read(source, ReadFrom::At(place), READ).await.map(|read| read.next);
    assert_eq!(gone, Err(StreamError::Gone { start: Position(6) }));
}

#[tokio::test(start_paused = true)]
async fn retention_applies_on_any_owner() {
    let cluster = Cluster::new();
    let p = cluster.start(1, 100, settings(), Crash::never());
    let retention = Retention { age: Some(60), bytes: None };
    let Ok(Created::New(info)) = p.streams.create(Create { retention, ..create("/s", "old") }).await else {
        panic!("not created");
    };
    p.put(info.id, "new").await;
    assert_eq!(p.streams.trim_overdue().await, Ok(0));
    super::pause(Duration::from_secs(62)).await;
    assert_eq!(p.streams.trim_overdue().await, Ok(1));
    assert_eq!((p.all(info.id).await.as_str(), p.streams.counters().trims), ("new", 1));
    assert_eq!(p.streams.trim_overdue().await, Ok(0));
    // The next round begins at the first stream again.
    p.streams.release(info.id).await.expect("closes");
    super::pause(Duration::from_secs(62)).await;
    assert_eq!(p.streams.trim_overdue().await, Ok(1));
    assert_eq!(p.all(info.id).await, "");
}
