//! Tests of forks, their sources and the expiry sweep.

use super::super::*;
use super::fake::*;
use bytes::Bytes;
use futures_util::StreamExt;
use headwater_node_metadata::*;
use headwater_node_protocol::limits::MAX_FORK_CHAIN;

fn past(name: &str, source: &str, at: ReadFrom, past: u64) -> Create {
    let from = ForkFrom { source: source.into(), id: None, at, past, inherits_content_type: true };
    Create { fork: Some(from), ..create(name, "") }
}

async fn new(p: &Process, create: Create) -> Info {
    match p.create(create).await {
        Ok(Created::New(info)) => info,
        other => panic!("{other:?}"),
    }
}

async fn refused(p: &Process, create: Create) -> StreamError {
    p.create(create).await.expect_err("refused")
}

fn one() -> (Arc<Cluster>, Process) {
    let cluster = Cluster::new();
    let process = cluster.start(1, 100, settings(), Crash::never());
    (cluster, process)
}

/// Cases: HTP-14.
#[tokio::test(start_paused = true)]
async fn fork_chain_inherits_bytes_and_offsets_on_every_node() {
    let (cluster, p) = one();
    let root = p.new_stream("/0", "A").await;
    p.put(root, "B").await;

    let first = new(&p, forked("/1", "/0", ReadFrom::Now)).await;
    assert_eq!((first.start, first.tail), (Position(0), Position(2)));
    assert_eq!(p.streams.counters().fork_commits, 1, "the inherited data is committed");
    p.put(root, "lost to the fork").await;
    assert_eq!(p.put(first.id, "C").await, Position(3));
    p.put(first.id, "D").await;

    let body = Create { body: Bytes::from_static(b"E"), ..forked("/2", "/1", ReadFrom::At(Position(3))) };
    let second = new(&p, body).await;
    assert_eq!(second.tail, Position(4));
    // Below its source's fork point, so all data comes from the source's source.
    let third = new(&p, forked("/3", "/2", ReadFrom::At(Position(1)))).await;
    for id in [root, first.id, second.id, third.id] {
        p.streams.release(id).await.expect("closes");
    }

    let two = cluster.start(2, 100, settings(), Crash::never());
    for p in [&p, &two] {
        assert_eq!(p.all(first.id).await, "ABCD");
        assert_eq!(p.all(second.id).await, "ABCE");
        assert_eq!(p.all(third.id).await, "A");
        for from in 0..=4 {
            let at = ReadFrom::At(Position(from));
            let read = p.streams.read(second.id, at, READ).await.expect("a read");
            assert_eq!((read.next, read.up_to_date), (Position(4), true));
            assert_eq!(bytes_of(read).await.expect("bytes"), "ABCE"[from as usize..]);
        }
        let few = p.streams.read(second.id, ReadFrom::Start, 1).await.expect("a read");
        assert_eq!((few.next, few.up_to_date), (Position(1), false), "a read ends where a run ends");
    }

    two.set_slots(1, 0);
    two.put(first.id, "!").await;
    assert_eq!(two.all(first.id).await, "ABCD!", "inherited objects and its own tail in one response");
}

/// The source is trimmed during a slow read from memory.
///
/// Cases: HTP-14.
#[tokio::test(start_paused = true)]
async fn source_readers_never_skip_trimmed_data() {
    let cluster = Cluster::new();
    // Each record is a run of its own.
    let settings = Settings { tail_bytes: 0, run_bytes: 1, ..settings() };
    let p = cluster.start(1, 100, settings, Crash::never());
    let source = p.new_stream("/s", "").await;
    for letter in ["a", "b", "c"] {
        p.put(source, &letter.repeat(100_000)).await;
    }
    let mut read = p.streams.read(source, ReadFrom::Start, READ).await.expect("a read");
    assert_eq!(read.next, Position(300_000));
    read.body.next().await.expect("a piece").expect("in memory");
    new(&p, forked("/f", "/s", ReadFrom::At(Position(100_000)))).await;
    let trim = Command::Trim { stream: source, start: Position(200_000) };
    assert!(matches!(p.log.now(trim), Outcome::Applied(_)));
    let view = cluster.view();
    let runs = view.stream(source).expect("it").runs.iter();
    assert_eq!(runs.map(|run| run.start.0).collect::<Vec<_>>(), [0, 200_000]);
    let rest = bytes_of(read).await.map(|rest| rest.len());
    assert!(matches!(rest, Err(StreamError::Unavailable { .. })), "{rest:?}");
}

