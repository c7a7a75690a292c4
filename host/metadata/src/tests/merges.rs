//! Compaction of many streams into one object.

use super::*;

fn cluster() -> (Cluster, Session) {
    let mut cluster = Cluster::default();
    cluster.entry(&Entry::Upgrade(version::V15));
    applied(cluster.register(registration(1, 100)));
    (cluster, session(1, 100))
}

fn with_two_runs(cluster: &mut Cluster, by: Session, name: &str) -> StreamId {
    let stream = cluster.opened(by, name);
    applied(cluster.commit_one(by, stream, 1, run(by, 0, 0, 5)));
    applied(cluster.commit_one(by, stream, 1, run(by, 1, 5, 9)));
    stream
}

#[test]
fn invalid_runs_are_skipped_and_the_rest_apply() {
    let (mut cluster, by) = cluster();
    let ids = ["/a", "/b", "/c", "/d", "/e"].map(|name| with_two_runs(&mut cluster, by, name));
    let epoch = StreamEpoch(1);
    let merged = run(by, 2, 0, 9);
    let runs = vec![
        (ids[0], epoch, merged),
        (StreamId(99), epoch, merged),
        (ids[1], StreamEpoch(2), merged),
        (ids[2], epoch, run(by, 2, 0, 8)),
        (ids[3], epoch, run(session(2, 100), 2, 0, 9)),
        (ids[4], epoch, merged),
    ];
    applied(cluster.propose(by, Command::Merge { runs }));
    assert_eq!(ids.map(|id| cluster.stream(id).runs.len()), [1, 2, 2, 2, 1]);
}

#[test]
fn a_late_retry_does_not_reference_a_deleted_object() {
    let (mut cluster, by) = cluster();
    let stream = with_two_runs(&mut cluster, by, "/a");
    let merged = run(by, 2, 0, 9);
    let merge = Command::Merge { runs: vec![(stream, StreamEpoch(1), merged)] };
    assert_eq!(merge.since(), version::V15);
    applied(cluster.propose(by, merge.clone()));

    let to = Piece::Run(Run { object: object(by, 3), ..merged });
    applied(
        cluster
            .propose(by, Command::Relocate { moved: vec![Moved { stream, from: Piece::Run(merged), to }] }),
    );
    applied(cluster.propose(by, Command::Forget { objects: vec![merged.object] }));
    redundant(cluster.propose(by, merge));
    assert!(!cluster.state.refers_to(merged.object));
}
