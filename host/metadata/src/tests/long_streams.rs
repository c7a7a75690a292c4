//! The work of a command does not follow the length of its stream.

use super::*;
use crate::contents::MAX_DROPPED_RUNS;
use crate::runs::LOOKUPS;
use crate::version::{V17, V18};

/// An open stream with runs of one byte, each in its own object.
fn long_stream(version: u32, runs: u64) -> (Cluster, Session, StreamId) {
    let mut cluster = Cluster::at_version(version);
    let by = session(1, 100);
    let id = cluster.opened(by, "/long");
    // Checking the invariants would visit every run.
    (0..runs).for_each(|n| cluster.state.add_run(&stream_run(id, 1, Some(run(by, n, n, n + 1)))));
    (cluster, by, id)
}

fn fork_at(source: StreamId, at: u64) -> CreateStream {
    let fork = Some(ForkOf { source, epoch: StreamEpoch(1), at: Position(at) });
    CreateStream { fork, ..create("/fork") }
}

#[test]
fn commands_look_up_few_runs() {
    const RUNS: u64 = 20_000;
    let (Cluster { mut state, placement, .. }, by, stream) = long_stream(V18, RUNS);
    let epoch = StreamEpoch(1);
    let from = run(by, RUNS - 9, RUNS - 9, RUNS - 8);
    let to = Piece::Run(Run { object: object(by, RUNS + 2), ..from });
    let commands = [
        Command::Replace { stream, epoch, run: run(by, RUNS, RUNS - 4, RUNS - 2) },
        Command::Merge { runs: vec![(stream, epoch, run(by, RUNS + 1, RUNS - 2, RUNS))] },
        Command::Relocate { moved: vec![Moved { stream, from: Piece::Run(from), to }] },
        // The fork makes the stream keep the trimmed runs.
        Command::CreateStream(fork_at(stream, RUNS / 2)),
        Command::Trim { stream, start: Position(RUNS - 100) },
        Command::Commit {
            runs: vec![stream_run(stream, 1, Some(run(by, RUNS + 3, RUNS, RUNS + 1)))],
            trim: WalSeq(0),
        },
        Command::DropRuns { stream },
        Command::DeleteStream { stream, epoch },
        Command::DeleteStream { stream: StreamId(stream.0 + 1), epoch: StreamEpoch(0) },
        Command::DropRuns { stream },
    ];
    for command in commands {
        LOOKUPS.set(0);
        applied(state.apply_command(9, by, 0, &command, &placement));
        assert!(LOOKUPS.get() < 250, "{} lookups for {command:?}", LOOKUPS.get());
    }
}

/// Proposes `DropRuns` while there is work, and checks that no step unlinks too many objects.
fn drop_all(cluster: &mut Cluster, by: Session) {
    assert_eq!(cluster.state.unlinked().count(), MAX_DROPPED_RUNS);
    while let Some(stream) = { cluster.state.with_runs_to_drop().next() } {
        let before = cluster.state.unlinked().count();
        applied(cluster.propose(by, Command::DropRuns { stream }));
        assert!(cluster.state.unlinked().count() - before <= MAX_DROPPED_RUNS);
    }
}

#[test]
fn a_deleted_stream_is_gone_at_once_and_its_runs_follow() {
    let (mut cluster, by, stream) = long_stream(V18, 9);
    applied(cluster.delete(by, stream, 1));
    assert_eq!((cluster.state.stream(stream), cluster.state.usage("").bytes), (None, 0));
    assert_ne!(cluster.create(by, "/long"), stream);
    drop_all(&mut cluster, by);
    assert_eq!(cluster.state.unlinked().count(), 9);
    redundant(cluster.propose(by, Command::DropRuns { stream }));
}

#[test]
fn a_trim_in_steps_keeps_what_a_fork_needs() {
    let (mut cluster, by, stream) = long_stream(V18, 12);
    let fork = cluster.create_as(by, fork_at(stream, 5));
    applied(cluster.propose(by, Command::Trim { stream: fork, start: Position(3) }));
    applied(cluster.propose(by, Command::Trim { stream, start: Position(10) }));
    drop_all(&mut cluster, by);
    assert_eq!(Vec::from_iter(cluster.stream(stream).runs.iter().map(|run| run.start.0)), [3, 4, 10, 11]);
}

#[test]
fn a_backup_has_no_runs_of_deleted_streams() {
    let (mut cluster, by, stream) = long_stream(V18, 9);
    applied(cluster.delete(by, stream, 1));
    cluster.state.detach(&[], 0);
    assert_eq!(cluster.state.object_ranges().count(), 0);
}

#[test]
fn version_17_drops_all_runs_at_once() {
    let (mut cluster, by, stream) = long_stream(V17, 9);
    applied(cluster.delete(by, stream, 1));
    assert_eq!((cluster.state.unlinked().count(), cluster.state.with_runs_to_drop().count()), (9, 0));
}
