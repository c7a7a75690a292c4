//! Released shapes, as conversions to the current ones. The product does not use them, and a new flag needs no
//! change here.

use crate::components::Components;
use crate::config::{ConfigError, LabelList, LogFormat, Routing, WalForm};
use crate::settings::{Platform, Settings, SingleDefaults, as_duration};
use crate::{Node, NodeError};
use arc_swap::ArcSwapOption;
use clap::error::ErrorKind;
use clap::{Arg, ArgGroup, ArgMatches, Args, Command, FromArgMatches, Id};
use headwater_env::Env;
use headwater_metadata::{LockIdentity, NodeId};
use headwater_node_api::Phase;
use headwater_node_control::{Movement, Rebalance};
use headwater_node_http::Frontend;
use headwater_node_protocol::limits;
use headwater_node_stream::Streams;
use headwater_node_subscriptions::Subscriptions;
use headwater_policy::Policies;
use headwater_raft::Metadata;
use headwater_store::Store;
use serde::Serialize;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use tokio::sync::watch;

/// Defines [`ServeArgs`] from the released flags: their group in [`Settings`], name, type and parse function.
macro_rules! serve_args {
    ($($group:ident.$flag:ident: $type:ty = $get:ident,)*) => {
        /// Arguments of `headwater serve`.
        #[derive(Clone, Debug)]
        pub struct ServeArgs {
            $(
                #[doc = concat!("The `", stringify!($flag), "` flag. See `headwater serve --help`.")]
                pub $flag: $type,
            )*
        }

        const RELEASED_FLAGS: &[&str] = &[$(stringify!($flag)),*];

        impl ServeArgs {
            fn of(settings: &Settings) -> ServeArgs {
                let settings = settings.clone();
                ServeArgs { $($flag: settings.$group.$flag),* }
            }

            fn apply(self, mut settings: Settings) -> Settings {
                settings.explicit.idle_close |= self.idle_close != settings.storage.idle_close;
                $(settings.$group.$flag = self.$flag;)*
                // These types cannot tell a default from a value that a program has set.
                settings.explicit.evict_after = true;
                settings
            }
        }

        impl FromArgMatches for ServeArgs {
            fn from_arg_matches(matches: &ArgMatches) -> Result<ServeArgs, clap::Error> {
                Ok(ServeArgs { $($flag: $get(matches, stringify!($flag))?),* })
            }

            fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
                $(if matches.contains_id(stringify!($flag)) {
                    self.$flag = $get(matches, stringify!($flag))?;
                })*
                Ok(())
            }
        }
    };
}

serve_args! {
    node.node_id: u64 = one,
    node.data: PathBuf = one,
    storage.store: String = one,
    client.listen: SocketAddr = one,
    client.advertise: Option<String> = optional,
    admin.admin: SocketAddr = one,
    cluster.peer: SocketAddr = one,
    cluster.advertise_peer: Option<String> = optional,
    cluster.join: Vec<String> = many,
    node.slots: u32 = one,
    node.label: Vec<LabelList> = many,
    client.routing: Routing = one,
    cluster.voters: usize = one,
    cluster.evict_after: Duration = one,
    cluster.no_rejoin: bool = one,
    storage.idle_close: Duration = one,
    storage.wal_form: WalForm = one,
    storage.max_open: usize = one,
    client.max_connections: Option<usize> = optional,
    client.max_live: u64 = one,
    client.client_timeout: Duration = one,
    client.long_poll: Duration = one,
    client.sse_life: Duration = one,
    process.drain_timeout: Duration = one,
    client.allow_loopback_webhooks: bool = one,
    cluster.cluster_secret_file: Option<PathBuf> = optional,
    admin.admin_token_file: Option<PathBuf> = optional,
    cluster.snapshot_every: u64 = one,
    telemetry.log_format: LogFormat = one,
    process.dump_config: bool = one,
    process.exit_with_stdin: bool = one,
}

