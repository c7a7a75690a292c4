//! Runs the stages of a start, up to and including Raft.

use super::directory::{Preparation, Prepared};
use super::listeners::Listeners;
use super::standby::{self, History, Hold, Responder};
use super::{RetryReason, Start, StartFailure, bootstrap, listeners, omitted_auth, peer_address};
use crate::audit::Audit;
use crate::callbacks::NodeCallbacks;
use crate::components::Components;
use crate::config::ConfigError;
use crate::credentials::{Credentials, load_auth};
use crate::initial_policy::InitialPolicy;
use crate::memory::{self, MemoryLimit};
use crate::peer_service::LocalService;
use crate::serving::Started;
use crate::settings::Settings;
use crate::sockets::Sockets;
use crate::store_probe::{publish, retry};
use crate::{Node, NodeError, archive, policy_sync, session, wal_store};
use arc_swap::ArcSwapOption;
use headwater_node_admin_api::Phase;
use headwater_node_archive::{Archive, Archiver};
use headwater_node_auth::{Authenticator, Loaded};
use headwater_node_control::{Movement, Rebalance};
use headwater_node_env::task::critical;
use headwater_node_env::{BoxFuture, Env};
use headwater_node_http::{Frontend, ProcessRoutes};
use headwater_node_metadata::{Epoch, LockIdentity, LogPoint};
use headwater_node_peer::{ClusterPeers, Watermarks};
use headwater_node_policy::Policies;
use headwater_node_raft::{ClusterId, DataDir, DirError, Metadata, StartError};
use headwater_node_restore::starts::Starts;
use headwater_node_store::{Generation, Store, Stores};
use headwater_node_stream::Streams;
use headwater_node_subscriptions::{self as subscriptions, Subscriptions};
use headwater_node_traces::{Exporter, Tracer};
use headwater_node_transport::{Resolver, Transport};
use std::sync::Arc;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;

/// Starts everything up to and including Raft. `stores` overrides the configured store.
pub fn start(
    settings: Settings,
    env: Env,
    stores: Option<Stores>,
) -> BoxFuture<'static, Result<Node, NodeError>> {
    Box::pin(async {
        run_stages(settings, env, stores, None, &mut None, &mut History::default())
            .await
            .map_err(StartFailure::into_error)
    })
}

/// Makes one attempt to start a node. Binds `sockets`, unless an earlier attempt has.
pub(crate) async fn run_stages(
    mut settings: Settings,
    env: Env,
    stores: Option<Stores>,
    retry_reason: Option<RetryReason>,
    sockets: &mut Option<Sockets>,
    history: &mut History,
) -> Result<Node, StartFailure> {
    settings.check_values()?;
    peer_address::detect(&env, &mut settings).await?;
    settings.storage.max_open =
        memory::max_open(settings.storage.max_open, settings.process.memory_limit.budget());

    let node = settings.node_id();
    let epoch = Epoch(env.now_ms());
    let resolver = Arc::new(Resolver::new(env.clone()));
    let resolving_env = Env { net: resolver.clone(), ..env.clone() };
    let mut credentials = load_credentials(&settings, &resolving_env, history)?;
    let auth = load_auth(&settings, &mut credentials, &env).await?;
    if let Some(successor) = &history.successor {
        credentials.restrict_keys(successor);
    }

    let telemetry = &settings.telemetry;
    let traces =
        Tracer::start_if_enabled(&env, node, telemetry.otlp_endpoint.clone(), telemetry.otlp_sample_ratio);
    let (tracer, traces) = traces.map_err(|error| ConfigError(format!("{error:#}")))?.unzip();

    // Lock the data directory, and respond to probes from here on.
    let peer_env = credentials.tls.peer_env(&resolving_env);
    let (dir, is_damaged) = open_directory(&peer_env, &settings, retry_reason)?;
    credentials.save_admin_token(&env, &settings.node.data)?;
    let policies = Arc::new(open_policies(&env, &settings.node.data)?);
    let nonce = env.entropy.u128();
    let mut tasks = JoinSet::new();
    let listeners = listeners::open(&settings, &env, &credentials, &mut tasks, sockets).await?;
    let process = listeners.process.clone();
    let mut startup = Startup { settings, env, peer_env, credentials, policies, nonce, process, tasks };

    // Decide how to start, and bring the directory in line with the store.
    let stores = open_store(&startup.settings, &startup.env, stores)?;
    history.responder = startup.start_responder(&stores.main, history);
    let Prepared { dir, start, generation, stores, restored, mut initial_policy } =
        startup.prepare(dir, is_damaged, &stores, retry_reason, history).await?;
    history.vacancy = None;
    if let Some(responder) = &history.responder {
        responder.note_progress();
    }
    startup.check_credentials(&stores.main, history).await?;
    headwater_node_env::fail_point!("start.prepared");

    let storage = startup.open_storage(&dir, stores, start).await?;
    // A node of a larger cluster may now wait for the others, for any length of time.
    if !startup.settings.mode().restores_itself() {
        startup.process.started.set();
    }

    initial_policy.is_founder =
        dir.is_founder() || start.is_restored() || startup.settings.mode().restores_itself();
    // A restore has fenced all other processes. Take an epoch above theirs, in case their clocks were ahead.
    let epoch = restored.map_or(epoch, |restored| epoch.max(Epoch(restored.highest.0 + 1)));
    let member = match startup.start_raft(dir, &storage, epoch, start).await {
        Ok(member) => member,
        Err(error) => return Err(startup.classify(error, start, storage.cluster)),
    };
    headwater_node_env::fail_point!("start.joined");

    let epoch = session::first_epoch(epoch, &member.metadata);
    let subscriptions = startup.subscriptions(&member, listeners.address.clone());
    let frontend = startup.start_frontend(&member, subscriptions.clone(), auth, tracer);

    let products = Products {
        listeners,
        resolver,
        traces,
        storage,
        member,
        subscriptions,
        frontend,
        responder: history.responder.clone(),
    };
    let may_have_displaced = restored.is_none_or(|restored| restored.had_live_session);
    let origin = Origin { start, generation, epoch, may_have_displaced, initial_policy };
    Ok(assemble(startup, products, origin))
}

