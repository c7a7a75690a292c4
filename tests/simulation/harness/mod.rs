//! A simulated cluster: starts, pauses, kills and restarts complete nodes.
//!
//! The helpers that most tests use are in `nodes.rs`, `streams.rs`, `admin.rs`, `client.rs` and `time.rs`.

mod admin;
mod client;
mod command;
mod container;
pub mod cost;
mod database;
mod dns;
mod drift;
mod executor;
mod fleet;
pub mod issuer;
mod leaks;
mod node_fault;
mod nodes;
mod old_versions;
pub mod operator;
mod reader;
mod remote_store;
mod restore;
mod store_copy;
mod streams;
mod supervisor;
mod system_clock;
mod time;
mod volume;
mod wal_store;
mod webhooks;
mod writer;

pub use client::{Response, Socket, admin_url, client_url, is_retryable, retry, url};
pub use container::Container;
pub use database::{Database, Held, Lag};
pub use dns::Answer;
pub use executor::{run, run_isolated};
pub use fleet::ZONE_FAILOVER;
pub use node_fault::{FORWARD, NodeFault};
pub use nodes::{NODES, next};
pub use reader::{Ending, Reader};
pub use remote_store::StoreLink;
pub use restore::CrashPoint;
pub use store_copy::StoreLocation;
pub use streams::BINARY;
pub use supervisor::{ContainerFault, START_STEPS, Supervisor};
pub use time::{seconds, sleep_ms, until};
pub use volume::Damage;
pub use wal_store::WalStore;
pub use webhooks::WEBHOOK_ADDRESS;
pub use writer::Writer;

use drift::DriftingClock;
use executor::Process;
use headwater_harness::chaos::Random;
use headwater_node_admin_api::{Exit, Phase};
use headwater_node_env::sim::World;
use headwater_node_env::{Env, faults};
use headwater_node_metadata::{Command, Digest, Needs, NodeId, Outcome};
use headwater_node_peer::{ClusterPeers, ForwardBody, Peers};
use headwater_node_server::secret::Variables;
use headwater_node_server::{Components, NodeError, Settings};
use headwater_node_store::Stores;
use headwater_node_store::testing::Faults;
use object_store::memory::InMemory;
use remote_store::RemoteStore;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::{Notify, watch};
use tokio::task::JoinHandle;
use webhooks::PortForward;

pub const CLIENT_PORT: u16 = 4437;
pub const PEER_PORT: u16 = 4637;
pub const ADMIN_PORT: u16 = 4537;

/// The WAL format. A file WAL lives on the world's shared disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wal {
    Objects,
    Files,
}

/// Nodes on the machines `n1`, `n2`, … that share one object store.
pub struct Cluster {
    pub world: World,
    pub objects: Arc<InMemory>,
    /// Store faults that affect every node.
    pub faults: Faults,
    /// Each store request of a node started from now on takes a random time up to this.
    pub max_store_latency_ms: u64,
    /// Added to that random latency.
    pub base_store_latency: Duration,
    /// Further `serve` flags of the nodes started from now on.
    pub flags: Vec<&'static str>,
    /// Whether the nodes started from now on lack `--auth`, unless it is among the flags.
    pub omits_auth: bool,
    /// Whether the nodes started from now on have the default failover, instead of `--failover timeout`.
    pub fast_failover: bool,
    pub store_links: BTreeMap<u64, watch::Sender<StoreLink>>,
    /// `--wal-store` of the nodes started from now on.
    pub wal_store: Option<&'static str>,
    /// If set, the nodes started from now on have it as their WAL store, or without one as their main store.
    pub database: Option<Database>,
    /// Like `base_store_latency`, for WAL stores.
    pub wal_store_latency: Duration,
    /// The `zone` labels.
    pub zones: BTreeMap<u64, char>,
    /// Whether the containers started from now on have `--single`, instead of `--auto-restore` alone.
    pub is_single: bool,
    /// Whether the nodes started from now on treat half of all appends as large, and so write them once on a directory.
    pub has_large_appends: bool,
    /// The secrets in the variables of the nodes started from now on.
    pub secrets: Variables,
    dns: dns::Answers,
    wal_stores: wal_store::WalStores,
    wal: Wal,
    configure: Box<dyn Fn(&mut Settings)>,
    pub node_faults: BTreeMap<u64, Faults>,
    other_stores: BTreeMap<u64, StoreLocation>,
    clock_rates: BTreeMap<u64, u32>,
    /// Fail points and their actions for the next process of each node.
    pending_fail_points: Mutex<BTreeMap<u64, BTreeMap<String, String>>>,
    machines: BTreeSet<String>,
    running: BTreeMap<u64, Running>,
    /// Processes whose node id was reused by a later process.
    displaced: Vec<Running>,
}

