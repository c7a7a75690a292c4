//! Settings of the frontend.

use headwater_node_protocol::limits::{self, HTTP2_CONNECTION_WINDOW, MAX_BODY, MAX_UPLOADS};
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Frontend settings. Fixed limits are in `headwater_node_protocol::limits`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    // Connections
    /// Whether the listener uses TLS.
    pub https: bool,
    /// Maximum number of connections. Further ones get 503.
    pub max_connections: usize,
    /// Timeout for reading request headers and body. Writing a response gets twice as long.
    pub client_timeout: Duration,
    /// Shares of the memory limit.
    pub memory: MemoryOptions,

    // Routing
    /// How requests reach the owner unless the policy forwards them.
    pub routing: Routing,
    /// Proxies whose `X-Forwarded-For` determines the client address.
    pub trusted_proxies: Vec<IpNet>,

    // Reads
    /// Maximum size of a catch-up response, in bytes.
    pub max_catch_up: u64,
    /// Maximum number of live readers. Further ones get 503.
    pub max_live: u64,
    /// How long a long-poll waits for data.
    pub long_poll: Duration,
    /// Maximum duration of an SSE response.
    pub sse_life: Duration,
    /// The origins whose pages may read responses. `None` allows all.
    pub cors_origins: Option<Vec<String>>,
    /// Whether to refuse other machines, and the pages and host names that are not among `cors_origins`.
    pub loopback_only: bool,
    /// The base URLs that the operator has given this node. `loopback_only` accepts their hosts.
    pub advertised: Vec<String>,
    /// Whether clients may list streams if they need no credentials.
    pub allow_listing: bool,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            https: false,
            max_connections: usize::MAX,
            client_timeout: limits::CLIENT_TIMEOUT,
            memory: MemoryOptions::default(),
            routing: Routing::default(),
            trusted_proxies: Vec::new(),
            max_catch_up: 256 << 20,
            max_live: limits::MAX_LIVE,
            long_poll: limits::LONG_POLL,
            sse_life: limits::SSE_LIFE,
            cors_origins: None,
            loopback_only: false,
            advertised: Vec::new(),
            allow_listing: false,
        }
    }
}

/// How requests reach the owner unless the policy forwards them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum Routing {
    /// Redirect the client with a 307.
    #[default]
    Redirect,
    /// Forward the request, so that clients need only one address.
    Forward,
}

/// The frontend's shares of the memory limit, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryOptions {
    /// Request bodies in flight.
    pub uploads: usize,
    /// Response compressors.
    pub compression: usize,
    /// Connections and live readers, which may exceed it while memory is free. It also sizes the share for responses.
    /// `None` without a limit.
    pub connections: Option<u64>,
    /// What the cluster's stream names may hold beyond 256 bytes each. `None` without a limit.
    pub long_names: Option<u64>,
}

impl Default for MemoryOptions {
    fn default() -> MemoryOptions {
        MemoryOptions { uploads: MAX_UPLOADS, compression: 32 << 20, connections: None, long_names: None }
    }
}

impl MemoryOptions {
    /// The largest request body. One that needed the whole share would fail whenever another is in flight.
    pub(crate) fn max_body(self) -> usize {
        MAX_BODY.min(self.uploads / 2)
    }

    /// The flow control window of an HTTP/2 connection.
    pub(crate) fn http2_window(self) -> u32 {
        let window = self.connections.and_then(|share| u32::try_from(share / 8).ok());
        window.unwrap_or(u32::MAX).min(HTTP2_CONNECTION_WINDOW)
    }
}
