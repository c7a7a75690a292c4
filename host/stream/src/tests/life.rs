//! Tests of the stream lifecycle in one process.

use super::super::*;
use super::fake::*;
use bytes::Bytes;
use futures_util::StreamExt;
use headwater_node_metadata::*;
use headwater_node_store::{layout, object};
use std::sync::atomic::Ordering;

fn one() -> (Arc<Cluster>, Process) {
    with(settings())
}

fn with(settings: Settings) -> (Arc<Cluster>, Process) {
    let cluster = Cluster::new();
    let process = cluster.start(1, 100, settings, Crash::never());
    (cluster, process)
}

fn ownership(cluster: &Cluster, id: StreamId) -> Ownership {
    cluster.view().stream(id).expect("a stream").ownership
}

#[tokio::test(start_paused = true)]
async fn first_append_places_and_opens_the_stream() {
    let (cluster, p) = one();
    let id = p.new_stream("/a", "").await;
    assert_eq!(ownership(&cluster, id), Ownership::Unplaced);
    assert_eq!(p.put(id, "one").await, Position(3));
    assert_eq!(ownership(&cluster, id), Ownership::Opened(p.session));
    assert_eq!(p.put(id, "two").await, Position(6));
    assert_eq!(p.all(id).await, "onetwo");
    let info = p.streams.info(id).await.expect("info");
    assert_eq!((info.tail, info.eof, info.start), (Position(6), false, Position(0)));
    assert_eq!(cluster.view().stream(id).expect("it").end, Position(0), "nothing is committed yet");
    let counters = p.streams.counters();
    assert_eq!((counters.appends, counters.append_bytes, counters.opens), (2, 6, 1));
}

#[tokio::test(start_paused = true)]
async fn initial_body_is_readable_without_opening() {
    let (cluster, p) = one();
    let id = p.new_stream("/a", "hello").await;
    assert_eq!(ownership(&cluster, id), Ownership::Unplaced);
    assert_eq!(p.all(id).await, "hello");
    assert_eq!(p.streams.open_count(), 0);
    assert_eq!(p.put(id, "!").await, Position(6));
    assert_eq!(p.all(id).await, "hello!", "objects and tail in one response");
    let Ok(Created::Existing(info)) = p.streams.create(create("/a", "other")).await else { panic!() };
    assert_eq!(info.tail, Position(6));
    let other = Create { content_type: "text/html".into(), ..create("/a", "") };
    assert!(matches!(p.streams.create(other).await, Err(StreamError::ConfigMismatch { .. })));
    assert_eq!(p.streams.counters().create_objects, 1);
}

#[tokio::test(start_paused = true)]
async fn commits_write_objects_and_trim_the_wal() {
    let (cluster, p) = with(Settings { commit_age: Duration::from_millis(100), ..settings() });
    let a = p.new_stream("/a", "").await;
    let b = p.new_stream("/b", "").await;
    for i in 0..10 {
        p.put(a, &format!("a{i}")).await;
        p.put(b, &format!("b{i}")).await;
    }
    super::pause(Duration::from_secs(2)).await;
    let view = cluster.view();
    assert_eq!(view.stream(a).expect("a").end, Position(20));
    assert_eq!(view.stream(b).expect("b").end, Position(20));
    assert!(p.streams.counters().commits >= 1);
    assert!(!cluster.keys().await.iter().any(|key| key.starts_with("wal/")), "{:?}", cluster.keys().await);
    assert_eq!(view.progress(p.session).expect("it").trim, p.streams.wal().durable());
    p.put(a, "x").await;
    assert_eq!(p.all(a).await, "a0a1a2a3a4a5a6a7a8a9x");
    assert_eq!(p.all(b).await, "b0b1b2b3b4b5b6b7b8b9");
}

#[tokio::test(start_paused = true)]
async fn idle_streams_are_released_and_reopened() {
    let (cluster, p) = with(Settings { idle_close: Duration::from_secs(1), ..settings() });
    let id = p.new_stream("/a", "").await;
    let producer = |seq| Append { producer: Some(Producer { id: "p".into(), epoch: 0, seq }), ..text("x") };
    assert!(!p.streams.append(id, producer(0), &|| {}).await.expect("new").duplicate);
    p.streams.append(id, Append { seq: Some("5".into()), ..text("y") }, &|| {}).await.expect("seq");

    // Polling with `info` keeps a stream open; polling with `look` does not.
    for _ in 0..50 {
        p.streams.info(id).await.expect("there");
        super::pause(Duration::from_millis(100)).await;
    }
    assert_eq!((p.streams.open_count(), p.streams.counters().idle_closes), (1, 0));
    for _ in 0..50 {
        p.streams.look(id).await.expect("there");
        super::pause(Duration::from_millis(100)).await;
    }
    assert_eq!(ownership(&cluster, id), Ownership::Released(NodeId(1)));
    assert_eq!((p.streams.open_count(), p.streams.counters().idle_closes), (0, 1));

    assert_eq!(p.all(id).await, "xy", "read without opening");
    assert_eq!(p.streams.open_count(), 0);

    assert!(p.streams.append(id, producer(0), &|| {}).await.expect("again").duplicate, "producers survive");
    let low = Append { seq: Some("4".into()), ..text("z") };
    assert_eq!(
        p.streams.append(id, low, &|| {}).await,
        Err(StreamError::SeqConflict { last: "5".into(), tail: Position(2) })
    );
    assert!(!p.streams.append(id, producer(1), &|| {}).await.expect("next").duplicate);
    assert_eq!(p.all(id).await, "xyx");
    assert_eq!(cluster.view().stream(id).expect("it").epoch, StreamEpoch(2));
}