/// The outcome of starting a process.
pub type Started = Result<Running, NodeError>;

/// A node process that has started.
pub struct Running {
    machine: String,
    process: Process,
    parts: Arc<Components>,
    stop: Arc<Notify>,
    exit: JoinHandle<Result<Exit, NodeError>>,
}

impl Running {
    /// SIGCONT.
    pub fn resume(&self) {
        self.process.state.set_paused(false);
    }

    /// Waits until the process exits.
    pub async fn wait(&mut self) -> Result<Exit, NodeError> {
        (&mut self.exit).await.expect("a fail point aborted the node")
    }
}

/// The name of a node's machine.
pub fn machine(node: u64) -> String {
    format!("n{node}")
}

impl Cluster {
    /// An empty cluster that uses the object WAL.
    pub fn new(seed: u64) -> Cluster {
        Cluster::with_wal(seed, Wal::Objects)
    }

    pub fn with_wal(seed: u64, wal: Wal) -> Cluster {
        if std::env::var_os("HEADWATER_LOG").is_some() {
            headwater_node_cli::logging::init(headwater_node_server::config::LogFormat::Text);
        }
        Cluster {
            world: World::new(seed),
            objects: Arc::default(),
            faults: Faults::default(),
            max_store_latency_ms: 0,
            base_store_latency: Duration::ZERO,
            flags: Vec::new(),
            omits_auth: false,
            fast_failover: true,
            store_links: BTreeMap::new(),
            wal_store: None,
            database: None,
            wal_store_latency: Duration::ZERO,
            zones: BTreeMap::new(),
            is_single: false,
            has_large_appends: false,
            secrets: Variables::default(),
            dns: Arc::default(),
            wal_stores: wal_store::WalStores::default(),
            wal,
            configure: Box::new(|_| {}),
            node_faults: BTreeMap::new(),
            other_stores: BTreeMap::new(),
            clock_rates: BTreeMap::new(),
            pending_fail_points: Mutex::default(),
            machines: BTreeSet::new(),
            running: BTreeMap::new(),
            displaced: Vec::new(),
        }
    }

    /// Sets the changes that [`Cluster::config`] makes to the default configuration.
    pub fn configure(&mut self, change: impl Fn(&mut Settings) + 'static) {
        self.configure = Box::new(change);
    }

    pub fn config(&self, node: u64) -> Settings {
        let own = format!(
            "--node-id={node} --data=/data --store=s3://bucket --listen=127.0.0.1:{CLIENT_PORT} \
             --peer=127.0.0.1:{PEER_PORT} --admin=127.0.0.1:{ADMIN_PORT} --no-admin-token"
        );
        let mut flags = Vec::from_iter(own.split(' ').chain(self.flags.iter().copied()));
        // Clients and the operator are on other machines, although the listeners name loopback.
        if !self.omits_auth && !flags.iter().any(|flag| ["--auth", "--single"].contains(flag)) {
            flags.push("--auth=none");
        }

        let mut config = Settings::from_flags(&flags).expect("valid flags");
        if node > 1 {
            config.cluster.join = vec![format!("n1:{PEER_PORT}")];
        }
        config
            .node
            .label
            .extend(self.zones.get(&node).map(|zone| vec![("zone".to_owned(), zone.to_string())]));
        (self.configure)(&mut config);
        config
    }

    /// Makes the clocks of the node's future processes count `per_mille` milliseconds per second.
    pub fn clock_rate(&mut self, node: u64, per_mille: u32) {
        self.clock_rates.insert(node, per_mille);
    }

    /// Store faults that affect one node.
    pub fn faults_of(&self, node: u64) -> &Faults {
        &self.node_faults[&node]
    }

    /// Tries to start a node on its machine.
    pub async fn try_start(&mut self, config: Settings) -> Result<(), NodeError> {
        self.try_start_on(&machine(config.node.node_id), config).await
    }

    /// Tries to start a node on any machine.
    pub async fn try_start_on(&mut self, machine: &str, config: Settings) -> Result<(), NodeError> {
        let running = self.launch(machine, config).await?;
        self.adopt(running);
        Ok(())
    }

    /// Starts a process without waiting for it. Pass the result to [`Cluster::adopt`].
    pub fn launch(&mut self, machine: &str, config: Settings) -> impl Future<Output = Started> + use<> {
        let (node, machine) = (config.node.node_id, machine.to_owned());
        let (process, env, stores) = self.process(&machine, node);
        let stop = Arc::new(Notify::new());
        let (stopped, state) = (stop.clone(), process.state.clone());
        let settings = self.settings(config);
        let world = self.world.clone();
        let host = machine.clone();
        let started = process.spawn(async move {
            let node = headwater_node_server::start(settings, env, Some(stores)).await?;
            let parts = node.parts().clone();
            let exit = tokio::spawn(async move {
                let exit = node.run(stopped.notified_owned()).await;
                world.exit(&host);
                state.exit();
                exit
            });
            Ok::<_, NodeError>((parts, exit))
        });
        async move {
            let (parts, exit) = started.await.expect("a fail point aborted the node")?;
            Ok(Running { machine, process, parts, stop, exit })
        }
    }

