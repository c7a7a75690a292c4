//! Raft members on simulated machines.

use headwater_node_env::BoxFuture;
use headwater_node_env::sim::World;
use headwater_node_metadata::*;
use headwater_node_peer::{ClusterPeers, Peers};
use headwater_node_raft::*;
use headwater_node_transport::{self as transport, Body, PeerError, Service, Transport};
use http_body_util::{BodyExt, Full};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::Mutex;
use std::time::Duration;
use tokio::runtime::{Builder, RngSeed};

/// Runs `test` on a paused clock. The runtime is seeded, because `select!` and `watch` are randomized.
pub fn run<T>(test: impl Future<Output = T>) -> T {
    let mut builder = Builder::new_current_thread();
    builder.enable_time().start_paused(true).rng_seed(RngSeed::from_bytes(b"raft"));
    builder.build().unwrap().block_on(test)
}

/// Records announced policies and forwarded requests.
#[derive(Default)]
pub struct RecordingHooks {
    pub policies: Mutex<Vec<Digest>>,
    pub forwards: Mutex<Vec<String>>,
}

impl Callbacks for RecordingHooks {
    fn policy_arrived(&self, digest: Digest, _: &bytes::Bytes) {
        self.policies.lock().unwrap().push(digest);
    }

    fn addresses(&self) -> BoxFuture<'_, Vec<String>> {
        Box::pin(async { Vec::new() })
    }
}

impl RecordingHooks {
    fn serve_forward(
        &self,
        request: http::Request<hyper::body::Incoming>,
    ) -> BoxFuture<'static, http::Response<Body>> {
        self.forwards.lock().unwrap().push(request.uri().to_string());
        Box::pin(async move {
            let body = request.into_body().collect().await.unwrap().to_bytes();
            http::Response::new(Full::new(body).map_err(|never| match never {}).boxed_unsync())
        })
    }
}

pub const DATA: &str = "/data";

/// A running member with its session.
pub struct Node {
    pub name: String,
    pub metadata: Metadata,
    pub hooks: Arc<RecordingHooks>,
    pub session: Session,
}

impl Node {
    /// Forwards a client request to another node.
    pub async fn forward(
        &self,
        node: NodeId,
        request: http::Request<Body>,
    ) -> Result<http::Response<Body>, PeerError> {
        ClusterPeers::new(self.metadata.clone()).forward(node, request).await
    }
}

/// How to start a member.
#[derive(Clone)]
pub struct Setup {
    pub cluster: Option<ClusterId>,
    pub join: Vec<String>,
    pub change: fn(&mut Settings),
    pub secret: &'static str,
    pub port: u16,
    pub placement: fn() -> Arc<dyn Placement>,
}

impl Default for Setup {
    fn default() -> Self {
        Setup {
            cluster: None,
            join: vec!["n1:4637".to_owned()],
            change: |_| {},
            secret: "",
            port: 4637,
            placement: || Arc::new(NativePlacement),
        }
    }
}

pub fn node_id(name: &str) -> NodeId {
    NodeId(name.trim_start_matches('n').split('.').next().unwrap().parse().unwrap())
}

pub fn info(name: &str) -> NodeInfo {
    NodeInfo {
        address: format!("http://{name}:4437"),
        slots: 1,
        labels: BTreeMap::new(),
        engine: NativePlacement.engine(),
        protocol: 1,
        wal: WalFormat::Objects,
        lock: LockIdentity { boot: "sim".to_owned(), device: 1, inode: 1 },
        evict_after: Duration::from_secs(5),
    }
}

/// Starts a member without a session.
pub async fn start_bare(
    world: &World,
    name: &str,
    setup: &Setup,
) -> Result<(Metadata, Arc<RecordingHooks>, u64), StartError> {
    let env = world.env(name);
    let mut dir = DataDir::open(&env, Path::new(DATA), node_id(name))?;
    match setup.cluster {
        Some(cluster) => dir.belong(cluster)?,
        None => {
            dir.found()?;
        }
    }
    let listen = format!("0.0.0.0:{}", setup.port).parse().unwrap();
    let mut settings = Settings::new(listen);
    settings.has_archive = false;
    settings.advertise = Some(format!("{name}:{}", setup.port));
    settings.join = setup.join.clone();
    (setup.change)(&mut settings);
    let hooks = Arc::new(RecordingHooks::default());
    let epoch = env.now_ms();

    let transport_settings = transport::Settings {
        secret: setup.secret.into(),
        auth_timeout: settings.evict_after,
        ..Default::default()
    };
    let transport = Transport::new(env.clone(), dir.begin_process(epoch)?, transport_settings);
    for service in [Service::Rpc, Service::Forward] {
        let hooks = hooks.clone();
        transport.register(service, move |_, request| hooks.serve_forward(request));
    }

    let metadata = Metadata::open(dir, settings, transport, env, (setup.placement)(), hooks.clone()).await?;
    Ok((metadata, hooks, epoch))
}

