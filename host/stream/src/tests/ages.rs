//! Compaction, late commits and recovery preserve the age of records.

use super::super::*;
use super::fake::*;
use super::pause;
use headwater_node_metadata::*;

fn set_age(process: &Process, stream: StreamId, age: u64) {
    let retention = Retention { age: Some(age), bytes: None };
    assert!(matches!(process.log.now(Command::SetRetention { stream, retention }), Outcome::Applied(_)));
}

/// Appends `count` single bytes, `interval` seconds apart, and returns their times.
async fn write(cluster: &Cluster, process: &Process, id: StreamId, count: u64, interval: u64) -> Vec<u64> {
    let mut times = Vec::new();
    for _ in 0..count {
        times.push(cluster.env().now_ms());
        process.put(id, "x").await;
        pause(Duration::from_secs(interval)).await;
    }
    times
}

/// Each byte is kept for the age limit, and is due one trim interval before the tolerance ends.
#[track_caller]
fn assert_timely(cluster: &Cluster, id: StreamId, times: &[u64]) {
    let view = cluster.view();
    let stream = view.stream(id).unwrap();
    let retention = view.retention(id);
    let age_ms = retention.age.unwrap() * 1000;
    let start_at = |now_ms| view.first_kept(stream, retention, now_ms).unwrap_or_default().0;
    for (position, time) in (0..).zip(times) {
        assert!(start_at(time + age_ms) <= position, "byte {position} goes early");
        let deadline = time + age_ms + (age_ms / 10).max(15_000) - 2_000;
        assert!(start_at(deadline) > position, "byte {position} goes late");
    }
}

#[tokio::test(start_paused = true)]
async fn compaction_preserves_age() {
    for (age, max_runs) in [(240, 24), (1_000, 30), (3_600, 45)] {
        let cluster = Cluster::new();
        let p = cluster.start(1, 100, Settings::default(), Crash::never());
        let id = p.new_stream("/s", "").await;
        set_age(&p, id, age);
        let times = write(&cluster, &p, id, age / 4, 4).await;
        p.streams.release(id).await.unwrap();
        assert_timely(&cluster, id, &times);
        let runs = cluster.view().stream(id).unwrap().runs.len();
        assert!(runs <= max_runs, "age {age}: {runs} runs");
    }
}

#[tokio::test(start_paused = true)]
async fn compaction_allows_for_a_later_limit_of_a_day() {
    let cluster = Cluster::new();
    let p = cluster.start(1, 100, Settings::default(), Crash::never());
    let id = p.new_stream("/s", "").await;
    let times = write(&cluster, &p, id, 40, 400).await;
    assert!(p.streams.counters().compactions > 0);
    set_age(&p, id, 86_400);
    assert_timely(&cluster, id, &times);
}

#[tokio::test(start_paused = true)]
async fn compaction_of_a_source_preserves_age_for_its_fork() {
    let cluster = Cluster::new();
    let p = cluster.start(1, 100, Settings::default(), Crash::never());
    let id = p.new_stream("/s", "").await;
    let times = write(&cluster, &p, id, 3, 12).await;
    let fork = p.new_fork("/f", "/s").await;
    set_age(&p, fork, 400);
    write(&cluster, &p, id, 25, 12).await;
    assert_timely(&cluster, fork, &times);
}

#[tokio::test(start_paused = true)]
async fn a_late_commit_preserves_age() {
    let cluster = Cluster::new();
    let p = cluster.start(1, 100, settings(), Crash::never());
    let id = p.new_stream("/s", "").await;
    set_age(&p, id, 120);
    let times = write(&cluster, &p, id, 50, 2).await;
    p.streams.release(id).await.unwrap();
    assert_timely(&cluster, id, &times);
    assert_eq!(p.all(id).await, "x".repeat(50));
}

#[tokio::test(start_paused = true)]
async fn recovery_preserves_age() {
    let cluster = Cluster::new();
    let [owner, successor] = [1, 2].map(|node| cluster.start(node, 100, settings(), Crash::never()));
    let id = owner.new_stream("/s", "").await;
    set_age(&owner, id, 120);
    let times = write(&cluster, &owner, id, 5, 2).await;
    owner.crash.now();
    pause(Duration::from_secs(60)).await;
    cluster.evict(&successor, owner.session);
    successor.streams.recover(owner.session).await.unwrap();
    assert_timely(&cluster, id, &times);
}
