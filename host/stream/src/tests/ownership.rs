//! Tests of ownership, fencing and recovery across processes.

use super::super::*;
use super::fake::*;
use headwater_node_metadata::decision::PlacementCause;
use headwater_node_metadata::*;
use headwater_node_store::{Record, layout, object};

/// The WAL objects of session 1@100, in order.
async fn log_of_the_first(cluster: &Cluster) -> Vec<String> {
    cluster.keys().await.into_iter().filter(|key| key.starts_with("wal/1/100/")).collect()
}

/// A process that crashed with `a0a1` in one stream and `b0b1` in another, one WAL object per append.
async fn two_streams_in_a_dead_log(cluster: &Arc<Cluster>) -> (Process, StreamId, StreamId, Vec<String>) {
    let one = cluster.start(1, 100, settings(), Crash::never());
    let a = one.new_stream("/a", "").await;
    let b = one.new_stream("/b", "").await;
    for (id, word) in [(a, "a0"), (a, "a1"), (b, "b0"), (b, "b1")] {
        one.put(id, word).await;
    }
    one.crash.now();
    let logged = log_of_the_first(cluster).await;
    (one, a, b, logged)
}

#[tokio::test(start_paused = true)]
async fn non_owner_names_the_owner() {
    let cluster = Cluster::new();
    let one = cluster.start(1, 100, settings(), Crash::never());
    let two = cluster.start(2, 100, settings(), Crash::never());
    let id = one.new_stream("/a", "").await;
    one.streams.open(id).await.expect("the lowest id is chosen");
    one.put(id, "x").await;
    let moved = Some(StreamError::Moved(NodeId(1)));
    assert_eq!(two.streams.append(id, text("y"), &|| {}).await.err(), moved);
    assert_eq!(two.streams.info(id).await.err(), moved);
    assert_eq!(two.streams.read(id, ReadFrom::Start, READ).await.err(), moved);
    assert_eq!(two.streams.delete(id, None).await.err(), moved);
    one.streams.release(id).await.expect("closes");
    assert_eq!(two.all(id).await, "x", "any node reads a released stream");
    assert_eq!(two.streams.append(id, text("y"), &|| {}).await.err(), moved, "and places it again");
    one.streams.open(id).await.expect("opens");
    one.streams.release(id).await.expect("closes");
    two.set_slots(1, 0);
    assert_eq!(two.put(id, "y").await, Position(2), "the only candidate revives it");
    assert_eq!(one.streams.append(id, text("z"), &|| {}).await.err(), Some(StreamError::Moved(NodeId(2))));
}

#[tokio::test(start_paused = true)]
async fn a_pending_transfer_goes_to_the_target() {
    let cluster = Cluster::new();
    let one = cluster.start(1, 100, settings(), Crash::never());
    let two = cluster.start(2, 100, settings(), Crash::never());
    let id = one.new_stream("/a", "").await;
    one.put(id, "x").await;
    let epoch = cluster.view().stream(id).expect("it").epoch;
    let outcome = two.log.now(Command::Transfer { stream: id, epoch, target: NodeId(2) });
    assert!(matches!(outcome, Outcome::Applied(_)), "{outcome:?}");
    let waiting = tokio::spawn({
        let streams = two.streams.clone();
        async move { streams.append(id, text("y"), &|| {}).await }
    });
    super::pause(Duration::from_secs(1)).await;
    one.streams.release(id).await.expect("closes");
    assert_eq!(waiting.await.expect("no panic").expect("taken").tail, Position(2));
    assert_eq!(one.streams.append(id, text("z"), &|| {}).await.err(), Some(StreamError::Moved(NodeId(2))));
    assert_eq!(two.all(id).await, "xy");
}

/// Cases: ATT-08c.
#[tokio::test(start_paused = true)]
async fn request_waits_for_recovery_until_its_deadline() {
    let cluster = Cluster::new();
    let one = cluster.start(1, 100, settings(), Crash::never());
    let two = cluster.start(2, 100, settings(), Crash::never());
    let id = one.new_stream("/a", "").await;
    one.put(id, "acknowledged").await;
    one.crash.now();
    cluster.evict(&two, one.session);
    for error in [
        two.streams.append(id, text("y"), &|| {}).await.err(),
        two.streams.info(id).await.err(),
        two.streams.read(id, ReadFrom::Start, READ).await.err(),
        two.streams.delete(id, None).await.err(),
    ] {
        assert!(matches!(error, Some(StreamError::Unavailable { .. })), "{error:?}");
    }
    let waiting = tokio::spawn({
        let streams = two.streams.clone();
        async move { streams.append(id, text("!"), &|| {}).await }
    });
    super::pause(Duration::from_secs(1)).await;
    let recovery = two.streams.recover(one.session).await.expect("recovered");
    assert_eq!((recovery.streams, recovery.bytes, recovery.damaged), (1, 12, 0));
    assert_eq!(waiting.await.expect("no panic").expect("taken").tail, Position(13));
    assert_eq!(two.all(id).await, "acknowledged!");
    assert_eq!(two.streams.recover(one.session).await.expect("again").parts, 0);
}

