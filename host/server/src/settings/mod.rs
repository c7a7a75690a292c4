//! The settings of a node: all flags of `headwater serve`, their validation, and the settings of the
//! components that follow from them.

mod access;
mod flags;
mod mode;
mod parse;
mod secrets;
mod single;

pub(crate) use mode::Mode;
pub use single::{Platform, SingleDefaults};

use crate::addresses;
use crate::config::ConfigError;
use crate::memory;
use crate::peer_rtt::raft_heartbeat;
use crate::tls::TlsFlags;
use access::AuthFlags;
use clap::Args;
use flags::{
    AdminFlags, ClientFlags, ClusterFlags, Explicit, Failover, NodeFlags, ProcessFlags, StorageFlags,
    TelemetryFlags,
};
use headwater_node_admin_api::values::{
    advertise_listener, advertised, is_wildcard, labels, peer, show_duration,
};
use headwater_node_env::Env;
use headwater_node_metadata::{MAX_WAL_STORE_URL, NodeId};
use headwater_node_protocol::limits;
use serde::Serialize;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

/// A read without a lease may wait for one interval and one write, and times out after two seconds.
const MAX_WAL_INTERVAL: Duration = Duration::from_secs(1);

/// The settings of a node.
#[derive(Args, Clone, Debug, Serialize)]
#[command(after_long_help = limits::help())]
pub struct Settings {
    /// Which flags were set. It must come first, because clap consumes each value as it fills the fields.
    #[command(flatten)]
    #[serde(skip)]
    pub explicit: Explicit,
    /// The secrets that have no flag.
    #[arg(skip)]
    #[serde(skip)]
    pub secrets: crate::secret::Variables,
    /// Set if the default of `--data` has fallen back to a temporary directory.
    #[arg(skip)]
    #[serde(skip)]
    pub temporary_data: Option<crate::Notice>,
    /// Set if a store has files in the data directory.
    #[arg(skip)]
    #[serde(skip)]
    pub nested_store: Option<crate::Notice>,
    /// Identity and capacity of the node.
    #[command(flatten, next_help_heading = "Node")]
    #[serde(flatten)]
    pub node: NodeFlags,
    /// The store, the WAL and open streams.
    #[command(flatten, next_help_heading = "Storage")]
    #[serde(flatten)]
    pub storage: StorageFlags,
    /// The client listener.
    #[command(flatten, next_help_heading = "Client listener")]
    #[serde(flatten)]
    pub client: ClientFlags,
    /// The admin listener.
    #[command(flatten, next_help_heading = "Admin listener")]
    #[serde(flatten)]
    pub admin: AdminFlags,
    /// The peer listener, Raft and sessions.
    #[command(flatten, next_help_heading = "Cluster and failover")]
    #[serde(flatten)]
    pub cluster: ClusterFlags,
    #[command(flatten, next_help_heading = "Initial policy")]
    #[serde(flatten)]
    pub(crate) policy: crate::PolicyFlags,
    #[command(flatten, next_help_heading = "TLS")]
    #[serde(flatten)]
    pub(crate) tls: TlsFlags,
    #[command(flatten, next_help_heading = "Access control")]
    #[serde(flatten)]
    pub(crate) access: AuthFlags,
    /// Logs and traces.
    #[command(flatten, next_help_heading = "Logs and traces")]
    #[serde(flatten)]
    pub telemetry: TelemetryFlags,
    /// Memory and lifetime of the process.
    #[command(flatten, next_help_heading = "Process")]
    #[serde(flatten)]
    pub process: ProcessFlags,
}

impl Settings {
    /// The node's ID.
    pub fn node_id(&self) -> NodeId {
        NodeId(self.node.node_id)
    }

    /// Validates what a command line sets.
    pub fn check(&self) -> Result<(), ConfigError> {
        labels(self.node.label.concat()).map_err(ConfigError)?;
        self.check_values()
    }

    /// The output of `--dump-config`. Its values, written into a file, select the same behaviour, so it spells out
    /// each default that depends on which other flags were given.
    pub fn dump(&self, env: &Env) -> serde_json::Result<serde_json::Value> {
        let mut dump = serde_json::to_value(self)?;
        dump["failover"] = serde_json::to_value(self.failover())?;
        dump["finished_close"] =
            headwater_node_admin_api::values::show_duration(self.finished_close()).into();
        dump["voters"] = self.voters().into();
        dump["cors_origin"] = self.access.cors_origins().unwrap_or_else(|| vec!["*".to_owned()]).into();
        dump["memory_limit"] = self.process.memory_limit.dump(env);
        secrets::hide_misplaced(env, &mut dump);
        Ok(dump)
    }

