//! The times of appends survive commits, compaction, relocation, recovery and forks.

use super::super::*;
use super::fake::*;
use super::pause;
use headwater_node_metadata::*;
use headwater_node_store::layout;
use headwater_node_store::object::{self, Writer};

/// Appends `count` single bytes, 400 ms apart, and returns their times.
async fn write(cluster: &Cluster, process: &Process, id: StreamId, count: u64) -> Vec<u64> {
    let mut times = Vec::new();
    for _ in 0..count {
        times.push(cluster.env().now_ms());
        process.put(id, "x").await;
        pause(Duration::from_millis(400)).await;
    }
    times
}

/// Searches for the time of each byte, and for the millisecond after it.
async fn assert_found(process: &Process, id: StreamId, times: &[u64]) {
    for since in times.iter().flat_map(|time| [*time, time + 1]) {
        let found = process.streams.position_since(id, since).await.unwrap().0 as usize;
        assert!(found <= times.partition_point(|time| *time < since), "{since} skips a byte");
        assert!(found >= times.partition_point(|time| time + 1000 <= since), "{since} starts too early");
    }
    assert_eq!(process.streams.position_since(id, 0).await, Ok(Position(0)));
    assert_eq!(process.streams.position_since(id, u64::MAX).await, Ok(Position(times.len() as u64)));
}

fn first_run(cluster: &Cluster, id: StreamId) -> Run {
    *cluster.view().stream(id).unwrap().runs.get(0).unwrap()
}

#[tokio::test(start_paused = true)]
async fn times_survive_commits_compaction_and_forks() {
    let cluster = Cluster::new();
    let settings = Settings { commit_age: Duration::from_secs(2), ..settings() };
    let p = cluster.start(1, 100, settings, Crash::never());
    let id = p.new_stream("/s", "").await;
    let mut times = write(&cluster, &p, id, 50).await;
    assert_found(&p, id, &times).await;
    let fork = p.new_fork("/f", "/s").await;
    let mut fork_times = times.clone();
    times.extend(write(&cluster, &p, id, 150).await);
    fork_times.extend(write(&cluster, &p, fork, 10).await);
    assert!(first_run(&cluster, id).end > Position(50), "the fork point is inside a merged run");
    assert_found(&p, id, &times).await;
    assert_found(&p, fork, &fork_times).await;
    p.streams.release(id).await.unwrap();
    assert_found(&p, id, &times).await;
}

#[tokio::test(start_paused = true)]
async fn times_survive_recovery() {
    let cluster = Cluster::new();
    let [owner, successor] = [1, 2].map(|node| cluster.start(node, 100, settings(), Crash::never()));
    let id = owner.new_stream("/s", "").await;
    let times = write(&cluster, &owner, id, 20).await;
    owner.crash.now();
    pause(Duration::from_secs(600)).await;
    cluster.evict(&successor, owner.session);
    successor.streams.recover(owner.session).await.unwrap();
    assert_found(&successor, id, &times).await;
}

#[tokio::test(start_paused = true)]
async fn times_survive_relocation() {
    let cluster = Cluster::new();
    let p = cluster.start(1, 100, settings(), Crash::never());
    let id = p.new_stream("/s", "").await;
    let bulk = p.new_stream("/bulk", "").await;
    let times = write(&cluster, &p, id, 20).await;
    p.put(bulk, &"x".repeat(1 << 20)).await;
    p.streams.release(id).await.unwrap();
    p.streams.delete(bulk, None).await.unwrap();
    p.streams.relocate(&mut Default::default()).await;
    assert_eq!(p.streams.counters().relocated, 1);
    assert_found(&p, id, &times).await;
}

#[tokio::test(start_paused = true)]
async fn a_run_without_readable_times_is_returned_whole() {
    for is_damaged in [false, true] {
        let cluster = Cluster::new();
        let p = cluster.start(1, 100, settings(), Crash::never());
        let id = p.new_stream("/s", "").await;
        let times = write(&cluster, &p, id, 20).await;
        if is_damaged {
            p.streams.release(id).await.unwrap();
            cluster.damage(layout::data(first_run(&cluster, id).object).as_ref()).await;
        } else {
            p.streams.inner.commit_all().await.unwrap();
            drop_times(&cluster, &p, id).await;
            p.streams.release(id).await.unwrap();
        }
        assert_eq!(p.streams.position_since(id, times[19]).await, Ok(Position(0)));
        assert_eq!(p.streams.position_since(id, times[19] + 5_000).await, Ok(Position(20)));
    }
}

/// Stores the only run of an open stream as it was stored before cluster version 16.
async fn drop_times(cluster: &Cluster, process: &Process, stream: StreamId) {
    let epoch = cluster.view().stream(stream).unwrap().epoch;
    let mut writer = Writer::new(first_run(cluster, stream).written);
    writer.add(stream, epoch, Position(0), [process.all(stream).await.into()], None, false);
    let object = writer.finish(process.streams.keys());
    object::put(&process.streams.inner.stores.main, &object).await.unwrap();

    let run = object.runs[0].run.unwrap();
    assert!(matches!(process.log.now(Command::Replace { stream, epoch, run }), Outcome::Applied(_)));
}