/// The node restarted after the first crash, and its first session's streams still await recovery.
#[tokio::test(start_paused = true)]
async fn request_waits_for_a_node_that_crashed_twice() {
    let cluster = Cluster::new();
    let one = cluster.start(1, 100, settings(), Crash::never());
    let two = cluster.start(2, 100, settings(), Crash::never());
    let id = one.new_stream("/a", "").await;
    one.put(id, "a").await;
    one.crash.now();
    let again = cluster.start(1, 200, settings(), Crash::never());
    again.crash.now();
    cluster.evict(&two, again.session);
    assert_eq!(two.streams.place(id, PlacementCause::Unknown).await, Ok(None), "node 1 does not have it");
    two.streams.recover(one.session).await.expect("recovered");
    assert_eq!(two.put(id, "b").await, Position(2));
}

/// The WAL of a paused owner is sealed. Its pending appends are not acknowledged, and its session ends.
#[tokio::test(start_paused = true)]
async fn a_sealed_owner_acknowledges_nothing() {
    let cluster = Cluster::new();
    let one = cluster.start(1, 100, settings(), Crash::never());
    let two = cluster.start(2, 100, settings(), Crash::never());
    let id = one.new_stream("/a", "").await;
    one.put(id, "a").await;
    cluster.evict(&two, one.session);
    two.streams.recover(one.session).await.expect("recovered");
    assert_eq!(two.put(id, "b").await, Position(2));
    // It has not learned of its eviction.
    let lost = one.streams.append(id, text("lost"), &|| {}).await;
    assert!(matches!(lost, Err(StreamError::OutcomeUnknown(_))), "{lost:?}");
    assert_eq!(
        one.streams.append(id, text("late"), &|| {}).await,
        Err(StreamError::Fenced),
        "nothing was done"
    );
    assert_eq!(one.streams.read(id, ReadFrom::Now, READ).await.err(), Some(StreamError::Fenced));
    assert!(*one.streams.over().borrow());
    assert_eq!(two.all(id).await, "ab");
}

/// A fenced owner is asked for the tail before it appends. It detects the fence with a barrier or, without
/// the metadata log, through the store.
#[tokio::test(start_paused = true)]
async fn a_sealed_owner_claims_no_tail() {
    for quorum in [true, false] {
        let cluster = Cluster::new();
        let one = cluster.start(1, 100, settings(), Crash::never());
        let two = cluster.start(2, 100, settings(), Crash::never());
        let id = one.new_stream("/a", "").await;
        one.put(id, "a").await;
        cluster.evict(&two, one.session);
        two.streams.recover(one.session).await.expect("recovered");
        two.put(id, "b").await;
        one.log.quorum.store(quorum, std::sync::atomic::Ordering::SeqCst);
        assert_eq!(one.streams.info(id).await.err(), Some(StreamError::Fenced));
        assert_eq!(one.streams.counters().proofs > 0, !quorum);
        assert!(*one.streams.over().borrow());
    }
}

/// Its last touch and name mapping are stale, so it must not give a definitive response.
#[tokio::test(start_paused = true)]
async fn sealed_owner_returns_no_final_rejection() {
    let html = || Append { content_type: Some("text/html".into()), ..text("<p>") };
    for request in 0..7 {
        let cluster = Cluster::new();
        let one = cluster.start(1, 100, settings(), Crash::never());
        let two = cluster.start(2, 100, settings(), Crash::never());
        let ttl = Create { expiry: Expiry::Ttl(10), ..create("/ttl", "x") };
        let Ok(Created::New(info)) = one.streams.create(ttl).await else { panic!() };
        let id = info.id;
        one.put(id, "a").await;

        one.log.lag();
        cluster.evict(&two, one.session);
        two.streams.recover(one.session).await.expect("recovered");
        for _ in 0..3 {
            two.put(id, "b").await;
            super::pause(Duration::from_secs(4)).await;
        }

        let fork = ForkFrom {
            source: "/ttl".into(),
            id: Some(id),
            at: ReadFrom::Now,
            past: 0,
            inherits_content_type: true,
        };
        let streams = &one.streams;
        let refused = match request {
            0 => streams.info(id).await.err(),
            1 => streams.read(id, ReadFrom::Start, READ).await.err(),
            2 => streams.follow(id, Position(2), READ, Duration::ZERO).await.err(),
            3 => streams.append(id, text("late"), &|| {}).await.err(),
            4 => streams.delete(id, None).await.err(),
            5 => streams.create(Create { fork: Some(fork), ..create("/fork", "") }).await.err(),
            // Not expired, and with another content type: the name may belong to another stream by now.
            _ => {
                one.streams.inner.registry.get(id).expect("open").usage.touch(one.streams.inner.latest_ms());
                streams.append(id, html(), &|| {}).await.err()
            }
        };

        assert_eq!(refused, Some(StreamError::Fenced), "request {request}");
        assert_eq!(two.all(id).await, "xabbb");
    }
}