    pub(crate) fn finished_close(&self) -> Duration {
        let idle_close = self.explicit.idle_close.then_some(self.storage.idle_close);
        let default = headwater_node_stream::Settings::default().finished_close;
        self.storage.finished_close.or(idle_close).unwrap_or(default)
    }

    fn failover(&self) -> Failover {
        // Without a drain, a node keeps its streams across a restart, which looks like a crash.
        let waits = self.explicit.evict_after || self.process.drain_timeout.is_zero();
        self.cluster.failover.unwrap_or(if waits { Failover::Timeout } else { Failover::Fast })
    }

    /// Validates value ranges and combinations of settings.
    pub(crate) fn check_values(&self) -> Result<(), ConfigError> {
        if self.cluster.single && !self.cluster.auto_restore {
            return invalid(
                "--single needs --auto-restore, which is turned off; remove one of the two settings",
            );
        }

        // These checks do not depend on the port, so they can run before binding.
        self.advertise_for(self.client.listen)?;
        if !self.detects_peer_address() {
            self.advertise_peer_for(self.cluster.peer)?;
        }
        if self.mode().restores_itself() {
            self.check_single_node()?;
        }

        if self.cluster.evict_after < Duration::from_secs(1) {
            let given = show_duration(self.cluster.evict_after);
            return invalid(format!("--evict-after {given} is too short: the minimum is 1s"));
        }
        if self.cluster.voters == 0 || self.cluster.voters > 9 || self.cluster.voters.is_multiple_of(2) {
            return invalid(format!(
                "invalid --voters {}: must be an odd number from 1 to 9 (an even count adds no fault tolerance)",
                self.cluster.voters
            ));
        }
        for (flag, is_zero) in [
            ("--max-open", self.storage.max_open == 0),
            ("--max-connections", self.client.max_connections == Some(0)),
            ("--max-catch-up", self.client.max_catch_up == 0),
            ("--client-timeout", self.client.client_timeout.is_zero()),
            ("--sse-life", self.client.sse_life.is_zero()),
        ] {
            if is_zero {
                return invalid(format!("{flag} must be greater than 0"));
            }
        }

        if self.storage.store.starts_with("memory:") && !self.cluster.join.is_empty() {
            return invalid("--join requires a shared store, but memory:// is local to one process");
        }
        if self.wal_store().is_some_and(|url| url.starts_with("memory:")) {
            return invalid("--wal-store memory:// would lose acknowledged appends at exit; omit the flag");
        }
        if self.wal_store().is_some_and(|url| url.len() > MAX_WAL_STORE_URL) {
            return invalid(format!("--wal-store must be at most {MAX_WAL_STORE_URL} bytes long"));
        }

        self.check_secrets()?;
        raft_heartbeat(self.cluster.evict_after, self.cluster.peer_rtt)?;
        addresses::by_name(&self.client.advertise_named)?;
        self.tls.check(self.client.advertise.as_deref())?;
        self.access.check(self.client.listen)?;
        if self.storage.wal_interval > Some(MAX_WAL_INTERVAL) {
            return invalid(format!("--wal-interval must be at most {}", show_duration(MAX_WAL_INTERVAL)));
        }
        Ok(())
    }

    fn check_single_node(&self) -> Result<(), ConfigError> {
        let flag = if self.mode().is_container() { "--single" } else { "--auto-restore" };
        if self.explicit.voters && self.cluster.voters > 1 {
            return invalid(format!("{flag} is for a cluster of one node; omit --voters, or set it to 1"));
        }
        if !self.cluster.join.is_empty() {
            return invalid(format!("{flag} is for a cluster of one node; omit --join"));
        }
        if self.storage.store.starts_with("memory:") {
            return invalid(format!(
                "{flag} requires a persistent store, but memory:// loses its data at exit"
            ));
        }
        Ok(())
    }

    fn voters(&self) -> usize {
        if self.mode().restores_itself() { 1 } else { self.cluster.voters }
    }

    /// Whether the peer address to advertise is looked up at startup.
    pub(crate) fn detects_peer_address(&self) -> bool {
        let ClusterFlags { peer, advertise_peer, .. } = &self.cluster;
        self.mode().restores_itself()
            && advertise_peer.is_none()
            && is_wildcard(peer.ip())
            && peer.port() != 0
    }