/// `Open` completes after its caller gave up, and no further request arrives.
#[tokio::test(start_paused = true)]
async fn unused_owned_stream_is_released() {
    let (cluster, p) = with(Settings { idle_close: Duration::from_secs(1), ..settings() });
    let id = p.new_stream("/a", "").await;
    p.log.now(Command::Open { stream: id, epoch: StreamEpoch(0) });
    assert_eq!(ownership(&cluster, id), Ownership::Opened(p.session));
    super::pause(Duration::from_secs(5)).await;
    assert_eq!(ownership(&cluster, id), Ownership::Released(NodeId(1)));
}

#[tokio::test(start_paused = true)]
async fn a_live_reader_keeps_a_stream_open_and_is_woken() {
    let (_, p) = with(Settings { idle_close: Duration::from_secs(1), ..settings() });
    let id = p.new_stream("/a", "").await;
    let p = Arc::new(p);
    let reader = tokio::spawn({
        let p = p.clone();
        async move { p.streams.follow(id, Position(0), READ, Duration::from_secs(60)).await }
    });
    super::pause(Duration::from_secs(20)).await;
    assert_eq!(p.streams.open_count(), 1);
    p.put(id, "now").await;
    let read = reader.await.expect("no panic").expect("data");
    assert_eq!((read.next, read.up_to_date, read.eof), (Position(3), true, false));
    assert_eq!(bytes_of(read).await.expect("bytes"), "now");
    let nothing = p.streams.follow(id, Position(3), READ, Duration::from_secs(5)).await;
    let nothing = nothing.expect("in time");
    assert!(nothing.is_empty() && nothing.up_to_date && !nothing.eof);
}

#[tokio::test(start_paused = true)]
async fn final_bytes_precede_closure() {
    let (_, p) = one();
    let id = p.new_stream("/a", "").await;
    let streams = p.streams.clone();
    let reader = tokio::spawn(async move {
        let mut from = Position(0);
        let mut got = String::new();
        loop {
            let read = streams.follow(id, from, READ, Duration::from_secs(60)).await.expect("data");
            let end = read.eof;
            from = read.next;
            got.push_str(&bytes_of(read).await.expect("bytes"));
            if end {
                return got;
            }
        }
    });
    super::pause(Duration::from_secs(1)).await;
    p.put(id, "first").await;
    let last = p.streams.append(id, Append { eof: true, ..text("last") }, &|| {}).await.expect("closed");
    assert!(last.eof);
    assert_eq!(reader.await.expect("no panic"), "firstlast");
    let closed = Err(StreamError::Closed { tail: Position(9) });
    assert_eq!(p.streams.append(id, text("more"), &|| {}).await, closed);
    p.streams.release(id).await.expect("released");
    assert_eq!(
        p.streams.append(id, text("more"), &|| {}).await,
        closed,
        "also after it was closed and revived"
    );
    let read = p.streams.read(id, ReadFrom::Now, READ).await.expect("the end");
    assert!(read.is_empty() && read.eof && read.up_to_date);
}

#[tokio::test(start_paused = true)]
async fn out_of_range_positions_are_rejected() {
    let (_, p) = one();
    let id = p.new_stream("/a", "abc").await;
    for open in [false, true] {
        if open {
            p.streams.open(id).await.expect("opens");
        }
        let read = |at| p.streams.read(id, ReadFrom::At(Position(at)), READ);
        assert_eq!(read(4).await.err(), Some(StreamError::BeyondTail { tail: Position(3) }));
        assert_eq!(read(u64::MAX).await.err(), Some(StreamError::BeyondTail { tail: Position(3) }));
        assert_eq!(bytes_of(read(1).await.expect("inside")).await.expect("bytes"), "bc");
        assert!(read(3).await.expect("the tail").up_to_date);
    }
    let no = StreamId(99);
    assert_eq!(p.streams.read(no, ReadFrom::Start, READ).await.err(), Some(StreamError::NotFound));
    assert_eq!(p.streams.append(no, text("x"), &|| {}).await, Err(StreamError::NotFound));
    assert_eq!(p.streams.info(no).await, Err(StreamError::NotFound));
    assert_eq!(p.streams.delete(no, None).await, Err(StreamError::NotFound));
}