#[tokio::test(start_paused = true)]
async fn session_end_wakes_all_waiters() {
    let cluster = Cluster::new();
    let one = cluster.start(1, 100, settings(), Crash::never());
    let id = one.new_stream("/a", "").await;
    one.put(id, "a").await;
    let reader = tokio::spawn({
        let streams = one.streams.clone();
        async move { streams.follow(id, Position(1), READ, Duration::from_secs(600)).await.err() }
    });
    super::pause(Duration::from_secs(1)).await;
    one.log.hear(RetiredBy::Evicted);
    assert_eq!(reader.await.expect("no panic"), Some(StreamError::Fenced));
    assert_eq!(one.streams.append(id, text("b"), &|| {}).await, Err(StreamError::Fenced));
    assert_eq!(one.streams.counters().fenced, 1);
}

#[tokio::test(start_paused = true)]
async fn a_restarted_node_recovers_its_own_streams() {
    let cluster = Cluster::new();
    let first = cluster.start(1, 100, settings(), Crash::never());
    let a = first.new_stream("/a", "").await;
    let b = first.new_stream("/b", "head").await;
    let producer = |seq| Append { producer: Some(Producer { id: "p".into(), epoch: 3, seq }), ..text("p") };
    for seq in 0..3 {
        first.streams.append(a, producer(seq), &|| {}).await.expect("taken");
    }
    first.streams.append(b, Append { eof: true, ..text("tail") }, &|| {}).await.expect("closed");
    first.crash.now();
    let second = cluster.start(1, 200, settings(), Crash::never());
    second.streams.recover(first.session).await.expect("recovered");
    let left = cluster.keys().await.into_iter().filter(|key| key.starts_with("wal/1/100/"));
    assert_eq!(left.count(), 1, "the seal is never deleted");
    assert!(second.streams.append(a, producer(2), &|| {}).await.expect("again").duplicate);
    assert!(!second.streams.append(a, producer(3), &|| {}).await.expect("next").duplicate);
    assert_eq!(second.all(a).await, "pppp");
    assert_eq!(second.all(b).await, "headtail");
    assert_eq!(
        second.streams.append(b, text("x"), &|| {}).await,
        Err(StreamError::Closed { tail: Position(8) })
    );
    assert_eq!(cluster.view().stream(a).expect("it").ownership, Ownership::Opened(second.session));
    assert_eq!(second.streams.counters().recoveries, 1);
}

/// Recovered data is split into runs for reading and trimming, like any other data.
#[tokio::test(start_paused = true)]
async fn a_long_tail_is_recovered_in_runs() {
    let cluster = Cluster::new();
    let one = cluster.start(1, 100, settings(), Crash::never());
    let id = one.new_stream("/a", "").await;
    let producer =
        |seq| Append { producer: Some(Producer { id: "p".into(), epoch: 0, seq }), ..text("word ") };
    for seq in 0..5 {
        one.streams.append(id, producer(seq), &|| {}).await.expect("taken");
    }
    one.streams.append(id, Append { eof: true, ..text("end") }, &|| {}).await.expect("closed");
    one.crash.now();
    let two = cluster.start(1, 200, Settings { run_bytes: 10, ..settings() }, Crash::never());
    two.streams.recover(one.session).await.expect("recovered");
    let ends: Vec<u64> = cluster.view().stream(id).expect("it").runs.iter().map(|run| run.end.0).collect();
    assert_eq!(ends, [10, 20, 28]);
    assert_eq!(two.all(id).await, "word word word word word end");
    assert!(two.streams.append(id, producer(4), &|| {}).await.expect("known").duplicate);
    assert_eq!(
        two.streams.append(id, text("x"), &|| {}).await,
        Err(StreamError::Closed { tail: Position(28) })
    );
}

/// Large uploads are slow, so one stream's uncommitted data is split across objects.
#[tokio::test(start_paused = true)]
async fn a_very_long_tail_is_recovered_in_several_objects() {
    let cluster = Cluster::new();
    let one = cluster.start(1, 100, settings(), Crash::never());
    let id = one.new_stream("/a", "").await;
    one.streams.open(id).await.expect("opens");
    // So nothing is committed.
    one.log.quorum.store(false, std::sync::atomic::Ordering::SeqCst);
    let word = "x".repeat(4 << 20);
    for _ in 0..10 {
        one.put(id, &word).await;
    }
    one.crash.now();
    let two = cluster.start(1, 200, settings(), Crash::never());
    two.streams.recover(one.session).await.expect("recovered");
    let view = cluster.view();
    let runs = &view.stream(id).expect("it").runs;
    let objects: Vec<u64> = runs.iter().map(|run| run.object.number).collect();
    assert_eq!(objects, [0, 0, 1, 1, 2, 2, 3, 3, 4, 4], "8 MiB each");
    assert_eq!(two.all(id).await.len(), 40 << 20);
}

