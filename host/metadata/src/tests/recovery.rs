//! Recovering ended sessions.

use super::*;

fn skipped(answer: Answer) -> Vec<(StreamId, Rejection)> {
    match answer {
        Answer::Refused(skipped) => skipped,
        other => panic!("{other:?}"),
    }
}

#[test]
fn recovery_closes_evicted_and_keeps_replaced_streams() {
    for (replaced, expected) in
        [(false, Ownership::Released(NodeId(2))), (true, Ownership::Placed(NodeId(2)))]
    {
        let mut cluster = Cluster::of(2);
        let one = session(1, 100);
        let old = session(2, 100);
        let stream = cluster.opened(old, "/s");
        match replaced {
            true => applied(cluster.register(registration(2, 200))),
            false => applied(cluster.evict(one, old)),
        };

        let seen = cluster.effective(stream);
        assert_eq!(
            seen,
            if replaced { Effective::Placed(NodeId(2)) } else { Effective::Released(NodeId(2)) }
        );
        assert_eq!(cluster.state.waits_for_recovery(cluster.stream(stream)), Some(old));
        assert_eq!(rejected(cluster.open(one, stream, 1)), Rejection::WaitsForRecovery(old));
        assert_eq!(rejected(cluster.delete(one, stream, 1)), Rejection::WaitsForRecovery(old));
        let place = cluster.place(one, stream);
        match replaced {
            true => assert_eq!(redundant(place), Answer::Owner(NodeId(2))),
            false => assert_eq!(rejected(place), Rejection::WaitsForRecovery(old)),
        }

        let found = recovered(stream, 1, Some(run(one, 0, 0, 5)));
        applied(cluster.recover(one, old, vec![found], true));
        let it = cluster.stream(stream);
        assert_eq!((it.ownership, it.end, it.epoch), (expected, Position(5), StreamEpoch(1)));
        assert_eq!(it.touched_ms, 9_000, "the TTL window restarts");
        assert_eq!(cluster.state.waits_for_recovery(it), None);
        applied(cluster.open(one, stream, 1));
    }
}

#[test]
fn recovery_requires_a_retired_session() {
    let mut cluster = Cluster::of(2);
    for session in [session(2, 100), session(2, 50), session(9, 9)] {
        let outcome = cluster.recover(super::session(1, 100), session, vec![], true);
        assert_eq!(rejected(outcome), Rejection::NotRetired(session));
    }
}

#[test]
fn last_part_requires_all_streams_released() {
    let mut cluster = Cluster::of(2);
    let one = session(1, 100);
    let old = session(2, 100);
    let a = cluster.opened(old, "/a");
    let b = cluster.opened(old, "/b");
    applied(cluster.evict(one, old));
    let part = vec![recovered(a, 1, Some(run(one, 0, 0, 5)))];
    assert_eq!(rejected(cluster.recover(one, old, part, true)), Rejection::StillOpen(1));
    assert_eq!(cluster.stream(a).ownership, Ownership::Opened(old));
    assert_eq!(cluster.stream(a).end, Position(0));
    let both = vec![recovered(a, 1, None), recovered(b, 1, None)];
    applied(cluster.recover(one, old, both, true));
    let ended = cluster.state.retired(old).expect("kept");
    assert!(ended.recovered && ended.progress.last.is_none());
    assert_eq!(cluster.state.unrecovered().count(), 0);
}

#[test]
fn parts_release_streams_independently() {
    let mut cluster = Cluster::of(2);
    let one = session(1, 100);
    let old = session(2, 100);
    let a = cluster.opened(old, "/a");
    let b = cluster.opened(old, "/b");
    applied(cluster.evict(one, old));
    applied(cluster.recover(one, old, vec![recovered(a, 1, None)], false));
    assert_eq!(cluster.state.waits_for_recovery(cluster.stream(a)), None, "released before the others");
    applied(cluster.open(one, a, 1));
    assert_eq!(rejected(cluster.open(one, b, 1)), Rejection::WaitsForRecovery(old));
    applied(cluster.recover(one, old, vec![recovered(b, 1, None)], false));
    applied(cluster.recover(one, old, vec![], true));
    assert_eq!(cluster.stream(a).ownership, Ownership::Opened(one));
}

