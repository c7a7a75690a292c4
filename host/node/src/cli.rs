//! The command line.

pub use headwater_node_cli::main;

/// The admin API client.
pub mod client {
    pub use headwater_node_cli::client::{AdminArgs, AdminClient, Answer, Response};
}

/// Configures logging to stderr, as text or JSON, filtered by `HEADWATER_LOG`.
pub mod logging {
    pub use headwater_node_cli::logging::init;
}
