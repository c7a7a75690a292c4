//! Stores that differ from Amazon S3, and configuration mistakes.

use crate::server::{self, Scripted, script};
use crate::{keys, probe_log, setup};
use headwater_node_env::Env;
use headwater_node_store::StoreError;
use object_store::path::Path;
use std::time::Duration;

#[tokio::test]
async fn a_store_without_bulk_delete_gets_single_deletes() {
    for status in
        ["501 Not Implemented", "405 Method Not Allowed", "400 Bad Request", "404 Not Found", "200 OK"]
    {
        let (store, server) = setup().await;
        server.lock().unwrap().bulk_status = Some(status);
        store.probe().await.expect(status);
        let paths = ["a", "b", "c"].map(Path::from);
        for path in &paths {
            store.create_object(path, "x".into()).await.unwrap();
        }
        store.on_any_server().delete_objects(&paths).await.expect(status);
        let server = server.lock().unwrap();
        assert!(server.objects.is_empty(), "{status}: {:?}", server.objects.keys());
        assert_eq!(server.seen.iter().filter(|it| it.contains("?delete")).count(), 1, "{status}");
    }
}

#[tokio::test]
async fn a_transient_error_does_not_disable_bulk_delete() {
    for (status, times) in [("503 Slow Down", 1), ("400 Bad Request", 2)] {
        let (store, server) = setup().await;
        let paths = [Path::from("a")];
        script(&server, (0..times).map(|_| Scripted::Refuse("DELETE", status, "")));
        store.on_any_server().delete_objects(&paths).await.expect(status);
        assert!(server.lock().unwrap().seen.last().unwrap().contains("?delete"), "{status}");
    }
}

#[tokio::test]
async fn a_store_that_lets_concurrent_creates_win_is_rejected() {
    let (store, server) = setup().await;
    server.lock().unwrap().racy = true;
    let error = store.probe().await.unwrap_err();
    assert!(matches!(&error, StoreError::CannotFence(why) if why.contains("concurrent creates")), "{error}");
    assert!(server.lock().unwrap().objects.is_empty());
}

#[tokio::test]
async fn losers_of_a_race_may_get_any_error() {
    let (store, server) = setup().await;
    // The listing comes between the sequential creates and the races. The first race has no winner.
    script(&server, [Scripted::Refuse("LIST", "503 Slow Down", "")]);
    let statuses = ["409 Conflict", "429 Too Many Requests", "503 Slow Down"].repeat(3);
    script(&server, statuses.into_iter().map(|status| Scripted::Refuse("PUT", status, "")));
    store.probe().await.unwrap();
    assert!(server.lock().unwrap().script.is_empty());
}

#[tokio::test]
async fn a_read_that_stalls_in_the_body_is_resent() {
    let (store, server) = setup().await;
    store.claim_cluster(7).await.unwrap();
    script(&server, [Scripted::StallBody("GET")]);
    let read = store.env().timeout(Duration::from_secs(20), store.cluster_id()).await;
    assert_eq!(read.expect("the read waited for its full timeout").unwrap(), Some(7));
}

#[tokio::test]
async fn missing_credentials_are_named_and_profiles_are_explained() {
    let (store, server) = server::setup(|_| vec![("AWS_PROFILE", "work".to_owned())]).await;
    server.lock().unwrap().revoked = true;
    let error = store.probe().await.unwrap_err().to_string();
    assert!(error.contains("no credentials found: set AWS_ACCESS_KEY_ID"), "{error}");
    assert!(error.contains("AWS_PROFILE and ~/.aws are not supported"), "{error}");
    assert_eq!(server.lock().unwrap().seen[0], "PUT /latest/api/token");
}

#[tokio::test]
async fn every_operation_reports_the_root_cause_and_the_setting() {
    // Bound but not listening, so connections are refused.
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let store = server::open(format!("http://{}", socket.local_addr().unwrap()), keys(), Env::real());
    let path = Path::from("a");
    for error in [
        store.on_any_server().delete_objects(std::slice::from_ref(&path)).await.unwrap_err(),
        store.probe().await.unwrap_err(),
        store.read_object(&path).await.unwrap_err(),
        store.list_objects(&path).await.unwrap_err(),
        store.put_peer(crate::N1.node, "address").await.unwrap_err(),
        headwater_node_store::collect::sessions(&store, crate::N1.node).await.unwrap_err(),
    ] {
        let error = error.to_string();
        assert!(error.contains("Connection refused") && error.contains("AWS_ENDPOINT"), "{error}");
    }
}

#[tokio::test]
async fn a_connection_that_closes_after_each_rejected_create_is_replaced() {
    let (store, server) = setup().await;
    let path = Path::from("a");
    store.create_object(&path, "first".into()).await.unwrap();
    let pair = |_| [Scripted::Refuse("PUT", "412 Precondition Failed", ""), Scripted::DoThenHangUp("GET")];
    script(&server, (0..10).flat_map(pair));
    assert_eq!(store.create_object(&path, "second".into()).await.unwrap(), Some("first".into()));
}

/// R2 has no versioning, but reports a version for each write.
#[tokio::test]
async fn a_version_id_alone_causes_no_versioning_warning() {
    for (status, expected) in
        [("404 Not Found", false), ("501 Not Implemented", false), ("200 OK", true), ("403 Forbidden", true)]
    {
        let (store, server) = setup().await;
        server.lock().unwrap().version_status = Some(status);
        assert_eq!(probe_log(&store).await.contains("versioning"), expected, "{status}");
    }
}

#[tokio::test]
async fn versioning_is_noticed_when_it_is_turned_on_or_off() {
    let (store, server) = setup().await;
    for status in [None, Some("200 OK"), None] {
        server.lock().unwrap().version_status = status;
        store.check_versioning().await;
        assert_eq!(store.condition().keeps_versions, status.is_some());
    }
}

#[tokio::test]
async fn a_failing_store_does_not_clear_the_versioning_warning() {
    let (store, server) = setup().await;
    for (status, expected) in
        [("200 OK", true), ("503 Service Unavailable", true), ("400 Bad Request", false), ("500 Oops", false)]
    {
        server.lock().unwrap().version_status = Some(status);
        store.check_versioning().await;
        assert_eq!(store.condition().keeps_versions, expected, "{status}");
    }
}

#[tokio::test]
async fn a_copy_that_exceeds_the_write_limit_of_its_key_finds_the_original() {
    let (store, server) = setup().await;
    store.create_object(&Path::from("first"), "x".into()).await.unwrap();
    headwater_node_store::testing::allow_hedges(&store, true);
    let refusal = Scripted::Refuse("PUT", "429 Too Many Requests", "Retry-After: 60\r\n");
    script(&server, [Scripted::DoThenStall("PUT"), refusal]);
    assert_eq!(store.create_object(&Path::from("second"), "x".into()).await.unwrap(), None);
    assert!(store.request_stats().iter().all(|it| it.errors == 0));
}
