//! The flags of `headwater serve`, by subject. Field names are the keys of `--dump-config`.

use crate::addresses;
use crate::config::{LogFormat, WalForm};
use crate::memory::MemoryLimit;
use clap::parser::ValueSource;
use clap::{ArgMatches, Args, Command, FromArgMatches, ValueEnum};
use headwater_node_admin_api::values::{
    LabelList, advertised, duration, label_list, listen, peer, show_duration, size,
};
use headwater_node_http::Routing;
use headwater_node_protocol::limits;
use headwater_node_traces::Endpoint;
use ipnet::IpNet;
use serde::{Serialize, Serializer};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

/// Identity and capacity of the node.
#[derive(Args, Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct NodeFlags {
    /// Stable node ID, unique within the cluster. Required without --single, which makes the default 1.
    #[arg(long, env = "HEADWATER_NODE_ID", value_name = "N")]
    #[serde(rename = "node")]
    pub node_id: u64,
    /// Directory for the Raft log and all metadata, which can take gigabytes. Only one process can use it at a time.
    /// Required without --single, which makes the default headwater-data in the working directory or, if that is not
    /// writable, in TMPDIR or /tmp.
    #[arg(long, env = "HEADWATER_DATA", value_name = "DIR")]
    pub data: PathBuf,
    /// Capacity weight. A node with 0 slots is assigned no streams. A changed value applies at the next start, and an
    /// unchanged or omitted one never undoes `headwater slots`.
    #[arg(long, env = "HEADWATER_SLOTS", value_name = "N", default_value_t = 1)]
    pub slots: u32,
    /// Comma-separated labels. Can be repeated. An item without `=` continues the previous value. A new, changed
    /// or omitted label applies at the next start, and an unchanged or omitted one never undoes `headwater label`.
    #[arg(long, env = "HEADWATER_LABEL", value_name = "K=V", value_parser = label_list)]
    #[serde(rename = "labels", serialize_with = "as_labels")]
    pub label: Vec<LabelList>,
}

/// The store, the WAL and open streams.
#[derive(Args, Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct StorageFlags {
    /// Shared store: ./path, file:///path, s3://bucket/prefix, az://container/prefix, gs://bucket/prefix,
    /// postgres://user@host/database, or memory:// (single node, not persistent).
    #[arg(long, env = "HEADWATER_STORE", hide_env_values = true, value_name = "URL", value_parser = crate::input::store_url)]
    pub store: String,
    /// Separate store for this node's write-ahead log, such as a database with lower latency than --store. Every
    /// node must be able to reach it. Change it by rolling restart.
    #[arg(long, env = "HEADWATER_WAL_STORE", hide_env_values = true, value_name = "URL", value_parser = crate::input::store_url)]
    pub wal_store: Option<String>,
    /// Write-ahead log format on a file:// store.
    #[arg(long, env = "HEADWATER_WAL_FORM", value_enum, default_value_t)]
    pub wal_form: WalForm,
    /// Minimum average time between WAL writes unless a batch is full, up to 1s. An idle node writes at once. A
    /// higher value lowers the request cost and raises append latency. The default depends on the store of the WAL
    /// [default: 50ms on a bucket, 5ms on S3 Express, otherwise 0s].
    #[arg(long, env = "HEADWATER_WAL_INTERVAL", value_name = "TIME", value_parser = duration)]
    #[serde(serialize_with = "optional_duration")]
    pub wal_interval: Option<Duration>,
    /// Release an open stream after it has been idle for this long.
    #[arg(long, env = "HEADWATER_IDLE_CLOSE", value_name = "TIME", default_value = "10m", value_parser = duration)]
    #[serde(serialize_with = "as_duration")]
    pub idle_close: Duration,
    /// Release a stream that a writer has closed after it has been idle for this long [default: 8s, or --idle-close
    /// if that is set].
    #[arg(long, env = "HEADWATER_FINISHED_CLOSE", value_name = "TIME", value_parser = duration)]
    #[serde(serialize_with = "optional_duration")]
    pub finished_close: Option<Duration>,
    /// Maximum number of open streams. Least recently used streams are released first. A --memory-limit below
    /// 800MiB lowers the default.
    #[arg(long, env = "HEADWATER_MAX_OPEN", value_name = "N", default_value_t = crate::memory::DEFAULT_MAX_OPEN)]
    pub max_open: usize,
}

