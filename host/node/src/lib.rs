//! The public Rust API of a Headwater node.
//!
//! This crate holds no logic. It gives stable paths to items of the internal `headwater-node-*` crates,
//! whose own paths may change in any release. It names each item, so that none becomes public by accident.

pub mod cli;
mod compat;
pub mod config;
pub mod http;
pub mod limits;
pub mod node;
pub mod stream;

pub use compat::control;
pub use headwater_node_api::Exit;

/// The admin API.
pub mod admin {
    pub use headwater_node_admin::{Admin, Body, Problem};
}

/// Subscriptions: client requests and background wake delivery.
pub mod subscriptions {
    pub use headwater_node_subscriptions::compat::{Parts, Refused, Said};
    pub use headwater_node_subscriptions::{
        AckRequest, BadToken, Claimed, CounterSnapshot, Counters, Forbidden, RequestError, Subscriptions,
        ends,
    };

    /// The representation of a subscription for clients and workers.
    pub mod shown {
        pub use headwater_node_subscriptions::compat::shown::{
            Shown, StreamStatus, action_url, base, in_a_wake, keys_url, link_type, streams, wake_id,
        };
    }
}