/// Builds the node and starts its remaining tasks. Nothing can fail from here on.
fn assemble(startup: Startup, products: Products, origin: Origin) -> Node {
    let Startup { settings, env, credentials, nonce, mut tasks, .. } = startup;
    let Products { listeners, resolver, traces, storage, member, subscriptions, frontend, responder } =
        products;
    let Origin { start, generation, epoch, may_have_displaced, initial_policy } = origin;

    let parts = Arc::new(Components {
        node: settings.node_id(),
        settings,
        env,
        deleter: archive::deleter(&member.metadata, &storage.archive),
        metadata: member.metadata,
        policies: member.policies,
        stores: storage.stores,
        phase: watch::Sender::new(Phase::Registering),
        session_demand: Default::default(),
        streams: member.streams,
        movement: member.movement,
        rebalance: Rebalance::default(),
        erasures: Arc::default(),
        collection: Arc::default(),
        frontend,
        subscriptions,
        certificates: credentials.tls.certificates(),
        resolver,
        address: listeners.address,
        notices: Arc::default(),
        lock: member.lock,
        nonce,
    });
    parts.notices.set_secondary_secret_flaw(credentials.secondary_flaw);
    parts.notices.set_temporary_data(parts.settings.temporary_data.clone());
    parts.notices.set_nested_store(parts.settings.nested_store.clone());

    let archiver = Archiver::new(storage.archive, parts.metadata.clone());
    let audit = Audit::new(parts.clone(), archiver.clone(), generation);
    spawn_upkeep(&mut tasks, &parts, &archiver, member.peer_address);

    let admin_state = parts.admin_state();
    let service = LocalService::new(&parts, Some(admin_state.diagnosis.clone()));
    headwater_node_peer::register(&member.transport, Arc::new(service), member.watermarks);
    tasks.spawn(critical("diagnosis", admin_state.diagnosis.clone().monitor()));
    admin_state.attach_to(&listeners.admin);

    Node {
        parts,
        client: listeners.client,
        epoch,
        may_have_displaced,
        started: Started { start, archiver, audit, responder, compiled: member.compiled },
        initial_policy,
        tasks,
        traces,
    }
}

/// Responds to probes between two attempts, until the next one is due.
pub(crate) async fn stand_by(
    settings: &Settings,
    env: &Env,
    stores: Option<Stores>,
    hold: Option<Hold>,
    sockets: &mut Option<Sockets>,
    history: &mut History,
) -> Result<(), NodeError> {
    // Loading the credentials needs the peer address, which a certificate must name.
    let settings = &mut settings.clone();
    peer_address::detect(env, settings).await?;
    let credentials = Credentials::load(settings, env)?;

    let mut tasks = JoinSet::new();
    let listeners = listeners::open(settings, env, &credentials, &mut tasks, sockets).await?;
    // A held container must not report that it has started, or the platform would retire the one that serves.
    if hold.is_none() {
        listeners.process.started.set();
    }

    let stores = open_store(settings, env, stores)?;
    standby::wait(&stores, settings, history, hold).await;
    Ok(())
}

