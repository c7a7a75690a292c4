//! Invariants of every state and every transition.

use crate::digest::Sums;
use crate::entry_hash::{hash_run, hash_scalars};
use crate::tenant::Usage;
use crate::*;
use std::collections::BTreeSet;

/// Recomputes all derived state from scratch and checks the invariants.
pub(crate) fn check(state: &State) {
    let mut sums: Sums = hash_scalars(state);
    sums.add(state.streams.recount().sums);
    let streams = state.streams.scan().map(|stream| (stream.id, stream.runs.clone()));
    for (id, runs) in streams.chain(state.discarded.map().clone()) {
        runs.iter().for_each(|run| sums.add(hash_run(id, run)));
    }
    sums.add(state.earlier_checkpoints.recount().sums);
    sums.add(state.closings.recount().sums);
    sums.add(state.metered.recount().sums);
    sums.add(state.usage_reporters.recomputed());
    sums.add(state.discarded.recomputed());
    sums.add(state.dropping.recomputed());
    sums.add(state.approvals.recomputed());
    sums.add(state.forced.recomputed());
    sums.add(state.labels.recomputed());
    sums.add(state.relabelled.recomputed());
    sums.add(state.history.events.recomputed());
    sums.add(state.groups.members.recomputed());
    sums.add(state.ambiguous.recomputed());
    sums.add(state.nodes.recomputed());
    sums.add(state.live.recomputed());
    sums.add(state.retired.recomputed());
    sums.add(state.removed.recomputed());
    sums.add(state.addresses.recomputed());
    sums.add(state.wal_stores.recomputed());
    sums.add(state.wal_servers.recomputed());
    sums.add(state.doubts.recomputed());
    sums.add(state.health.recomputed());
    sums.add(state.overridden_labels.recomputed());
    sums.add(state.last_flags.recomputed());
    sums.add(state.lease_bounds.recomputed());
    sums.add(state.policies.recomputed());
    sums.add(state.audit.recomputed());
    sums.add(state.audited_settings.recomputed());
    sums.add(state.rolled_back.recomputed());
    sums.add(state.unlinked.recount().sums);
    sums.add(state.dead.recount().sums);
    sums.add(state.unchecked.recount().sums);
    sums.add(state.remnants.recount().sums);
    sums.add(state.loads.recomputed());
    sums.add(state.retentions.recount().sums);
    sums.add(state.defaults.recomputed());
    sums.add(state.default_ttls.recount().sums);
    sums.add(state.holds.recomputed());
    sums.add(state.quotas.recomputed());
    sums.add(state.subscriptions.recomputed());
    sums.add(state.original_settings.recomputed());
    sums.add(state.signing_keys.recomputed());
    sums.add(state.pins.recomputed());
    sums.add(state.backup_runs.recomputed());
    sums.add(state.tokens.recomputed());
    sums.add(state.url_keys.recomputed());
    assert_eq!(state.digests(), sums.digests(), "incremental digests match recomputed ones");
    for (id, member) in state.groups.members.map() {
        assert_eq!(
            state.stream(*id).and_then(|it| it.destination()),
            Some(member.node),
            "groups follow owners"
        );
    }

    let again = snapshot::decode(&snapshot::encode(state)).expect("the snapshot decodes");
    assert_eq!((again.digests(), again.index), (state.digests(), state.index));
    // From version 18, a snapshot copies the indexes.
    let again = if state.version >= version::V18 { rebuilt(state) } else { again };
    assert_eq!(again.derived, state.derived, "derived indexes match rebuilt ones");

    state.streams.scan().for_each(|stream| check_stream(state, &stream));
    for stream in state.streams.scan().filter(|stream| stream.name.starts_with('/')).take(10) {
        for prefix in stream.name.match_indices('/').map(|(at, _)| &stream.name[..at]).chain([&*stream.name])
        {
            let covers =
                |name: &str| name.strip_prefix(prefix).is_some_and(|it| it.is_empty() || it.starts_with('/'));
            let covered = state.streams.scan().filter(|it| covers(&it.name));
            let expected = covered.map(|it| Usage::of(&it)).fold(Usage::default(), Usage::plus);
            assert_eq!(state.usage(prefix), expected, "usage equals a recount");
        }
    }
    assert_eq!(state.usage("").streams, state.derived.totals.total());
    for (session, _) in state.live.map() {
        assert_eq!(state.session_of(session.node), Some(*session), "only registered sessions have progress");
    }
    for (node, _) in state.loads.map() {
        assert!(state.session_of(*node).is_some(), "a report ends with its session");
    }
    for node in state.nodes() {
        if let Some(live) = &node.live {
            assert_eq!(live.session.epoch, node.highest);
            assert!(!state.is_removed(node.id), "a removed node has no session");
            assert!(state.live.get(&live.session).is_some());
            assert!(state.retired(live.session).is_none(), "an ended session is never registered");
        }
        let counted = state.streams.scan().filter(|stream| match stream.ownership {
            Ownership::Placed(on) => on == node.id && !stream.deleted,
            Ownership::Opened(session) => session.node == node.id,
            _ => false,
        });
        assert_eq!(state.assigned(node.id).total(), counted.count() as u64, "counts equal a recount");
    }
    for (id, closing) in state.closings.iter() {
        let stream = state.stream(id).expect("a row of closings is removed with its stream");
        assert!(stream.eof || closing.reason.is_none(), "only a closed stream has a reason");
    }
    for object in state.unlinked() {
        assert!(!state.refers_to(object), "an unlinked object is still referenced");
    }
    for object in state.dead.keys() {
        assert!(state.refers_to(object), "only referenced objects have dead bytes");
    }
    for id in state.earlier_checkpoints.keys() {
        assert!(state.stream(id).is_some_and(|it| it.checkpoint.is_some()), "layers need a newest one");
    }
    for (id, ..) in state.remnants.keys() {
        assert!(state.stream(id).is_some_and(|it| !it.deleted), "only existing streams have remnants");
    }
    check_followers(state);
    assert_eq!(state.check_rows(), Ok(()), "an intact state is never taken for a damaged one");
}