#[tokio::test(start_paused = true)]
async fn reads_end_at_append_boundaries() {
    let (_, p) = one();
    let id = p.new_stream("/a", "").await;
    for word in ["one", "three", "fifteen"] {
        p.put(id, word).await;
    }
    let mut from = ReadFrom::Start;
    let mut words = Vec::new();
    for _ in 0..3 {
        let read = p.streams.read(id, from, 4).await.expect("a read");
        assert_eq!(read.up_to_date, read.next == Position(15));
        from = ReadFrom::At(read.next);
        words.push(bytes_of(read).await.expect("bytes"));
    }
    assert_eq!(words, ["one", "three", "fifteen"]);
}

#[tokio::test(start_paused = true)]
async fn deletion_frees_the_name() {
    let (_, p) = one();
    let open = p.new_stream("/open", "").await;
    let closed = p.new_stream("/closed", "x").await;
    p.put(open, "bytes").await;
    let waiting = tokio::spawn({
        let streams = p.streams.clone();
        async move { streams.follow(open, Position(5), READ, Duration::from_secs(60)).await.err() }
    });
    super::pause(Duration::from_millis(10)).await;
    for id in [open, closed] {
        p.streams.delete(id, None).await.expect("deleted");
        assert_eq!(p.streams.append(id, text("x"), &|| {}).await, Err(StreamError::NotFound));
        assert_eq!(p.streams.delete(id, None).await, Err(StreamError::NotFound));
    }
    assert_eq!(waiting.await.expect("no panic"), Some(StreamError::NotFound));
    let again = p.new_stream("/open", "").await;
    assert_ne!(again, open);
    assert_eq!(p.all(again).await, "");
}

#[tokio::test(start_paused = true)]
async fn streams_expire() {
    let (cluster, p) = one();
    let ttl = Create { expiry: Expiry::Ttl(10), ..create("/ttl", "x") };
    let Ok(Created::New(info)) = p.streams.create(ttl.clone()).await else { panic!() };
    let id = info.id;
    for _ in 0..5 {
        super::pause(Duration::from_secs(8)).await;
        assert_eq!(p.all(id).await, "x", "each read renews it");
    }
    super::pause(Duration::from_secs(8)).await;
    p.streams.info(id).await.expect("alive, not renewed");
    super::pause(Duration::from_secs(3)).await;
    assert_eq!(p.streams.info(id).await, Err(StreamError::NotFound));
    super::pause(Duration::from_secs(1)).await;
    assert!(cluster.view().stream(id).is_none(), "and is deleted");
    let Ok(Created::New(info)) = p.streams.create(ttl.clone()).await else { panic!() };
    let again = info.id;
    p.streams.release(again).await.expect("closed");
    super::pause(Duration::from_secs(11)).await;
    let other = Create { content_type: "text/html".into(), ..create("/ttl", "") };
    assert!(matches!(p.streams.create(other).await, Ok(Created::New(_))), "an expired name is free");
    assert!(p.streams.counters().expirations >= 2);
}

/// Cases: HTP-13.
#[tokio::test(start_paused = true)]
async fn recent_use_prevents_expiry() {
    let (_, p) = one();
    let ttl = Create { expiry: Expiry::Ttl(10), ..create("/ttl", "x") };
    let Ok(Created::New(info)) = p.streams.create(ttl).await else { panic!() };
    p.put(info.id, "y").await;
    super::pause(Duration::from_secs(11)).await;
    let inner = &p.streams.inner;
    let stream = inner.registry.get(info.id).expect("open");
    assert!(inner.is_expired(&stream));
    inner.expire_open(&stream);
    stream.usage.touch(inner.latest_ms());
    super::pause(Duration::from_secs(5)).await;
    assert_eq!(p.streams.counters().expirations_undone, 1);
    assert_eq!(p.put(info.id, "z").await, Position(3));
    super::pause(Duration::from_secs(11)).await;
    assert_eq!(p.streams.append(info.id, text("late"), &|| {}).await, Err(StreamError::NotFound));
}

