//! Settings of the front end.

use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Settings of the front end. The doc comments are the manual; what nobody sets is in `limits.rs`.
#[derive(Clone, Debug)]
pub struct Options {
    /// Whether a request for another node is sent there or relayed, when the policy does not say.
    pub routing: Routing,
    /// Connections at once; more are answered 503 and closed.
    pub max_connections: usize,
    /// How long a client may take: to ask something, to end a head, to go on with a body (408), and twice
    /// that to take something of an answer. Then the connection is closed.
    pub client_timeout: Duration,
    /// How long a long-poll waits for data.
    pub long_poll: Duration,
    /// After this time an SSE answer ends, and the client comes again.
    pub sse_life: Duration,
    /// Live readers at once; more is 503.
    pub max_live: u64,
}

/// How requests reach the owner when the policy does not say.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum Routing {
    /// The client is sent there by a 307.
    #[default]
    Redirect,
    /// The node relays the request; clients see one address only.
    Forward,
}