/// What the stages share.
struct Startup {
    settings: Settings,
    env: Env,
    /// `env` with peer TLS, and with the last known addresses of names.
    peer_env: Env,
    credentials: Credentials,
    policies: Arc<Policies>,
    /// Identifies this attempt in its sessions.
    nonce: u128,
    process: ProcessRoutes,
    /// Tasks that run as long as the node.
    tasks: JoinSet<()>,
}

/// The cluster's store, and what it says about the cluster.
struct Storage {
    cluster: ClusterId,
    stores: Stores,
    archive: Archive,
    /// The peers to contact.
    peers: Vec<String>,
    /// The last log entry that the archive shows to be committed.
    reached: Option<LogPoint>,
}

/// A running Raft member, and the state that its peers can already query.
struct Member {
    metadata: Metadata,
    transport: Transport,
    peer_address: String,
    policies: Arc<Policies>,
    streams: Arc<ArcSwapOption<Streams>>,
    watermarks: Arc<Watermarks>,
    movement: Arc<Movement>,
    lock: LockIdentity,
    /// Tells `policy_sync` that a compilation has ended.
    compiled: Arc<Notify>,
}

/// What the stages have built for the node.
struct Products {
    listeners: Listeners,
    resolver: Arc<Resolver>,
    traces: Option<Exporter>,
    storage: Storage,
    member: Member,
    subscriptions: Subscriptions,
    frontend: Frontend,
    responder: Option<Responder>,
}

/// How the node has started, which its first session depends on.
struct Origin {
    start: Start,
    generation: Generation,
    epoch: Epoch,
    may_have_displaced: bool,
    initial_policy: InitialPolicy,
}

impl Startup {
    /// Starts to answer standby containers. This precedes the restore, which can take longer than a standby waits.
    fn start_responder(&mut self, store: &Store, history: &History) -> Option<Responder> {
        if !self.settings.mode().is_container() {
            return None;
        }
        let responder = Responder::new(store.clone(), &self.settings, &self.credentials, !history.is_fresh());
        self.tasks.spawn(critical("standby-responder", responder.clone().run()));
        Some(responder)
    }

    async fn prepare(
        &self,
        dir: DataDir,
        is_damaged: bool,
        stores: &Stores,
        retry_reason: Option<RetryReason>,
        history: &History,
    ) -> Result<Prepared, StartFailure> {
        let preparation = Preparation {
            settings: &self.settings,
            env: &self.peer_env,
            stores,
            policies: &self.policies,
            secret: &self.credentials.secret,
            retry_reason,
            is_damaged,
            nonce: self.nonce,
            history,
            started: &self.process.started,
        };
        headwater_node_env::boxed(|| preparation.run(dir)).await
    }

    /// Fails if a later process has dropped a credential while this one was starting again. All other processes are
    /// fenced by now, so the result cannot change.
    async fn check_credentials(&self, store: &Store, history: &History) -> Result<(), StartFailure> {
        if history.is_fresh() {
            return Ok(());
        }
        let starts = retry(&self.env, || Starts::read(store)).await?;
        match history.find_successor(&starts) {
            Some(last) if !self.credentials.missing_in(&self.settings, last).is_empty() => {
                Err(StartFailure::Preempted)
            }
            _ => Ok(()),
        }
    }

    /// Finds the peers, and compares the archive with the data directory, unless this process has just written both.
    async fn open_storage(
        &self,
        dir: &DataDir,
        mut stores: Stores,
        start: Start,
    ) -> Result<Storage, StartFailure> {
        let Startup { settings, env, .. } = self;
        let cluster = dir.cluster().ok_or(StartError::NothingToJoin)?;
        let store = stores.main.scoped_to(cluster.0);

        let mut peers = Vec::new();
        let mut reached = None;
        if start != Start::Restore {
            peers =
                archive::with_restore_hint(env, bootstrap::peers(env, dir, &store, settings, start)).await?;
            reached = match archive::committed(env, &store, &settings.node.data, cluster).await {
                // Another successor has begun a restore since this one found its predecessor.
                Err(NodeError::Start(StartError::Refused(_))) if start == Start::TakeOver => {
                    return Err(StartFailure::Preempted);
                }
                committed => committed?,
            };
        }

        stores.main = store;
        if let Some(url) = settings.wal_store()
            && stores.separate().is_none()
        {
            stores = wal_store::open(env, &stores, url, dir.has_log()).await?;
        }

        let archive = Archive::new(&stores.main, cluster).with_scratch(self.settings.node.data.clone());
        Ok(Storage { cluster, archive, stores, peers, reached })
    }

