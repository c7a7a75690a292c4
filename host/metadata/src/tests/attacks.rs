//! Interleavings that could lose an append, create two writers or hang a stream, as far as the state machine
//! decides them.

use super::*;

fn not_registered(by: RetiredBy, session: Session) -> Rejection {
    Rejection::NotRegistered { session, why: SessionState::Retired(by) }
}

/// One node computes a different placement. All nodes still agree on which session has the stream open.
///
/// Cases: ATT-01.
#[test]
fn open_does_not_depend_on_placement() {
    let mut most = Cluster::of(3);
    let mut odd = Cluster::of(3);
    odd.placement = Fake::choosing(Verdict::Node(NodeId(3), "".into()));
    let one = session(1, 100);
    let mut stream = StreamId(0);
    for cluster in [&mut most, &mut odd] {
        applied(cluster.propose(one, policies::put("p", b"p")));
        applied(cluster.propose(one, Command::ActivatePolicy { policy: sha256(b"p"), after: None }));
        stream = cluster.create(one, "/s");
        placed(cluster.place(one, stream));
    }
    assert_eq!(most.effective(stream), Effective::Placed(NodeId(1)));
    assert_eq!(odd.effective(stream), Effective::Placed(NodeId(3)), "the placement differs");
    for cluster in [&mut most, &mut odd] {
        assert_eq!(applied(cluster.open(session(3, 100), stream, 0)), Answer::Opened(StreamEpoch(1)));
        let second = cluster.open(one, stream, 0);
        assert_eq!(rejected(second), Rejection::OpenElsewhere(session(3, 100)));
    }
    assert_eq!(most.state.digests().fencing, odd.state.digests().fencing);
}

/// A rejected run does not advance the trim point, and the stream cannot be released over the gap.
///
/// Cases: ATT-03.
#[test]
fn rejected_run_blocks_trim_and_close() {
    let mut cluster = Cluster::of(1);
    let one = session(1, 100);
    let stream = cluster.opened(one, "/s");
    let b = stream_run(stream, 1, Some(run(one, 1, 10, 20)));
    let release = Command::Release { stream, epoch: StreamEpoch(1), end: Position(20), touched_ms: 0 };
    let outcomes = cluster.batch(one, vec![Command::Commit { runs: vec![b], trim: WalSeq(9) }, release]);
    let gap = Rejection::NotContiguous { start: Position(10), end: Position(0) };
    assert_eq!(outcomes[0], Outcome::Applied(Answer::Refused(vec![(stream, gap)])));
    let not_flushed = Rejection::NotFlushed { tail: Position(20), end: Position(0) };
    assert_eq!(outcomes[1], Outcome::Rejected(not_flushed));
    assert_eq!(cluster.state.progress(one).map(|it| it.trim), Some(WalSeq(0)));
    let a = stream_run(stream, 1, Some(run(one, 0, 0, 10)));
    applied(cluster.commit(one, vec![a], 5));
    assert_eq!(
        cluster.state.progress(one).map(|it| it.trim),
        Some(WalSeq(5)),
        "later records are not committed"
    );
}

