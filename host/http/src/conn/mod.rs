//! Connections: accepting, timeouts and HTTP framing.

pub mod connection;
pub mod framing;
pub mod listener;
pub mod rejection;