/// Cases: HTP-13.
#[tokio::test(start_paused = true)]
async fn mass_expiry_does_not_starve_other_proposals() {
    let (cluster, p) = with(Settings { idle_close: Duration::from_secs(60), ..settings() });
    for number in 0..1_000 {
        let ttl = Create { expiry: Expiry::Ttl(30), ..create(&format!("/{number}"), "") };
        let Ok(Created::New(info)) = p.streams.create(ttl).await else { panic!() };
        p.streams.open(info.id).await.expect("opens");
    }
    p.crash.slow.store(20, Ordering::SeqCst);
    p.log.most.store(0, Ordering::SeqCst);
    super::pause(Duration::from_secs(50)).await;
    assert_eq!((p.streams.counters().deletes, cluster.view().open_count(p.session)), (1_000, 0));
    assert_eq!(p.log.most.load(Ordering::SeqCst), 128);
}

#[tokio::test(start_paused = true)]
async fn live_reader_renews_the_ttl() {
    let (_, p) = one();
    let ttl = Create { expiry: Expiry::Ttl(3), ..create("/ttl", "x") };
    let Ok(Created::New(info)) = p.streams.create(ttl).await else { panic!() };
    let wait = Duration::from_secs(60);
    let read = p.streams.follow(info.id, Position(1), READ, wait).await.expect("alive");
    assert!(read.is_empty());
    super::pause(Duration::from_secs(2)).await;
    p.streams.info(info.id).await.expect("alive");
    super::pause(Duration::from_secs(2)).await;
    assert_eq!(p.streams.info(info.id).await, Err(StreamError::NotFound));
}

/// The next owner knows only what was recorded at release.
///
/// Cases: HTP-13.
#[tokio::test(start_paused = true)]
async fn live_read_counts_as_use_across_a_move() {
    let (_, p) = one();
    let ttl = Create { expiry: Expiry::Ttl(3), ..create("/ttl", "x") };
    let Ok(Created::New(info)) = p.streams.create(ttl).await else { panic!() };
    let streams = p.streams.clone();
    let wait = Duration::from_secs(60);
    let reads = tokio::spawn(async move { streams.follow(info.id, Position(1), READ, wait).await });
    super::pause(Duration::from_secs(10)).await;
    p.streams.release(info.id).await.expect("closes");
    p.put(info.id, "y").await;
    assert!(!reads.await.expect("it reads").expect("alive").is_empty());
}

/// Another node relocates a checkpoint while the owner reads it.
#[tokio::test(start_paused = true)]
async fn relocated_checkpoint_is_followed() {
    let (cluster, p) = with(settings());
    let id = p.new_stream("/a", "").await;
    let producer = || Append { producer: Some(Producer { id: "p".into(), epoch: 0, seq: 0 }), ..text("x") };
    p.streams.append(id, producer(), &|| {}).await.expect("new");
    p.streams.release(id).await.expect("closes");
    let view = cluster.view();
    let stream = view.stream(id).expect("it");
    let from = stream.checkpoint.expect("it has one");
    let stored = object::read_checkpoint(&p.streams.inner.stores.main, &from).await.expect("there");
    let mut writer = object::Writer::new(0);
    writer.add(id, stream.epoch, stream.end, [], Some(stored), false);
    let copy = writer.finish(&p.streams.inner.keys);
    object::put(&p.streams.inner.stores.main, &copy).await.expect("stored");
    cluster.lose(&layout::data(from.object)).await;
    let to = Piece::Checkpoint(copy.runs[0].checkpoint.expect("written"));
    let moved = vec![Moved { stream: id, from: Piece::Checkpoint(from), to }];
    let (again, _) = tokio::join!(p.streams.append(id, producer(), &|| {}), async {
        super::pause(Duration::from_secs(1)).await;
        p.log.now(Command::Relocate { moved })
    });
    assert!(again.expect("a repeat").duplicate, "the producer is forgotten");
    assert_eq!(p.streams.counters().damaged_streams, 0);
}

#[tokio::test(start_paused = true)]
async fn small_runs_are_merged() {
    let often = Settings {
        commit_age: Duration::from_millis(10),
        compact_every: Duration::from_secs(1),
        ..settings()
    };
    let (cluster, p) = with(often);
    let id = p.new_stream("/a", "head").await;
    let mut expected = "head".to_owned();
    for i in 0..100 {
        let word = format!("<{i}>");
        p.put(id, &word).await;
        expected.push_str(&word);
        super::pause(Duration::from_millis(50)).await;
    }
    super::pause(Duration::from_secs(3)).await;
    assert!(p.streams.counters().commits > 50);
    assert!(p.streams.counters().compactions >= 2);
    let view = cluster.view();
    let stream = view.stream(id).expect("it");
    assert!(stream.runs.len() < 20, "{}", stream.runs.len());
    p.streams.release(id).await.expect("closes");
    assert_eq!(p.all(id).await, expected);
    assert!(view.unlinked().count() > 50, "merged runs can be collected");
}

