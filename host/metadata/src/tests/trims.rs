//! Trimming, and the ranges retained for forks.

use super::*;

/// A stream with ten runs of ten bytes, each in an object of its own.
pub(super) fn long(cluster: &mut Cluster, by: Session) -> StreamId {
    let id = cluster.opened(by, "/long");
    for number in 0..10 {
        applied(cluster.commit_one(by, id, 1, run(by, number, number * 10, number * 10 + 10)));
    }
    id
}

pub(super) fn trim(cluster: &mut Cluster, by: Session, stream: StreamId, start: u64) -> Outcome {
    cluster.propose(by, Command::Trim { stream, start: Position(start) })
}

fn kept(cluster: &Cluster, stream: StreamId) -> Vec<u64> {
    cluster.stream(stream).runs.iter().map(|run| run.start.0).collect()
}

pub(super) fn forked(cluster: &mut Cluster, by: Session, source: StreamId, at: u64, name: &str) -> StreamId {
    let epoch = cluster.stream(source).epoch;
    let fork = Some(ForkOf { source, epoch, at: Position(at) });
    cluster.create_as(by, CreateStream { fork, ..create(name) })
}

#[test]
fn trim_drops_whole_runs_monotonically() {
    let mut cluster = Cluster::of(2);
    let one = session(1, 100);
    let two = session(2, 100);
    let id = long(&mut cluster, one);
    assert_eq!(rejected(trim(&mut cluster, one, id, 101)), Rejection::NotCommitted(Position(100)));
    // Any session may propose it, regardless of the owner.
    applied(trim(&mut cluster, two, id, 25));
    assert_eq!(
        (cluster.stream(id).start, kept(&cluster, id)[0]),
        (Position(25), 20),
        "only whole runs are dropped"
    );
    assert_eq!(cluster.state.unlinked().collect::<Vec<_>>(), [object(one, 0), object(one, 1)]);
    redundant(trim(&mut cluster, two, id, 25));
    redundant(trim(&mut cluster, one, id, 3));
    applied(trim(&mut cluster, one, id, 100));
    assert!(kept(&cluster, id).is_empty());
    applied(cluster.commit_one(one, id, 1, run(one, 99, 100, 101)));
    assert_eq!((cluster.stream(id).start, cluster.stream(id).end), (Position(100), Position(101)));
}

#[test]
fn trim_keeps_only_ranges_that_forks_need() {
    let mut cluster = Cluster::of(1);
    let one = session(1, 100);
    let id = long(&mut cluster, one);
    let old = forked(&mut cluster, one, id, 15, "/old");
    applied(trim(&mut cluster, one, id, 50));
    assert_eq!(kept(&cluster, id), [0, 10, 50, 60, 70, 80, 90]);
    let new = forked(&mut cluster, one, id, 65, "/new");
    assert_eq!(cluster.stream(new).start, Position(50), "it starts at the source's start");
    applied(trim(&mut cluster, one, id, 90));
    assert_eq!(kept(&cluster, id), [0, 10, 50, 60, 90]);
    // A nested fork needs data that its own source may have trimmed.
    let nested = forked(&mut cluster, one, old, 12, "/nested");
    applied(trim(&mut cluster, one, old, 15));
    applied(trim(&mut cluster, one, id, 91));
    assert_eq!(kept(&cluster, id)[..2], [0, 10]);
    applied(cluster.delete(one, nested, 0));
    applied(cluster.delete(one, old, 0));
    assert_eq!(kept(&cluster, id), [50, 60, 90], "deleting a fork frees its range");
    applied(cluster.delete(one, new, 0));
    assert_eq!(kept(&cluster, id), [90]);
}

#[test]
fn deleted_source_keeps_only_inherited_ranges() {
    let mut cluster = Cluster::of(1);
    let one = session(1, 100);
    let id = long(&mut cluster, one);
    let checkpoint = Some(Checkpoint { object: object(one, 50), offset: 9, len: 1, crc: 0 });
    applied(cluster.commit(one, vec![StreamRun { checkpoint, ..stream_run(id, 1, None) }], 0));
    let short = forked(&mut cluster, one, id, 15, "/short");
    let longer = forked(&mut cluster, one, id, 65, "/longer");
    applied(cluster.delete(one, id, 1));
    assert_eq!(kept(&cluster, id), [0, 10, 20, 30, 40, 50, 60]);
    assert!(!cluster.state.refers_to(object(one, 50)), "the checkpoint is dropped");
    applied(trim(&mut cluster, one, longer, 50));
    assert_eq!(kept(&cluster, id), [0, 10, 50, 60]);
    applied(cluster.delete(one, longer, 0));
    assert_eq!(kept(&cluster, id), [0, 10]);
    applied(trim(&mut cluster, one, short, 15));
    assert!(kept(&cluster, id).is_empty());
    applied(cluster.delete(one, short, 0));
    assert!(cluster.state.stream(id).is_none());
}