/// Many streams may have large checkpoints, so the first is stored before all are loaded.
#[tokio::test(start_paused = true)]
async fn recovery_uploads_before_reading_all_streams() {
    let cluster = Cluster::new();
    let one = cluster.start(1, 100, settings(), Crash::never());
    let with = |seq: String| Append { seq: Some(seq), ..text("x") };
    let a = one.new_stream("/a", "").await;
    let b = one.new_stream("/b", "").await;
    one.streams.append(b, with("1".into()), &|| {}).await.expect("taken");
    one.streams.release(b).await.expect("closed");
    one.streams.append(b, with("2".into()), &|| {}).await.expect("taken");
    one.streams.open(a).await.expect("opens");
    // So nothing more is committed.
    one.log.quorum.store(false, std::sync::atomic::Ordering::SeqCst);
    one.streams.append(a, with("3".repeat(32 << 20)), &|| {}).await.expect("taken");
    one.crash.now();
    let known = cluster.view().stream(b).expect("it").checkpoint.expect("of its writers");
    let two = cluster.start(1, 200, settings(), Crash::never());
    *two.crash.unreadable.lock() = Some(layout::data(known.object));
    let (recovery, ()) = tokio::join!(two.streams.recover(one.session), async {
        let stored = layout::data_of(two.session).to_string();
        super::until(async || cluster.keys().await.iter().any(|key| key.starts_with(&stored))).await;
        *two.crash.unreadable.lock() = None;
    });
    assert_eq!(recovery.expect("recovered").streams, 2);
    assert_eq!((two.all(a).await, two.all(b).await), ("x".to_owned(), "xx".to_owned()));
}

/// Appends are blocked during recovery, so its reads run concurrently.
#[tokio::test(start_paused = true)]
async fn recovery_reads_checkpoints_concurrently() {
    let cluster = Cluster::new();
    let one = cluster.start(1, 100, settings(), Crash::never());
    let with = |seq: &str| Append { seq: Some(seq.into()), ..text("x") };
    let mut ids = Vec::new();
    for n in 0..60 {
        let id = one.new_stream(&format!("/{n}"), "").await;
        one.streams.append(id, with("1"), &|| {}).await.expect("taken");
        one.streams.release(id).await.expect("closed");
        ids.push(id);
    }
    for id in ids {
        one.streams.append(id, with("2"), &|| {}).await.expect("taken");
    }
    one.crash.now();
    let two = cluster.start(1, 200, settings(), Crash::never());
    two.crash.slow.store(1_000, std::sync::atomic::Ordering::SeqCst);
    let begun = cluster.env().clock.monotonic();
    assert_eq!(two.streams.recover(one.session).await.expect("recovered").bytes, 60);
    let took = cluster.env().clock.monotonic() - begun;
    assert!(took < Duration::from_secs(60), "{took:?}, with a second for each request");
}

/// The metadata log releases only one of the two streams in a batch.
#[tokio::test(start_paused = true)]
async fn partial_recovery_keeps_records_of_open_streams() {
    let cluster = Cluster::new();
    let one = cluster.start(1, 100, settings(), Crash::never());
    let a = one.new_stream("/a", "").await;
    let b = one.new_stream("/b", "").await;
    one.put(a, "a").await;
    one.put(b, "b").await;
    one.crash.now();
    let two = cluster.start(2, 100, settings(), Crash::never());
    cluster.evict(&two, one.session);
    *two.log.keep_open.lock() = Some(b);
    let stuck = two.streams.recover(one.session).await;
    assert!(matches!(stuck, Err(RecoverError::Stuck { stream, .. }) if stream == b), "{stuck:?}");
    two.streams.recover(one.session).await.expect("recovered");
    assert_eq!((two.all(a).await, two.all(b).await), ("a".to_owned(), "b".to_owned()));
}

async fn first_page(p: &Process, id: StreamId) -> String {
    bytes_of(p.streams.read(id, ReadFrom::Start, READ).await.expect("a read")).await.expect("its bytes")
}

/// A WAL object is lost. Its stream is released with a gap, and the others are intact.
#[tokio::test(start_paused = true)]
async fn lost_wal_object_damages_only_its_streams() {
    let cluster = Cluster::new();
    let one = cluster.start(1, 100, settings(), Crash::never());
    let a = one.new_stream("/a", "").await;
    let b = one.new_stream("/b", "").await;
    for (id, word) in [(a, "a0"), (b, "b0"), (a, "a1"), (b, "b1"), (a, "a2"), (b, "b2")] {
        one.put(id, word).await;
    }
    one.crash.now();
    let logged = log_of_the_first(&cluster).await;
    assert_eq!(logged.len(), 6);
    cluster.spoil(&logged[2]).await;
    let two = cluster.start(1, 200, settings(), Crash::never());
    let recovery = two.streams.recover(one.session).await.expect("recovered");
    assert_eq!((recovery.streams, recovery.damaged), (2, 1));
    assert_eq!(two.all(b).await, "b0b1b2");
    assert_eq!(two.put(b, "b3").await, Position(8));
    assert_eq!(first_page(&two, a).await, "a0", "readable up to the gap");
    let damaged = StreamError::Damaged { at: Position(2) };
    assert_eq!(two.streams.append(a, text("x"), &|| {}).await, Err(damaged));
    let epoch = cluster.view().stream(a).expect("it").epoch;
    let outcome = two.log.now(Command::AcceptLoss { stream: a, epoch, now_ms: 0 });
    assert!(matches!(outcome, Outcome::Applied(_)), "{outcome:?}");
    assert_eq!(two.put(a, "new").await, Position(5));
    assert_eq!(two.all(a).await, "a0new");
    assert_eq!(two.streams.counters().damaged_streams, 1);
    let keys = cluster.keys().await;
    assert!(keys.contains(&logged[4]), "the only copy: {keys:?}");
}

