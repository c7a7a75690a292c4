//! The composition root: builds a node from its settings, runs it, and takes it down in reverse.
//!
//! In the order of a start: data directory (its lock is the first thing taken) → store, proven →
//! which cluster (`belong.rs`) → policies → metadata log and peer listener → session (`session.rs`) →
//! streams → client listener. The admin listener is up from the beginning, so that whoever waits for
//! the node sees what it waits for. `serving.rs` is what a session serves, until it ends.

mod belong;
pub mod config;
mod hooks;
mod parts;
mod patience;
mod peer_service;
mod routing;
pub mod secret;
mod serving;
mod session;

pub use belong::BelongError;
pub use parts::{Parts, controller, peer_client};
pub use session::SessionError;

use crate::config::{ConfigError, ServeConfig};
use arc_swap::ArcSwapOption;
use headwater_env::{Env, Listener};
use headwater_metadata::{Command, Digest, Epoch, NodeInfo};
use headwater_node_admin::Admin;
use headwater_node_api::{Exit, Phase};
use headwater_node_control::{Movement, Rebalance};
use headwater_node_http::Frontend;
use headwater_node_peer::Watermarks;
use headwater_node_subscriptions::{self as subscriptions, Subscriptions};
use headwater_policy::Policies;
use headwater_raft::{DataDir, DirError, Fatal, Metadata, StartError};
use headwater_store::{Store, StoreError};
use hooks::NodeHooks;
use patience::{patiently, prove, publish};
use peer_service::LocalService;
use session::Applicant;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::sync::watch;
use tokio::task::JoinSet;