#[test]
fn last_run_releases_the_stream() {
    let mut cluster = Cluster::of(2);
    let one = session(1, 100);
    let old = session(2, 100);
    let a = cluster.opened(old, "/a");
    let b = cluster.opened(old, "/b");
    applied(cluster.evict(one, old));
    let found = |stream, from, to| recovered(stream, 1, Some(run(one, 0, from, to)));
    let part =
        vec![found(a, 0, 5), found(a, 5, 7), Recovered { damaged: true, ..found(a, 7, 9) }, found(b, 0, 5)];
    assert_eq!(skipped(applied(cluster.recover(one, old, part, true))), []);
    assert_eq!([a, b].map(|id| cluster.stream(id).end), [Position(9), Position(5)]);
    assert_eq!(cluster.stream(a).losses, [(Position(9), a)]);
}

#[test]
fn a_second_recovery_is_harmless() {
    let mut cluster = Cluster::of(3);
    let one = session(1, 100);
    let three = session(3, 100);
    let old = session(2, 100);
    let stream = cluster.opened(old, "/s");
    applied(cluster.evict(one, old));
    applied(cluster.recover(one, old, vec![recovered(stream, 1, Some(run(one, 0, 0, 5)))], false));
    let theirs = vec![recovered(stream, 1, Some(run(three, 0, 0, 5)))];
    let answer = redundant(cluster.recover(three, old, theirs.clone(), false));
    assert_eq!(skipped(answer), [(stream, Rejection::NotOpen(old))]);
    applied(cluster.open(one, stream, 1));
    let answer = applied(cluster.recover(three, old, theirs.clone(), true));
    let late = Rejection::StreamEpoch { named: StreamEpoch(1), actual: StreamEpoch(2) };
    assert_eq!(skipped(answer), [(stream, late)]);
    redundant(cluster.recover(one, old, theirs, true));
    assert_eq!(cluster.stream(stream).end, Position(5), "once");
    assert_eq!(cluster.stream(stream).ownership, Ownership::Opened(one));
}

#[test]
fn invalid_streams_are_skipped() {
    let mut cluster = Cluster::of(2);
    let one = session(1, 100);
    let old = session(2, 100);
    let streams: Vec<StreamId> = (0..5).map(|n| cluster.opened(old, &format!("/{n}"))).collect();
    applied(cluster.evict(one, old));
    let found = vec![
        recovered(streams[0], 1, Some(run(one, 0, 3, 5))),
        recovered(streams[1], 2, None),
        recovered(streams[2], 1, Some(run(old, 0, 0, 5))),
        recovered(StreamId(99), 1, None),
        recovered(streams[3], 1, Some(run(one, 0, 0, 5))),
    ];
    let answer = applied(cluster.recover(one, old, found, false));
    let expected = [
        (streams[0], Rejection::NotContiguous { start: Position(3), end: Position(0) }),
        (streams[1], Rejection::StreamEpoch { named: StreamEpoch(2), actual: StreamEpoch(1) }),
        (streams[2], Rejection::ForeignObject(old)),
        (StreamId(99), Rejection::NoStream(StreamId(99))),
    ];
    assert_eq!(skipped(answer), expected);
    assert_eq!(cluster.stream(streams[3]).ownership, Ownership::Released(NodeId(2)));
    assert_eq!(rejected(cluster.recover(one, old, vec![], true)), Rejection::StillOpen(4));
}

