//! Interleavings that could lose an append or produce a wrong response. Their ids are in `tests/CASES.md`.

use super::super::*;
use super::fake::*;
use headwater_node_metadata::*;
use headwater_node_store::layout;
use object_store::path::Path;
use std::sync::atomic::Ordering;

/// Lists the orphan objects under `data/`.
async fn unknown_objects(cluster: &Cluster) -> Vec<ObjectKey> {
    let view = cluster.view();
    let keys = cluster.keys().await.into_iter().filter_map(|key| layout::parse_data(&Path::from(key)));
    keys.filter(|key| !view.accounts_for(*key)).collect()
}

/// The object is stored and its commit hangs. A create gets no response and may or may not apply.
///
/// Cases: ATT-04, OBJ-05.
#[tokio::test(start_paused = true)]
async fn cleanup_keeps_objects_of_pending_commands() {
    let cluster = Cluster::new();
    let settings = Settings { commit_age: Duration::from_millis(100), ..settings() };
    let one = cluster.start(1, 100, settings, Crash::never());
    let id = one.new_stream("/a", "").await;
    one.put(id, "kept").await;
    one.log.quorum.store(false, Ordering::SeqCst);
    assert!(one.streams.create(create("/never", "in vain")).await.is_err());
    super::pause(Duration::from_secs(600)).await;
    assert_eq!(unknown_objects(&cluster).await.len(), 2, "nothing was committed, and nothing deleted");
    one.log.quorum.store(true, Ordering::SeqCst);
    one.log.lose_answers.store(1, Ordering::SeqCst);
    // The proposal whose response is lost still applies.
    let unacknowledged = one.streams.create(create("/unheard", "body")).await;
    super::pause(Duration::from_secs(60)).await;
    assert_eq!(cluster.view().stream(id).expect("it").end, Position(4), "eventually committed");
    assert_eq!(one.all(id).await, "kept");
    let there = cluster.view().stream_by_name("/unheard").expect("it applied").id;
    assert_eq!(one.all(there).await, "body", "{unacknowledged:?}");
    assert!(cluster.view().stream_by_name("/never").is_none());
    assert_eq!(unknown_objects(&cluster).await, []);
    assert_eq!(one.streams.counters().leftovers_deleted, 1);
}

/// One node renews a released stream by reading it while another sweeps for expired streams.
///
/// Cases: ATT-13b.
#[tokio::test(start_paused = true)]
async fn read_on_any_node_prevents_expiry() {
    let cluster = Cluster::new();
    let one = cluster.start(1, 100, settings(), Crash::never());
    let two = cluster.start(2, 100, settings(), Crash::never());
    let ttl = Create { expiry: Expiry::Ttl(10), ..create("/ttl", "x") };
    let Ok(Created::New(info)) = one.streams.create(ttl).await else { panic!("not created") };
    for round in 0..10 {
        super::pause(Duration::from_secs(6)).await;
        assert_eq!(one.all(info.id).await, "x");
        if round % 3 == 0 {
            one.streams.release(info.id).await.expect("closes");
        }
        two.streams.sweep().await.expect("looks");
        assert!(cluster.view().stream(info.id).is_some(), "round {round}");
    }
    one.streams.release(info.id).await.expect("closes");
    // The TTL plus the clock skew allowance.
    super::pause(Duration::from_secs(16)).await;
    two.streams.sweep().await.expect("looks");
    assert!(cluster.view().stream(info.id).is_none(), "it was unread for longer than its TTL");
}

/// The session ends and unloads its streams during a commit's upload. The trim point must not pass
/// uncommitted records.
#[tokio::test(start_paused = true)]
async fn commit_after_session_end_does_not_trim_the_wal() {
    let cluster = Cluster::new();
    let settings = Settings { commit_age: Duration::from_millis(50), ..settings() };
    let one = cluster.start(1, 100, settings.clone(), Crash::never());
    let two = cluster.start(2, 100, settings, Crash::never());
    let id = one.new_stream("/a", "").await;
    one.put(id, "a").await;
    one.crash.slow.store(5_000, Ordering::SeqCst);
    super::pause(Duration::from_millis(200)).await;
    one.crash.slow.store(0, Ordering::SeqCst);
    one.put(id, "b").await;
    assert_eq!(one.streams.counters().commits, 0, "the upload is in flight");
    one.log.hear(RetiredBy::Evicted);
    super::pause(Duration::from_secs(10)).await;
    let stored = cluster.keys().await.iter().any(|key| key.starts_with("data/"));
    assert!(stored, "the object has arrived after the end");
    cluster.evict(&two, one.session);
    two.streams.recover(one.session).await.expect("recovers");
    assert_eq!(two.all(id).await, "ab");
}

/// `Release` applied, but its proposer has neither the response nor the view. Its session is live and unsealed.
///
/// Cases: ATT-16.
#[tokio::test(start_paused = true)]
async fn uncertain_release_blocks_appends_and_tail_claims() {
    let cluster = Cluster::new();
    let settings = Settings { commit_age: Duration::from_millis(50), ..settings() };
    let one = cluster.start(1, 100, settings.clone(), Crash::never());
    let two = cluster.start(2, 100, settings, Crash::never());
    let id = one.new_stream("/a", "").await;
    one.put(id, "x").await;
    super::pause(Duration::from_secs(2)).await;
    one.log.lag();
    one.log.lose_answers.store(i64::MAX, Ordering::SeqCst);
    let closing = tokio::spawn({
        let streams = one.streams.clone();
        async move { streams.release(id).await }
    });
    while cluster.view().stream(id).expect("it").ownership != Ownership::Released(NodeId(1)) {
        super::pause(Duration::from_millis(1)).await;
    }
    two.set_slots(1, 0);
    assert_eq!(two.put(id, "y").await, Position(2));
    assert!(!closing.is_finished());
    let unavailable = |error: Option<StreamError>| matches!(error, Some(StreamError::Unavailable { .. }));
    assert!(unavailable(one.streams.append(id, text("lost"), &|| {}).await.err()));
    assert!(unavailable(one.streams.info(id).await.err()), "the old tail");
    assert!(unavailable(one.streams.read(id, ReadFrom::Now, READ).await.err()));
    assert!(!*one.streams.over().borrow(), "its session continues");
    assert_eq!(two.all(id).await, "xy");
}