/// Compares everything but where the states are stored.
pub(crate) fn assert_same(a: &State, b: &State) {
    assert_eq!((a.digests(), a.index), (b.digests(), b.index));
    assert_eq!(a.derived, b.derived);
    assert!(snapshot::image::encode(a, Vec::new()) == snapshot::image::encode(b, Vec::new()));
    assert_eq!(a.closings, b.closings);
    assert_eq!(a.metered, b.metered);
    assert_eq!((&a.unchecked, &a.remnants), (&b.unchecked, &b.remnants));
    assert_eq!((&a.earlier_checkpoints, a.discarded.map()), (&b.earlier_checkpoints, b.discarded.map()));
}

/// A state whose indexes were built from the streams.
fn rebuilt(state: &State) -> State {
    let image = snapshot::image::encode(
        &State { subscriptions: crate::digest::Table::new(), ..state.clone() },
        Vec::new(),
    );
    let mut again =
        snapshot::image::decode_small(state.version, state.index, &image).expect("the image decodes");
    state.discarded.map().iter().for_each(|(id, runs)| again.restore_runs(*id, runs));
    for (_, earlier) in state.earlier_checkpoints.iter() {
        earlier.iter().for_each(|checkpoint| again.link(Piece::Checkpoint(*checkpoint)));
    }
    state.closings.iter().for_each(|(id, closing)| again.put_closing(id, closing));
    state.dead.iter().for_each(|(object, bytes)| again.set_dead_bytes(object, bytes));
    state.subscriptions().for_each(|it| again.restore_subscription(Subscription::clone(it)));
    again
}