/// Cases: HTP-14.
#[tokio::test(start_paused = true)]
async fn invalid_forks_are_rejected_without_leftovers() {
    let (cluster, p) = one();
    let source = p.new_stream("/s", "").await;
    p.put(source, "four").await;
    let tail = Position(4);
    let beyond = forked("/f", "/s", ReadFrom::At(Position(5)));
    assert_eq!(refused(&p, beyond).await, StreamError::BeyondTail { tail });
    let beyond = past("/f", "/s", ReadFrom::Start, 5);
    assert_eq!(refused(&p, beyond).await, StreamError::ForkBeyondTail { tail });
    let mut other = forked("/f", "/s", ReadFrom::Now);
    other.content_type = "text/html".into();
    other.fork.as_mut().expect("a fork").inherits_content_type = false;
    assert!(matches!(refused(&p, other).await, StreamError::ContentType { .. }));
    p.new_stream("/plain", "").await;
    let taken = refused(&p, forked("/plain", "/s", ReadFrom::Now)).await;
    assert!(matches!(taken, StreamError::ConfigMismatch { .. }), "{taken:?}");
    p.streams.delete(source, None).await.expect("deletes");
    assert!(cluster.view().stream(source).is_none(), "no reference was left behind");
    assert_eq!(p.streams.counters().forks, 0);
}

/// Cases: HTP-14.
#[tokio::test(start_paused = true)]
async fn fork_creation_is_idempotent() {
    let (_, p) = one();
    let source = p.new_stream("/s", "12345").await;
    let fork = new(&p, forked("/f", "/s", ReadFrom::Now)).await;
    p.put(source, "6").await;
    for same in [forked("/f", "/s", ReadFrom::Now), past("/f", "/s", ReadFrom::At(Position(2)), 3)] {
        let again = p.create(same).await;
        assert!(matches!(&again, Ok(Created::Existing(info)) if info.id == fork.id), "{again:?}");
    }
    p.new_stream("/t", "12345").await;
    for other in [
        forked("/f", "/s", ReadFrom::At(Position(4))),
        past("/f", "/s", ReadFrom::At(Position(2)), 2),
        forked("/f", "/t", ReadFrom::Now),
        create("/f", ""),
        Create { eof: true, ..forked("/f", "/s", ReadFrom::Now) },
        Create { expiry: Expiry::Ttl(9), ..forked("/f", "/s", ReadFrom::Now) },
    ] {
        let what = format!("{other:?}");
        assert!(matches!(refused(&p, other).await, StreamError::ConfigMismatch { .. }), "{what}");
    }
    p.streams.delete(source, None).await.expect("deletes");
    let again = p.create(forked("/f", "/s", ReadFrom::Now)).await;
    assert!(matches!(again, Ok(Created::Existing(_))), "{again:?}");
}