    /// Adds what a node gets from the cluster when it starts.
    fn settings(&self, mut settings: Settings) -> Settings {
        // A test changes the field where an operator would pass the flag.
        settings.explicit.idle_close |=
            settings.storage.idle_close != headwater_node_stream::Settings::default().idle_close;
        settings.secrets = self.secrets.clone();
        settings.explicit.evict_after = !self.fast_failover;
        settings.storage.wal_store = self.wal_store.map(str::to_owned);
        settings
    }

    /// Creates a process with its environment and its connection to the store.
    fn process(&mut self, machine: &str, node: u64) -> (Process, Env, Stores) {
        self.machines.insert(machine.to_owned());
        let mut env = self.world.env(machine);
        let net = Arc::new(PortForward(env.net));
        env.net = Arc::new(dns::WithDns { net, machine: machine.to_owned(), answers: self.dns.clone() });
        env.clock = Arc::new(cost::CountingClock(env.clock));
        if let Some(per_mille) = self.clock_rates.get(&node) {
            env.clock = Arc::new(DriftingClock::new(env.clock, *per_mille));
        }
        let (world, aborted) = (self.world.clone(), machine.to_owned());
        let process = Process::new(env.entropy.u64(), move || world.kill(&aborted));
        // A cache of a few pages and frequent flushes, so that every test reads its metadata from the disk.
        arm(&process, "raft.engine.tiny", "error");
        if self.has_large_appends {
            arm(&process, "stream.append.often_large", "error");
        }
        for (name, action) in self.pending_fail_points.lock().unwrap().remove(&node).unwrap_or_default() {
            arm(&process, &name, &action);
        }
        let store = self.store_of(node, &env);
        let remote = RemoteStore {
            inner: self.node_faults.entry(node).or_default().wrap(store.objects().clone()),
            world: self.world.clone(),
            machine: machine.to_owned(),
            process: process.state.clone(),
            main_runtime: Handle::current(),
            link: self.store_links.entry(node).or_default().clone(),
            base_latency: self.base_store_latency,
            max_latency_ms: self.max_store_latency_ms,
            random: Arc::new(Mutex::new(Random::new(env.entropy.u64()))),
        };
        let opener = self.opener(node, &env, remote.clone());
        let main = match self.database.as_ref().filter(|_| self.wal_store.is_none()) {
            Some(database) => database.open(remote, &env),
            None => store.wrapped(|_| Arc::new(remote)),
        };
        (process, env, Stores::from(main).with_opener(opener))
    }

    /// Takes a process out of the cluster. It keeps running until it is dropped.
    pub fn detach(&mut self, node: u64) -> Running {
        self.running.remove(&node).unwrap()
    }

    /// Adds a process to the cluster. An earlier one with the same node id is displaced, and keeps running.
    pub fn adopt(&mut self, running: Running) {
        self.displaced.extend(self.running.insert(running.parts.node.0, running));
    }

    /// Starts a node and waits until it serves.
    pub async fn start(&mut self, node: u64) {
        self.try_start(self.config(node)).await.unwrap();
        self.wait_until_serving(node).await;
    }

    /// The nodes whose process has not exited.
    pub fn running(&self) -> Vec<u64> {
        self.running.iter().filter(|(_, it)| !it.process.state.has_exited()).map(|(node, _)| *node).collect()
    }

    pub fn parts(&self, node: u64) -> &Arc<Components> {
        &self.running[&node].parts
    }

    /// Sends a client's request from one node to another, as forwarding does.
    pub async fn forward(
        &self,
        from: u64,
        to: u64,
        request: http::Request<ForwardBody>,
    ) -> anyhow::Result<http::Response<ForwardBody>> {
        let peers = ClusterPeers::new(self.parts(from).metadata.clone());
        Ok(peers.forward(NodeId(to), request).await?)
    }

    /// SIGKILL.
    pub fn kill(&mut self, node: u64) {
        self.world.kill(&self.running.remove(&node).unwrap().machine);
    }

    /// Kills whatever is left of the node's process, even if it never started or has exited.
    pub fn discard(&mut self, node: u64) {
        self.running.remove(&node);
        self.world.kill(&machine(node));
    }

    /// Cuts power to the node's machine: unsynced writes are lost at random.
    pub fn power_cut(&mut self, node: u64) {
        self.world.crash(&self.running.remove(&node).unwrap().machine);
    }

