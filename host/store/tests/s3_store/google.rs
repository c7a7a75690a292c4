//! `gs://`. Google's XML API resembles S3's, but has its own precondition and ignores `If-None-Match` on a PUT.

use crate::server::{self, Scripted, Server, script};
use crate::{N1, append, probe_log, start, submit};
use headwater_node_env::Env;
use headwater_node_metadata::{Epoch, NodeId, Session, WalFormat, WalSeq};
use headwater_node_store::wal::seal::seal;
use headwater_node_store::{Kind, Store, StoreError, WalError};
use std::sync::{Arc, Mutex};
use std::time::Duration;

async fn setup() -> (Store, Arc<Mutex<Server>>) {
    let (_, server) = server::setup(|_| crate::keys()).await;
    let endpoint = {
        let mut server = server.lock().expect("not poisoned");
        server.is_google = true;
        server.endpoint.clone()
    };
    // With a token, the client does not contact the metadata server.
    let settings =
        [("GOOGLE_BEARER_TOKEN", "dummy"), ("GOOGLE_BASE_URL", &endpoint), ("GOOGLE_ALLOW_HTTP", "true")];
    let settings = settings.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let store = Store::open_with("gs://bucket/some/prefix", Env::real(), settings).expect("opened");
    headwater_node_store::testing::allow_hedges(&store, false);
    (store, server)
}

#[tokio::test]
async fn creates_require_generation_zero_so_a_seal_fences_the_writer() {
    let (store, server) = setup().await;
    assert_eq!(store.kind(), Kind::S3);
    store.probe().await.unwrap();
    assert!(server.lock().unwrap().objects.is_empty());
    let wal = start(&store);
    script(&server, [Scripted::DoThenHangUp("PUT")]);
    assert_eq!(append(&wal, 0).await, WalSeq(0));
    assert_eq!(store.counters().snapshot().lost_answers, 1);
    let by = Session { node: NodeId(2), epoch: Epoch(9) };
    assert_eq!(seal(&store, N1, 7, WalFormat::Objects, WalSeq(0), by).await.unwrap().end, WalSeq(1));
    assert_eq!(submit(&wal, 1).await.await, Err(WalError::Fenced { at: WalSeq(1) }));
    assert!(server.lock().unwrap().objects.contains_key("/bucket/some/prefix/wal/1/9/00000000000000000001"));
}

#[tokio::test]
async fn the_probe_rejects_a_bucket_whose_precondition_is_not_atomic() {
    let (store, server) = setup().await;
    server.lock().unwrap().racy = true;
    let error = store.probe().await.unwrap_err();
    assert!(matches!(error, StoreError::CannotFence(_)), "{error}");
}

#[tokio::test]
async fn retry_after_is_obeyed_and_errors_name_googles_permissions() {
    let (store, server) = setup().await;
    script(&server, [Scripted::Refuse("PUT", "429 Too Many Requests", "Retry-After: 1\r\n")]);
    let started = store.env().clock.monotonic();
    store.claim_cluster(7).await.unwrap();
    assert!(store.env().clock.monotonic() - started >= Duration::from_secs(1));
    server.lock().unwrap().revoked = true;
    let error = store.probe().await.unwrap_err().to_string();
    assert!(error.contains("storage.objects.create") && !error.contains("dummy"), "{error}");
}

#[tokio::test]
async fn a_key_that_accepts_one_write_per_second_is_written_again() {
    let (store, server) = setup().await;
    server.lock().unwrap().written = Some(Default::default());
    store.probe().await.unwrap();
    assert!(server.lock().unwrap().objects.is_empty());
    // Nodes that start together claim the store, and a node that restarts publishes its address again.
    for address in ["first", "second"] {
        store.claim_cluster(7).await.unwrap();
        store.put_peer(N1.node, address).await.unwrap();
    }
    assert_eq!(server.lock().unwrap().objects["/bucket/some/prefix/peers/1"], b"second");
}

#[tokio::test]
async fn only_a_bucket_that_keeps_old_generations_causes_a_warning() {
    for (status, expected) in [("200 OK", true), ("404 Not Found", false)] {
        let (store, server) = setup().await;
        server.lock().unwrap().version_status = Some(status);
        assert_eq!(probe_log(&store).await.contains("versioning"), expected, "{status}");
    }
}
