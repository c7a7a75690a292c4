//! S3 Express One Zone: a session signs the requests, and listings have no order.

use crate::server::{self, EXPRESS_BUCKET, Server};
use crate::{N1, append, start, submit};
use headwater_env::Env;
use headwater_metadata::{Epoch, NodeId, Session, WalFormat, WalSeq};
use headwater_store::wal::seal::seal;
use headwater_store::{Store, WalError, layout};
use std::sync::{Arc, Mutex};
use std::time::Duration;

async fn setup() -> (Store, Arc<Mutex<Server>>) {
    let (_, server) = server::setup(|_| crate::keys()).await;
    let endpoint = {
        let mut server = server.lock().expect("not poisoned");
        server.is_express = true;
        server.endpoint.clone()
    };
    (server::open_bucket(EXPRESS_BUCKET, endpoint, crate::keys(), Env::real()), server)
}

#[tokio::test]
async fn a_wal_is_written_listed_and_sealed_within_one_session() {
    let (store, server) = setup().await;
    assert_eq!(store.default_wal_interval(), Duration::from_millis(5));
    store.probe().await.unwrap();
    let wal = start(&store);
    for n in 0..5 {
        assert_eq!(append(&wal, n).await, WalSeq(n));
    }
    let listed = store.list_objects(&layout::wal_of(N1)).await.unwrap();
    assert_eq!(listed, Vec::from_iter((0..5).map(|n| layout::wal(N1, WalSeq(n)))));
    let by = Session { node: NodeId(2), epoch: Epoch(9) };
    assert_eq!(seal(&store, N1, 7, WalFormat::Objects, WalSeq(0), by).await.unwrap().end, WalSeq(5));
    assert_eq!(submit(&wal, 5).await.await, Err(WalError::Fenced { at: WalSeq(5) }));
    store.delete_objects(&listed).await.unwrap();
    let server = server.lock().unwrap();
    assert_eq!(server.objects.len(), 1);
    assert_eq!(server.seen.iter().filter(|request| request.ends_with("?session")).count(), 1);
}

#[tokio::test]
async fn a_refused_session_names_the_permission_and_is_requested_again() {
    let (store, server) = setup().await;
    server.lock().unwrap().revoked = true;
    let error = store.probe().await.unwrap_err().to_string();
    assert!(error.contains("s3express:CreateSession"), "{error}");
    server.lock().unwrap().revoked = false;
    store.probe().await.unwrap();
}