/// The first run's object is temporarily unreadable.
#[tokio::test(start_paused = true)]
async fn runs_after_an_unreadable_run_are_merged() {
    let often = Settings {
        commit_age: Duration::from_millis(10),
        compact_every: Duration::from_secs(1),
        ..settings()
    };
    let (cluster, p) = with(often);
    let id = p.new_stream("/a", "head").await;
    let first = cluster.view().stream(id).expect("it").runs.get(0).expect("of its body").object;
    *p.crash.unreadable.lock() = Some(layout::data(first));
    for _ in 0..100 {
        p.put(id, "x").await;
        super::pause(Duration::from_millis(50)).await;
    }
    super::pause(Duration::from_secs(3)).await;
    assert!(p.streams.counters().compactions > 0);
    assert!(cluster.view().refers_to(first), "it is still needed");
    *p.crash.unreadable.lock() = None;
    super::until(async || !cluster.view().refers_to(first)).await;
}

#[tokio::test(start_paused = true)]
async fn the_number_of_open_streams_is_bounded() {
    let (_, p) = with(Settings { max_open: 8, ..settings() });
    let mut ids = Vec::new();
    for i in 0..40 {
        let id = p.new_stream(&format!("/{i}"), "").await;
        p.put(id, &format!("{i}")).await;
        assert!(p.streams.open_count() <= 8);
        ids.push(id);
    }
    assert!(p.streams.counters().room_closes >= 32);
    for (i, id) in ids.into_iter().enumerate() {
        assert_eq!(p.all(id).await, i.to_string());
    }
}

#[tokio::test(start_paused = true)]
async fn concurrent_opens_respect_the_limit() {
    let (_, p) = with(Settings { max_open: 8, ..settings() });
    let mut ids = Vec::new();
    for i in 0..40 {
        ids.push(p.new_stream(&format!("/{i}"), "").await);
    }
    let mut opening = tokio::task::JoinSet::new();
    for id in ids {
        let streams = p.streams.clone();
        opening.spawn(async move { streams.append(id, text("x"), &|| {}).await.map(drop) });
    }
    let mut most = 0;
    while !opening.is_empty() {
        most = most.max(p.streams.open_count());
        super::pause(Duration::from_millis(1)).await;
        while let Some(opened) = opening.try_join_next() {
            opened.expect("no panic").expect("a stream is evicted");
        }
    }
    assert_eq!(most, 8);
}

/// Each scan visits every open stream, and ends with a barrier if one is idle.
#[tokio::test(start_paused = true)]
async fn eviction_scans_run_one_at_a_time() {
    let (_, p) = with(Settings { max_open: 8, ..settings() });
    let mut ids = Vec::new();
    for i in 0..28 {
        let id = p.new_stream(&format!("/{i}"), "").await;
        assert!(matches!(p.log.now(Command::Place { stream: id }), Outcome::Applied(_)));
        ids.push(id);
    }
    for id in ids.drain(..8) {
        p.streams.open(id).await.expect("opens");
    }
    let before = p.streams.counters().barriers;
    p.crash.slow.store(50, Ordering::SeqCst);
    let mut opening = tokio::task::JoinSet::new();
    for id in ids {
        let streams = p.streams.clone();
        opening.spawn(async move { streams.open(id).await });
    }
    while p.streams.counters().barriers == before {
        super::pause(Duration::from_millis(1)).await;
    }
    assert_eq!(p.streams.counters().barriers - before, 1, "the others wait for its result");
    p.crash.slow.store(0, Ordering::SeqCst);
    while let Some(opened) = opening.join_next().await {
        opened.expect("no panic").expect("a stream is evicted");
    }
}

#[tokio::test(start_paused = true)]
async fn slow_release_does_not_block_eviction() {
    let (_, p) = with(Settings { max_open: 2, ..settings() });
    let slow = p.new_stream("/slow", "").await;
    let idle = p.new_stream("/idle", "").await;
    let new = p.new_stream("/new", "").await;
    p.crash.no_data.store(true, Ordering::SeqCst);
    p.put(slow, "it has to be committed first").await;
    p.streams.open(idle).await.expect("opens");
    p.streams.open(new).await.expect("a stream is evicted");
    assert!(p.streams.is_open(slow) && !p.streams.is_open(idle));
}