#[test]
fn damaged_stream_opens_after_accepting_loss() {
    let mut cluster = Cluster::of(2);
    let one = session(1, 100);
    let old = session(2, 100);
    let stream = cluster.opened(old, "/s");
    applied(cluster.evict(one, old));
    let found = Recovered { damaged: true, ..recovered(stream, 1, Some(run(one, 0, 0, 5))) };
    applied(cluster.recover(one, old, vec![found], true));
    assert_eq!((cluster.stream(stream).damaged, cluster.stream(stream).end), (true, Position(5)));
    assert_eq!(rejected(cluster.open(one, stream, 1)), Rejection::Damaged(Position(5)));
    let accept = |epoch| Command::AcceptLoss { stream, epoch: StreamEpoch(epoch), now_ms: 0 };
    let wrong = Rejection::StreamEpoch { named: StreamEpoch(0), actual: StreamEpoch(1) };
    assert_eq!(rejected(cluster.propose(one, accept(0))), wrong);
    applied(cluster.propose(one, accept(1)));
    assert_eq!(rejected(cluster.propose(one, accept(1))), Rejection::NotDamaged);
    applied(cluster.open(one, stream, 1));
}

/// Offsets and acknowledgements of lost records do not apply to the records that replace them.
#[test]
fn loss_invalidates_later_offsets_and_cursors() {
    let mut cluster = Cluster::of(2);
    let one = session(1, 100);
    let old = session(2, 100);
    let stream = cluster.opened(old, "/s");
    let subscribe = |cluster: &mut Cluster, command| match cluster.propose(one, Command::Subscribe(command)) {
        Outcome::Applied(Answer::Subscribed(answer)) => Ok(answer),
        other => Err(other),
    };
    let [create, ..] = super::subscriptions::one_of_each(SubscriptionId(1));
    let tails = |at| vec![(stream, Position(at))];
    subscribe(&mut cluster, create).expect("created");
    let id = SubscriptionId(1);
    let wake = Subscribe::Wake { subscription: id, wake: 7, tails: tails(9), now_ms: 1 };
    subscribe(&mut cluster, wake).expect("woken");
    let ack = |at| {
        Subscribe::Ack(Ack {
            subscription: id,
            generation: 1,
            wake: 7,
            acks: [(stream, Position(at))].into(),
            done: false,
            next: 8,
            tails: vec![],
            now_ms: 2,
        })
    };
    subscribe(&mut cluster, ack(8)).expect("acknowledged");
    let mut restored = cluster.state.clone();
    restored.detach(&[], 3);
    restored.branch(0).unwrap();
    let cursor =
        restored.subscription(id).expect("it exists").acked(restored.stream(stream).expect("it exists"));
    assert_eq!(cursor, Position(0), "a restore without the WAL rewinds it too");
    applied(cluster.evict(one, old));
    let found = Recovered { damaged: true, ..recovered(stream, 1, Some(run(one, 0, 0, 5))) };
    applied(cluster.recover(one, old, vec![found], true));

    let there = cluster.stream(stream).clone();
    assert_eq!(there.losses, [(Position(5), stream)]);
    assert!(there.offsets > stream);
    assert_eq!(cluster.state.subscription(id).expect("it exists").acked(&there), Position(5));
    subscribe(&mut cluster, ack(9)).expect_err("the worker that read lost data is fenced");
    applied(cluster.propose(one, Command::AcceptLoss { stream, epoch: StreamEpoch(1), now_ms: 0 }));
    applied(cluster.open(one, stream, 1));
    applied(cluster.commit_one(one, stream, 2, run(one, 1, 5, 7)));
    assert_eq!(cluster.state.unread(id).count(), 1);
    assert!(cluster.create(one, "/next") > there.offsets, "no other stream shares its lineage");
}