    /// The base URL for clients, once the listener is bound. It is empty if only a platform knows it: a single node
    /// redirects nowhere, and takes other URLs from the request.
    pub(crate) fn advertise_for(&self, bound: SocketAddr) -> Result<String, ConfigError> {
        match &self.client.advertise {
            Some(url) => advertised(url).map_err(ConfigError),
            None if self.mode().is_container() && is_wildcard(self.client.listen.ip()) => Ok(String::new()),
            None => advertise_listener(bound, "--advertise").map_err(ConfigError),
        }
    }

    /// `HOST:PORT` for other nodes, once the peer listener is bound.
    pub(crate) fn advertise_peer_for(&self, bound: SocketAddr) -> Result<String, ConfigError> {
        match &self.cluster.advertise_peer {
            Some(address) => peer(address).map_err(ConfigError),
            None => {
                advertise_listener(bound, "--advertise-peer").map_err(ConfigError)?;
                Ok(bound.to_string())
            }
        }
    }

    /// The labels of the first registration.
    pub(crate) fn labels(&self) -> BTreeMap<String, String> {
        // Kubernetes gives an empty zone if it knows none.
        let is_set = |(key, value): &&(String, String)| key != "zone" || !value.is_empty();
        self.node.label.iter().flatten().filter(is_set).cloned().collect()
    }

    /// The URL of the WAL store, if it is a separate one.
    pub(crate) fn wal_store(&self) -> Option<&str> {
        let store = self.storage.store.trim_end_matches('/');
        self.storage.wal_store.as_deref().filter(|url| url.trim_end_matches('/') != store)
    }

    pub(crate) fn frontend(&self) -> headwater_node_http::Settings {
        let client = &self.client;
        headwater_node_http::Settings {
            https: self.tls.is_https(),
            max_connections: max_connections(client.max_connections),
            client_timeout: client.client_timeout,
            memory: memory::frontend_options(self.process.memory_limit.budget()),
            routing: client.routing,
            trusted_proxies: client.trusted_proxy.clone(),
            max_catch_up: client.max_catch_up,
            max_live: client.max_live,
            long_poll: client.long_poll,
            sse_life: client.sse_life,
            cors_origins: self.access.cors_origins(),
            loopback_only: self.access.is_local_only(),
            advertised: self.advertised_urls(),
            allow_listing: self.access.allow_listing,
        }
    }

    /// `--advertise` and `--advertise-named`, to which other nodes redirect.
    fn advertised_urls(&self) -> Vec<String> {
        let default = self.client.advertise.iter().filter_map(|url| advertised(url).ok());
        default.chain(self.client.advertise_named.iter().map(|(_, url)| url.clone())).collect()
    }

    /// `join` lists the peers to contact, which may include more than `--join`.
    pub(crate) fn raft(&self, join: Vec<String>) -> Result<headwater_node_raft::Settings, ConfigError> {
        let cluster = &self.cluster;
        let mut settings = headwater_node_raft::Settings::new(cluster.peer);
        settings.advertise = cluster.advertise_peer.clone();
        settings.join = join;
        settings.voters = self.voters();
        settings.single_node = self.mode().restores_itself();
        settings.evict_after = cluster.evict_after;
        settings.evict = true;
        settings.probe = true;
        settings.fast_failover = self.failover() == Failover::Fast;
        settings.set_aside = !cluster.no_set_aside;
        settings.raft_heartbeat = raft_heartbeat(cluster.evict_after, cluster.peer_rtt)?;
        settings.snapshot_every = cluster.snapshot_every;
        settings.keep_entries = (cluster.snapshot_every / 5).min(1_000);
        Ok(settings)
    }
}

/// Reserves file descriptors for storage, so that client connections cannot exhaust them.
fn max_connections(configured: Option<usize>) -> usize {
    let files = headwater_node_env::open_files();
    let most = usize::try_from(files - files / 8).unwrap_or(usize::MAX);
    match configured {
        Some(wanted) if wanted > most => {
            tracing::warn!(
                wanted,
                most,
                files,
                "lowered --max-connections to fit the open file limit; raise that limit"
            );
            most
        }
        wanted => wanted.unwrap_or(most),
    }
}

fn is_loopback(listener: SocketAddr) -> bool {
    listener.ip().to_canonical().is_loopback()
}

fn invalid<T>(message: impl Into<String>) -> Result<T, ConfigError> {
    Err(ConfigError(message.into()))
}

#[cfg(test)]
#[path = "settings_test.rs"]
mod tests;