    /// Starts the peer transport and Raft, and joins the cluster if necessary.
    async fn start_raft(
        &mut self,
        mut dir: DataDir,
        storage: &Storage,
        epoch: Epoch,
        start: Start,
    ) -> Result<Member, NodeError> {
        let Startup { settings, env, peer_env, credentials, tasks, .. } = self;
        let policies = self.policies.clone();
        let streams = Arc::new(ArcSwapOption::empty());
        let watermarks = Arc::new(Watermarks::default());
        let movement = Arc::new(Movement::default());

        let transport_settings = headwater_node_transport::Settings {
            secret: credentials.secret.clone(),
            secondary_secret: credentials.secondary_secret.clone(),
            auth_timeout: settings.cluster.evict_after,
        };
        let transport = Transport::new(peer_env.clone(), dir.begin_process(epoch.0)?, transport_settings);
        omitted_auth::check_peers(settings, env, &transport, &storage.peers).await?;

        // Peers reach this node while Raft starts, which can take long. Later stages replace both handlers.
        let service = LocalService {
            policies: policies.clone(),
            streams: streams.clone(),
            movement: movement.clone(),
            stores: storage.stores.clone(),
            metadata: None,
            subscriptions: None,
            diagnosis: None,
            requires_tokens: settings.access.is_required(),
        };
        headwater_node_peer::register(&transport, Arc::new(service), watermarks.clone());
        headwater_node_http::register_starting(&transport);

        let callbacks = Arc::new(NodeCallbacks {
            policies: policies.clone(),
            store: storage.stores.main.clone(),
            env: env.clone(),
            compiled: Arc::default(),
        });

        let lock = dir.lock();
        dir.set_cache_bytes(settings.process.memory_limit.budget().metadata_cache() as usize);
        let archive = storage.archive.clone();
        dir.set_archive(Arc::new(move |sink| {
            let archive = archive.clone();
            Box::pin(async move { archive.load_into(sink).await.map(|it| it.state).map_err(Into::into) })
        }));

        let mut raft = settings.raft(storage.peers.clone())?;
        raft.reached = storage.reached;
        raft.is_restored = start.is_restored();
        let metadata = Metadata::open(
            dir,
            raft,
            transport.clone(),
            peer_env.clone(),
            policies.clone(),
            callbacks.clone(),
        )
        .await?;

        let peer_address = settings.advertise_peer_for(metadata.listening())?;
        let compiled = callbacks.compiled.clone();
        let follow = policy_sync::follow(
            env.clone(),
            metadata.clone(),
            policies.clone(),
            compiled.clone(),
            settings.node_id(),
        );
        tasks.spawn(critical("policy-sync", follow));

        Ok(Member {
            metadata,
            transport,
            peer_address,
            policies,
            streams,
            watermarks,
            movement,
            lock,
            compiled,
        })
    }

    /// Finds out whether a single node can do without the directory with which Raft has failed to start.
    fn classify(&self, error: NodeError, start: Start, cluster: ClusterId) -> StartFailure {
        let NodeError::Start(cause) = &error else { return StartFailure::Failed(error) };
        let is_resumed = matches!(start, Start::Resume { .. });
        let retry_reason = match cause {
            _ if !self.settings.mode().restores_itself() => None,
            StartError::Join(_) | StartError::NothingToJoin | StartError::Behind(_) => {
                Some(RetryReason::Outdated(cluster))
            }
            StartError::Dir(DirError::Damaged { .. }) | StartError::Raft(_) if is_resumed => {
                Some(RetryReason::Damaged)
            }
            _ => None,
        };
        match retry_reason {
            Some(retry_reason) => StartFailure::Retry(retry_reason, error),
            None => StartFailure::Failed(error),
        }
    }

    fn subscriptions(&self, member: &Member, address: String) -> Subscriptions {
        let lease = member.metadata.lease();
        let dependencies = subscriptions::Dependencies {
            node: self.settings.node_id(),
            address,
            log: Arc::new(member.metadata.clone()),
            peers: Arc::new(ClusterPeers::new(member.metadata.clone())),
            streams: member.streams.clone(),
            env: self.env.clone(),
            agreed_ms: Box::new(move || lease.earliest_ms()),
        };
        dependencies.build(subscriptions::Settings {
            secret: self.credentials.secret.clone(),
            secondary_secret: self.credentials.secondary_secret.clone(),
            loopback: self.settings.client.allow_loopback_webhooks,
        })
    }

