//! Connections: accepting, timeouts and HTTP framing.

pub mod connection;
pub mod executor;
pub mod framing;
mod header_block;
pub mod listener;
pub mod metered;
mod read_limit;
pub mod rejection;
mod unavailable;