fn one<T: Clone + Send + Sync + 'static>(matches: &ArgMatches, id: &str) -> Result<T, clap::Error> {
    let missing = || clap::Error::raw(ErrorKind::MissingRequiredArgument, format!("`{id}` is required"));
    matches.get_one(id).cloned().ok_or_else(missing)
}

fn optional<T: Clone + Send + Sync + 'static>(
    matches: &ArgMatches,
    id: &str,
) -> Result<Option<T>, clap::Error> {
    Ok(matches.get_one(id).cloned())
}

fn many<T: Clone + Send + Sync + 'static>(matches: &ArgMatches, id: &str) -> Result<Vec<T>, clap::Error> {
    Ok(matches.get_many::<T>(id).into_iter().flatten().cloned().collect())
}

impl Args for ServeArgs {
    fn group_id() -> Option<Id> {
        Some(Id::from("ServeArgs"))
    }

    fn augment_args(command: Command) -> Command {
        add_released_flags(command, &Settings::augment_args(Command::new("serve")))
    }

    fn augment_args_for_update(command: Command) -> Command {
        add_released_flags(command, &Settings::augment_args_for_update(Command::new("serve")))
    }
}

fn add_released_flags(command: Command, serve: &Command) -> Command {
    let is_released = |arg: &&Arg| RELEASED_FLAGS.contains(&arg.get_id().as_str());
    command
        .args(serve.get_arguments().filter(is_released).cloned())
        .group(ArgGroup::new("ServeArgs").multiple(true).args(RELEASED_FLAGS.iter().copied()))
        .about("Arguments of `headwater serve`")
        .after_long_help(limits::help())
}

impl ServeArgs {
    /// Validates the flags and returns the configuration.
    pub fn config(self) -> Result<ServeConfig, ConfigError> {
        let settings = self.apply(DEFAULTS.clone());
        settings.check()?;
        Ok(ServeConfig::of(&settings))
    }
}

/// The configuration of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ServeConfig {
    /// Stable node ID.
    pub node: NodeId,
    /// Data directory.
    pub data: PathBuf,
    /// URL of the shared store.
    pub store: String,
    /// Listen address for client traffic.
    pub listen: SocketAddr,
    /// Base URL advertised to clients; `None` uses the bound address.
    pub advertise: Option<String>,
    /// Listen address for the admin API.
    pub admin: SocketAddr,
    /// Listen address for peer traffic.
    pub peer: SocketAddr,
    /// `HOST:PORT` advertised to peers; `None` uses the bound address.
    pub advertise_peer: Option<String>,
    /// `HOST:PORT` of nodes to join through.
    pub join: Vec<String>,
    /// Capacity weight at the first registration.
    pub slots: u32,
    /// Labels at the first registration.
    pub labels: BTreeMap<String, String>,
    /// How requests reach the owner.
    pub routing: Routing,
    /// Number of Raft voters.
    pub voters: usize,
    /// Time without heartbeats after which this node is evicted.
    #[serde(serialize_with = "as_duration")]
    pub evict_after: Duration,
    /// Exit instead of registering again.
    pub no_rejoin: bool,
    /// Idle time after which an open stream is released.
    #[serde(serialize_with = "as_duration")]
    pub idle_close: Duration,
    /// Write-ahead log format on a `file://` store.
    pub wal_form: WalForm,
    /// Maximum number of open streams.
    pub max_open: usize,
    /// Maximum number of client connections; `None` derives it from the open file limit.
    pub max_connections: Option<usize>,
    /// Maximum number of live readers.
    pub max_live: u64,
    /// Timeout for idle connections and for reading request headers and body.
    #[serde(serialize_with = "as_duration")]
    pub client_timeout: Duration,
    /// Maximum time a long-poll request waits for data.
    #[serde(serialize_with = "as_duration")]
    pub long_poll: Duration,
    /// Maximum duration of a server-sent events response.
    #[serde(serialize_with = "as_duration")]
    pub sse_life: Duration,
    /// Timeout for transferring and releasing streams at shutdown. Zero keeps them for the next start.
    #[serde(serialize_with = "as_duration")]
    pub drain_timeout: Duration,
    /// Allow webhooks to loopback addresses.
    pub allow_loopback_webhooks: bool,
    /// File containing the cluster secret.
    pub cluster_secret_file: Option<PathBuf>,
    /// File containing the admin token.
    pub admin_token_file: Option<PathBuf>,
    /// Number of metadata log entries between snapshots.
    pub snapshot_every: u64,
    /// Log output format.
    pub log_format: LogFormat,
}