    /// SIGSTOP. The node's clocks keep running and its connections buffer.
    pub fn pause(&self, node: u64) {
        self.running[&node].process.state.set_paused(true);
    }

    /// SIGCONT.
    pub fn resume(&self, node: u64) {
        self.running[&node].resume();
    }

    /// SIGTERM.
    pub fn signal_stop(&self, node: u64) {
        self.running[&node].stop.notify_one();
    }

    /// Shuts the node down gracefully and returns its exit code.
    pub async fn stop(&mut self, node: u64) -> Exit {
        self.signal_stop(node);
        self.wait_for_exit(node).await.unwrap()
    }

    /// Waits until the node exits.
    pub async fn wait_for_exit(&mut self, node: u64) -> Result<Exit, NodeError> {
        self.running.remove(&node).unwrap().wait().await
    }

    /// The node's result, if it has exited.
    pub async fn exit_result(&mut self, node: u64) -> Option<Result<Exit, NodeError>> {
        Some(self.running.get_mut(&node).filter(|running| running.exit.is_finished())?.wait().await)
    }

    /// Waits until the first displaced process exits.
    pub async fn wait_for_displaced(&mut self) -> Result<Exit, NodeError> {
        self.displaced.remove(0).wait().await
    }

    /// Sets a fail point in the node's process, or in its next one if it is not running.
    pub fn fail_point(&self, node: u64, name: &str, action: &str) {
        if let Some(running) = self.running.get(&node) {
            return arm(&running.process, name, action);
        }
        self.pending_fail_points.lock().unwrap().entry(node).or_default().insert(name.into(), action.into());
    }

    /// How often the node's process has reached a fail point.
    pub fn hits(&self, node: u64, name: &str) -> u64 {
        self.running[&node].process.fail_points.enter(faults::hits).remove(name).unwrap_or(0)
    }

    /// Whether the node's process died without an orderly exit.
    pub fn has_crashed(&self, node: u64) -> bool {
        let running = &self.running[&node];
        running.process.state.has_exited() && !matches!(*running.parts.phase.borrow(), Phase::Ended(_))
    }

    /// Waits until the node has crashed, and removes it.
    pub async fn wait_for_crash(&mut self, node: u64) {
        until(|| self.has_crashed(node)).await;
        self.kill(node);
    }

    /// Partitions the node from all other nodes. Clients and the store stay reachable.
    pub fn isolate(&self, node: u64) {
        let own = machine(node);
        self.machines.iter().filter(|peer| **peer != own).for_each(|peer| self.world.cut(&own, peer));
    }

    /// Heals the links between the node and all other nodes.
    pub fn rejoin(&self, node: u64) {
        self.machines.iter().for_each(|peer| self.world.heal(&machine(node), peer));
    }

    /// The leader with the highest term among the nodes that are not paused.
    pub fn leader(&self) -> Option<u64> {
        let running = self.running.iter().filter(|(_, running)| running.process.state.is_running());
        let statuses = running.map(|(node, running)| (*node, running.parts.metadata.status()));
        statuses
            .filter(|(_, status)| status.is_leader)
            .max_by_key(|(_, status)| status.term)
            .map(|(node, _)| node)
    }

    /// Uploads and activates a policy without validating it.
    pub async fn activate(&self, node: u64, name: &str, component: &'static [u8]) -> Digest {
        let policy = headwater_node_policy::digest_of(component);
        let put = Command::PutPolicy {
            name: name.into(),
            version: "0.1.0".into(),
            needs: Needs::default(),
            component: component.into(),
        };
        for command in [put, Command::ActivatePolicy { policy, after: None }] {
            let outcome = self.parts(node).metadata.propose(command).await;
            assert!(matches!(outcome, Ok(Outcome::Applied(_))), "{outcome:?}");
        }
        policy
    }

    /// Waits until all running nodes have applied the same entries, and compares their digests.
    pub async fn assert_converged(&self) {
        let views = || self.running.values().map(|it| it.parts.metadata.view()).collect::<Vec<_>>();
        until(|| views().windows(2).all(|pair| pair[0].index() == pair[1].index())).await;
        let digests: Vec<_> = views().iter().map(|view| view.digests()).collect();
        assert!(digests.windows(2).all(|pair| pair[0] == pair[1]), "the states differ: {digests:?}");
    }

    /// The node that has the stream open.
    pub fn owner(&self, seen_by: u64, path: &str) -> Option<u64> {
        use headwater_node_metadata::Ownership::Opened;
        match self.parts(seen_by).metadata.view().stream_by_name(path)?.ownership {
            Opened(session) => Some(session.node.0),
            _ => None,
        }
    }
}

fn arm(process: &Process, name: &str, action: &str) {
    assert!(process.fail_points.enter(|| faults::set(name, action)), "invalid fail point action {action}");
}