/// Starts a member and its session.
pub async fn start(world: &World, name: &str, setup: &Setup) -> Node {
    let (metadata, hooks, epoch) = start_bare(world, name, setup).await.unwrap();
    metadata.repair().await;
    let session = Session { node: node_id(name), epoch: Epoch(epoch) };
    let nonce = u128::from(epoch) << 64 | u128::from(session.node.0);
    let mut settings = Settings::new("0.0.0.0:0".parse().unwrap());
    settings.has_archive = false;
    (setup.change)(&mut settings);
    let engine = (setup.placement)().engine();
    let info =
        NodeInfo { engine, protocol: metadata.protocol(), evict_after: settings.evict_after, ..info(name) };
    let register = Register { session, nonce, continues: None, info, added: Default::default() };
    for _ in 0..10 {
        match metadata.register(register.clone()).await {
            Ok(()) => return Node { name: name.to_owned(), metadata, hooks, session },
            Err(RegisterError::Unavailable(_)) => {}
            Err(error) => panic!("{name}: {error}"),
        }
    }
    panic!("{name} cannot register: {:?}", metadata.status());
}

/// Bootstraps a cluster of three voters.
pub async fn three(world: &World, change: fn(&mut Settings)) -> (Vec<Node>, Setup) {
    bootstrap(world, 3, change).await
}

/// Bootstraps a cluster of `count` voters.
pub async fn bootstrap(world: &World, count: usize, change: fn(&mut Settings)) -> (Vec<Node>, Setup) {
    bootstrap_with(world, count, Setup { change, ..Setup::default() }).await
}

/// Bootstraps a cluster of `count` voters that all have `setup`.
pub async fn bootstrap_with(world: &World, count: usize, setup: Setup) -> (Vec<Node>, Setup) {
    logging();
    let founding = Setup { join: Vec::new(), ..setup.clone() };
    let first = start(world, "n1", &founding).await;
    let cluster = Some(first.metadata.status().cluster);
    let joining = Setup { cluster, ..setup };
    let mut nodes = vec![first];
    for number in 2..=count {
        nodes.push(start(world, &format!("n{number}"), &joining).await);
    }
    until(|| nodes.iter().all(|node| node.metadata.status().voters.len() == count)).await;
    let all_peers = nodes.iter().map(|node| format!("{}:4637", node.name)).collect();
    (nodes, Setup { join: all_peers, ..joining })
}

/// Prints logs if the test runs with `RUST_LOG` and `--nocapture`.
pub fn logging() {
    let filter = tracing_subscriber::EnvFilter::from_default_env();
    let _ = tracing_subscriber::fmt().with_env_filter(filter).without_time().with_test_writer().try_init();
}

/// Waits up to one simulated minute for a condition.
pub async fn until(mut holds: impl FnMut() -> bool) {
    for _ in 0..6_000 {
        if holds() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    panic!("timed out waiting for a condition");
}

pub fn create(name: &str) -> Command {
    Command::CreateStream(CreateStream {
        name: name.into(),
        content_type: "text/plain".into(),
        expiry: Expiry::Never,
        now_ms: 1,
        eof: false,
        body: None,
        fork: None,
        retention: Default::default(),
    })
}

impl Node {
    /// Creates a stream and asserts that it did not exist.
    pub async fn create_stream(&self, name: &str) -> StreamId {
        match self.metadata.propose(create(name)).await {
            Ok(Outcome::Applied(Answer::Stream(id))) => {
                // The proposer reads its own writes.
                assert!(self.metadata.view().stream(id).is_some());
                id
            }
            other => panic!("{}: {name}: {other:?}", self.name),
        }
    }

    pub fn digests(&self) -> Digests {
        self.metadata.view().digests()
    }

    pub fn is_leader(&self) -> bool {
        self.metadata.status().is_leader
    }
}

/// Waits until all views reach the same index, and compares their digests.
pub async fn assert_converged(nodes: &[&Node]) {
    let newest = nodes.iter().map(|node| node.metadata.status().applied).max().unwrap();
    until(|| nodes.iter().all(|node| node.metadata.status().applied >= newest)).await;
    for node in nodes {
        assert_eq!(node.digests(), nodes[0].digests(), "{} differs", node.name);
    }
}

pub fn leader(nodes: &[Node]) -> usize {
    nodes.iter().position(Node::is_leader).expect("no leader")
}

pub fn file(name: &str) -> PathBuf {
    Path::new(DATA).join(name)
}