/// Cases: ATT-09d.
#[tokio::test(start_paused = true)]
async fn open_streams_work_without_a_quorum() {
    let (_, p) = one();
    let open = p.new_stream("/open", "").await;
    let closed = p.new_stream("/closed", "x").await;
    p.put(open, "a").await;
    p.log.quorum.store(false, Ordering::SeqCst);
    p.put(open, "b").await;
    assert_eq!(p.all(open).await, "ab", "freshness is proven through the store");
    assert!(p.streams.counters().proofs > 0);
    let unavailable = |error: Option<StreamError>| matches!(error, Some(StreamError::Unavailable { .. }));
    assert!(unavailable(p.streams.info(closed).await.err()));
    assert!(unavailable(p.streams.append(closed, text("y"), &|| {}).await.err()));
    assert!(unavailable(p.streams.create(create("/new", "")).await.err()));
    assert!(unavailable(p.streams.read(closed, ReadFrom::Start, READ).await.err()));
    p.log.quorum.store(true, Ordering::SeqCst);
    p.put(closed, "y").await;
    assert_eq!(p.all(closed).await, "xy");
}

/// Releasing needs a quorum. Without one, the stream would become unavailable.
///
/// Cases: ATT-09d.
#[tokio::test(start_paused = true)]
async fn no_stream_is_released_without_a_quorum() {
    let (_, p) = with(Settings { idle_close: Duration::from_secs(1), max_open: 2, ..settings() });
    let a = p.new_stream("/a", "").await;
    let b = p.new_stream("/b", "").await;
    let c = p.new_stream("/c", "").await;
    p.put(a, "1").await;
    p.put(b, "1").await;
    assert!(matches!(p.log.now(Command::Place { stream: c }), Outcome::Applied(_)));
    p.log.quorum.store(false, Ordering::SeqCst);
    let unavailable = |error: Option<StreamError>| matches!(error, Some(StreamError::Unavailable { .. }));
    assert!(unavailable(p.streams.append(c, text("1"), &|| {}).await.err()));
    assert!(unavailable(p.streams.delete(a, None).await.err()));
    super::pause(Duration::from_secs(60)).await;
    for stream in [a, b] {
        p.put(stream, "2").await;
        assert_eq!(p.all(stream).await, "12");
    }
    p.log.quorum.store(true, Ordering::SeqCst);
    p.put(c, "1").await;
    super::pause(Duration::from_secs(5)).await;
    assert_eq!(p.streams.open_count(), 0);
    assert!(p.streams.counters().idle_closes > 0 && p.streams.counters().room_closes > 0);
}

#[tokio::test(start_paused = true)]
async fn lost_responses_change_nothing() {
    let (cluster, p) = with(Settings { commit_age: Duration::from_millis(50), ..settings() });
    let id = p.new_stream("/a", "").await;
    for round in 0..5 {
        p.log.lose_answers.store(0, Ordering::SeqCst);
        p.put(id, "x").await;
        p.log.lose_answers.store(3, Ordering::SeqCst);
        p.streams.release(id).await.expect("closes");
        assert_eq!(ownership(&cluster, id), Ownership::Released(NodeId(1)), "round {round}");
        assert_eq!(p.streams.open_count(), 0);
    }
    p.log.lose_answers.store(0, Ordering::SeqCst);
    assert_eq!(p.all(id).await, "xxxxx");
    p.streams.open(id).await.expect("opens");
    p.log.lose_answers.store(2, Ordering::SeqCst);
    p.streams.delete(id, None).await.expect("deletes");
}

#[tokio::test(start_paused = true)]
async fn appends_wait_for_memory_and_then_fail() {
    let (_, p) = with(Settings { uncommitted_bytes: 4096, wait: Duration::from_secs(1), ..settings() });
    let id = p.new_stream("/a", "").await;
    p.log.quorum.store(true, Ordering::SeqCst);
    p.streams.open(id).await.expect("opens");
    p.log.quorum.store(false, Ordering::SeqCst);
    let body = Bytes::from(vec![b'x'; 1000]);
    let mut taken = 0;
    let error = loop {
        match p.streams.append(id, Append { body: Ok(body.clone()), ..text("") }, &|| {}).await {
            Ok(_) => taken += 1,
            Err(error) => break error,
        }
    };
    assert!(matches!(error, StreamError::Unavailable { .. }), "{error}");
    assert!(error.to_string().contains("no quorum"), "the store is healthy: {error}");
    assert_eq!((taken, p.streams.counters().backpressure), (3, 1));
}

#[tokio::test(start_paused = true)]
async fn graceful_shutdown_releases_all_streams() {
    let (cluster, p) = one();
    let mut ids = Vec::new();
    for i in 0..20 {
        let id = p.new_stream(&format!("/{i}"), "").await;
        p.put(id, "x").await;
        ids.push(id);
    }
    assert!(p.streams.shutdown(Duration::from_secs(10)).await);
    for id in ids {
        assert_eq!(ownership(&cluster, id), Ownership::Released(NodeId(1)));
    }
    assert_eq!(p.streams.append(StreamId(1), text("x"), &|| {}).await, Err(StreamError::Fenced));
}