#[tokio::test(start_paused = true)]
async fn creation_of_a_trimmed_empty_fork_is_idempotent() {
    let (_, p) = one();
    p.new_stream("/s", "12345").await;
    let fork = new(&p, forked("/f", "/s", ReadFrom::Start)).await;
    p.put(fork.id, "abc").await;
    p.streams.release(fork.id).await.expect("closes");
    let trimmed = p.log.now(Command::Trim { stream: fork.id, start: Position(2) });
    assert!(matches!(trimmed, Outcome::Applied(_)), "{trimmed:?}");
    let again = p.create(forked("/f", "/s", ReadFrom::Start)).await;
    assert!(matches!(&again, Ok(Created::Existing(info)) if info.id == fork.id), "{again:?}");
    let whole = new(&p, forked("/g", "/s", ReadFrom::Now)).await;
    assert_eq!(whole.tail, Position(5));
    let other = refused(&p, forked("/g", "/s", ReadFrom::Start)).await;
    assert!(matches!(other, StreamError::ConfigMismatch { .. }), "{other:?}");
}

/// Both are trimmed past the messages that the sub-offset counts, and the repeated create still succeeds.
///
/// Cases: HTP-14.
#[tokio::test(start_paused = true)]
async fn creation_of_a_trimmed_fork_is_idempotent() {
    let (_, p) = one();
    let json = |name: &str, body: &'static str| Create {
        content_type: "application/json".into(),
        ..create(name, body)
    };
    new(&p, json("/json", "1,\n2,\n3,")).await;
    p.new_stream("/bytes", "123456").await;

    for (source, start, past_it) in [("/json", 2, 3), ("/bytes", 1, 6)] {
        for (number, from) in [ReadFrom::Start, ReadFrom::At(Position(0))].into_iter().enumerate() {
            let name = format!("{source}/{number}");
            let fork = new(&p, past(&name, source, from, 2)).await;
            let kind = fork.content_type.clone();
            let more = Append { content_type: Some(kind.to_string().into()), ..text("4,") };
            p.streams.append(fork.id, more, &|| {}).await.expect("taken");
            p.streams.release(fork.id).await.expect("closes");

            let refuses = async |what: &str| {
                let other = refused(&p, past(&name, source, from, 1)).await;
                assert!(matches!(other, StreamError::ConfigMismatch { .. }), "{name} {what}: {other:?}");
            };
            refuses("before").await;
            for to in [start, fork.tail.0 + 2] {
                let trimmed = p.log.now(Command::Trim { stream: fork.id, start: Position(to) });
                assert!(matches!(trimmed, Outcome::Applied(_)), "{trimmed:?}");
                let again = p.create(past(&name, source, from, 2)).await;
                assert!(matches!(&again, Ok(Created::Existing(info)) if info.id == fork.id), "{again:?}");
            }

            let beyond = refused(&p, past(&name, source, ReadFrom::At(Position(6)), past_it)).await;
            assert!(matches!(beyond, StreamError::ConfigMismatch { .. }), "{name}: {beyond:?}");
        }

        let id = p.log.view().stream_by_name(source).expect("the source").id;
        p.streams.delete(id, None).await.expect("deletes");
        let again = p.create(past(&format!("{source}/0"), source, ReadFrom::Start, 2)).await;
        assert!(matches!(again, Ok(Created::Existing(_))), "{again:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn fork_depth_is_limited() {
    let (_, p) = one();
    p.new_stream("/0", "x").await;
    for n in 1..MAX_FORK_CHAIN {
        new(&p, forked(&format!("/{n}"), &format!("/{}", n - 1), ReadFrom::Now)).await;
    }
    let last = format!("/{}", MAX_FORK_CHAIN - 1);
    assert_eq!(refused(&p, forked("/more", &last, ReadFrom::Now)).await, StreamError::ForkChain);
    new(&p, forked("/side", "/1", ReadFrom::Now)).await;
}

#[tokio::test(start_paused = true)]
async fn sub_offsets_count_json_messages_or_bytes() {
    let (_, p) = one();
    let json = |name: &str, body: &'static str| Create {
        content_type: "application/json; charset=utf-8".into(),
        ..create(name, body)
    };
    let source = new(&p, json("/j", "{\"a\":[1,2]},\n\"x,\\\",y\",")).await;
    let append = Append { content_type: Some("application/json".into()), ..text("3,\n4,") };
    p.streams.append(source.id, append, &|| {}).await.expect("taken");

    let first = ReadFrom::Start;
    let second = ReadFrom::At(Position(22));
    let tail = Position(27);
    for (number, (from, n, end)) in
        [(first, 1, 12), (first, 2, 22), (second, 1, 24), (second, 2, 27)].into_iter().enumerate()
    {
        let name = format!("/f{number}");
        let fork = new(&p, past(&name, "/j", from, n)).await;
        assert_eq!((fork.tail, &*fork.content_type), (Position(end), &*source.content_type));
        let again = p.create(past(&name, "/j", from, n)).await;
        assert!(matches!(again, Ok(Created::Existing(_))), "{again:?}");
        let other = refused(&p, past(&name, "/j", from, n % 2 + 1)).await;
        assert!(matches!(other, StreamError::ConfigMismatch { .. }), "{other:?}");
    }

    for from in [first, second] {
        let short = refused(&p, past("/f", "/j", from, 3)).await;
        assert_eq!(short, StreamError::ForkBeyondTail { tail }, "the next append is another one");
    }
    let none = refused(&p, past("/f", "/j", ReadFrom::At(tail), 1)).await;
    assert_eq!(none, StreamError::ForkBeyondTail { tail });

    p.new_stream("/b", "abcdef").await;
    new(&p, past("/b1", "/b", ReadFrom::Start, 4)).await;
    let last = new(&p, past("/b2", "/b1", ReadFrom::At(Position(1)), 1)).await;
    assert_eq!(p.all(last.id).await, "ab");
}

