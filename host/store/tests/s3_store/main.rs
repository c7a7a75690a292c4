//! The store against a scripted S3 server: each response must be interpreted correctly.

mod compatibility;
mod express;
mod google;
mod server;

use futures_util::StreamExt;
use headwater_node_metadata::{
    Epoch, LogPoint, NodeId, ObjectKey, Position, Session, StreamEpoch, StreamId, WalFormat, WalSeq,
};
use headwater_node_store::recover::{Replayed, delete_log, delete_rest, replay};
use headwater_node_store::wal::seal::seal;
use headwater_node_store::{Record, Store, Ticket, Wal, WalSettings, collect, layout};
use server::{CREDENTIALS, Quirk, Scripted, Server, script};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tracing::instrument::WithSubscriber;

const N1: Session = Session { node: NodeId(1), epoch: Epoch(9) };

fn keys() -> Vec<(&'static str, String)> {
    let keys =
        [("AWS_ACCESS_KEY_ID", "key"), ("AWS_SECRET_ACCESS_KEY", "secret"), ("AWS_SESSION_TOKEN", "token")];
    keys.map(|(name, value)| (name, value.to_owned())).to_vec()
}

async fn setup() -> (Store, Arc<Mutex<Server>>) {
    server::setup(|_| keys()).await
}

/// Probes the store and returns what that logged.
async fn probe_log(store: &Store) -> String {
    let mut log = tempfile::NamedTempFile::new().expect("created");
    let subscriber = tracing_subscriber::fmt().with_writer(log.reopen().expect("opened")).finish();
    store.probe().with_subscriber(subscriber).await.expect("probed");
    std::io::read_to_string(&mut log).expect("read")
}

async fn submit(wal: &Wal, n: u64) -> Ticket {
    let record = Record {
        stream: StreamId(1),
        epoch: StreamEpoch(1),
        start: Position(n),
        bytes: "x".into(),
        pointer: None,
        eof: false,
        meta: "".into(),
    };
    let permit = wal.reserve(record.size()).await.expect("memory");
    wal.submit(permit, record)
}

async fn append(wal: &Wal, n: u64) -> WalSeq {
    submit(wal, n).await.await.expect("durable")
}

fn start(store: &Store) -> Wal {
    Wal::spawn(store, N1, 7, WalSettings::default(), Arc::new(()))
}

/// Cases: OBJ-03.
#[tokio::test]
async fn applied_put_counts_once_for_any_response() {
    let (store, server) = setup().await;
    let wal = start(&store);
    let lost = [
        Scripted::DoThen("PUT", "500 Internal Server Error"),
        Scripted::DoThen("PUT", "409 Conflict"),
        Scripted::DoThen("PUT", "412 Precondition Failed"),
        Scripted::DoThen("PUT", "503 Slow Down"),
        Scripted::DoThenHangUp("PUT"),
    ];
    for (n, lost) in lost.into_iter().enumerate() {
        script(&server, [lost]);
        assert_eq!(append(&wal, n as u64).await, WalSeq(n as u64));
        assert_eq!(store.counters().snapshot().lost_answers, n as u64 + 1);
    }
    let server = server.lock().expect("not poisoned");
    assert_eq!(server.objects.len(), 5);
    let first = "/bucket/some/prefix/wal/1/9/00000000000000000000";
    assert!(server.objects.contains_key(first), "{:?}", server.objects.keys());
}

/// A put succeeds but reports failure, and a gateway responds to the read that checks who wrote the object.
///
/// Cases: OBJ-03.
#[tokio::test]
async fn gateway_page_is_not_a_conflicting_object() {
    let (store, server) = setup().await;
    let mislead = || {
        let page = Scripted::DoThen("GET", "200 OK");
        script(&server, [Scripted::DoThen("PUT", "412 Precondition Failed"), page]);
    };
    let wal = start(&store);
    mislead();
    assert_eq!(append(&wal, 0).await, WalSeq(0));
    mislead();
    let by = Session { node: NodeId(2), epoch: Epoch(9) };
    let log = seal(&store, N1, 7, WalFormat::Objects, WalSeq(0), by).await.expect("sealed");
    assert_eq!(log.end, WalSeq(1), "its own seal is not damage");
}