#[test]
fn sources_keep_ranges_of_nested_forks() {
    let mut cluster = Cluster::of(1);
    let one = session(1, 100);
    let id = long(&mut cluster, one);
    let fork = forked(&mut cluster, one, id, 100, "/fork");
    let nested = forked(&mut cluster, one, fork, 15, "/nested");
    applied(cluster.delete(one, id, 1));
    assert_eq!(kept(&cluster, id).len(), 10);
    applied(cluster.delete(one, fork, 0));
    assert_eq!(kept(&cluster, id), [0, 10], "the remaining fork needs these runs");
    applied(cluster.delete(one, nested, 0));
    assert!(cluster.state.stream(id).is_none());
}

#[test]
fn nested_fork_cleanup_reaches_the_root() {
    for trims in [false, true] {
        let mut cluster = Cluster::of(1);
        let one = session(1, 100);
        let id = long(&mut cluster, one);
        let fork = forked(&mut cluster, one, id, 40, "/fork");
        let nested = forked(&mut cluster, one, fork, 15, "/nested");
        applied(trim(&mut cluster, one, id, 90));
        applied(trim(&mut cluster, one, fork, 30));
        assert_eq!(kept(&cluster, id), [0, 10, 30, 90]);
        applied(if trims { trim(&mut cluster, one, nested, 15) } else { cluster.delete(one, nested, 0) });
        assert_eq!(kept(&cluster, id), [30, 90]);
    }
}

/// Finding the runs that a deleted fork frees is linear in the number of forks, also for earlier sources.
#[test]
fn cleanup_is_amortized_with_many_forks() {
    let mut cluster = Cluster::of(1);
    let one = session(1, 100);
    let id = long(&mut cluster, one);
    let fork = forked(&mut cluster, one, id, 100, "/fork");
    let old = forked(&mut cluster, one, fork, 15, "/old");
    applied(trim(&mut cluster, one, id, 100));
    applied(trim(&mut cluster, one, fork, 50));
    assert_eq!(kept(&cluster, id), [0, 10, 50, 60, 70, 80, 90]);
    let from = Some(ForkOf { source: fork, epoch: StreamEpoch(0), at: Position(100) });
    let more = |n: u32| Command::CreateStream(CreateStream { fork: from, ..create(&format!("/{n}")) });
    let more: Vec<Command> = (0..1_025).map(more).collect();
    for part in more.chunks(256) {
        cluster.batch(one, part.to_vec());
    }
    assert_eq!(cluster.stream(fork).forks, 1_026);
    applied(cluster.delete(one, old, 0));
    assert_eq!(kept(&cluster, id)[..2], [0, 10], "not yet");
    // This fork could not read any of the range that the other one retained.
    let young = cluster.state.stream_by_name("/0").expect("it is there").id;
    applied(cluster.delete(one, young, 0));
    assert_eq!(kept(&cluster, id), [50, 60, 70, 80, 90]);
}

#[test]
fn replace_cannot_span_a_gap() {
    let mut cluster = Cluster::of(1);
    let one = session(1, 100);
    let id = long(&mut cluster, one);
    forked(&mut cluster, one, id, 10, "/fork");
    applied(trim(&mut cluster, one, id, 50));
    let over = Command::Replace { stream: id, epoch: StreamEpoch(1), run: run(one, 50, 0, 60) };
    assert_eq!(rejected(cluster.propose(one, over)), Rejection::NotCovering);
    let behind = Command::Replace { stream: id, epoch: StreamEpoch(1), run: run(one, 51, 50, 70) };
    applied(cluster.propose(one, behind));
    assert_eq!(kept(&cluster, id), [0, 50, 70, 80, 90]);
}

#[test]
fn retention_lasts_until_deletion() {
    let mut cluster = Cluster::of(1);
    let one = session(1, 100);
    let retention = Retention { age: Some(60), bytes: None };
    let id = cluster.create_as(one, CreateStream { retention, ..create("/s") });
    assert_eq!(cluster.state.retention(id), retention);
    redundant(cluster.propose(one, Command::SetRetention { stream: id, retention }));
    let other = Retention { age: None, bytes: Some(1) };
    applied(cluster.propose(one, Command::SetRetention { stream: id, retention: other }));
    let read = snapshot::decode(&snapshot::encode(&cluster.state)).expect("a snapshot");
    assert_eq!(read.retention(id), other);
    applied(cluster.propose(one, Command::SetRetention { stream: id, retention: Retention::default() }));
    applied(cluster.propose(one, Command::SetRetention { stream: id, retention: other }));
    applied(cluster.delete(one, id, 0));
    assert_eq!(cluster.state.retention(id), Retention::default());
}