#[tokio::test(start_paused = true)]
async fn fork_starts_open_without_producer_state() {
    let (_, p) = one();
    let source = p.new_stream("/s", "").await;
    let producer = Producer { id: "p".into(), epoch: 0, seq: 0 };
    let append =
        Append { producer: Some(producer.clone()), seq: Some("9".into()), eof: true, ..text("hello") };
    p.streams.append(source, append.clone(), &|| {}).await.expect("taken");
    let fork = new(&p, past("/f", "/s", ReadFrom::Start, 3)).await;
    assert!(!fork.eof);
    let appended = p.streams.append(fork.id, Append { seq: Some("1".into()), ..append }, &|| {}).await;
    assert_eq!(appended.map(|it| (it.duplicate, it.tail)), Ok((false, Position(8))));
    assert_eq!(p.all(fork.id).await, "helhello");
}

/// Cases: HTP-14.
#[tokio::test(start_paused = true)]
async fn chains_deleted_in_any_order_leave_nothing() {
    for order in [[0, 1, 2, 3], [3, 2, 1, 0], [1, 3, 0, 2], [2, 0, 3, 1], [1, 2, 0, 3]] {
        let (cluster, p) = one();
        let mut ids = vec![p.new_stream("/0", "x").await];
        for n in 1..4 {
            ids.push(new(&p, forked(&format!("/{n}"), &format!("/{}", n - 1), ReadFrom::Now)).await.id);
            p.put(ids[n], "y").await;
        }

        for n in order {
            let before = p.all(ids[3]).await;
            p.streams.delete(ids[n], None).await.expect("deletes");
            let kept = cluster.view().stream(ids[n]).is_some();
            let expected = if kept { StreamError::Deleted } else { StreamError::NotFound };
            assert_eq!(p.streams.delete(ids[n], None).await, Err(expected.clone()), "{order:?}: {n}");
            assert_eq!(p.streams.info(ids[n]).await.err(), Some(expected.clone()));
            assert_eq!(p.streams.append(ids[n], text("z"), &|| {}).await.err(), Some(expected));
            if kept {
                let name = format!("/{n}");
                assert_eq!(refused(&p, create(&name, "")).await, StreamError::Deleted);
                assert_eq!(refused(&p, forked("/g", &name, ReadFrom::Now)).await, StreamError::SourceDeleted);
            }
            if n == 3 {
                break;
            }
            assert_eq!(p.all(ids[3]).await, before, "{order:?}: the last fork keeps its bytes");
        }

        let rest = order.iter().skip_while(|n| **n != 3).skip(1);
        for n in rest {
            p.streams.delete(ids[*n], None).await.expect("deletes");
        }
        let view = cluster.view();
        assert!(ids.iter().all(|id| view.stream(*id).is_none()), "{order:?}");
        assert_eq!(view.totals().total(), 0);
    }
}

