//! Connections: accepting, timeouts and the memory of their buffers.
//!
//! Start at `listener`, which accepts a connection and passes it to `connection`.

mod activity;
pub mod chunked;
pub mod connection;
pub mod executor;
mod head_prefix;
mod header_block;
pub mod listener;
pub mod metered;
mod read_limit;
pub mod rejection;
mod socket;
mod unavailable;
pub mod write_limit;