/// The client listener.
#[derive(Args, Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct ClientFlags {
    /// Listen address for client traffic. An address such as :4437 accepts IPv4 and, if the host has it, IPv6. With
    /// --single, that is the default, at the port in the variable PORT if it is set.
    #[arg(long, env = "HEADWATER_LISTEN", value_name = "ADDR", default_value = "127.0.0.1:4437", value_parser = listen)]
    pub listen: SocketAddr,
    /// Base URL advertised to clients. Defaults to the listen address. An https:// URL requires --tls-cert or
    /// a TLS-terminating proxy. Not needed with --single.
    #[arg(long, env = "HEADWATER_ADVERTISE", value_name = "URL", value_parser = advertised)]
    pub advertise: Option<String>,
    /// Additional base URL that a routing policy can redirect clients to, such as
    /// internal=http://10.0.0.1:4437. Can be repeated.
    #[arg(long, env = "HEADWATER_ADVERTISE_NAMED", value_name = "NAME=URL", value_delimiter = ',', value_parser = addresses::named_address)]
    #[serde(serialize_with = "as_map")]
    pub advertise_named: Vec<(String, String)>,
    /// Whether to redirect or forward requests for streams that another node owns.
    #[arg(long, env = "HEADWATER_ROUTING", value_enum, default_value_t)]
    pub routing: Routing,
    /// Address or network of a proxy whose X-Forwarded-For header gives routing policies the client address.
    /// Can be repeated.
    #[arg(long, env = "HEADWATER_TRUSTED_PROXY", value_name = "CIDR", value_delimiter = ',', value_parser = addresses::network)]
    #[serde(serialize_with = "as_strings")]
    pub trusted_proxy: Vec<IpNet>,
    /// Maximum number of client connections. Defaults to 7/8 of the open file limit.
    #[arg(long, env = "HEADWATER_MAX_CONNECTIONS", value_name = "N")]
    pub max_connections: Option<usize>,
    /// Maximum number of live readers (long-poll and SSE combined).
    #[arg(long, env = "HEADWATER_MAX_LIVE", value_name = "N", default_value_t = limits::MAX_LIVE)]
    pub max_live: u64,
    /// Maximum size of a catch-up read response. Clients continue from its Stream-Next-Offset. Responses are
    /// streamed, so a higher value does not buffer more data.
    #[arg(long, env = "HEADWATER_MAX_CATCH_UP", value_name = "SIZE", default_value = "256MiB", value_parser = size)]
    pub max_catch_up: u64,
    /// Timeout for reading request headers and between request body chunks. A stalled response write times out
    /// after twice this value, and an idle connection after three times.
    #[arg(long, env = "HEADWATER_CLIENT_TIMEOUT", value_name = "TIME", default_value = "30s", value_parser = duration)]
    #[serde(serialize_with = "as_duration")]
    pub client_timeout: Duration,
    /// Maximum time a long-poll request waits for data.
    #[arg(long, env = "HEADWATER_LONG_POLL", value_name = "TIME", default_value = "25s", value_parser = duration)]
    #[serde(serialize_with = "as_duration")]
    pub long_poll: Duration,
    /// Maximum duration of a server-sent events response, after which the client reconnects.
    #[arg(long, env = "HEADWATER_SSE_LIFE", value_name = "TIME", default_value = "60s", value_parser = duration)]
    #[serde(serialize_with = "as_duration")]
    pub sse_life: Duration,
    /// Allow subscription webhooks to loopback addresses, including over plain HTTP, for testing and
    /// development. By default, webhooks require HTTPS and a public address.
    #[arg(long, env = "HEADWATER_ALLOW_LOOPBACK_WEBHOOKS", value_parser = crate::input::switch)]
    pub allow_loopback_webhooks: bool,
}

/// The admin listener.
#[derive(Args, Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct AdminFlags {
    /// Listen address for the admin API. With --single and an admin token, the default is :4537.
    #[arg(long, env = "HEADWATER_ADMIN", value_name = "ADDR", default_value = "127.0.0.1:4537", value_parser = listen)]
    pub admin: SocketAddr,
    /// File containing the bearer token for the admin API. Defaults to the token in HEADWATER_ADMIN_TOKEN.
    /// Required, with at least 32 characters, unless --admin is a loopback address. Without one, a node with --auth
    /// required generates the file `admin-token` in its data directory.
    #[arg(long, env = "HEADWATER_ADMIN_TOKEN_FILE", hide_env_values = true, value_name = "FILE")]
    pub admin_token_file: Option<PathBuf>,
    /// File containing a bearer token for GET requests and dry runs on the admin API. Defaults to the token in
    /// HEADWATER_ADMIN_READ_TOKEN. Requires an admin token.
    #[arg(long, env = "HEADWATER_ADMIN_READ_TOKEN_FILE", hide_env_values = true, value_name = "FILE")]
    pub admin_read_token_file: Option<PathBuf>,
    /// Serve the admin API on the client listener too, at `/__ds/admin/` and `/__ds/metrics`, without the dashboard.
    /// Requires an admin token. Each admin token needs at least 32 characters.
    #[arg(long, env = "HEADWATER_PUBLIC_ADMIN", value_parser = crate::input::switch)]
    pub public_admin: bool,
}

