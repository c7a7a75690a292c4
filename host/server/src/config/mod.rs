//! Node configuration and its validation.
//!
//! [`ServeArgs`] holds the raw flags and [`ServeConfig`] the validated result. This module performs no I/O.

mod args;
mod formats;

pub use args::ServeArgs;
pub use formats::{LogFormat, WalForm};
pub use headwater_node_api::values::*;
pub use headwater_node_http::Routing;

use headwater_metadata::NodeId;
use headwater_node_protocol::limits;
use serde::Serialize;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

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
    #[serde(serialize_with = "serialize_duration")]
    pub evict_after: Duration,
    /// Exit instead of registering again.
    pub no_rejoin: bool,
    /// Idle time after which an open stream is released.
    #[serde(serialize_with = "serialize_duration")]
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
    #[serde(serialize_with = "serialize_duration")]
    pub client_timeout: Duration,
    /// Maximum time a long-poll request waits for data.
    #[serde(serialize_with = "serialize_duration")]
    pub long_poll: Duration,
    /// Maximum duration of a server-sent events response.
    #[serde(serialize_with = "serialize_duration")]
    pub sse_life: Duration,
    /// Timeout for transferring and releasing streams at shutdown. Zero keeps them for the next start.
    #[serde(serialize_with = "serialize_duration")]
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

/// An invalid configuration, with a message for the operator.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ConfigError(pub String);

impl ServeConfig {
    /// A default configuration that listens on ephemeral loopback ports.
    pub fn local(node: NodeId, data: impl Into<PathBuf>, store: impl Into<String>) -> ServeConfig {
        let any = SocketAddr::from(([127, 0, 0, 1], 0));
        ServeConfig {
            node,
            data: data.into(),
            store: store.into(),
            listen: any,
            advertise: None,
            admin: any,
            peer: any,
            advertise_peer: None,
            join: Vec::new(),
            slots: 1,
            labels: BTreeMap::new(),
            routing: Routing::Redirect,
            voters: 3,
            evict_after: Duration::from_secs(5),
            no_rejoin: false,
            idle_close: Duration::from_secs(600),
            wal_form: WalForm::Files,
            max_open: crate::memory::DEFAULT_MAX_OPEN,
            max_connections: None,
            max_live: limits::MAX_LIVE,
            client_timeout: limits::CLIENT_TIMEOUT,
            long_poll: limits::LONG_POLL,
            sse_life: limits::SSE_LIFE,
            drain_timeout: Duration::from_secs(15),
            allow_loopback_webhooks: false,
            cluster_secret_file: None,
            admin_token_file: None,
            snapshot_every: 5_000,
            log_format: LogFormat::Text,
        }
    }

    /// Validates value ranges and combinations of settings.
    pub fn check(&self) -> Result<(), ConfigError> {
        // These checks do not depend on the port, so they can run before binding.
        self.advertise_for(self.listen)?;
        self.advertise_peer_for(self.peer)?;
        if self.evict_after < Duration::from_secs(1) {
            let given = show_duration(self.evict_after);
            return invalid(format!("--evict-after {given} is too short: the minimum is 1s"));
        }
        if self.voters == 0 || self.voters > 9 || self.voters.is_multiple_of(2) {
            return invalid(format!(
                "invalid --voters {}: must be an odd number from 1 to 9 (an even count adds no fault tolerance)",
                self.voters
            ));
        }
        if self.max_open == 0 {
            return invalid("--max-open must be at least 1; use --slots 0 for a node without streams");
        }
        if self.max_connections == Some(0) || self.client_timeout.is_zero() || self.sse_life.is_zero() {
            return invalid(
                "--max-connections, --client-timeout and --sse-life must be greater than 0; use --slots 0 \
                 for a node without streams",
            );
        }
        if self.store.starts_with("memory:") && !self.join.is_empty() {
            return invalid("--join requires a shared store, but memory:// is local to one process");
        }
        if !self.peer.ip().is_loopback() && self.cluster_secret_file.is_none() {
            return invalid(format!(
                "the peer listener {} is not on a loopback address: set --cluster-secret-file, with the same \
                 secret on every node",
                self.peer
            ));
        }
        if !self.admin.ip().is_loopback() && self.admin_token_file.is_none() {
            return invalid(format!(
                "the admin listener {} is not on a loopback address: set --admin-token-file \
                 or listen on 127.0.0.1",
                self.admin
            ));
        }
        Ok(())
    }

    /// The base URL for clients, once the listener is bound.
    pub fn advertise_for(&self, bound: SocketAddr) -> Result<String, ConfigError> {
        match &self.advertise {
            Some(url) => advertised(url).map_err(ConfigError),
            None => advertise_listener(bound, "--advertise").map_err(ConfigError),
        }
    }

    /// `HOST:PORT` for other nodes, once the peer listener is bound.
    pub fn advertise_peer_for(&self, bound: SocketAddr) -> Result<String, ConfigError> {
        match &self.advertise_peer {
            Some(address) => peer(address).map_err(ConfigError),
            None => {
                advertise_listener(bound, "--advertise-peer").map_err(ConfigError)?;
                Ok(bound.to_string())
            }
        }
    }
}

fn invalid<T>(message: impl Into<String>) -> Result<T, ConfigError> {
    Err(ConfigError(message.into()))
}

fn serialize_duration<S: serde::Serializer>(duration: &Duration, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&show_duration(*duration))
}

#[cfg(test)]
#[path = "config_test.rs"]
mod tests;