/// A lease with a fixed expiry.
pub(crate) struct Until(pub Env, pub Duration);

impl Lease for Until {
    fn holds(&self) -> bool {
        self.0.clock.monotonic() < self.1
    }

    fn earliest_ms(&self) -> Option<u64> {
        Some(self.0.now_ms())
    }

    fn latest_ms(&self) -> Option<u64> {
        self.earliest_ms()
    }
}

/// The lease is valid when a slow read starts, and ownership changes before it finishes.
///
/// Cases: ATT-19b.
#[tokio::test(start_paused = true)]
async fn read_outlasting_the_lease_is_not_up_to_date() {
    for outlasts in [false, true] {
        let cluster = Cluster::new();
        let env = cluster.env();
        let lease = Arc::new(Until(env.clone(), env.clock.monotonic() + Duration::from_secs(30)));
        // Nothing is kept in memory: the bytes come from an object.
        let settings = Settings { commit_age: Duration::from_millis(50), tail_bytes: 0, ..settings() };
        let one = cluster.start_with(1, 100, settings.clone(), Crash::never(), Some(lease));
        let two = cluster.start(2, 100, settings, Crash::never());
        let id = one.new_stream("/a", "").await;
        one.put(id, "x").await;
        super::pause(Duration::from_secs(2)).await;
        one.crash.slow.store(if outlasts { 60_000 } else { 100 }, Ordering::SeqCst);
        let reading = tokio::spawn({
            let streams = one.streams.clone();
            async move { streams.read(id, ReadFrom::Start, READ).await }
        });
        if outlasts {
            super::pause(Duration::from_secs(31)).await;
            cluster.evict(&two, one.session);
            two.streams.recover(one.session).await.expect("recovers");
            two.put(id, "y").await;
        }
        match reading.await.expect("no panic") {
            Ok(read) => assert_eq!(read.up_to_date, !outlasts),
            Err(error) => assert!(outlasts, "{error}"),
        }
    }
}

/// More streams than one command can release.
///
/// Cases: ATT-22a.
#[tokio::test(start_paused = true)]
async fn recovery_commands_have_bounded_size() {
    let cluster = Cluster::new();
    let one = cluster.start(1, 100, settings(), Crash::never());
    let two = cluster.start(2, 100, settings(), Crash::never());
    for n in 0..2_500 {
        let create = CreateStream {
            name: format!("/{n}").into(),
            content_type: "text/plain".into(),
            expiry: Expiry::Never,
            now_ms: 1,
            eof: false,
            body: None,
            fork: None,
            retention: Retention::default(),
        };
        let Outcome::Applied(Answer::Stream(stream)) = one.log.now(Command::CreateStream(create)) else {
            panic!("not created")
        };
        one.log.now(Command::Open { stream, epoch: StreamEpoch(0) });
    }
    one.crash.now();
    cluster.evict(&two, one.session);
    let recovery = two.streams.recover(one.session).await.expect("recovers");
    assert_eq!((recovery.streams, recovery.parts), (2_500, 3));
    assert_eq!(cluster.view().open_count(one.session), 0);
}

/// One stream's checkpoint exists but cannot be read.
///
/// Cases: ATT-22b.
#[tokio::test(start_paused = true)]
async fn unreadable_checkpoint_blocks_no_other_stream() {
    let cluster = Cluster::new();
    let one = cluster.start(1, 100, settings(), Crash::never());
    let producer = |seq| Append { producer: Some(Producer { id: "p".into(), epoch: 0, seq }), ..text("x") };
    let a = one.new_stream("/a", "").await;
    let b = one.new_stream("/b", "").await;
    for id in [a, b] {
        one.streams.append(id, producer(0), &|| {}).await.expect("taken");
        one.streams.release(id).await.expect("closed");
    }
    for id in [a, b] {
        one.streams.append(id, producer(1), &|| {}).await.expect("taken");
    }
    one.crash.now();
    let known = cluster.view().stream(a).expect("it").checkpoint.expect("of its writers");
    let two = cluster.start(2, 100, settings(), Crash::never());
    cluster.evict(&two, one.session);
    *two.crash.unreadable.lock() = Some(layout::data(known.object));
    let failed = two.streams.recover(one.session).await;
    assert!(matches!(failed, Err(RecoverError::Stream(StreamError::Store(_)))), "{failed:?}");
    assert!(two.streams.append(b, producer(1), &|| {}).await.expect("served").duplicate);
    let ownership = cluster.view().stream(a).expect("it").ownership;
    assert_eq!(ownership, Ownership::Opened(one.session), "its WAL records are not discarded");
    *two.crash.unreadable.lock() = None;
    two.streams.recover(one.session).await.expect("recovered");
    assert!(two.streams.append(a, producer(1), &|| {}).await.expect("known").duplicate);
    assert_eq!((two.all(a).await, two.all(b).await), ("xx".to_owned(), "xx".to_owned()));
}