/// Delayed duplicates of delete, create and open, and a retried commit.
///
/// Cases: ATT-04.
#[test]
fn duplicate_proposals_do_not_affect_successors() {
    let mut cluster = Cluster::of(2);
    let one = session(1, 100);
    let two = session(2, 100);
    let entry =
        |number, command| Entry::Batch(Batch { session: one, number, at_ms: 0, commands: vec![command] });
    let epoch = StreamEpoch(0);
    let first = entry(1, Command::CreateStream(create("/s")));
    cluster.entry(&first);
    let stream = StreamId(1);
    let delete = entry(2, Command::DeleteStream { stream, epoch });
    cluster.entry(&delete);
    let successor = cluster.create(two, "/s");
    let digests = cluster.state.digests();
    assert_eq!(cluster.entry(&delete), [Outcome::Applied(Answer::Done)], "the outcome is cached");
    let late = Rejection::Number { number: 1, last: 2 };
    assert_eq!(cluster.entry(&first), [Outcome::Rejected(late)], "the deleted name is not recreated");
    assert_eq!(cluster.state.digests(), digests);
    assert!(cluster.state.stream(successor).is_some());

    let open = entry(3, Command::Open { stream: successor, epoch });
    cluster.entry(&open);
    let runs = vec![stream_run(successor, 1, Some(run(one, 0, 0, 5)))];
    let commit = entry(4, Command::Commit { runs, trim: WalSeq(1) });
    let committed = cluster.entry(&commit);
    assert_eq!(cluster.entry(&commit), committed, "a retry is not an overlap");
    let release =
        Command::Release { stream: successor, epoch: StreamEpoch(1), end: Position(5), touched_ms: 0 };
    cluster.entry(&entry(5, release));
    cluster.entry(&open);
    assert_eq!(
        cluster.stream(successor).ownership,
        Ownership::Released(NodeId(1)),
        "a delayed open has no effect"
    );
}

/// The eviction targets the node's earlier session.
///
/// Cases: ATT-07a.
#[test]
fn eviction_affects_only_the_named_session() {
    let mut cluster = Cluster::of(2);
    applied(cluster.register(registration(2, 200)));
    redundant(cluster.evict(session(1, 100), session(2, 100)));
    assert_eq!(cluster.state.session_of(NodeId(2)), Some(session(2, 200)), "the new session is unaffected");
}

/// A delayed duplicate of the evicted session's registration.
///
/// Cases: ATT-07b.
#[test]
fn delayed_registration_does_not_revive_session() {
    let mut cluster = Cluster::of(1);
    let one = session(1, 100);
    applied(cluster.register(registration(2, 200)));
    let stream = cluster.opened(session(2, 200), "/s");
    applied(cluster.commit(session(2, 200), vec![], 8));
    applied(cluster.evict(one, session(2, 200)));
    assert_eq!(rejected(cluster.register(registration(2, 200))), Rejection::EpochTaken(Epoch(200)));
    let ended = cluster.state.retired(session(2, 200)).expect("kept");
    assert_eq!(
        (ended.recovered, ended.progress.trim),
        (false, WalSeq(8)),
        "sealing starts at its trim point"
    );
    assert_eq!(cluster.state.waits_for_recovery(cluster.stream(stream)), Some(session(2, 200)));
}

/// Requests for a stream that is placed on an evicted node are not routed there indefinitely.
///
/// Cases: ATT-07c.
#[test]
fn eviction_unplaces_placed_streams() {
    let mut cluster = Cluster::of(2);
    let two = session(2, 100);
    let stream = cluster.create(two, "/s");
    assert_eq!(placed(cluster.place(two, stream)), Answer::Owner(NodeId(1)));
    applied(cluster.evict(two, session(1, 100)));
    assert_eq!(cluster.effective(stream), Effective::Unplaced);
    assert_eq!(placed(cluster.place(two, stream)), Answer::Owner(NodeId(2)));
}

/// The source restarts while the transfer is pending. The transfer takes precedence over keeping the stream
/// on the restarted node.
///
/// Cases: ATT-10a.
#[test]
fn transfer_survives_source_restart() {
    let mut cluster = Cluster::of(3);
    let one = session(1, 100);
    let two = session(2, 100);
    let stream = cluster.opened(one, "/s");
    applied(cluster.transfer(one, stream, 1, 2));
    applied(cluster.register(registration(1, 200)));
    let moving = Transfer { source: NodeId(1), target: NodeId(2) };
    assert_eq!(cluster.effective(stream), Effective::Transferring(moving));
    applied(cluster.recover(session(1, 200), one, vec![recovered(stream, 1, None)], true));
    assert_eq!(cluster.effective(stream), Effective::Placed(NodeId(2)));
    applied(cluster.open(two, stream, 1));
}

