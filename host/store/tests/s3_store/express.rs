//! S3 Express One Zone: a session signs the requests, and listings have no order.

use crate::server::{self, EXPRESS_BUCKET, Server};
use crate::{N1, append, start, submit};
use headwater_node_env::{BoxFuture, Clock, Env};
use headwater_node_metadata::{Epoch, NodeId, Session, WalFormat, WalSeq};
use headwater_node_store::wal::seal::seal;
use headwater_node_store::{Store, WalError, layout};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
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
    store.on_any_server().delete_objects(&listed).await.unwrap();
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

/// The real clock, which a test can advance.
struct Skipping {
    real: Arc<dyn Clock>,
    seconds: AtomicU64,
}

impl Clock for Skipping {
    fn wall_ms(&self) -> u64 {
        self.real.wall_ms()
    }

    fn boot(&self) -> Duration {
        self.real.boot()
    }

    fn monotonic(&self) -> Duration {
        self.real.monotonic() + Duration::from_secs(self.seconds.load(Relaxed))
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        self.real.sleep(duration)
    }
}

#[tokio::test]
async fn a_spare_session_bridges_a_short_outage_but_is_never_stale() {
    for (outage_seconds, is_bridged) in [(20, true), (60, false)] {
        let (_, server) = setup().await;
        let clock = Arc::new(Skipping { real: Env::real().clock, seconds: AtomicU64::new(0) });
        let endpoint = server.lock().unwrap().endpoint.clone();
        let env = Env { clock: clock.clone(), ..Env::real() };
        let store = server::open_bucket(EXPRESS_BUCKET, endpoint, crate::keys(), env);
        let wal = start(&store);
        append(&wal, 0).await;
        server.lock().unwrap().is_issuer_down = true;
        clock.seconds.store(outage_seconds, Relaxed);
        while store.condition().credentials.is_none() {
            append(&wal, 1).await;
        }
        // Single deletes have their own client, which needs a session now.
        server.lock().unwrap().bulk_status = Some("501 Not Implemented");
        assert_eq!(
            store.on_any_server().delete_objects(&[layout::wal(N1, WalSeq(0))]).await.is_ok(),
            is_bridged
        );
    }
}
