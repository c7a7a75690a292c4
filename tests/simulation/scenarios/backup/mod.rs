//! `headwater backup`, restoring from a backup, and `headwater verify`.
//!
//! A destination is the store of a second cluster that has no nodes yet.

mod contents;
mod endings;
mod history;
mod interruptions;
mod large_appends;
mod load;
mod older_sources;
mod verification;

use crate::harness::{Cluster, Response, Wal, admin_url, run, until};
use anyhow::{Result, ensure};
use headwater_harness::{Admin, eventually};
use headwater_node_env::Env;
use headwater_node_metadata::BackupRun;
use headwater_node_restore::backup::{self, Summary};
use headwater_node_restore::verify::{Report, verify};
use headwater_node_store::Store;
use headwater_node_store::testing::{Fault, Faults, Gate, Op};
use http::Method;
use std::time::Duration;

/// Seconds until an append is in a data object and its WAL is trimmed.
const COMMIT: u64 = 12;
/// Seconds until an unlinked object is deleted, or an abandoned pin expires.
const COLLECT: u64 = 75;

async fn sleep(seconds: u64) {
    tokio::time::sleep(Duration::from_secs(seconds)).await;
}

/// Runs a test with a one-node source and an empty destination that uses the other WAL format.
fn on_wal(wal: Wal, test: impl AsyncFn(Cluster, Cluster)) {
    println!("source WAL {wal:?}");
    run(async {
        let mut source = Cluster::with_wal(1, wal);
        source.start(1).await;
        test(source, Cluster::with_wal(2, if wal == Wal::Files { Wal::Objects } else { Wal::Files })).await;
    });
}

fn on_both_wals(test: impl AsyncFn(Cluster, Cluster)) {
    on_wal(Wal::Objects, &test);
    on_wal(Wal::Files, &test);
}

/// A cluster's store as a command sees it, with faults that do not affect the nodes.
fn open(cluster: &Cluster) -> (Store, Faults) {
    let faults = Faults::default();
    (cluster.store(&cluster.world.env("operator")).wrapped(|objects| faults.wrap(objects)), faults)
}

/// Holds all matching requests until the gate opens.
fn hold(faults: &Faults, op: Op, prefix: &str) -> Gate {
    let gate = Gate::default();
    faults.add(op, prefix, Fault::Late(gate.clone()), u64::MAX);
    gate
}

/// Polls `work` until it meets an injected fault. It is then suspended, like a stopped process.
async fn run_until_fault<T: std::fmt::Debug>(work: impl Future<Output = T>, faults: &Faults) {
    tokio::select! {
        biased;
        result = work => panic!("finished without a fault: {result:?}"),
        () = until(|| faults.failed() > 0) => {}
    }
}

/// One invocation of `headwater backup` against node 1, after it has acquired its pin.
struct Backup {
    admin: Admin,
    pin: u64,
    /// `--keep`.
    keep: Option<Duration>,
    /// Stands for the clock of the cluster.
    cluster_env: Env,
    source: Store,
    source_faults: Faults,
    destination: Store,
    destination_faults: Faults,
}

impl Backup {
    async fn new(source: &Cluster, destination: &Cluster) -> Backup {
        let admin = Admin::new(source.client(), admin_url(1));
        let acquire =
            || async { admin.request("POST", "/admin/pins", |request| request).await?.expect(200)?.json() };
        let pin = eventually("a pin", acquire).await.unwrap();
        let pin = u64::from_str_radix(pin["id"].as_str().unwrap(), 16).unwrap();
        let cluster_env = source.world.env("clock");
        let ((source, source_faults), (destination, destination_faults)) = (open(source), open(destination));
        Backup { admin, pin, keep: None, cluster_env, source, source_faults, destination, destination_faults }
    }

    fn keeping(self, seconds: u64) -> Backup {
        Backup { keep: Some(Duration::from_secs(seconds)), ..self }
    }

    async fn call(&self, method: &str, query: &str) -> Result<bool> {
        let path = format!("/admin/pins/{:x}{query}", self.pin);
        let response = self.admin.request(method, &path, |request| request).await?;
        ensure!(response.status == 200 || response.status == 404, "{}", response.describe());
        Ok(response.status == 200)
    }

    async fn run(&self) -> Result<Summary> {
        let result = Box::pin(backup::create(
            &self.source.clone().into(),
            &self.destination,
            self,
            self.keep,
            &|_| {},
        ))
        .await;
        eventually("the release of the pin", || self.call("DELETE", "")).await?;
        result
    }
}

impl backup::Pin for Backup {
    fn id(&self) -> u64 {
        self.pin
    }

    async fn renew(&self, run: Option<BackupRun>) -> Result<bool> {
        let query = run.map(|run| format!("?destination={}&run={}", run.destination, run.number));
        self.call("POST", &query.unwrap_or_default()).await
    }

    fn now_ms(&self) -> u64 {
        self.cluster_env.now_ms()
    }
}

async fn back_up(source: &Cluster, destination: &Cluster) -> Result<Summary> {
    Backup::new(source, destination).await.run().await
}

/// A run with `--keep` in seconds.
async fn back_up_keeping(seconds: u64, source: &Cluster, destination: &Cluster) -> Summary {
    Backup::new(source, destination).await.keeping(seconds).run().await.unwrap()
}

async fn check(cluster: &Cluster) -> Result<Report> {
    Box::pin(verify(&open(cluster).0.into(), &|_| {})).await
}

async fn assert_intact(cluster: &Cluster) {
    let report = check(cluster).await.unwrap();
    assert!(report.is_intact(), "{report:?}");
}

/// Verifies and restores a backup, and starts node 1 on it.
async fn restore(destination: &mut Cluster) {
    assert_intact(destination).await;
    destination.restore(1).await.unwrap();
    destination.start(1).await;
}

#[track_caller]
fn assert_fails<T: std::fmt::Debug>(result: Result<T>, expected: &str) {
    let message = format!("{:#}", result.unwrap_err());
    assert!(message.contains(expected), "{message}");
}

/// Sends a request that must succeed to node 1.
async fn send(
    cluster: &Cluster,
    method: Method,
    path: &str,
    headers: &[(&str, &str)],
    body: &str,
) -> Response {
    let response = cluster.follow_with(1, method, path, headers, body).await;
    assert!(response.status.is_success(), "{path}: {response:?}");
    response
}

/// Creates a stream whose content has a data object of its own, and returns the key of that object.
async fn create_with(cluster: &Cluster, path: &str, body: &str) -> String {
    send(cluster, Method::PUT, path, &[], body).await;
    let run = *cluster.parts(1).metadata.view().stream_by_name(path).unwrap().runs.last().unwrap();
    headwater_node_store::layout::data(run.object).to_string()
}

async fn delete(cluster: &Cluster, path: &str) {
    send(cluster, Method::DELETE, path, &[], "").await;
}

async fn produce(cluster: &Cluster, path: &str, producer: &str, seq: &str, body: &str) -> Response {
    let headers = [("producer-id", producer), ("producer-epoch", "0"), ("producer-seq", seq)];
    send(cluster, Method::POST, path, &headers, body).await
}

fn offset(response: Response) -> String {
    response.headers["stream-next-offset"].to_str().unwrap().to_owned()
}