/// The target is evicted before or after the source releases the stream.
///
/// Cases: ATT-10b.
#[test]
fn evicting_the_target_leaves_no_transfer() {
    let mut cluster = Cluster::of(3);
    let one = session(1, 100);
    let three = session(3, 100);
    let a = cluster.opened(one, "/a");
    let b = cluster.opened(one, "/b");
    applied(cluster.transfer(one, a, 1, 2));
    applied(cluster.transfer(one, b, 1, 2));
    applied(cluster.release(one, b, 1, 0));
    applied(cluster.evict(three, session(2, 100)));
    assert_eq!(cluster.effective(a), Effective::Opened(one));
    assert_eq!(cluster.effective(b), Effective::Unplaced, "placed on an evicted node");
    assert_eq!(cluster.state.transfer_count(), 0);
    applied(cluster.commit_one(one, a, 1, run(one, 0, 0, 5)));
    assert_eq!(placed(cluster.place(three, b)), Answer::Owner(NodeId(3)), "and it has a new owner");
}

/// A third node with a stale view opens the stream, before and after the source releases it.
///
/// Cases: ATT-10c.
#[test]
fn third_node_open_leaves_no_transfer() {
    let mut cluster = Cluster::of(3);
    let one = session(1, 100);
    let two = session(2, 100);
    let three = session(3, 100);
    let stream = cluster.opened(one, "/s");
    applied(cluster.transfer(one, stream, 1, 2));
    assert_eq!(rejected(cluster.open(three, stream, 1)), Rejection::OpenElsewhere(one));
    applied(cluster.release(one, stream, 1, 0));
    assert_eq!(cluster.state.transfer_count(), 0, "the release completed the transfer");
    assert_eq!(applied(cluster.open(three, stream, 1)), Answer::Opened(StreamEpoch(2)));
    let complete = Command::CompleteTransfer { stream, epoch: StreamEpoch(1) };
    let stale = Rejection::StreamEpoch { named: StreamEpoch(1), actual: StreamEpoch(2) };
    assert_eq!(rejected(cluster.propose(two, complete)), stale, "and nothing waits for a completion");
    applied(cluster.transfer(two, stream, 2, 1));
}

/// Any node may request a transfer of a stream in any state, even if its owner has failed.
///
/// Cases: ATT-10d.
#[test]
fn any_node_may_request_a_transfer() {
    let mut cluster = Cluster::of(3);
    let one = session(1, 100);
    let three = session(3, 100);
    let stream = cluster.opened(one, "/s");
    applied(cluster.evict(three, one));
    applied(cluster.transfer(three, stream, 1, 2));
    let moving = Transfer { source: NodeId(1), target: NodeId(2) };
    assert_eq!(cluster.effective(stream), Effective::Transferring(moving));
    applied(cluster.recover(three, one, vec![recovered(stream, 1, None)], true));
    assert_eq!(cluster.effective(stream), Effective::Placed(NodeId(2)));
}

/// A create with a body is one command, so the name never exists without its data.
///
/// Cases: ATT-11.
#[test]
fn create_with_body_is_atomic() {
    let mut cluster = Cluster::of(2);
    let one = session(1, 100);
    let create = CreateStream { body: Some(run(one, 0, 0, 10)), eof: true, ..create("/s") };
    let outcome = cluster.batch(one, vec![Command::CreateStream(create)]);
    assert_eq!(outcome, [Outcome::Applied(Answer::Stream(StreamId(1)))]);
    let stream = cluster.stream(StreamId(1));
    assert_eq!((stream.end, stream.eof, stream.runs.len()), (Position(10), true, 1));
}

/// A delete arrives while the owner is evicted but not yet sealed.
///
/// Cases: ATT-13a.
#[test]
fn delete_waits_for_recovery() {
    let mut cluster = Cluster::of(3);
    let one = session(1, 100);
    let two = session(2, 100);
    let stream = cluster.opened(two, "/s");
    applied(cluster.evict(one, two));
    assert_eq!(rejected(cluster.delete(one, stream, 1)), Rejection::WaitsForRecovery(two));
    applied(cluster.recover(one, two, vec![recovered(stream, 1, Some(run(one, 0, 0, 5)))], true));
    applied(cluster.delete(one, stream, 1));
}