/// Cases: OBJ-03.
#[tokio::test]
async fn unapplied_put_is_retried() {
    let (store, server) = setup().await;
    let wal = start(&store);
    for (n, status) in
        ["409 Conflict", "500 Internal Server Error", "403 Forbidden", "400 Bad Request"].iter().enumerate()
    {
        script(&server, [Scripted::Refuse("PUT", status, "")]);
        assert_eq!(append(&wal, n as u64).await, WalSeq(n as u64));
    }
    let counters = store.counters().snapshot();
    assert_eq!((counters.lost_answers, counters.retries, counters.denied), (0, 4, 1));
}

/// Waits until the server has received the given number of matching requests.
async fn saw(server: &Mutex<Server>, what: &str, count: usize) {
    let seen = || server.lock().expect("not poisoned").seen.iter().filter(|it| it.contains(what)).count();
    while seen() < count {
        tokio::task::yield_now().await;
    }
}

/// Cases: OBJ-01.
#[tokio::test]
async fn retry_after_does_not_outlast_the_refusals() {
    for status in ["503 Slow Down", "429 Too Many Requests"] {
        let (store, server) = setup().await;
        let wal = start(&store);
        let refuse = |_| Scripted::Refuse("PUT", status, "Retry-After: 60\r\n");
        script(&server, (0..1).map(refuse));
        append(&wal, 0).await;
        assert!(store.counters().snapshot().held_ms < 1_000);

        script(&server, (0..4).map(refuse));
        let paths = ["a", "b", "c", "d"].map(object_store::path::Path::from);
        let creates = paths.iter().map(|path| store.create_object(path, "x".into()));
        futures_util::future::try_join_all(creates).await.expect("created");
        assert!(store.counters().snapshot().held_ms < 30_000, "it waited for the whole period");
    }
}

/// Cases: OBJ-07.
#[tokio::test]
async fn misleading_listing_hides_and_deletes_no_record() {
    for quirk in [Quirk::None, Quirk::Repeats, Quirk::Hides, Quirk::Strangers, Quirk::Breaks] {
        let (store, server) = setup().await;
        let wal = start(&store);
        for n in 0..5 {
            append(&wal, n).await;
        }

        // The next object fails to upload, and later ones succeed.
        server.lock().expect("not poisoned").refused = Some(format!("{:020}", 5));
        for n in 5..9 {
            drop(submit(&wal, n).await);
            saw(&server, &format!("PUT {}", path(N1, n)), 1).await;
        }
        drop(wal);

        let others =
            [Session { node: NodeId(10), epoch: Epoch(9) }, Session { node: NodeId(1), epoch: Epoch(90) }];
        for other in others {
            let wal = Wal::spawn(&store, other, 7, WalSettings::default(), Arc::new(()));
            append(&wal, 0).await;
        }
        {
            let mut server = server.lock().expect("not poisoned");
            (server.refused, server.quirk) = (None, quirk);
        }

        // The successor is another process.
        let endpoint = server.lock().expect("not poisoned").endpoint.clone();
        let process = || server::open(endpoint.clone(), keys(), store.env().clone());
        let store = process();
        let log = seal(&store, N1, 7, WalFormat::Objects, WalSeq(0), others[0]).await.expect("sealed");
        let replayed: Vec<_> = replay(&store, &log).map(Result::unwrap).collect().await;
        let whole = replayed.iter().filter(|it| matches!(it, Replayed::Records { .. })).count();
        assert_eq!((log.end, replayed.len(), whole), (WalSeq(5), 5, 5), "{quirk:?}");
        let listings =
            server.lock().expect("not poisoned").seen.iter().filter(|it| it.starts_with("LIST")).count();
        assert_eq!(listings, 0, "recovery does not trust listings");

        let clean = delete_log(&store.on_any_server(), &log).await;
        assert_eq!(clean, quirk != Quirk::Breaks, "{quirk:?}");
        server.lock().expect("not poisoned").quirk = Quirk::None;
        assert!(delete_rest(&process().on_any_server(), N1, WalFormat::Objects).await);
        let left: Vec<String> = server.lock().expect("not poisoned").objects.keys().cloned().collect();
        let mut kept = [path(N1, 5), path(others[0], 0), path(others[1], 0)];
        kept.sort();
        assert_eq!(left, kept, "{quirk:?}: the seal and other sessions' objects remain");
    }
}

fn path(session: Session, number: u64) -> String {
    format!("/bucket/some/prefix/{}", layout::wal(session, WalSeq(number)))
}