/// Cases: HTP-17.
#[tokio::test(start_paused = true)]
async fn started_read_aborts_when_the_store_hangs() {
    let settings = Settings { tail_bytes: 0, commit_age: Duration::from_millis(100), ..settings() };
    let (cluster, p) = with(settings);
    let id = p.new_stream("/a", "").await;
    // More than is read ahead.
    let text = "01234567".repeat(2 << 20);
    p.put(id, &text).await;
    super::pause(Duration::from_secs(2)).await;
    let mut body = p.streams.read(id, ReadFrom::Start, u64::MAX).await.expect("a read").body;
    p.crash.slow.store(600_000, Ordering::SeqCst);
    let clock = cluster.env().clock;
    let begun = clock.monotonic();
    let mut there = 0;
    let error = loop {
        match body.next().await.expect("more was announced") {
            Ok(piece) => there += piece.len(),
            Err(error) => break error,
        }
    };
    assert!(matches!(error, StreamError::Unavailable { .. }), "{error}");
    assert!(there > 0 && there < text.len(), "{there}");
    assert!(clock.monotonic() - begun < Duration::from_secs(11));
}

/// No request timeout applies, because their responses have started.
///
/// Cases: HTP-17.
#[tokio::test(start_paused = true)]
async fn live_and_long_memory_reads_end_when_the_store_hangs() {
    let (cluster, p) = with(Settings { tail_bytes: 0, ..settings() });
    let id = p.new_stream("/a", "").await;
    p.put(id, &"x".repeat(800_000)).await;
    let mut body = p.streams.read(id, ReadFrom::Start, READ).await.expect("a read").body;
    body.next().await.expect("a piece").expect("in memory");
    p.streams.inner.signal.request();
    super::until(async || cluster.view().stream(id).expect("it").end == Position(800_000)).await;
    p.crash.slow.store(600_000, Ordering::SeqCst);
    let live = p.streams.follow(id, Position(0), READ, Duration::from_secs(60));
    let both = async { tokio::join!(live, body.next()) };
    let (live, long) = cluster.env().timeout(Duration::from_secs(11), both).await.expect("they end");
    assert!(matches!(live.err(), Some(StreamError::Unavailable { .. })));
    assert!(matches!(long, Some(Err(StreamError::Unavailable { .. }))));
}

/// Cases: HTP-02.
#[tokio::test(start_paused = true)]
async fn slow_reader_continues_from_objects() {
    let settings = Settings { tail_bytes: 0, commit_age: Duration::from_millis(100), ..settings() };
    let (_, p) = with(settings);
    let id = p.new_stream("/a", "").await;
    let text: String = (0..100_000).map(|n| format!("{n:08}")).collect();
    p.put(id, &text).await;
    let read = p.streams.read(id, ReadFrom::Start, READ).await.expect("a read");
    let mut body = read.body;
    let first = body.next().await.expect("a piece").expect("in memory");
    assert!(first.len() < text.len());
    // Committed and evicted from memory: nothing is retained for the reader.
    super::pause(Duration::from_secs(2)).await;
    assert_eq!(p.streams.counters().reads_overtaken, 0);
    let mut all = first.to_vec();
    while let Some(piece) = body.next().await {
        all.extend_from_slice(&piece.expect("from the object"));
    }
    assert!(all == text.as_bytes());
    assert_eq!(p.streams.counters().reads_overtaken, 1);
}

/// Five concurrent appends in reverse order, including at a new epoch, are all accepted and stored in order.
///
/// Cases: HTP-09.
#[tokio::test(start_paused = true)]
async fn reordered_producer_requests_wait_their_turn() {
    let (_, p) = one();
    let id = p.new_stream("/a", "").await;
    let by = |epoch, seq: u64| Append {
        producer: Some(Producer { id: "p".into(), epoch, seq }),
        ..text(&seq.to_string())
    };
    for epoch in 0..2 {
        let mut all = Vec::new();
        for seq in (0..5).rev() {
            let streams = p.streams.clone();
            let append = by(epoch, seq);
            all.push(tokio::spawn(async move { streams.append(id, append, &|| {}).await }));
            super::pause(Duration::from_millis(10)).await;
        }
        for append in all {
            append.await.expect("no panic").expect("taken");
        }
    }
    assert_eq!(p.all(id).await, "0123401234");
    assert_eq!((p.streams.counters().early, p.streams.counters().refused), (8, 0));
    // A predecessor that never arrives is reported.
    let gap = p.streams.append(id, by(1, 7), &|| {}).await;
    assert_eq!(gap, Err(StreamError::ProducerGap { expected: 5, received: 7 }));
    assert_eq!(p.streams.append(id, by(2, 1), &|| {}).await, Err(StreamError::ProducerStart));
}