/// An expiry was decided on a view from before the stream was reopened.
///
/// Cases: ATT-13b.
#[test]
fn stale_expiry_spares_a_reopened_stream() {
    let mut cluster = Cluster::of(3);
    let one = session(1, 100);
    let three = session(3, 100);
    let stream = cluster.opened(one, "/s");
    applied(cluster.release(one, stream, 1, 0));
    applied(cluster.open(one, stream, 1));
    applied(cluster.release(one, stream, 2, 0));
    let late = Rejection::StreamEpoch { named: StreamEpoch(1), actual: StreamEpoch(2) };
    assert_eq!(rejected(cluster.delete(three, stream, 1)), late);
    assert_eq!(cluster.stream(stream).touched_ms, 5_000, "a release carries the last touch");
}

/// A fork at a tail that is only in the WAL, and a fork by a former owner.
///
/// Cases: ATT-13c.
#[test]
fn fork_requires_committed_data_and_ownership() {
    let mut cluster = Cluster::of(2);
    let one = session(1, 100);
    let two = session(2, 100);
    let source = cluster.opened(one, "/s");
    applied(cluster.commit_one(one, source, 1, run(one, 0, 0, 10)));
    let fork = |epoch, at| {
        let fork = Some(ForkOf { source, epoch: StreamEpoch(epoch), at: Position(at) });
        Command::CreateStream(CreateStream { fork, ..create("/f") })
    };
    let beyond = Rejection::ForkPoint { start: Position(0), end: Position(10) };
    assert_eq!(rejected(cluster.propose(one, fork(1, 15))), beyond);
    applied(cluster.release(one, source, 1, 10));
    applied(cluster.open(two, source, 1));
    let stale = Rejection::StreamEpoch { named: StreamEpoch(1), actual: StreamEpoch(2) };
    assert_eq!(rejected(cluster.propose(one, fork(1, 10))), stale);
    assert_eq!(rejected(cluster.propose(one, fork(2, 10))), Rejection::OpenElsewhere(two));
}

/// The owner's release or delete was applied but the response was lost, and a new owner or stream exists.
///
/// Cases: ATT-16.
#[test]
fn former_owner_commands_are_rejected() {
    let mut cluster = Cluster::of(2);
    let one = session(1, 100);
    let two = session(2, 100);
    let closed = cluster.opened(one, "/closed");
    let deleted = cluster.opened(one, "/deleted");
    applied(cluster.release(one, closed, 1, 0));
    applied(cluster.delete(one, deleted, 1));
    applied(cluster.open(two, closed, 1));
    let successor = cluster.create(two, "/deleted");
    let runs =
        vec![stream_run(closed, 1, Some(run(one, 0, 0, 5))), stream_run(deleted, 1, Some(run(one, 0, 0, 5)))];
    let refused = vec![(closed, Rejection::NotOpen(one)), (deleted, Rejection::NoStream(deleted))];
    assert_eq!(applied(cluster.commit(one, runs, 3)), Answer::Refused(refused));
    assert_eq!(cluster.stream(successor).end, Position(0));
    assert_eq!(cluster.state.progress(one).map(|it| it.trim), Some(WalSeq(0)));
    let late = Rejection::NotOpen(one);
    assert_eq!(rejected(cluster.release(one, closed, 1, 0)), late);
    let stale = Rejection::StreamEpoch { named: StreamEpoch(1), actual: StreamEpoch(2) };
    assert_eq!(rejected(cluster.delete(one, closed, 1)), stale);
    assert_eq!(rejected(cluster.delete(one, closed, 2)), Rejection::OpenElsewhere(two));
}