/// A WAL with an unsupported version is kept until a compatible build recovers it.
#[tokio::test(start_paused = true)]
async fn unsupported_wal_version_is_not_loss() {
    // The version between these marks a close with a reason.
    let [known, other] = [0_u8, 2].map(|more| checkpoint::RecordMeta::default().encode()[0] + more);
    for in_checkpoint in [false, true] {
        let cluster = Cluster::new();
        let one = cluster.start(1, 100, settings(), Crash::never());
        let id = one.new_stream("/a", "").await;
        one.streams.append(id, Append { seq: Some("1".into()), ..text("a") }, &|| {}).await.expect("taken");

        let epoch = cluster.view().stream(id).expect("it").epoch;
        if in_checkpoint {
            let mut writer = object::Writer::new(0);
            writer.add(id, epoch, Position(0), [], Some(vec![other].into()), false);
            let stored = writer.finish(one.streams.keys());
            object::put(&one.streams.inner.stores.main, &stored).await.expect("stored");
            let outcome = one.log.now(Command::Commit { runs: stored.runs, trim: WalSeq(0) });
            assert!(matches!(outcome, Outcome::Applied(_)), "{outcome:?}");
        } else {
            let meta = vec![other].into();
            let record = Record {
                stream: id,
                epoch,
                start: Position(1),
                bytes: "b".into(),
                pointer: None,
                eof: false,
                meta,
            };
            let permit = one.streams.wal().reserve(record.size()).await.expect("memory");
            one.streams.wal().submit(permit, record).await.expect("durable");
        }

        one.crash.now();
        let logged = log_of_the_first(&cluster).await;
        let two = cluster.start(2, 100, settings(), Crash::never());
        cluster.evict(&two, one.session);

        let why = two.streams.recover(one.session).await.expect_err("of another build").to_string();
        let versions = format!("found version {other}, this build reads version {known}");
        assert!(why.contains(&versions), "{why}");
        let view = cluster.view();
        let stream = view.stream(id).expect("it");
        assert_eq!((stream.ownership, stream.damaged), (Ownership::Opened(one.session), false));
        let keys = cluster.keys().await;
        assert!(logged.iter().all(|key| keys.contains(key)), "{keys:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn unsupported_checkpoint_version_fails_the_open_without_damage() {
    let cluster = Cluster::new();
    let one = cluster.start(1, 100, settings(), Crash::never());
    let id = one.new_stream("/a", "").await;
    one.put(id, "a").await;
    let stream = || cluster.view().stream(id).expect("exists").clone();
    let next = checkpoint::Writers::default().encode()[0] + 1;
    let mut writer = object::Writer::new(0);
    writer.add(id, stream().epoch, Position(0), ["a".into()], Some(vec![next].into()), false);
    let stored = writer.finish(one.streams.keys());
    object::put(&one.streams.inner.stores.main, &stored).await.expect("stored");
    let written = stored.runs[0].checkpoint;
    one.log.now(Command::Commit { runs: stored.runs, trim: WalSeq(0) });
    one.crash.now();
    let two = cluster.start(1, 200, settings(), Crash::never());
    two.streams.recover(one.session).await.expect("no record needs the checkpoint");
    let error = two.streams.append(id, text("b"), &|| {}).await.expect_err("unsupported version").to_string();
    assert!(error.contains(&format!("found version {next}")), "{error}");
    assert_eq!((stream().damaged, stream().checkpoint), (false, written));
}

/// A missing object does not hide the records acknowledged after it.
///
/// Cases: OBJ-04.
#[tokio::test(start_paused = true)]
async fn deleted_wal_object_damages_only_its_streams() {
    let cluster = Cluster::new();
    let (one, a, b, logged) = two_streams_in_a_dead_log(&cluster).await;
    cluster.lose(&logged[1].as_str().into()).await;
    let two = cluster.start(1, 200, settings(), Crash::never());
    let recovery = two.streams.recover(one.session).await.expect("recovered");
    assert_eq!((recovery.streams, recovery.damaged), (2, 1));
    assert_eq!((first_page(&two, a).await, two.all(b).await), ("a0".to_owned(), "b0b1".to_owned()));
    assert!(cluster.keys().await.contains(&logged[3]), "the WAL is kept for an operator");
}

/// Only the producer state is lost, so a live read waits for the operator instead of failing or polling.
#[tokio::test(start_paused = true)]
async fn a_live_reader_waits_until_a_lost_checkpoint_is_accepted() {
    let cluster = Cluster::new();
    let p = cluster.start(1, 100, settings(), Crash::never());
    let a = p.new_stream("/a", "").await;
    p.streams.append(a, Append { seq: Some("5".into()), ..text("a0") }, &|| {}).await.expect("taken");
    p.streams.release(a).await.expect("closed");
    let checkpoint = cluster.view().stream(a).expect("it").checkpoint.expect("of its writers");
    cluster.damage_at(layout::data(checkpoint.object).as_ref(), Some(checkpoint.offset)).await;
    let wait = Duration::from_secs(15);
    let follow = |from| {
        let streams = p.streams.clone();
        async move { streams.follow(a, Position(from), READ, wait).await.map(|it| it.next) }
    };
    let clock = cluster.env().clock;
    let begun = clock.monotonic();
    assert_eq!(follow(0).await, Ok(Position(2)));
    assert!(clock.monotonic() - begun < wait, "available data is read immediately");
    assert_eq!(follow(2).await, Ok(Position(2)));
    assert!(clock.monotonic() - begun >= wait, "the reader would retry immediately");
    let waiting = tokio::spawn(follow(2));
    super::pause(Duration::from_secs(1)).await;
    let epoch = cluster.view().stream(a).expect("it").epoch;
    let outcome = p.log.now(Command::AcceptLoss { stream: a, epoch, now_ms: 0 });
    assert!(matches!(outcome, Outcome::Applied(_)), "{outcome:?}");
    p.put(a, "new").await;
    assert_eq!(waiting.await.expect("no panic"), Ok(Position(5)));
}

/// The first recovery stopped after the damaged stream, so the next one finds only intact streams.
#[tokio::test(start_paused = true)]
async fn wal_with_a_loss_is_kept_by_any_recoverer() {
    let cluster = Cluster::new();
    let (one, _, b, logged) = two_streams_in_a_dead_log(&cluster).await;
    cluster.spoil(&logged[0]).await;
    let two = cluster.start(2, 100, settings(), Crash::never());
    cluster.evict(&two, one.session);
    *two.log.keep_open.lock() = Some(b);
    let stuck = two.streams.recover(one.session).await;
    assert!(matches!(stuck, Err(RecoverError::Stuck { stream, .. }) if stream == b), "{stuck:?}");
    let three = cluster.start(3, 100, settings(), Crash::never());
    let recovery = three.streams.recover(one.session).await.expect("recovered");
    assert_eq!((recovery.streams, recovery.damaged), (1, 0));
    let keys = cluster.keys().await;
    assert!(logged.iter().all(|key| keys.contains(key)), "the only copy: {keys:?}");
}

/// One record of an object is lost, but those before it are not.
#[tokio::test(start_paused = true)]
async fn intact_records_of_a_damaged_wal_object_are_recovered() {
    let cluster = Cluster::new();
    let one = cluster.start(1, 100, settings(), Crash::never());
    let a = one.new_stream("/a", "").await;
    one.put(a, "first ").await;
    // Both are submitted before the WAL writes, so they share a group.
    tokio::join!(one.put(a, "second "), one.put(a, "third "));
    one.crash.now();
    let logged = log_of_the_first(&cluster).await;
    assert_eq!(logged.len(), 2);
    cluster.damage(&logged[1]).await;
    let two = cluster.start(1, 200, settings(), Crash::never());
    let recovery = two.streams.recover(one.session).await.expect("recovered");
    assert_eq!((recovery.streams, recovery.damaged), (1, 1));
    assert_eq!(first_page(&two, a).await, "first second ");
}

/// The newest object is lost and its contents are unknown, so no stream counts as intact.
#[tokio::test(start_paused = true)]
async fn lost_last_wal_object_makes_every_stream_suspect() {
    let cluster = Cluster::new();
    let one = cluster.start(1, 100, settings(), Crash::never());
    let a = one.new_stream("/a", "").await;
    let b = one.new_stream("/b", "").await;
    one.put(b, "b0").await;
    one.put(a, "a0").await;
    one.crash.now();
    let logged = log_of_the_first(&cluster).await;
    cluster.spoil(&logged[1]).await;
    let two = cluster.start(1, 200, settings(), Crash::never());
    let recovery = two.streams.recover(one.session).await.expect("recovered");
    assert_eq!((recovery.streams, recovery.damaged), (2, 2));
    two.streams.delete(a, None).await.expect("a damaged stream can be deleted");
}

/// A transfer waits for logged records. Cancelling it meanwhile leaves the stream unchanged.
#[tokio::test(start_paused = true)]
async fn transfer_cancelled_before_release_changes_nothing() {
    let cluster = Cluster::new();
    let one = cluster.start(1, 100, settings(), Crash::never());
    let two = cluster.start(2, 100, settings(), Crash::never());
    let id = one.new_stream("/a", "").await;
    one.put(id, "x").await;
    assert_eq!(one.streams.hand_over(id).await, Ok(TransferOutcome::NotMoving), "it was not requested");
    let epoch = cluster.view().stream(id).expect("it").epoch;
    two.log.now(Command::Transfer { stream: id, epoch, target: NodeId(2) });
    // Nothing can be committed, so the stream stops accepting appends and waits.
    one.log.quorum.store(false, std::sync::atomic::Ordering::SeqCst);
    let handing = tokio::spawn({
        let streams = one.streams.clone();
        async move { streams.hand_over(id).await }
    });
    super::pause(Duration::from_secs(1)).await;
    assert!(!handing.is_finished(), "logged records are not committed");
    two.log.now(Command::CancelTransfer { stream: id, epoch });
    assert_eq!(handing.await.expect("no panic"), Ok(TransferOutcome::NotMoving));
    one.log.quorum.store(true, std::sync::atomic::Ordering::SeqCst);
    assert_eq!(one.put(id, "y").await, Position(2));
    assert_eq!(cluster.view().stream(id).expect("it").epoch, epoch, "it was never closed");
    two.log.now(Command::Transfer { stream: id, epoch, target: NodeId(2) });
    assert_eq!(one.streams.hand_over(id).await, Ok(TransferOutcome::Moved));
    assert_eq!(two.all(id).await, "xy");
    assert_eq!(two.put(id, "z").await, Position(3));
}

/// The metadata has the stream open here, but it was never loaded: only this session can close it.
#[tokio::test(start_paused = true)]
async fn unloaded_open_stream_can_be_transferred() {
    let cluster = Cluster::new();
    let one = cluster.start(1, 100, settings(), Crash::never());
    let two = cluster.start(2, 100, settings(), Crash::never());
    let id = one.new_stream("/a", "").await;
    let epoch = StreamEpoch(1);
    assert_eq!(one.log.now(Command::Open { stream: id, epoch: StreamEpoch(0) }), opened(epoch));
    assert!(!one.streams.is_open(id));
    two.log.now(Command::Transfer { stream: id, epoch, target: NodeId(2) });
    assert_eq!(one.streams.hand_over(id).await, Ok(TransferOutcome::Moved));
    assert_eq!(two.put(id, "x").await, Position(1));
}

fn opened(epoch: StreamEpoch) -> Outcome {
    Outcome::Applied(Answer::Opened(epoch))
}

/// Cases: OBJ-04.
#[tokio::test(start_paused = true)]
async fn transient_checkpoint_read_error_is_not_loss() {
    let cluster = Cluster::new();
    cluster.claim().await;
    let one = cluster.start(1, 100, settings(), Crash::never());
    let id = one.new_stream("/a", "").await;
    let with = |seq: &str| Append { seq: Some(seq.into()), ..text("x") };
    one.streams.append(id, with("5"), &|| {}).await.expect("taken");
    one.streams.release(id).await.expect("closed");
    let checkpoint = cluster.view().stream(id).expect("it").checkpoint.expect("of its writers");
    // Doing it twice restores the object.
    let change = || async {
        cluster.damage_at(layout::data(checkpoint.object).as_ref(), Some(checkpoint.offset)).await;
    };
    change().await;
    let (taken, ()) = tokio::join!(one.streams.append(id, with("6"), &|| {}), async {
        cluster.env().clock.sleep(Duration::from_millis(100)).await;
        change().await;
    });
    taken.expect("accepted once it is readable again");
    assert!(one.streams.append(id, with("1"), &|| {}).await.is_err(), "the producer state is lost");
    assert_eq!(one.streams.counters().damaged_streams, 0);
}

/// A WAL object or checkpoint is unreadable for a second during recovery.
///
/// Cases: OBJ-04.
#[tokio::test(start_paused = true)]
async fn transient_recovery_read_error_is_not_loss() {
    for checkpoint in [false, true] {
        let cluster = Cluster::new();
        cluster.claim().await;
        let one = cluster.start(1, 100, settings(), Crash::never());
        let id = one.new_stream("/a", "").await;
        let producer =
            |id: &str, seq| Append { producer: Some(Producer { id: id.into(), epoch: 3, seq }), ..text(id) };
        one.streams.append(id, producer("p", 0), &|| {}).await.expect("taken");
        one.streams.release(id).await.expect("closed");
        one.streams.append(id, producer("q", 0), &|| {}).await.expect("taken");
        one.crash.now();

        let known = cluster.view().stream(id).expect("it").checkpoint.expect("of its writers");
        let logged = cluster.keys().await.into_iter().rfind(|key| key.starts_with("wal/1/100/"));
        // Doing it twice restores the object.
        let change = || async {
            match checkpoint {
                true => cluster.damage_at(layout::data(known.object).as_ref(), Some(known.offset)).await,
                false => cluster.damage(logged.as_ref().expect("logged")).await,
            }
        };

        change().await;
        let two = cluster.start(2, 100, settings(), Crash::never());
        cluster.evict(&two, one.session);
        let (recovery, ()) = tokio::join!(two.streams.recover(one.session), async {
            cluster.env().clock.sleep(Duration::from_secs(1)).await;
            change().await;
        });

        assert_eq!(recovery.expect("recovered").damaged, 0, "checkpoint: {checkpoint}");
        for writer in ["p", "q"] {
            assert!(
                two.streams.append(id, producer(writer, 0), &|| {}).await.expect("known").duplicate,
                "{writer}"
            );
        }
        assert_eq!(two.all(id).await, "pq");
    }
}

/// A temporarily unreadable checkpoint must not make the stream unavailable to everyone.
#[tokio::test(start_paused = true)]
async fn stream_with_an_unreadable_checkpoint_is_released() {
    let cluster = Cluster::new();
    let one = cluster.start(1, 100, settings(), Crash::never());
    let two = cluster.start(2, 100, settings(), Crash::never());
    let id = one.new_stream("/a", "").await;
    let with = |seq: &str| Append { seq: Some(seq.into()), ..text("x") };
    one.streams.append(id, with("5"), &|| {}).await.expect("taken");
    one.streams.release(id).await.expect("closed");
    let stream = || cluster.view().stream(id).expect("it").clone();
    let checkpoint = stream().checkpoint.expect("of its writers");
    *one.crash.unreadable.lock() = Some(layout::data(checkpoint.object));
    let refused = one.streams.append(id, with("6"), &|| {}).await;
    assert!(matches!(refused, Err(StreamError::Store(_))), "{refused:?}");
    assert_eq!(stream().ownership, Ownership::Released(NodeId(1)));
    assert_eq!(two.all(id).await, "x");

    // The same with a pending transfer.
    one.log.now(Command::Open { stream: id, epoch: stream().epoch });
    two.log.now(Command::Transfer { stream: id, epoch: stream().epoch, target: NodeId(2) });
    assert!(one.streams.hand_over(id).await.is_err(), "it was not loaded");
    assert_eq!(stream().ownership, Ownership::Placed(NodeId(2)));
    assert!(two.streams.append(id, with("4"), &|| {}).await.is_err(), "the producer state is lost");
    assert_eq!(two.streams.append(id, with("6"), &|| {}).await.expect("taken").tail, Position(2));
}

/// Its client keeps retrying. Thousands of such clients would flood the metadata log with opens.
#[tokio::test(start_paused = true)]
async fn unreadable_checkpoint_does_not_reopen_on_every_request() {
    let cluster = Cluster::new();
    let one = cluster.start(1, 100, settings(), Crash::never());
    let id = one.new_stream("/a", "").await;
    one.streams.append(id, Append { seq: Some("5".into()), ..text("x") }, &|| {}).await.expect("taken");
    one.streams.release(id).await.expect("closed");
    let checkpoint = cluster.view().stream(id).expect("it").checkpoint.expect("of its writers");
    *one.crash.unreadable.lock() = Some(layout::data(checkpoint.object));
    let before = cluster.view().index();
    for _ in 0..60 {
        assert!(one.streams.append(id, text("y"), &|| {}).await.is_err(), "its producer state is unknown");
        super::pause(Duration::from_secs(1)).await;
    }
    let entries = cluster.view().index() - before;
    assert!(entries < 60, "{entries} entries for 60 requests");
    *one.crash.unreadable.lock() = None;
    assert_eq!(one.put(id, "y").await, Position(2));
}

/// The data is intact, but the producer state is lost.
///
/// Cases: OBJ-04.
#[tokio::test(start_paused = true)]
async fn stream_with_a_lost_checkpoint_is_read_moved_and_deleted() {
    let cluster = Cluster::new();
    cluster.claim().await;
    let one = cluster.start(1, 100, settings(), Crash::never());
    // The checkpoint is in a block of its own.
    let bytes = "x".repeat(64 << 10);
    let mut ids = Vec::new();
    for name in ["/read", "/moved", "/deleted"] {
        let id = one.new_stream(name, "").await;
        one.streams
            .append(id, Append { seq: Some("5".into()), ..text(&bytes) }, &|| {})
            .await
            .expect("taken");
        one.streams.release(id).await.expect("closed");
        let stream = cluster.view().stream(id).expect("it").clone();
        let checkpoint = stream.checkpoint.expect("of its writers");
        cluster.damage_at(layout::data(checkpoint.object).as_ref(), Some(checkpoint.offset)).await;
        // A client has requested it.
        one.log.now(Command::Open { stream: id, epoch: stream.epoch });
        ids.push((id, StreamEpoch(stream.epoch.0 + 1)));
    }
    let two = cluster.start(2, 100, settings(), Crash::never());
    let [(read, epoch), (moved, moving), (deleted, _)] = ids[..] else { panic!("three") };
    assert_eq!(one.all(read).await, bytes);
    let at = Position(bytes.len() as u64);
    assert_eq!(one.streams.append(read, text("y"), &|| {}).await, Err(StreamError::Damaged { at }));
    one.log.now(Command::AcceptLoss { stream: read, epoch, now_ms: 0 });
    let again = Append { seq: Some("1".into()), ..text("y") };
    one.set_slots(2, 0);
    assert_eq!(one.streams.append(read, again, &|| {}).await.expect("accepted").tail, Position(at.0 + 1));
    one.set_slots(2, 1);

    one.log.now(Command::Transfer { stream: moved, epoch: moving, target: NodeId(2) });
    one.streams.hand_over(moved).await.expect("released");
    assert_eq!(cluster.view().stream(moved).expect("it").ownership, Ownership::Placed(NodeId(2)));
    assert_eq!(two.all(moved).await, bytes);

    one.streams.delete(deleted, None).await.expect("deleted");
    assert!(cluster.view().stream(deleted).is_none());
    assert_eq!(one.streams.counters().damaged_streams, 3);
}
