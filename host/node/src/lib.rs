//! The public Rust API of a Headwater node.
//!
//! This crate holds no logic. It gives stable paths to items of the internal `headwater-node-*` crates,
//! whose own paths may change in any release.

pub mod control;
pub mod node;

pub use headwater_node_api::Exit;
pub use headwater_node_cli as cli;
pub use headwater_node_protocol::limits;
pub use headwater_node_server::config;
pub use headwater_node_stream as stream;
pub use headwater_node_subscriptions as subscriptions;

/// The admin API.
pub mod admin {
    pub use headwater_node_admin::{Admin, Body, Problem};
}

/// The client frontend and the protocol's parsers.
pub mod http {
    pub use headwater_node_http::{
        Body, BoxError, CounterSnapshot, Counters, Frontend, Options, Parts, connection, listen, not_yet,
        refusal, starting,
    };
    pub use headwater_node_peer::{ForwardBody as Relayed, Peers, Watermarks as Horizon};
    pub use headwater_node_protocol::{headers, name, offset, query, time};
}
