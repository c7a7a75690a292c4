//! The command-line flags of `headwater serve`.

use super::{ConfigError, LogFormat, Routing, ServeConfig, WalForm};
use clap::Args;
use headwater_metadata::NodeId;
use headwater_node_api::values::{LabelList, advertised, duration, label_list, labels, listen, peer};
use headwater_node_protocol::limits;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

/// Arguments of `headwater serve`.
#[derive(Args, Clone, Debug)]
#[command(after_long_help = limits::help())]
pub struct ServeArgs {
    /// Stable node ID, unique within the cluster.
    #[arg(long, env = "HEADWATER_NODE_ID", value_name = "N")]
    pub node_id: u64,
    /// Directory for the Raft log and snapshots. Only one process can use it at a time.
    #[arg(long, env = "HEADWATER_DATA", value_name = "DIR")]
    pub data: PathBuf,
    /// Shared store: ./path, file:///path, s3://bucket/prefix, az://container/prefix, gs://bucket/prefix, or
    /// memory:// (single node, not persistent).
    #[arg(long, env = "HEADWATER_STORE", value_name = "URL", value_parser = crate::input::store_url)]
    pub store: String,
    /// Listen address for client traffic.
    #[arg(long, env = "HEADWATER_LISTEN", value_name = "ADDR", default_value = "127.0.0.1:4437", value_parser = listen)]
    pub listen: SocketAddr,
    /// Base URL advertised to clients. Defaults to the listen address. An https:// URL requires --tls-cert or
    /// a TLS-terminating proxy.
    #[arg(long, env = "HEADWATER_ADVERTISE", value_name = "URL", value_parser = advertised)]
    pub advertise: Option<String>,
    /// Listen address for the admin API.
    #[arg(long, env = "HEADWATER_ADMIN", value_name = "ADDR", default_value = "127.0.0.1:4537", value_parser = listen)]
    pub admin: SocketAddr,
    /// Listen address for peer traffic.
    #[arg(long, env = "HEADWATER_PEER", value_name = "ADDR", default_value = "127.0.0.1:4637", value_parser = listen)]
    pub peer: SocketAddr,
    /// Peer address advertised to other nodes. Defaults to the peer listen address.
    #[arg(long, env = "HEADWATER_ADVERTISE_PEER", value_name = "URL", value_parser = peer)]
    pub advertise_peer: Option<String>,
    /// Peer address of an existing cluster member to join through. Can be repeated.
    #[arg(long, env = "HEADWATER_JOIN", value_name = "URL", value_delimiter = ',', value_parser = peer)]
    pub join: Vec<String>,
    /// Capacity weight, applied when the node first registers. A node with 0 slots is assigned no streams.
    #[arg(long, env = "HEADWATER_SLOTS", value_name = "N", default_value_t = 1)]
    pub slots: u32,
    /// Comma-separated labels, applied when the node first registers. Can be repeated. An item without `=`
    /// continues the previous value.
    #[arg(long, env = "HEADWATER_LABEL", value_name = "K=V", value_parser = label_list)]
    pub label: Vec<LabelList>,
    /// Whether to redirect or forward requests for streams that another node owns.
    #[arg(long, env = "HEADWATER_ROUTING", value_enum, default_value_t)]
    pub routing: Routing,
    /// Number of Raft voters; other nodes are learners.
    #[arg(long, env = "HEADWATER_VOTERS", value_name = "N", default_value_t = 3)]
    pub voters: usize,
    /// Evict this node after it misses heartbeats for this long (at least 1s). May differ between nodes.
    #[arg(long, env = "HEADWATER_EVICT_AFTER", value_name = "TIME", default_value = "5s", value_parser = duration)]
    pub evict_after: Duration,
    /// Exit with code 4 instead of registering again when the session is evicted or sealed.
    #[arg(long, env = "HEADWATER_NO_REJOIN", value_parser = clap::builder::FalseyValueParser::new())]
    pub no_rejoin: bool,
    /// Release an open stream after it has been idle for this long.
    #[arg(long, env = "HEADWATER_IDLE_CLOSE", value_name = "TIME", default_value = "10m", value_parser = duration)]
    pub idle_close: Duration,
    /// Write-ahead log format on a file:// store.
    #[arg(long, env = "HEADWATER_WAL_FORM", value_enum, default_value_t)]
    pub wal_form: WalForm,
    /// Maximum number of open streams. Least recently used streams are released first. A --memory-limit below
    /// 800MiB lowers the default.
    #[arg(long, env = "HEADWATER_MAX_OPEN", value_name = "N", default_value_t = crate::memory::DEFAULT_MAX_OPEN)]
    pub max_open: usize,
    /// Maximum number of client connections. Defaults to 7/8 of the open file limit.
    #[arg(long, env = "HEADWATER_MAX_CONNECTIONS", value_name = "N")]
    pub max_connections: Option<usize>,
    /// Maximum number of live readers (long-poll and SSE combined).
    #[arg(long, env = "HEADWATER_MAX_LIVE", value_name = "N", default_value_t = limits::MAX_LIVE)]
    pub max_live: u64,
    /// Timeout for idle connections, for reading request headers and between request body chunks. A stalled
    /// response write times out after twice this value.
    #[arg(long, env = "HEADWATER_CLIENT_TIMEOUT", value_name = "TIME", default_value = "30s", value_parser = duration)]
    pub client_timeout: Duration,
    /// Maximum time a long-poll request waits for data.
    #[arg(long, env = "HEADWATER_LONG_POLL", value_name = "TIME", default_value = "25s", value_parser = duration)]
    pub long_poll: Duration,
    /// Maximum duration of a server-sent events response, after which the client reconnects.
    #[arg(long, env = "HEADWATER_SSE_LIFE", value_name = "TIME", default_value = "60s", value_parser = duration)]
    pub sse_life: Duration,
    /// Timeout at shutdown for transferring streams to other nodes and releasing the rest. With 0s the node
    /// exits immediately, and keeps its streams if it restarts within --evict-after.
    #[arg(long, env = "HEADWATER_DRAIN_TIMEOUT", value_name = "TIME", default_value = "15s", value_parser = duration)]
    pub drain_timeout: Duration,
    /// Allow subscription webhooks to loopback addresses, including over plain HTTP, for testing and
    /// development. By default, webhooks require HTTPS and a public address.
    #[arg(long, env = "HEADWATER_ALLOW_LOOPBACK_WEBHOOKS", value_parser = clap::builder::FalseyValueParser::new())]
    pub allow_loopback_webhooks: bool,
    /// File containing the secret shared by all nodes. Required unless --peer is a loopback address.
    #[arg(long, env = "HEADWATER_CLUSTER_SECRET_FILE", value_name = "FILE")]
    pub cluster_secret_file: Option<PathBuf>,
    /// File containing the bearer token for the admin API. Required unless --admin is a loopback address.
    #[arg(long, env = "HEADWATER_ADMIN_TOKEN_FILE", value_name = "FILE")]
    pub admin_token_file: Option<PathBuf>,
    /// Number of metadata log entries between snapshots.
    #[arg(long, env = "HEADWATER_SNAPSHOT_EVERY", value_name = "N", default_value_t = 5_000, hide = true)]
    pub snapshot_every: u64,
    /// Format of the logs on stderr. Set the log level with HEADWATER_LOG, for example `info` or
    /// `headwater=debug`.
    #[arg(long, env = "HEADWATER_LOG_FORMAT", value_enum, default_value_t)]
    pub log_format: LogFormat,
    /// Print the effective configuration as JSON and exit.
    #[arg(long)]
    pub dump_config: bool,
    /// Exit when stdin is closed, so that the node does not outlive its parent process.
    #[arg(long, hide = true)]
    pub exit_with_stdin: bool,
}

impl ServeArgs {
    /// Validates the flags and returns the configuration.
    pub fn config(self) -> Result<ServeConfig, ConfigError> {
        let labels = labels(self.label.into_iter().flatten()).map_err(ConfigError)?;
        let config = ServeConfig {
            node: NodeId(self.node_id),
            data: self.data,
            store: self.store,
            listen: self.listen,
            advertise: self.advertise,
            admin: self.admin,
            peer: self.peer,
            advertise_peer: self.advertise_peer,
            join: self.join,
            slots: self.slots,
            labels,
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
        };
        config.check()?;
        Ok(config)
    }
}