/// A gateway responds in place of the store while that restarts.
///
/// Cases: OBJ-07.
#[tokio::test]
async fn seal_and_replay_survive_transient_gateway_responses() {
    for status in ["404 Not Found", "200 OK"] {
        let (store, server) = setup().await;
        store.claim_cluster(1).await.expect("claimed");
        let wal = start(&store);
        for n in 0..3 {
            append(&wal, n).await;
        }
        let hide = |reads| server.lock().expect("not poisoned").hidden = (reads, status);
        hide(20);
        let by = Session { node: NodeId(2), epoch: Epoch(9) };
        let log = seal(&store, N1, 7, WalFormat::Objects, WalSeq(0), by).await.expect("sealed");
        assert_eq!(log.end, WalSeq(3), "{status}");
        hide(20);
        let replayed: Vec<_> = replay(&store, &log).map(Result::unwrap).collect().await;
        assert_eq!(replayed.len(), 3);
        assert!(replayed.iter().all(|it| matches!(it, Replayed::Records { .. })), "{status}: {replayed:?}");
    }
}

/// Puts of large objects exceed the quota and are retried indefinitely.
///
/// Cases: OBJ-01.
#[tokio::test]
async fn store_over_quota_can_be_emptied() {
    let (store, server) = setup().await;
    let wal = start(&store);
    append(&wal, 0).await;
    server.lock().expect("not poisoned").quota = Some(200);
    let waiting = submit(&wal, 1).await;
    while store.counters().snapshot().retries < 3 {
        tokio::task::yield_now().await;
    }
    store.on_any_server().note_reached(LogPoint { term: 1, index: 1 }).await.expect("a few bytes");
    let garbage = [ObjectKey { session: N1, number: 0 }];
    assert_eq!(collect::delete(&store.on_any_server(), &garbage).await, garbage);
    server.lock().expect("not poisoned").quota = None;
    assert_eq!(waiting.await, Ok(WalSeq(1)));
}

/// Cases: OBJ-09.
#[tokio::test]
async fn missing_permission_is_named() {
    for (kind, right) in [("PUT", "create"), ("GET", "read"), ("LIST", "list"), ("DELETE", "delete")] {
        let (store, server) = setup().await;
        script(&server, (0..10).map(|_| Scripted::Refuse(kind, "403 Forbidden", "")));
        let error = store.probe().await.expect_err("no right").to_string();
        assert!(error.contains(&format!("probe failed to {right}")) && error.contains("403"), "{error}");
    }
    let (store, _) = setup().await;
    store.probe().await.expect("every right");
}

/// A store whose keys come from the server, and the token file that must outlive it.
async fn with_temporary_keys() -> (Store, Arc<Mutex<Server>>, tempfile::NamedTempFile) {
    let token = tempfile::NamedTempFile::new().expect("a file");
    let file = token.path().display().to_string();
    let (store, server) = server::setup(|endpoint| {
        let from = format!("{endpoint}{CREDENTIALS}");
        vec![("AWS_CONTAINER_CREDENTIALS_FULL_URI", from), ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", file)]
    })
    .await;
    (store, server, token)
}

#[tokio::test]
async fn keys_are_kept_while_their_refresh_fails() {
    let (store, server, _token) = with_temporary_keys().await;
    let wal = start(&store);
    append(&wal, 0).await;
    for is_down in [true, false] {
        server.lock().expect("not poisoned").is_issuer_down = is_down;
        while store.condition().credentials.is_some_and(|error| error.contains("500")) != is_down {
            append(&wal, 1).await;
            store.env().clock.sleep(Duration::from_millis(20)).await;
        }
    }
    assert!(store.request_stats().iter().all(|it| it.errors == 0));
}

/// Cases: OBJ-09.
#[tokio::test]
async fn expired_and_revoked_credentials_recover() {
    let (store, server, _token) = with_temporary_keys().await;
    let wal = start(&store);
    // Each request starts a refresh, whose keys a later one uses.
    while server.lock().expect("not poisoned").used.len() <= 10 {
        append(&wal, 0).await;
    }
    let next = wal.durable();
    let counters = store.counters().snapshot();
    assert_eq!((counters.retries, counters.denied), (0, 0), "no request failed for an old key");
    server.lock().expect("not poisoned").revoked = true;
    let waiting = submit(&wal, 20).await;
    while store.counters().snapshot().retries < 3 {
        tokio::task::yield_now().await;
    }
    server.lock().expect("not poisoned").revoked = false;
    assert_eq!(waiting.await, Ok(next), "accepted once permission is restored");
}