/// The follower indexes agree in both directions, and the unread streams are indexed.
fn check_followers(state: &State) {
    let streams: Vec<_> = state.streams.scan().filter(|stream| !stream.deleted).collect();
    let mut led: BTreeSet<(SubscriptionId, StreamId)> = BTreeSet::new();
    for stream in &streams {
        led.extend(state.followers(&stream.name).map(|follower| (follower.id, stream.id)));
    }

    for it in state.subscriptions() {
        assert!(it.id < state.next_subscription);
        let follows = |stream: &Stream| match state.normalizes_names() {
            true => state.follows(&it.interest, &stream.name),
            false => it.interest.follows(&stream.name),
        };
        let expected: Vec<_> = streams.iter().filter(|s| follows(s)).map(|s| (it.id, s.id)).collect();
        let mine = (it.id, StreamId(0))..=(it.id, StreamId(u64::MAX));
        assert!(led.range(mine).eq(&expected), "anchors lead to all followers");
        let mut back: Vec<_> = state.followed(&it.interest).map(|stream| (it.id, stream.id)).collect();
        back.sort();
        assert_eq!(back, expected, "each followed stream is listed once");

        assert!(
            it.cursors.iter().all(|(id, _)| expected.contains(&(it.id, id))),
            "no cursor without a stream"
        );

        let unread =
            |stream: &&std::borrow::Cow<'_, Stream>| follows(stream) && stream.end > it.acked(stream);
        let unread: Vec<StreamId> = streams.iter().filter(unread).map(|stream| stream.id).collect();
        assert!(state.unread(it.id).map(|stream| stream.id).eq(unread.iter().copied()));
        let idle = it.wake.is_none() && it.retry.is_none() && !unread.is_empty();
        assert!(
            !idle || state.due_subscriptions(0).any(|due| due.id == it.id),
            "an idle subscription with unread data is due"
        );
    }
}

fn check_stream(state: &State, stream: &Stream) {
    let begin = stream.fork.map_or(Position(0), |fork| fork.at);
    let mut end = begin;
    for run in stream.runs.iter() {
        let trimmed = end < run.start && run.start <= stream.start;
        assert!(run.start == end || trimmed, "runs are contiguous from the first kept position on");
        assert!(run.end > run.start);
        assert!(state.refers_to(run.object));
        end = run.end;
    }
    assert!(end == stream.end || stream.start == stream.end, "the last run ends where the stream does");
    assert!(stream.start <= stream.end);

    for now_ms in [0, 2_000, 60_000, 1 << 40] {
        let is_overdue =
            !stream.deleted && state.first_kept(stream, state.retention(stream.id), now_ms).is_some();
        let is_due = state.due_for_trim(now_ms, None).any(|(_, id)| id == stream.id);
        let is_watched = state.watched_for_trim(StreamId(0)).any(|id| id == stream.id);
        assert!(is_due == is_overdue || (is_overdue && is_watched), "the schedule has every overdue stream");
    }

    assert!(stream.id < state.next_stream && stream.offsets < state.next_stream);
    // A restore can start a lineage after records that await recovery.
    let is_open = matches!(stream.ownership, Ownership::Opened(_));
    assert!(stream.losses.is_sorted() && stream.losses.iter().all(|(at, _)| *at <= stream.end || is_open));

    if let Ownership::Opened(session) = stream.ownership {
        let ended = state.retired(session);
        let registered = state.session_state(session) == SessionState::Registered;
        assert!(
            registered || ended.is_some_and(|ended| !ended.recovered),
            "open in an unknown or recovered session"
        );
        assert!(stream.epoch > StreamEpoch(0));
    } else {
        assert_eq!(stream.transfer, None, "only an open stream can have a pending transfer");
    }
    if let Some(Transfer { source, target }) = stream.transfer {
        assert_ne!(source, target);
        assert!(state.session_of(target).is_some(), "transfer to an unregistered node");
    }

    if let Some(fork) = stream.fork {
        let source = state.stream(fork.source).expect("a source is kept while it has forks");
        assert!(fork.at <= source.end);
        assert!(source.forks > 0);
        check_inherited(state, stream);
    }
    assert!(!stream.deleted || stream.forks > 0, "a deleted stream is kept for its forks only");
}