impl ServeConfig {
    /// A default configuration that listens on ephemeral loopback ports.
    pub fn local(node: NodeId, data: impl Into<PathBuf>, store: impl Into<String>) -> ServeConfig {
        let any = SocketAddr::from(([127, 0, 0, 1], 0));
        let data = data.into();
        let store = store.into();
        ServeConfig { node, data, store, listen: any, admin: any, peer: any, ..ServeConfig::of(&DEFAULTS) }
    }

    /// Validates value ranges and combinations of settings.
    pub fn check(&self) -> Result<(), ConfigError> {
        self.to_settings().check_values()
    }

    /// The base URL for clients, once the listener is bound.
    pub fn advertise_for(&self, bound: SocketAddr) -> Result<String, ConfigError> {
        self.to_settings().advertise_for(bound)
    }

    /// `HOST:PORT` for other nodes, once the peer listener is bound.
    pub fn advertise_peer_for(&self, bound: SocketAddr) -> Result<String, ConfigError> {
        self.to_settings().advertise_peer_for(bound)
    }

    fn of(settings: &Settings) -> ServeConfig {
        let args = ServeArgs::of(settings);
        ServeConfig {
            node: settings.node_id(),
            labels: settings.labels(),
            data: args.data,
            store: args.store,
            listen: args.listen,
            advertise: args.advertise,
            admin: args.admin,
            peer: args.peer,
            advertise_peer: args.advertise_peer,
            join: args.join,
            slots: args.slots,
            routing: args.routing,
            voters: args.voters,
            evict_after: args.evict_after,
            no_rejoin: args.no_rejoin,
            idle_close: args.idle_close,
            wal_form: args.wal_form,
            max_open: args.max_open,
            max_connections: args.max_connections,
            max_live: args.max_live,
            client_timeout: args.client_timeout,
            long_poll: args.long_poll,
            sse_life: args.sse_life,
            drain_timeout: args.drain_timeout,
            allow_loopback_webhooks: args.allow_loopback_webhooks,
            cluster_secret_file: args.cluster_secret_file,
            admin_token_file: args.admin_token_file,
            snapshot_every: args.snapshot_every,
            log_format: args.log_format,
        }
    }

    fn into_args(self) -> ServeArgs {
        ServeArgs {
            node_id: self.node.0,
            label: vec![self.labels.into_iter().collect()],
            data: self.data,
            store: self.store,
            listen: self.listen,
            advertise: self.advertise,
            admin: self.admin,
            peer: self.peer,
            advertise_peer: self.advertise_peer,
            join: self.join,
            slots: self.slots,
            routing: self.routing,
            voters: self.voters,
            evict_after: self.evict_after,
            no_rejoin: self.no_rejoin,
            idle_close: self.idle_close,
            wal_form: self.wal_form,
            max_open: self.max_open,
            max_connections: self.max_connections,
            max_live: self.max_live,
            client_timeout: self.client_timeout,
            long_poll: self.long_poll,
            sse_life: self.sse_life,
            drain_timeout: self.drain_timeout,
            allow_loopback_webhooks: self.allow_loopback_webhooks,
            cluster_secret_file: self.cluster_secret_file,
            admin_token_file: self.admin_token_file,
            snapshot_every: self.snapshot_every,
            log_format: self.log_format,
            dump_config: false,
            exit_with_stdin: false,
        }
    }

