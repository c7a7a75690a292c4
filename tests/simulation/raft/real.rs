//! Raft members on real disks and sockets, with a multi-threaded runtime.

use super::harness::{create, info, logging};
use headwater_node_env::{BoxFuture, Env};
use headwater_node_metadata::decision::{PlaceRequest, Verdict};
use headwater_node_metadata::{
    Command, Digest, Epoch, Needs, NodeId, Placement, Register, Session, View, sha256,
};
use headwater_node_raft::{Callbacks, ClusterId, DataDir, Metadata, RegisterError, Settings};
use headwater_node_transport::{self as transport, Transport};
use std::path::Path;
use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;

/// Blocks until the policy is compiled, like the policy runtime.
#[derive(Default)]
struct BlockingPlacement {
    compiled: Mutex<bool>,
    changed: Condvar,
}

impl Placement for BlockingPlacement {
    fn decide(&self, _: &PlaceRequest<'_>) -> Verdict {
        let compiled = self.compiled.lock().unwrap();
        let _compiled = self.changed.wait_while(compiled, |compiled| !*compiled).unwrap();
        Verdict::NoPreference("".into())
    }
    headwater_node_metadata::plain_placement!();
    fn engine(&self) -> Digest {
        headwater_node_metadata::NativePlacement.engine()
    }
}

/// Compiles slowly.
struct SlowCompiler(Arc<BlockingPlacement>);

impl Callbacks for SlowCompiler {
    fn policy_arrived(&self, _: Digest, _: &bytes::Bytes) {
        std::thread::sleep(Duration::from_millis(300));
        *self.0.compiled.lock().unwrap() = true;
        self.0.changed.notify_all();
    }

    fn addresses(&self) -> BoxFuture<'_, Vec<String>> {
        Box::pin(async { Vec::new() })
    }
}

async fn member(root: &Path, id: u64, cluster: Option<ClusterId>, join: Vec<String>) -> Metadata {
    let env = Env::real();
    let mut dir = DataDir::open(&env, &root.join(format!("n{id}")), NodeId(id)).unwrap();
    match cluster {
        Some(cluster) => dir.belong(cluster).unwrap(),
        None => drop(dir.found().unwrap()),
    }
    let mut settings = Settings::new("127.0.0.1:0".parse().unwrap());
    settings.has_archive = false;
    settings.join = join;
    settings.snapshot_every = 60;
    settings.keep_entries = 10;
    let waiting = Arc::new(BlockingPlacement::default());
    let epoch = env.now_ms();
    let hooks = Arc::new(SlowCompiler(waiting.clone()));
    let transport =
        Transport::new(env.clone(), dir.begin_process(epoch).unwrap(), transport::Settings::default());
    let metadata = Metadata::open(dir, settings, transport, env, waiting, hooks).await.unwrap();
    let session = Session { node: NodeId(id), epoch: Epoch(epoch) };
    let register = Register {
        session,
        nonce: u128::from(id),
        continues: None,
        info: info(&format!("n{id}")),
        added: Default::default(),
    };
    register_with_retry(&metadata, register).await;
    metadata
}

/// Retries the registration until the log is writable.
async fn register_with_retry(metadata: &Metadata, register: Register) {
    while let Err(why) = metadata.register(register.clone()).await {
        assert!(matches!(why, RegisterError::Unavailable(_)), "{why}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_run_on_real_disks_and_sockets() {
    logging();
    let root = tempfile::tempdir().unwrap();
    let first = member(root.path(), 1, None, Vec::new()).await;
    let cluster = Some(first.status().cluster);
    let join = vec![first.listening().to_string()];
    let second = member(root.path(), 2, cluster, join.clone()).await;
    let third = member(root.path(), 3, cluster, join.clone()).await;

    // A policy that is still compiling blocks apply, but not the runtime.
    let component = bytes::Bytes::from_static(b"\0asm");
    let put = Command::PutPolicy {
        name: "p".into(),
        version: "1".into(),
        needs: Needs::default(),
        component: component.clone(),
    };
    second.propose(put).await.unwrap();
    second.propose(Command::ActivatePolicy { policy: sha256(&component), after: None }).await.unwrap();
    let headwater_node_metadata::Outcome::Applied(headwater_node_metadata::Answer::Stream(stream)) =
        second.propose(create("/placed")).await.unwrap()
    else {
        panic!("not created")
    };
    second.propose(Command::Place { stream }).await.unwrap();

    for (at, metadata) in [&first, &second, &third].into_iter().enumerate() {
        let names: Vec<String> = (0..100).map(|i| format!("/{at}/{i}")).collect();
        for name in &names {
            metadata.propose(create(name)).await.unwrap();
        }
        metadata.barrier().await.unwrap();
    }
    let status = first.status();
    assert!(status.snapshot.is_some() && status.counters.log_flushes > 0, "{status:?}");
    third.shutdown().await;
    drop(third);
    let third = member(root.path(), 3, cluster, join).await;
    third.barrier().await.unwrap();
    assert_eq!(third.view().totals().total(), 301);
    assert_eq!(third.view().digests().fencing, {
        let index = third.view().index();
        first.wait_for(|view| view.index() >= index).await;
        first.barrier().await.unwrap();
        third.wait_for(|view| view.index() >= first.view().index()).await;
        first.view().digests().fencing
    });
    for metadata in [first, second, third] {
        metadata.shutdown().await;
    }
}

/// One view contains both the end of a session and the next registration. Handling them must not deadlock.
/// The race needs threads, so the test repeats it many times.
///
/// Cases: OWN-03.
#[test]
fn repeated_registration_does_not_deadlock() {
    let rounds = headwater_harness::scale("HEADWATER_REGISTRATIONS", 50, 300);
    let (done, ended) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
        runtime.unwrap().block_on(async {
            let root = tempfile::tempdir().unwrap();
            let first = member(root.path(), 1, None, Vec::new()).await;
            let join = vec![first.listening().to_string()];
            let second = member(root.path(), 2, Some(first.status().cluster), join).await;
            let session =
                |view: &View| view.sessions().map(|live| live.session).find(|it| it.node == NodeId(2));
            for time in 0..rounds {
                first.wait_for(|view| session(view).is_some()).await;
                let old = session(&first.view()).unwrap();
                first.propose(Command::Evict { session: old, silent: false }).await.unwrap();
                let register = Register {
                    session: Session { epoch: Epoch(old.epoch.0 + 1), ..old },
                    nonce: u128::from(100 + time),
                    continues: Some(old.epoch),
                    info: info("n2"),
                    added: Default::default(),
                };
                register_with_retry(&second, register).await;
                done.send(()).unwrap();
            }
        });
        done.send(()).unwrap();
    });
    // One message per round, and one after the members stop.
    for time in 0..=rounds {
        let progress = ended.recv_timeout(Duration::from_secs(120));
        assert!(progress.is_ok(), "a member hung or failed after {time} rounds");
    }
}