/// A fork's sources contain all the data that it inherits, however they were trimmed.
fn check_inherited(state: &State, fork: &Stream) {
    let mut part = fork;
    let mut to = fork.end;
    while fork.start < to {
        let begin = part.fork.map_or(Position(0), |fork| fork.at);
        let mut at = fork.start.max(begin);
        for run in part.runs.from(at).take_while(|run| run.start < to) {
            assert!(run.start <= at, "a fork lacks {at} to {}", run.start);
            at = run.end;
        }
        assert!(at >= to, "a fork lacks {at} to {to}");
        to = to.min(begin);
        let Some(source) = part.fork.and_then(|fork| state.stream(fork.source)) else { break };
        part = source;
    }
}

/// Checks the invariants of a state transition.
pub(crate) fn check_step(before: &State, after: &State) {
    assert!(after.next_stream >= before.next_stream, "ids are never used twice");
    for old in before.streams.scan() {
        let Some(new) = after.stream(old.id) else {
            continue;
        };
        assert!(new.epoch >= old.epoch, "stream epochs only grow");
        assert!(new.end >= old.end, "the committed end never goes back");
        let lost = new.losses.len() - old.losses.len();
        let is_before_restore = before.first_lineage_since_restore.is_some_and(|first| old.offsets < first);
        assert!(lost == 0 || new.offsets != old.offsets, "offsets after a loss are new");
        assert!(
            lost > 0 || is_before_restore || new.offsets == old.offsets,
            "offsets change only with a cause"
        );
        assert!(new.start >= old.start, "the start never moves backwards");
        assert!(!old.eof || (new.eof && new.end == old.end), "the end is final");
        if let Ownership::Opened(session) = new.ownership
            && new.ownership != old.ownership
        {
            assert_eq!(before.session_state(session), SessionState::Registered);
            assert!(new.epoch > old.epoch, "every open is a new epoch");
        }
    }

    for node in before.nodes() {
        let now = after.node(node.id).expect("nodes are never forgotten");
        assert!(now.highest >= node.highest, "epochs only grow");
    }

    for old in before.all_retired() {
        let Some(new) = after.retired(old.session) else {
            assert!(old.recovered && !after.keeps_log(old), "pruned a session that is still needed");
            assert_eq!(after.session_state(old.session), SessionState::Retired(RetiredBy::Replaced));
            continue;
        };
        assert_eq!(new.progress.trim, old.progress.trim, "the trim point of an ended session stays");
        assert!(new.recovered || !old.recovered);
    }
    for (session, old) in before.live.map() {
        if let Some(new) = after.live.get(session) {
            assert!(new.trim >= old.trim && new.number >= old.number);
        }
    }

    assert!(after.next_subscription >= before.next_subscription, "ids are never used twice");
    for (id, old) in before.subscriptions.map() {
        let Some(new) = after.subscription(*id) else {
            continue;
        };
        assert!(new.generation >= old.generation, "generations only grow");
        let streams = old.cursors.table.keys().filter_map(|id| after.stream(id));
        let lost = |stream: &Stream| before.stream(stream.id).is_some_and(|it| it.offsets != stream.offsets);
        for stream in streams.filter(|stream| !stream.deleted && !lost(stream)) {
            let moved = new.cursors.get(stream.id) >= old.cursors.get(stream.id);
            let became_wake_stream = after.is_wake_stream(&new.interest, &stream.name);
            assert!(moved || became_wake_stream || new.interest != old.interest, "cursors never go back");
        }
        if let (Some(was), Some(is)) = (&old.wake, &new.wake)
            && old.generation == new.generation
        {
            assert_eq!(
                (was.id, was.by),
                (is.id, is.by),
                "a generation is one wake, delivered by one session"
            );
            assert!(is.delivered || !was.delivered);
            assert!(was.holder.is_none() || was.holder == is.holder, "and has one worker");
        }
    }
}