/// The next session retries a create with an unknown outcome, using the earlier session's object.
///
/// Cases: ATT-17.
#[test]
fn runs_cannot_reference_foreign_objects() {
    let mut cluster = Cluster::of(2);
    let one = session(1, 100);
    let two = session(2, 100);
    applied(cluster.evict(two, one));
    applied(cluster.recover(two, one, vec![], true));
    applied(cluster.register(Register { continues: Some(Epoch(100)), ..registration(1, 200) }));
    let create = CreateStream { body: Some(run(one, 0, 0, 10)), ..create("/s") };
    let again = cluster.propose(session(1, 200), Command::CreateStream(create.clone()));
    assert_eq!(rejected(again), Rejection::ForeignObject(one), "its object may be collected");
    let late = Entry::Batch(Batch {
        session: one,
        number: 1,
        at_ms: 0,
        commands: vec![Command::CreateStream(create)],
    });
    assert_eq!(cluster.entry(&late), [Outcome::Rejected(not_registered(RetiredBy::Evicted, one))]);
    assert!(!cluster.state.refers_to(object(one, 0)), "an ended session's objects gain no references");
}

/// A process that was sealed by its replacement registers again.
///
/// Cases: ATT-21.
#[test]
fn replaced_process_cannot_register_again() {
    let mut cluster = Cluster::of(2);
    applied(cluster.register(registration(2, 200)));
    let again = Register { continues: Some(Epoch(100)), ..registration(2, 300) };
    assert_eq!(rejected(cluster.register(again)), Rejection::LaterProcess(Epoch(200)));
    assert_eq!(cluster.state.session_of(NodeId(2)), Some(session(2, 200)));
}

/// Two nodes recover many streams in parts, and make their own commits in between.
///
/// Cases: ATT-22a.
#[test]
fn partial_recovery_does_not_block_commits() {
    let mut cluster = Cluster::of(3);
    let one = session(1, 100);
    let three = session(3, 100);
    let two = session(2, 100);
    let streams: Vec<StreamId> = (0..10).map(|n| cluster.opened(two, &format!("/{n}"))).collect();
    applied(cluster.evict(one, two));
    for (n, part) in streams.chunks(2).enumerate() {
        let by = if n % 2 == 0 { one } else { three };
        let found = part.iter().map(|stream| recovered(*stream, 1, None)).collect();
        applied(cluster.recover(by, two, found, false));
        applied(cluster.commit(by, vec![], n as u64 + 1));
    }
    applied(cluster.recover(three, two, vec![], true));
    redundant(cluster.recover(one, two, vec![], true));
    assert!(streams.iter().all(|stream| cluster.stream(*stream).ownership == Ownership::Released(NodeId(2))));
}

/// Some of the recovered streams have a gap.
///
/// Cases: ATT-22b.
#[test]
fn damaged_stream_does_not_block_recovery() {
    let mut cluster = Cluster::of(3);
    let one = session(1, 100);
    let two = session(2, 100);
    let streams: Vec<StreamId> = (0..10).map(|n| cluster.opened(two, &format!("/{n}"))).collect();
    applied(cluster.evict(one, two));
    let found = streams.iter().enumerate();
    let found =
        found.map(|(n, stream)| Recovered { damaged: n == 6 || n == 7, ..recovered(*stream, 1, None) });
    applied(cluster.recover(one, two, found.collect(), true));
    let damaged = streams.iter().filter(|stream| cluster.stream(**stream).damaged).count();
    assert_eq!(damaged, 2);
    for (n, stream) in streams.iter().enumerate() {
        match n {
            6 | 7 => assert_eq!(rejected(cluster.open(one, *stream, 1)), Rejection::Damaged(Position(0))),
            _ => drop(applied(cluster.open(one, *stream, 1))),
        }
    }
    let accept = Command::AcceptLoss { stream: streams[6], epoch: StreamEpoch(1), now_ms: 0 };
    applied(cluster.propose(one, accept));
    applied(cluster.open(one, streams[6], 1));
    applied(cluster.delete(one, streams[7], 1));
}