/// Why a node did not start, or ended with an error.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// The settings.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// A file with a secret.
    #[error("{0}")]
    Secret(String),
    /// The data directory.
    #[error(transparent)]
    Dir(#[from] DirError),
    /// A listener.
    #[error("{flag}: {error}")]
    Listen {
        /// The setting that named the address.
        flag: &'static str,
        /// What the system said.
        error: io::Error,
    },
    /// The store.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// Which cluster it belongs to.
    #[error(transparent)]
    Belong(#[from] BelongError),
    /// The engines of policies.
    #[error("policies: {0}")]
    Policies(String),
    /// The metadata log.
    #[error(transparent)]
    Start(#[from] StartError),
    /// The session.
    #[error(transparent)]
    Session(#[from] SessionError),
    /// The raft member stopped while the node ran.
    #[error("the node has stopped: {0}")]
    Fatal(Fatal),
}

/// A node that has started and waits to be run.
pub struct Node {
    parts: Arc<Parts>,
    client: Arc<dyn Listener>,
    epoch: Epoch,
    founder: bool,
    tasks: JoinSet<()>,
}

/// The addresses that a node really listens on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Addresses {
    /// For clients.
    pub client: SocketAddr,
    /// For other nodes.
    pub peer: SocketAddr,
}

impl Node {
    /// Builds everything up to the metadata log. `store`: one that is there already, for tests;
    /// otherwise the one that the settings name.
    pub async fn start(config: ServeConfig, env: Env, store: Option<Store>) -> Result<Node, NodeError> {
        config.check()?;
        let epoch = Epoch(env.now_ms());
        let secret = match &config.cluster_secret_file {
            Some(file) => read_file(&env, file)?.into_bytes(),
            None => Vec::new(),
        };
        let token = config.admin_token_file.as_deref().map(|file| read_file(&env, file)).transpose()?;
        let mut dir = DataDir::open(&env, &config.data, config.node)?;
        let client: Arc<dyn Listener> = listen(&env, config.listen, "--listen").await?.into();
        let address = config.advertise_for(client.local())?;
        let mut tasks = JoinSet::new();
        // Until the node is built, which takes as long as its store and the other nodes take.
        let mut porch = JoinSet::new();
        porch.spawn(headwater_node_http::not_yet(client.clone(), env.clone()));
        let admin = Admin::new(env.clone(), token, config.client_timeout);
        let admin_listener = listen(&env, config.admin, "--admin").await?;
        tasks.spawn(admin.clone().serve(admin_listener));
        let store = match store {
            Some(store) => store,
            None => Store::open(&config.store, env.clone())?,
        };
        let has_room = prove(&env, &store, dir.has_log()).await?;
        let peers = belong::settle(&env, &mut dir, &store, &config.join).await?;
        let reached = patiently(&env, || store.reached()).await?;
        let policies = Arc::new(policies(&env, &config.data)?);
        let streams = Arc::new(ArcSwapOption::empty());
        let horizon = Arc::new(Watermarks::default());
        let movement = Arc::new(Movement::default());
        let service = LocalService {
            policies: policies.clone(),
            streams: streams.clone(),
            movement: movement.clone(),
            metadata: std::sync::OnceLock::new(),
        };
        let hooks = Arc::new(NodeHooks::new(service, horizon.clone(), store.clone()));
        let (lock, founder) = (dir.lock(), dir.is_founder());
        let options = headwater_raft::Options { reached, ..raft_options(&config, peers, secret.clone()) };
        let metadata =
            Metadata::start(dir, options, epoch.0, env.clone(), policies.clone(), hooks.clone()).await?;
        let told = config.advertise_peer_for(metadata.listening())?;
        if has_room {
            patiently(&env, || store.put_peer(config.node, &told)).await?;
        } else {
            tasks.spawn(publish(env.clone(), store.clone(), config.node, told));
        }
        let follow = routing::follow(
            env.clone(),
            metadata.clone(),
            policies.clone(),
            hooks.compiled.clone(),
            config.node,
        );
        tasks.spawn(follow);
        let nonce = env.entropy.u128();
        let phase = watch::Sender::new(Phase::Registering);
        let lease = metadata.lease();
        let subscriptions = Subscriptions::new(subscriptions::Parts {
            node: config.node,
            address: address.clone(),
            log: Arc::new(metadata.clone()),
            peers: Arc::new(metadata.clone()),
            streams: streams.clone(),
            env: env.clone(),
            agreed_ms: Box::new(move || lease.earliest_ms()),
            secret,
            loopback: config.allow_loopback_webhooks,
        });
        let frontend = frontend(&config, &env, &metadata, &policies, horizon, &subscriptions);
        hooks.attach(frontend.clone(), metadata.clone());
        let parts = Arc::new(Parts {
            config,
            env,
            metadata,
            policies,
            store,
            phase,
            streams,
            movement,
            rebalance: Rebalance::default(),
            frontend,
            subscriptions,
            address,
            lock,
            nonce,
        });
        admin.show(parts.clone());
        Ok(Node { parts, client, epoch, founder, tasks })
    }

    /// The addresses that it really listens on.
    pub fn addresses(&self) -> Addresses {
        Addresses { client: self.client.local(), peer: self.parts.metadata.listening() }
    }

    /// What its parts share.
    pub fn parts(&self) -> &Arc<Parts> {
        &self.parts
    }

    /// Serves until `stop` resolves or the node may not serve any more.
    pub async fn run(self, stop: impl Future<Output = ()>) -> Result<Exit, NodeError> {
        let Node { parts, client, epoch, founder, mut tasks } = self;
        let ended = serving::serve(&parts, client, epoch, founder, stop).await.or_else(|why| {
            let exit = match &why {
                NodeError::Fatal(Fatal::PlaceTaken) | NodeError::Session(SessionError::Replaced { .. }) => {
                    Exit::Replaced
                }
                NodeError::Fatal(Fatal::Differs(_)) => Exit::Differs,
                _ => return Err(why),
            };
            tracing::error!("this process ends: {why}");
            Ok(exit)
        });
        parts.frontend.stop();
        if let Ok(exit) = &ended {
            parts.phase.send_replace(Phase::Ended(*exit));
        }
        tasks.abort_all();
        parts.metadata.shutdown().await;
        ended
    }
}

impl Parts {
    /// What this process says of itself when it registers.
    fn applicant(&self) -> Applicant {
        let config = &self.config;
        let info = NodeInfo {
            address: self.address.clone(),
            slots: config.slots,
            labels: config.labels.clone(),
            engine: headwater_metadata::Placement::engine(&*self.policies),
            protocol: u32::from(headwater_raft::PROTOCOL),
            wal: config.wal_form.into(),
            lock: self.lock.clone(),
            evict_after: config.evict_after,
        };
        Applicant { node: config.node, nonce: self.nonce, info }
    }

    /// Says where the settings of the log differ from the flags: those of the log count.
    fn tell_differences(&self) {
        let view = self.metadata.view();
        let Some(node) = view.node(self.config.node) else { return };
        // One slot and no label are what counts when nobody says anything.
        if node.slots != self.config.slots && self.config.slots != 1 {
            tracing::warn!(
                flag = self.config.slots,
                cluster = node.slots,
                "--slots counts at the first registration alone: `headwater slots` changes it"
            );
        }
        if *node.labels != self.config.labels && !self.config.labels.is_empty() {
            tracing::warn!(
                flags = ?self.config.labels, cluster = ?node.labels,
                "--label counts at the first registration alone: `headwater label` changes it"
            );
        }
    }

    /// The first node of a cluster gives it the embedded policy; later changes are the operators'.
    async fn embed_policy(&self) {
        let view = self.metadata.view();
        if view.audit().next().is_some() || view.active_policy().policy != Digest::BUILTIN {
            return;
        }
        let (digest, component) = headwater_policy::builtin();
        let checked = tokio::task::spawn_blocking(move || headwater_policy::check(component, 3)).await;
        let Ok(Ok(report)) = checked else {
            tracing::error!("the embedded policy does not pass its own check; the native rule stays");
            return;
        };
        let put = Command::PutPolicy {
            name: report.description.name.as_str().into(),
            version: report.description.version.as_str().into(),
            needs: report.description.needs,
            component: component.into(),
        };
        headwater_env::fail_point!(&format!("policy.embed.{}", self.config.node));
        // An operator may have been faster.
        let activate = Command::ActivatePolicy { policy: digest, after: Some(view.active_policy().index) };
        for command in [put, activate] {
            if let Err(why) = self.metadata.propose(command).await {
                tracing::warn!(%why, "the embedded policy is not active yet; the native rule decides");
                return;
            }
        }
    }
}

async fn listen(env: &Env, address: SocketAddr, flag: &'static str) -> Result<Box<dyn Listener>, NodeError> {
    env.net.bind(address).await.map_err(|error| NodeError::Listen { flag, error })
}

fn read_file(env: &Env, file: &std::path::Path) -> Result<String, NodeError> {
    secret::read(env, file).map_err(|e| NodeError::Secret(format!("{e:#}")))
}

fn policies(env: &Env, data: &std::path::Path) -> Result<Policies, NodeError> {
    let code = headwater_policy::Kept::open(env, &data.join("policies"));
    let options = headwater_policy::Options {
        // To answer otherwise than the other nodes would fork the state: better no node than a wrong one.
        on_host_failure: Arc::new(|failure| {
            eprintln!("headwater: {failure}: the node stops");
            std::process::exit(1);
        }),
        clock: env.clock.clone(),
        code: code
            .inspect_err(
                |error| tracing::warn!(%error, "no folder for compiled policies: each start compiles"),
            )
            .ok(),
        ..headwater_policy::Options::default()
    };
    Policies::new(options).map_err(|e| NodeError::Policies(e.to_string()))
}

fn frontend(
    config: &ServeConfig,
    env: &Env,
    metadata: &Metadata,
    policies: &Arc<Policies>,
    horizon: Arc<Watermarks>,
    subscriptions: &Subscriptions,
) -> Frontend {
    let options = headwater_node_http::Options {
        routing: config.routing,
        max_connections: max_connections(config),
        max_live: config.max_live,
        client_timeout: config.client_timeout,
        long_poll: config.long_poll,
        sse_life: config.sse_life,
    };
    Frontend::new(headwater_node_http::Parts {
        node: config.node,
        log: Arc::new(metadata.clone()),
        peers: Arc::new(metadata.clone()),
        policies: policies.clone(),
        horizon,
        subscriptions: subscriptions.clone(),
        env: env.clone(),
        options,
    })
}

/// Connections of clients must not take the last descriptors: a node that cannot open a file can store
/// nothing.
fn max_connections(config: &ServeConfig) -> usize {
    let files = headwater_env::open_files();
    let most = usize::try_from(files - files / 8).unwrap_or(usize::MAX);
    match config.max_connections {
        Some(wanted) if wanted > most => {
            tracing::warn!(
                wanted,
                most,
                files,
                "--max-connections is lowered: raise the limit of open files"
            );
            most
        }
        wanted => wanted.unwrap_or(most),
    }
}

fn raft_options(config: &ServeConfig, join: Vec<String>, secret: Vec<u8>) -> headwater_raft::Options {
    headwater_raft::Options {
        advertise: config.advertise_peer.clone(),
        join,
        secret,
        voters: config.voters,
        evict_after: config.evict_after,
        evict: true,
        snapshot_every: config.snapshot_every,
        keep_entries: (config.snapshot_every / 5).min(1_000),
        raft_heartbeat: headwater_raft::raft_heartbeat(config.evict_after),
        ..headwater_raft::Options::new(config.peer)
    }
}
