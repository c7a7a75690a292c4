//! Settings of the frontend.

use crate::memory::MemoryOptions;
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Frontend settings. Fixed limits are in `headwater_node_protocol::limits`.
#[derive(Clone, Debug)]
pub struct Options {
    /// How requests reach the owner unless the policy forwards them.
    pub routing: Routing,
    /// Maximum number of connections. Further ones get 503.
    pub max_connections: usize,
    /// Timeout for reading request headers and body. Writing a response gets twice as long.
    pub client_timeout: Duration,
    /// How long a long-poll waits for data.
    pub long_poll: Duration,
    /// Maximum duration of an SSE response.
    pub sse_life: Duration,
    /// Maximum number of live readers. Further ones get 503.
    pub max_live: u64,
}

/// Further frontend settings. Unlike [`Options`], this is not public API and may gain fields.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExtraOptions {
    /// Maximum size of a catch-up response, in bytes.
    pub max_catch_up: u64,
    /// Proxies whose `X-Forwarded-For` determines the client address.
    pub trusted_proxies: Vec<IpNet>,
    /// Shares of the memory limit.
    pub memory: MemoryOptions,
    /// Whether the listener uses TLS.
    pub https: bool,
    /// The origins whose pages may read responses. `None` allows all.
    pub cors_origins: Option<Vec<String>>,
}

impl Default for ExtraOptions {
    fn default() -> ExtraOptions {
        ExtraOptions {
            max_catch_up: 256 << 20,
            trusted_proxies: Vec::new(),
            memory: MemoryOptions::default(),
            https: false,
            cors_origins: None,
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