/// The commit of the first bytes is slow, and later appends are still uncommitted when it finishes.
///
/// Cases: HTP-02.
#[tokio::test(start_paused = true)]
async fn slow_reader_gets_uncommitted_bytes_after_committed_ones() {
    let (cluster, p) = with(Settings { tail_bytes: 0, ..settings() });
    let id = p.new_stream("/a", "").await;
    let [first, second] = ["1", "2"].map(|digit| digit.repeat(600_000));
    p.put(id, &first).await;
    p.crash.slow.store(5_000, Ordering::SeqCst);
    p.streams.inner.signal.request();
    super::pause(Duration::from_millis(200)).await;
    p.crash.slow.store(0, Ordering::SeqCst);
    p.put(id, &second).await;
    let mut body = p.streams.read(id, ReadFrom::Start, READ).await.expect("a read").body;
    let mut all = body.next().await.expect("a piece").expect("in memory").to_vec();
    super::pause(Duration::from_secs(10)).await;
    assert_eq!(cluster.view().stream(id).expect("it").end, Position(600_000), "the first half is committed");
    while let Some(piece) = body.next().await {
        all.extend_from_slice(&piece.expect("there"));
    }
    assert!(all == [first, second].concat().as_bytes(), "{} bytes", all.len());
    assert_eq!(p.streams.counters().reads_overtaken, 1);
}

/// One stream has more uncommitted data than fits in a round.
#[tokio::test(start_paused = true)]
async fn busy_stream_does_not_starve_other_commits() {
    // Each record is a run of its own.
    let (cluster, p) = with(Settings { run_bytes: 1, ..settings() });
    let busy = p.new_stream("/busy", "").await;
    let other = p.new_stream("/other", "").await;
    let leaves = p.new_stream("/leaves", "").await;
    p.put(other, "old").await;
    let appends = (0..2_000).map(|_| p.streams.append(busy, text("busy"), &|| {}));
    for append in futures_util::future::join_all(appends).await {
        append.expect("taken");
    }
    p.put(leaves, "new").await;
    let inner = &p.streams.inner;
    let leaving = inner.registry.get(leaves).expect("open");
    assert!(leaving.change_phase(&[open::Phase::Serving], open::Phase::Flushing));
    p.crash.slow.store(20, Ordering::SeqCst);
    inner.signal.request();
    while p.streams.counters().commits == 0 {
        super::pause(Duration::from_millis(1)).await;
    }
    let ends = [leaves, other].map(|id| cluster.view().stream(id).expect("it").end);
    assert_eq!(ends, [Position(3); 2], "both are in the first round");
}

/// Streams that do not fit in a round keep their order for the next, unless a commit is requested.
#[tokio::test(start_paused = true)]
async fn streams_are_sorted_once_for_several_commits() {
    // Each record is a run of its own.
    let (cluster, p) = with(Settings { run_bytes: 1, ..settings() });
    for name in ["/first", "/second"] {
        let busy = p.new_stream(name, "").await;
        let appends = (0..2_000).map(|_| p.streams.append(busy, text("busy"), &|| {}));
        for append in futures_util::future::join_all(appends).await {
            append.expect("taken");
        }
    }
    let leaves = p.new_stream("/leaves", "").await;
    p.put(leaves, "new").await;
    let inner = &p.streams.inner;
    p.crash.slow.store(20, Ordering::SeqCst);
    inner.signal.request();
    while inner.registry.is_dirty() {
        super::pause(Duration::from_millis(1)).await;
    }
    assert_eq!(p.streams.counters().commits, 0, "all were taken for the first round");
    let leaving = inner.registry.get(leaves).expect("open");
    assert!(leaving.change_phase(&[open::Phase::Serving], open::Phase::Flushing));
    inner.signal.request();
    while p.streams.counters().commits < 2 {
        super::pause(Duration::from_millis(1)).await;
    }
    assert_eq!(cluster.view().stream(leaves).expect("it").end, Position(3), "it is in the next round");
}

#[tokio::test(start_paused = true)]
async fn live_reader_fails_at_a_lost_object() {
    let (cluster, p) = with(Settings { tail_bytes: 0, commit_age: Duration::from_millis(50), ..settings() });
    let id = p.new_stream("/a", "").await;
    p.put(id, "lost").await;
    super::pause(Duration::from_secs(2)).await;
    let object = cluster.view().stream(id).expect("it").runs.get(0).expect("committed").object;
    cluster.lose(&layout::data(object)).await;
    let follow = p.streams.follow(id, Position(0), READ, Duration::from_secs(60));
    let read = cluster.env().timeout(Duration::from_secs(5), follow).await.expect("a response");
    assert_eq!(read.err(), Some(StreamError::Damaged { at: Position(0) }));
}
