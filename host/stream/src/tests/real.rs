//! Tests with a real Raft member on a simulated machine: lifecycle, power failure under load, and recovery.

use super::super::*;
use super::fake::{READ, bytes_of, create, text};
use headwater_node_env::BoxFuture;
use headwater_node_env::sim::World;
use headwater_node_metadata::*;
use headwater_node_raft::{Callbacks, DataDir, Metadata};
use headwater_node_store::{Kind, Store};
use headwater_node_transport::{self as transport, Transport};
use object_store::memory::InMemory;
use parking_lot::Mutex;
use std::path::Path;

struct NoCallbacks;

impl Callbacks for NoCallbacks {
    fn policy_arrived(&self, _: Digest, _: &bytes::Bytes) {}
    fn addresses(&self) -> BoxFuture<'_, Vec<String>> {
        Box::pin(async { Vec::new() })
    }
}

struct Node {
    metadata: Metadata,
    streams: Streams,
    session: Session,
}

async fn start(world: &World, objects: &Arc<InMemory>) -> Node {
    let env = world.env("n1");
    let epoch = env.now_ms();
    let mut dir = DataDir::open(&env, Path::new("/data"), NodeId(1)).expect("the data directory");
    dir.found().expect("its cluster");
    let lock = dir.lock();
    let mut raft = headwater_node_raft::Settings::new("0.0.0.0:4637".parse().expect("an address"));
    raft.has_archive = false;
    let identity = dir.begin_process(epoch).expect("its identity");
    let transport = Transport::new(env.clone(), identity, transport::Settings::default());
    let started =
        Metadata::open(dir, raft, transport, env.clone(), Arc::new(NativePlacement), Arc::new(NoCallbacks))
            .await;
    let metadata = started.expect("raft starts");

    let session = Session { node: NodeId(1), epoch: Epoch(epoch) };
    let nonce = env.entropy.u128();
    let info = NodeInfo {
        address: "http://n1".into(),
        slots: 1,
        labels: Default::default(),
        engine: NativePlacement.engine(),
        protocol: 1,
        wal: WalFormat::Objects,
        lock,
        evict_after: Duration::from_secs(5),
    };
    let register = Register { session, nonce, continues: None, info, added: Default::default() };
    while let Err(error) = metadata.register(register.clone()).await {
        assert!(matches!(error, headwater_node_raft::RegisterError::Unavailable(_)), "{error}");
    }

    let store = Store::from_object_store(objects.clone(), Kind::Memory, env.clone());
    let cache = BlockCache::new(&store, 1 << 20, 1 << 16);
    let settings = Settings { commit_age: Duration::from_millis(300), ..Settings::default() };
    let log = Arc::new(metadata.clone());
    let deleter = super::fake::unarchived_deleter(log.clone(), &store);
    let ledger = Arc::new(crate::quota::Ledger::new(log.clone()));
    let streams = Streams::spawn(
        Parts { log, stores: store.into(), deleter, cache, ledger, session, nonce, env, lease: None },
        settings,
    );

    for retired in metadata.view().unrecovered().map(|retired| retired.session).collect::<Vec<_>>() {
        streams.recover(retired).await.expect("recovers");
    }
    Node { metadata, streams, session }
}

async fn all(streams: &Streams, id: StreamId) -> String {
    let read = streams.read(id, ReadFrom::Start, READ).await.expect("a read");
    bytes_of(read).await.expect("bytes")
}

#[tokio::test(start_paused = true)]
async fn streams_work_on_a_real_raft_log() {
    let world = World::new(7);
    let objects = Arc::new(InMemory::new());
    let node = start(&world, &objects).await;
    let Ok(Created::New(info)) = node.streams.create(create("/a", "head")).await else { panic!() };
    for i in 0..20 {
        node.streams.append(info.id, text(&format!("<{i}>")), &|| {}).await.expect("taken");
    }
    node.streams.release(info.id).await.expect("closes");
    let view = node.metadata.view();
    let ownership = view.stream(info.id).expect("it").ownership;
    assert_eq!(ownership, Ownership::Released(node.session.node));
    node.streams.append(info.id, text("!"), &|| {}).await.expect("revived");
    assert!(all(&node.streams, info.id).await.ends_with("<19>!"));
    node.streams.delete(info.id, None).await.expect("deletes");
    assert_eq!(node.streams.info(info.id).await, Err(StreamError::NotFound));
    assert!(node.streams.shutdown(Duration::from_secs(5)).await);
    node.metadata.shutdown().await;
}

/// Repeated power loss during appends, with a restart each time.
#[tokio::test(start_paused = true)]
async fn power_loss_keeps_acknowledged_appends() {
    let world = World::new(8);
    let objects = Arc::new(InMemory::new());
    let mut node = start(&world, &objects).await;
    let mut ids = Vec::new();
    for i in 0..4 {
        let Ok(Created::New(info)) = node.streams.create(create(&format!("/{i}"), "")).await else {
            panic!()
        };
        ids.push(info.id);
    }

    let acknowledged: Arc<Mutex<Vec<(StreamId, String)>>> = Arc::default();
    for round in 0..6u64 {
        let mut writers = tokio::task::JoinSet::new();
        for (i, id) in ids.iter().copied().enumerate() {
            let streams = node.streams.clone();
            let acknowledged = acknowledged.clone();
            writers.spawn(async move {
                for n in 0.. {
                    let word = format!("<{round}-{i}-{n}>");
                    if streams.append(id, text(&word), &|| {}).await.is_err() {
                        break;
                    }
                    acknowledged.lock().push((id, word));
                    super::pause(Duration::from_millis(3)).await;
                }
            });
        }

        super::pause(Duration::from_millis(100 + round * 137)).await;
        world.crash("n1");
        writers.shutdown().await;
        node = start(&world, &objects).await;

        for id in &ids {
            let there = all(&node.streams, *id).await;
            for (_, word) in acknowledged.lock().iter().filter(|(to, _)| to == id) {
                assert_eq!(there.matches(word.as_str()).count(), 1, "round {round}: {word} in {there}");
            }
        }
    }

    assert!(acknowledged.lock().len() > 100);
}