    fn to_settings(&self) -> Settings {
        self.clone().into_args().apply(DEFAULTS.clone())
    }
}

static DEFAULTS: LazyLock<Settings> = LazyLock::new(|| parse(&[]).expect("the defaults are valid"));

/// Parses flags, with placeholders for the required ones. Ignores environment variables.
fn parse(flags: &[&str]) -> Result<Settings, ConfigError> {
    let given = matches(command(), flags)?;
    let defaults = SingleDefaults::new(&given, Platform { data: ".".to_owned(), ..Platform::default() })?;
    let given = matches(defaults.apply(command()), flags)?;
    Settings::from_arg_matches(&given).map_err(|error| ConfigError(error.to_string()))
}

fn command() -> Command {
    Settings::augment_args(Command::new("serve")).mut_args(|arg| arg.env(None))
}

fn matches(command: Command, flags: &[&str]) -> Result<ArgMatches, ConfigError> {
    let required = ["serve", "--node-id=0", "--data=.", "--store=memory://"];
    command.try_get_matches_from(required.iter().chain(flags)).map_err(|error| ConfigError(error.to_string()))
}

/// Combines `config` with flags that it lacks, such as `["--peer-rtt", "300ms"]`.
pub fn settings(mut config: ServeConfig, flags: &[&str]) -> Result<Settings, ConfigError> {
    let mut names = flags.iter().filter_map(|flag| flag.strip_prefix("--")?.split('=').next());
    if let Some(name) = names.find(|name| RELEASED_FLAGS.contains(&name.replace('-', "_").as_str())) {
        return Err(ConfigError(format!("--{name} must be set in `ServeConfig`")));
    }
    let settings = parse(flags)?;
    // `--single` has another default.
    if config.drain_timeout == DEFAULTS.process.drain_timeout {
        config.drain_timeout = settings.process.drain_timeout;
    }
    Ok(config.into_args().apply(settings))
}

/// The components of a running node.
pub struct Parts {
    /// The node's configuration.
    pub config: ServeConfig,
    /// Clock, network and disk.
    pub env: Env,
    /// The replicated metadata.
    pub metadata: Metadata,
    /// The policy runtime.
    pub policies: Arc<Policies>,
    /// The shared store.
    pub store: Store,
    /// The node's lifecycle phase.
    pub phase: watch::Sender<Phase>,
    /// The streams of the current session. `None` between sessions.
    pub streams: Arc<ArcSwapOption<Streams>>,
    /// Progress and counters of transfers.
    pub movement: Arc<Movement>,
    /// Progress of the rebalance started on this node.
    pub rebalance: Rebalance,
    /// Handles client requests.
    pub frontend: Frontend,
    /// The subscription service.
    pub subscriptions: Subscriptions,
    /// Base URL for clients.
    pub address: String,
    /// Identity of the data directory lock.
    pub lock: LockIdentity,
    /// Random identifier of this process.
    pub nonce: u128,
}

impl Parts {
    fn of(components: &Components) -> Parts {
        Parts {
            config: ServeConfig::of(&components.settings),
            env: components.env.clone(),
            metadata: components.metadata.clone(),
            policies: components.policies.clone(),
            store: components.stores.main.clone(),
            phase: components.phase.clone(),
            streams: components.streams.clone(),
            movement: components.movement.clone(),
            rebalance: components.rebalance.clone(),
            frontend: components.frontend.clone(),
            subscriptions: components.subscriptions.clone(),
            address: components.address.clone(),
            lock: components.lock.clone(),
            nonce: components.nonce,
        }
    }
}

impl Node {
    /// Starts everything up to and including Raft. `store` overrides the configured store.
    pub async fn start(config: ServeConfig, env: Env, store: Option<Store>) -> Result<Node, NodeError> {
        crate::start(config.to_settings(), env, store.map(Into::into)).await
    }

    /// The node's components.
    pub fn parts(&self) -> &Arc<Parts> {
        self.released.get_or_init(|| Arc::new(Parts::of(&self.parts)))
    }
}