/// The owner crashes at each external request of a fork, and its successor retries.
///
/// Cases: HTP-14.
#[tokio::test(start_paused = true)]
async fn fork_creation_is_atomic_across_crashes() {
    for request in 1..14 {
        for done in [false, true] {
            let cluster = Cluster::new();
            let two = cluster.start(2, 100, settings(), Crash::never());
            let source = two.new_stream("/s", "").await;
            let crash = Crash::at(1_000, done);
            let one = cluster.start(1, 100, settings(), crash.clone());
            one.put(source, "acknowledged").await;
            crash.die_after(request);
            tokio::select! {
                _ = one.create(forked("/f", "/s", ReadFrom::Now)) => {}
                () = crash.died() => {}
            }
            crash.now();
            cluster.evict(&two, one.session);
            two.streams.recover(one.session).await.expect("recovers");
            let again = two.create(forked("/f", "/s", ReadFrom::Now)).await.expect("a fork");
            let (Created::New(fork) | Created::Existing(fork)) = again;
            assert_eq!(two.all(fork.id).await, "acknowledged", "at {request}, done: {done}");
            assert_eq!(cluster.view().stream(source).map(|it| it.forks), Some(1));
            two.streams.delete(source, None).await.expect("deletes");
            two.streams.delete(fork.id, None).await.expect("deletes");
            assert_eq!(cluster.view().totals().total(), 0);
            assert!(cluster.view().stream(source).is_none());
        }
    }
}

/// Cases: HTP-14.
#[tokio::test(start_paused = true)]
async fn forks_at_the_tail_during_appends() {
    let (_, p) = one();
    let source = p.new_stream("/s", "").await;
    let mut writers = tokio::task::JoinSet::new();
    for w in 0..10 {
        let streams = p.streams.clone();
        writers.spawn(async move {
            for n in 0..20 {
                streams.append(source, text(&format!("<{w}-{n}>")), &|| {}).await.expect("taken");
            }
        });
    }
    let mut forks = Vec::new();
    for n in 0..10 {
        super::pause(Duration::from_millis(3)).await;
        forks.push(new(&p, forked(&format!("/f{n}"), "/s", ReadFrom::Now)).await);
    }
    writers.join_all().await;
    let whole = p.all(source).await;
    for fork in forks {
        let all = p.all(fork.id).await;
        assert!(whole.starts_with(&all) && (all.is_empty() || all.ends_with('>')), "{all}");
        assert_eq!(all.len() as u64, fork.tail.0);
    }
}

#[tokio::test(start_paused = true)]
async fn live_fork_reader_sees_only_the_forks_appends() {
    let (_, p) = one();
    let source = p.new_stream("/s", "source").await;
    let fork = new(&p, forked("/f", "/s", ReadFrom::Now)).await.id;
    let follow = |from, wait| {
        let streams = p.streams.clone();
        async move { streams.follow(fork, Position(from), READ, wait).await }
    };
    let there = follow(0, Duration::from_secs(9)).await.expect("at once");
    assert_eq!((there.next, there.up_to_date), (Position(6), true));
    let waiting = tokio::spawn(follow(6, Duration::from_secs(9)));
    super::pause(Duration::from_millis(50)).await;
    p.put(source, "not this").await;
    super::pause(Duration::from_secs(1)).await;
    assert!(!waiting.is_finished());
    p.put(fork, "this").await;
    let read = waiting.await.expect("no panic").expect("a read");
    assert_eq!(bytes_of(read).await.expect("bytes"), "this");
}