#[test]
fn lost_checkpoint_releases_stream_as_damaged() {
    let mut cluster = Cluster::of(2);
    let one = session(1, 100);
    let two = session(2, 100);
    let stream = cluster.opened(one, "/s");
    let checkpoint = Some(Checkpoint { object: object(one, 1), offset: 9, len: 1, crc: 0 });
    let runs = vec![StreamRun { checkpoint, ..stream_run(stream, 1, Some(run(one, 0, 0, 5))) }];
    applied(cluster.propose(one, Command::Commit { runs, trim: WalSeq(1) }));
    let give_up = |epoch| Command::GiveUp { stream, epoch: StreamEpoch(epoch) };
    assert_eq!(rejected(cluster.propose(two, give_up(1))), Rejection::NotOpen(two));
    assert!(matches!(rejected(cluster.propose(one, give_up(0))), Rejection::StreamEpoch { .. }));
    applied(cluster.propose(one, give_up(1)));
    let given_up = cluster.stream(stream);
    assert_eq!((given_up.damaged, given_up.end, given_up.checkpoint), (true, Position(5), None));
    assert_eq!(given_up.ownership, Ownership::Released(NodeId(1)));
    assert_eq!(cluster.state.unlinked().collect::<Vec<_>>(), [object(one, 1)]);
    assert_eq!(rejected(cluster.open(two, stream, 1)), Rejection::Damaged(Position(5)));
    applied(cluster.propose(two, Command::AcceptLoss { stream, epoch: StreamEpoch(1), now_ms: 0 }));
    applied(cluster.open(two, stream, 1));
}

/// A damaged stream's TTL cannot be renewed, and its lost records may still be recoverable.
#[test]
fn damaged_stream_and_wal_await_an_operator() {
    let mut cluster = Cluster::of(2);
    let one = session(1, 100);
    let old = session(2, 100);
    let create = CreateStream { expiry: Expiry::Ttl(60), ..create("/s") };
    let stream = cluster.create_as(old, create);
    applied(cluster.open(old, stream, 0));
    applied(cluster.evict(one, old));
    let found = Recovered { damaged: true, ..recovered(stream, 1, None) };
    // The part that finds the loss need not be the last.
    applied(cluster.recover(one, old, vec![found], false));
    applied(cluster.recover(one, old, vec![], true));
    let keeps = |cluster: &Cluster| cluster.state.keeps_log(cluster.state.retired(old).expect("ended"));
    assert!(keeps(&cluster));
    assert_eq!(cluster.state.expired(u64::MAX, None).count(), 0);
    let accept = Command::AcceptLoss { stream, epoch: StreamEpoch(1), now_ms: 500_000 };
    applied(cluster.propose(one, accept));
    assert!(!keeps(&cluster));
    assert_eq!(cluster.state.expired(559_999, None).count(), 0, "its TTL window restarts");
    assert_eq!(cluster.state.expired(560_000, None).count(), 1);
}

#[test]
fn unexplained_wal_is_kept_permanently() {
    let mut cluster = Cluster::of(2);
    let one = session(1, 100);
    let old = session(2, 100);
    assert_eq!(rejected(cluster.propose(one, Command::KeepLog { session: old })), Rejection::NotRetired(old));
    applied(cluster.evict(one, old));
    applied(cluster.propose(one, Command::KeepLog { session: old }));
    redundant(cluster.propose(one, Command::KeepLog { session: old }));
    applied(cluster.recover(one, old, vec![], true));
    assert!(cluster.state.keeps_log(cluster.state.retired(old).expect("ended")));
}

#[test]
fn a_damaged_stream_can_be_deleted() {
    let mut cluster = Cluster::of(2);
    let one = session(1, 100);
    let old = session(2, 100);
    let stream = cluster.opened(old, "/s");
    applied(cluster.evict(one, old));
    let found = Recovered { damaged: true, ..recovered(stream, 1, None) };
    applied(cluster.recover(one, old, vec![found], true));
    applied(cluster.delete(one, stream, 1));
}

#[test]
fn recovers_several_sessions_of_one_node() {
    let mut cluster = Cluster::of(2);
    let one = session(1, 100);
    let first = cluster.opened(session(2, 100), "/first");
    applied(cluster.register(registration(2, 200)));
    let second = cluster.opened(session(2, 200), "/second");
    applied(cluster.register(registration(2, 300)));
    let waiting: Vec<Session> = cluster.state.unrecovered().map(|it| it.session).collect();
    assert_eq!(waiting, [session(2, 100), session(2, 200)]);
    assert_eq!(cluster.assigned(2), 2, "both count");
    applied(cluster.recover(one, session(2, 200), vec![recovered(second, 1, None)], true));
    applied(cluster.recover(one, session(2, 100), vec![recovered(first, 1, None)], true));
    assert_eq!(cluster.assigned(2), 2);
}