/// The placement state of two nodes differs. Without a reset, the native rule would keep diverging, because
/// it uses their different counts.
///
/// Cases: ATT-23.
#[test]
fn reset_repairs_diverged_placement() {
    let mut left = Cluster::of(3);
    let mut right = Cluster::of(3);
    right.placement = Fake::choosing(Verdict::Node(NodeId(3), "".into()));
    let one = session(1, 100);
    let two = session(2, 100);
    for cluster in [&mut left, &mut right] {
        applied(cluster.propose(one, policies::put("p", b"p")));
        applied(cluster.propose(one, Command::ActivatePolicy { policy: sha256(b"p"), after: None }));
        for n in 0..9 {
            let stream = cluster.create(one, &format!("/{n}"));
            cluster.place(if n % 2 == 0 { one } else { two }, stream);
        }
        let moved = cluster.stream(StreamId(1)).id;
        applied(cluster.open(two, moved, 0));
        cluster.transfer(three(), StreamId(2), 0, 3);
    }
    assert_ne!(left.state.digests().placement, right.state.digests().placement);
    assert_eq!(left.state.digests().fencing, right.state.digests().fencing);
    for cluster in [&mut left, &mut right] {
        applied(cluster.propose(three(), Command::ResetPlacement));
        assert_eq!(cluster.assigned(2), 1, "open streams still count");
        assert_eq!(cluster.assigned(1) + cluster.assigned(3), 0);
    }
    assert_eq!(left.state.digests(), right.state.digests());
}

fn three() -> Session {
    session(3, 100)
}

/// An evicted node keeps its counts, so moving its streams away does not underflow.
///
/// Cases: ATT-24a.
#[test]
fn evicted_node_keeps_its_counts() {
    let mut cluster = Cluster::of(2);
    let two = session(2, 100);
    let streams: Vec<StreamId> = (0..4).map(|n| cluster.create(two, &format!("/{n}"))).collect();
    for stream in &streams {
        placed(cluster.place(two, *stream));
    }
    applied(cluster.evict(two, session(1, 100)));
    assert_eq!(cluster.assigned(1), 2);
    for stream in &streams {
        cluster.place(two, *stream);
    }
    assert_eq!((cluster.assigned(1), cluster.assigned(2)), (0, 4));
}

/// The source restarts with a pending transfer, and no request arrives. Its own recovery completes the
/// transfer.
///
/// Cases: ATT-24f.
#[test]
fn source_recovery_completes_the_transfer() {
    let mut cluster = Cluster::of(2);
    let one = session(1, 100);
    let stream = cluster.opened(one, "/s");
    applied(cluster.transfer(one, stream, 1, 2));
    applied(cluster.register(registration(1, 200)));
    applied(cluster.recover(session(1, 200), one, vec![recovered(stream, 1, None)], true));
    assert_eq!(cluster.state.transfer_count(), 0);
    assert_eq!(cluster.stream(stream).ownership, Ownership::Placed(NodeId(2)));
}

/// A stream created with a body and never opened needs no recovery, because all its data is in objects.
///
/// Cases: ATT-24g.
#[test]
fn unopened_stream_needs_no_recovery() {
    let mut cluster = Cluster::of(2);
    let one = session(1, 100);
    let stream = cluster.create_as(one, CreateStream { body: Some(run(one, 0, 0, 10)), ..create("/s") });
    applied(cluster.evict(session(2, 100), one));
    let it = cluster.stream(stream);
    assert_eq!(cluster.state.effective(it), Effective::Unplaced);
    assert_eq!(cluster.state.waits_for_recovery(it), None, "even after its creator is evicted");
    assert!(cluster.state.refers_to(object(one, 0)));
}

/// A stream placed on a draining node counts as unplaced while another node could accept it.
///
/// Cases: ATT-24h.
#[test]
fn draining_unplaces_placed_streams() {
    let mut cluster = Cluster::of(2);
    let one = session(1, 100);
    let stream = cluster.create(one, "/s");
    assert_eq!(placed(cluster.place(one, stream)), Answer::Owner(NodeId(1)));
    applied(cluster.set(one, 1, None, Some(true)));
    assert_eq!(cluster.effective(stream), Effective::Unplaced);
    assert_eq!(placed(cluster.place(one, stream)), Answer::Owner(NodeId(2)));
    assert_eq!(cluster.assigned(1), 0);
}