/// The peer listener, Raft and sessions.
#[derive(Args, Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct ClusterFlags {
    /// Listen address for peer traffic. With --single and a cluster secret, the default is :4637.
    #[arg(long, env = "HEADWATER_PEER", value_name = "ADDR", default_value = "127.0.0.1:4637", value_parser = listen)]
    pub peer: SocketAddr,
    /// Peer address advertised to other nodes. Defaults to the peer listen address. With --auto-restore, the address
    /// of the host's name replaces a wildcard.
    #[arg(long, env = "HEADWATER_ADVERTISE_PEER", value_name = "URL", value_parser = peer)]
    pub advertise_peer: Option<String>,
    /// Peer address of an existing cluster member to join through. Can be repeated.
    #[arg(long, env = "HEADWATER_JOIN", value_name = "URL", value_delimiter = ',', value_parser = peer)]
    pub join: Vec<String>,
    /// Number of Raft voters; other nodes are learners.
    #[arg(long, env = "HEADWATER_VOTERS", value_name = "N", default_value_t = 3)]
    pub voters: usize,
    /// Run as one container, which needs only --store and secrets. Turns on --auto-restore, and changes the defaults of
    /// --node-id, --data, --listen, --admin, --peer, --auth and --drain-timeout. Requires HEADWATER_APP_TOKEN,
    /// HEADWATER_ADMIN_TOKEN or --jwks, unless you set --auth. Every secret needs at least 32 characters. A process that
    /// is replaced stands by instead of exiting.
    #[arg(long, env = "HEADWATER_SINGLE", value_parser = crate::input::switch)]
    pub single: bool,
    /// Run a cluster of one node that needs no volume. With an empty data directory, take over from a previous process
    /// that still runs, or else restore from the store. Implies --voters 1. Cannot be turned off with --single.
    #[arg(long, env = "HEADWATER_AUTO_RESTORE", value_parser = crate::input::switch)]
    pub auto_restore: bool,
    /// When other nodes take over the streams of this node. May differ between nodes. The default is `fast`, or
    /// `timeout` if you set --evict-after or --drain-timeout 0s.
    #[arg(long, env = "HEADWATER_FAILOVER", value_name = "MODE", value_enum)]
    pub failover: Option<Failover>,
    /// Evict this node after it misses heartbeats for this long (at least 1s). May differ between nodes. Setting
    /// this also selects --failover timeout, unless you set that flag too.
    #[arg(long, env = "HEADWATER_EVICT_AFTER", value_name = "TIME", default_value = "5s", value_parser = duration)]
    #[serde(serialize_with = "as_duration")]
    pub evict_after: Duration,
    /// Do not move streams away from a node with a broken link, slow store access or a lagging log. Set it on
    /// every node.
    #[arg(long, env = "HEADWATER_NO_SET_ASIDE", value_parser = crate::input::switch)]
    pub no_set_aside: bool,
    /// Exit with code 4 instead of registering again when the session is evicted or sealed.
    #[arg(long, env = "HEADWATER_NO_REJOIN", value_parser = crate::input::switch)]
    pub no_rejoin: bool,
    /// Longest round trip between nodes, up to 400ms. Needed above 150ms, with the same value on every node.
    /// Slows leader failover, and requires an --evict-after of at least 16 times this value.
    #[arg(long, env = "HEADWATER_PEER_RTT", value_name = "TIME", value_parser = duration)]
    #[serde(serialize_with = "optional_duration")]
    pub peer_rtt: Option<Duration>,
    /// File containing the secret shared by all nodes. Defaults to the secret in HEADWATER_CLUSTER_SECRET.
    /// Required, with at least 32 characters, unless --peer is a loopback address.
    #[arg(long, env = "HEADWATER_CLUSTER_SECRET_FILE", hide_env_values = true, value_name = "FILE")]
    pub cluster_secret_file: Option<PathBuf>,
    /// File containing a second cluster secret, which is accepted but not sent. For rotating the secret by
    /// rolling restarts. Defaults to the secret in HEADWATER_SECONDARY_SECRET.
    #[arg(long, env = "HEADWATER_SECONDARY_SECRET_FILE", hide_env_values = true, value_name = "FILE")]
    pub secondary_secret_file: Option<PathBuf>,
    /// Number of metadata log entries between snapshots.
    #[arg(long, env = "HEADWATER_SNAPSHOT_EVERY", value_name = "N", default_value_t = 5_000, hide = true)]
    pub snapshot_every: u64,
}

/// When a node that has failed is evicted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum Failover {
    /// As soon as its peers find it unreachable, and after --evict-after at the latest.
    Fast,
    /// Only after --evict-after.
    Timeout,
}