/// Cases: HTP-13.
#[tokio::test(start_paused = true)]
async fn fork_inherits_or_overrides_expiry() {
    let (cluster, p) = one();
    let ttl = Create { expiry: Expiry::Ttl(10), ..create("/s", "data") };
    let source = new(&p, ttl).await.id;
    assert_eq!(new(&p, forked("/same", "/s", ReadFrom::Now)).await.expiry, Expiry::Ttl(10));
    let own = Create { expiry: Expiry::Ttl(1000), ..forked("/own", "/s", ReadFrom::Now) };
    let own = new(&p, own).await;
    assert_eq!(own.expiry, Expiry::Ttl(1000));
    super::pause(Duration::from_secs(11)).await;
    assert_eq!(refused(&p, forked("/late", "/s", ReadFrom::Now)).await, StreamError::SourceNotFound);
    super::pause(Duration::from_secs(1)).await;
    assert!(cluster.view().stream(source).is_some_and(|it| it.deleted), "kept for its forks");
    assert_eq!(p.all(own.id).await, "data");
    assert!(cluster.view().stream_by_name("/same").is_some_and(|it| !it.deleted), "it was not requested");
    super::pause(Duration::from_secs(5)).await;
    assert_eq!(p.streams.sweep().await, Ok(1));
    assert!(cluster.view().stream_by_name("/same").is_none());
}

/// Cases: HTP-13.
#[tokio::test(start_paused = true)]
async fn mass_expiry_is_swept_in_batches() {
    let (cluster, p) = one();
    let now_ms = cluster.env().clock.wall_ms();
    let count: u64 = if super::is_long() { 50_000 } else { 2_000 };
    for n in 0..count {
        let create = CreateStream {
            name: format!("/{n}").into(),
            content_type: "text/plain".into(),
            expiry: Expiry::Ttl(5),
            now_ms,
            eof: false,
            body: None,
            fork: None,
            retention: Default::default(),
        };
        assert!(matches!(p.log.now(Command::CreateStream(create)), Outcome::Applied(_)));
    }

    let used = cluster.view().stream_by_name(&format!("/{}", count - 1)).expect("it").id;
    super::pause(Duration::from_secs(4)).await;
    p.put(used, "x").await;
    super::pause(Duration::from_secs(3)).await;
    assert_eq!(p.streams.sweep().await, Ok(0), "clocks may differ a little");

    super::pause(Duration::from_secs(4)).await;
    let mut parts = 0;
    while p.streams.sweep().await.expect("a part") > 0 {
        parts += 1;
    }
    assert!(parts > count * 6 / 1_000, "{parts}");
    assert_eq!(p.streams.counters().swept, count - 1);
    assert_eq!(cluster.view().totals().total(), 1, "only its owner expires the open stream");
}

/// Cases: HTP-14.
#[tokio::test(start_paused = true)]
async fn live_reader_is_notified_of_deletion() {
    let (_, p) = one();
    for (name, forked_before, expected) in
        [("/plain", false, StreamError::NotFound), ("/source", true, StreamError::Deleted)]
    {
        let id = p.new_stream(name, "").await;
        let tail = p.put(id, "x").await;
        if forked_before {
            new(&p, forked("/fork", name, ReadFrom::Now)).await;
        }
        let streams = p.streams.clone();
        let reader = tokio::spawn(async move {
            streams.follow(id, tail, READ, Duration::from_secs(60)).await.map(|read| read.next)
        });
        // Longer than other requests may take.
        super::pause(Duration::from_secs(25)).await;
        p.streams.delete(id, None).await.expect("deleted");
        assert_eq!(reader.await.expect("no panic"), Err(expected), "{name}");
    }
}