    /// Builds the frontend and passes forwarded requests to it.
    fn start_frontend(
        &mut self,
        member: &Member,
        subscriptions: Subscriptions,
        auth: Option<Loaded>,
        tracer: Option<Tracer>,
    ) -> Frontend {
        let Startup { settings, env, tasks, .. } = self;
        let metadata = &member.metadata;
        let auth = auth.map(|loaded| Authenticator::new(env.clone(), Arc::new(metadata.clone()), loaded));
        if let Some(auth) = &auth {
            tasks.spawn(critical("authenticator", auth.clone().run()));
        }

        let dependencies = headwater_node_http::Dependencies {
            node: settings.node_id(),
            log: Arc::new(metadata.clone()),
            peers: Arc::new(ClusterPeers::new(metadata.clone())),
            policies: member.policies.clone(),
            watermarks: member.watermarks.clone(),
            subscriptions,
            env: env.clone(),
            auth,
            tracer,
            process: self.process.clone(),
        };
        let frontend = dependencies.build(settings.frontend());

        tasks.spawn(critical("auth-outages", frontend.report_auth_outages()));
        if let MemoryLimit::Bytes(limit) = settings.process.memory_limit {
            tasks.spawn(critical("memory-monitor", memory::monitor(env.clone(), limit, frontend.clone())));
        }
        headwater_node_http::register_frontend(&member.transport, frontend.clone());
        frontend
    }
}

fn load_credentials(settings: &Settings, env: &Env, history: &History) -> Result<Credentials, NodeError> {
    let mut credentials = Credentials::load(settings, env)?;
    if let Some(successor) = &history.successor {
        for kind in credentials.restrict(settings, successor, env)? {
            tracing::warn!(
                "disabling this process's {kind}, which a later one has dropped; deploy again to change that"
            );
        }
    }
    Ok(credentials)
}

/// Also returns whether the directory is damaged, which only a single node can recover from, by a restore.
fn open_directory(
    env: &Env,
    settings: &Settings,
    retry_reason: Option<RetryReason>,
) -> Result<(DataDir, bool), StartFailure> {
    let is_damaged = retry_reason == Some(RetryReason::Damaged);
    match DataDir::open_even_if_damaged(env, &settings.node.data, settings.node_id())? {
        (_, Some(damage)) if !settings.mode().restores_itself() => Err(damage.into()),
        (_, Some(damage)) if !is_damaged => Err(StartFailure::Retry(RetryReason::Damaged, damage.into())),
        (dir, _) => Ok((dir, is_damaged)),
    }
}

fn open_store(settings: &Settings, env: &Env, stores: Option<Stores>) -> Result<Stores, NodeError> {
    let mut stores = match stores {
        Some(stores) => stores,
        None => Store::open(&settings.storage.store, env.clone())?.into(),
    };
    stores.main = stores.main.with_memory(settings.process.memory_limit.budget());
    Ok(stores)
}

fn open_policies(env: &Env, data: &std::path::Path) -> Result<Policies, NodeError> {
    let code = headwater_node_policy::CompilationCache::open(env, &data.join("policies"));
    if let Err(error) = &code {
        tracing::warn!(%error, "cannot open the policy cache; policies will be compiled at every start");
    }

    let options = headwater_node_policy::Options {
        // Continuing could make this node's state diverge.
        on_host_failure: Arc::new(|failure| {
            headwater_node_env::stderr::exit_with(1, &format!("{failure}; exiting"));
        }),
        clock: env.clock.clone(),
        code: code.ok(),
        ..headwater_node_policy::Options::default()
    };
    Policies::new(options).map_err(|e| NodeError::Policies(e.to_string()))
}

/// Starts the tasks that look after the archive, the memory and this node's address in the store.
fn spawn_upkeep(tasks: &mut JoinSet<()>, parts: &Arc<Components>, archiver: &Archiver, peer_address: String) {
    tasks.spawn(critical("archiver", archive::run(parts.clone(), archiver.clone())));
    if let MemoryLimit::Bytes(limit) = parts.settings.process.memory_limit {
        tasks.spawn(critical("memory-relief", memory::relieve(parts.clone(), limit)));
    }
    tasks.spawn(publish(parts.clone(), peer_address));
    if parts.settings.mode().restores_itself() {
        tasks.spawn(archive::clean_up(parts.clone()));
    }
}