/// Which flags were set, even if to their defaults.
#[derive(Clone, Copy, Debug)]
pub struct Explicit {
    /// The default of `--failover` is then `timeout`.
    pub evict_after: bool,
    /// It is then the default of `--finished-close`.
    pub idle_close: bool,
    /// It must then agree with `--auto-restore`.
    pub voters: bool,
    /// `--single` then starts without a credential.
    pub auth: bool,
    /// A temporary directory is then no reason for a warning.
    pub data: bool,
}

impl FromArgMatches for Explicit {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Explicit, clap::Error> {
        let is_set = |flag| matches.value_source(flag).is_some_and(|it| it != ValueSource::DefaultValue);
        Ok(Explicit {
            evict_after: is_set("evict_after"),
            idle_close: is_set("idle_close"),
            voters: is_set("voters"),
            auth: is_set("auth"),
            data: is_set("data"),
        })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Explicit::from_arg_matches(matches).map(|explicit| *self = explicit)
    }
}

impl Args for Explicit {
    fn augment_args(command: Command) -> Command {
        command
    }

    fn augment_args_for_update(command: Command) -> Command {
        command
    }
}

/// Logs and traces.
#[derive(Args, Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct TelemetryFlags {
    /// Format of the logs on stderr. Set the log level with HEADWATER_LOG, for example `info` or
    /// `headwater=debug`.
    #[arg(long, env = "HEADWATER_LOG_FORMAT", value_enum, default_value_t)]
    pub log_format: LogFormat,
    /// URL of an OpenTelemetry collector that accepts OTLP/HTTP, such as http://localhost:4318. Turns on traces.
    #[arg(long, env = "HEADWATER_OTLP_ENDPOINT", value_name = "URL")]
    #[serde(serialize_with = "optional_endpoint")]
    pub otlp_endpoint: Option<Endpoint>,
    /// Share of requests to trace, from 0 to 1. A request with a traceparent header follows its sampled flag.
    #[arg(long, env = "HEADWATER_OTLP_SAMPLE_RATIO", value_name = "RATIO", default_value = "1", value_parser = ratio)]
    pub otlp_sample_ratio: f64,
    /// Keep no rates per stream. `headwater top` and policies then lack this node's part of the traffic.
    #[arg(long, env = "HEADWATER_NO_TRAFFIC_STATS", value_parser = crate::input::switch)]
    pub no_traffic_stats: bool,
}

/// Memory and lifetime of the process.
#[derive(Args, Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct ProcessFlags {
    /// Memory that the node should stay within, at least 128MiB. Sizes its caches and queues; overload gets
    /// 503. `auto` uses the cgroup's limit, or the RAM of a small machine; `none` sets no limit.
    #[arg(long, env = "HEADWATER_MEMORY_LIMIT", value_name = "SIZE", default_value = "auto")]
    pub memory_limit: MemoryLimit,
    /// Timeout at shutdown for transferring streams to other nodes and releasing the rest. With 0s the node
    /// exits immediately, and keeps its streams if it restarts within --evict-after. With --single, the default is 3s.
    #[arg(long, env = "HEADWATER_DRAIN_TIMEOUT", value_name = "TIME", default_value = "15s", value_parser = duration)]
    #[serde(serialize_with = "as_duration")]
    pub drain_timeout: Duration,
    /// Print the effective configuration as JSON and exit.
    #[arg(long)]
    #[serde(skip)]
    pub dump_config: bool,
    /// Exit when stdin is closed, so that the node does not outlive its parent process.
    #[arg(long, hide = true)]
    #[serde(skip)]
    pub exit_with_stdin: bool,
}

pub(crate) fn as_duration<S: Serializer>(duration: &Duration, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&show_duration(*duration))
}

fn optional_duration<S: Serializer>(duration: &Option<Duration>, serializer: S) -> Result<S::Ok, S::Error> {
    duration.map(show_duration).serialize(serializer)
}

fn ratio(text: &str) -> Result<f64, &'static str> {
    text.parse().ok().filter(|ratio| (0.0..=1.0).contains(ratio)).ok_or("expected a number from 0 to 1")
}

fn optional_endpoint<S: Serializer>(endpoint: &Option<Endpoint>, serializer: S) -> Result<S::Ok, S::Error> {
    endpoint.as_ref().map(Endpoint::to_string).serialize(serializer)
}

fn as_map<S: Serializer>(pairs: &[(String, String)], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_map(pairs.iter().cloned())
}

fn as_strings<S: Serializer>(networks: &[IpNet], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(networks.iter().map(IpNet::to_string))
}

fn as_labels<S: Serializer>(lists: &[LabelList], serializer: S) -> Result<S::Ok, S::Error> {
    as_map(&lists.concat(), serializer)
}
