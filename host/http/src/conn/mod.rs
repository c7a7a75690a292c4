//! Connections: accepting, timeouts and the memory of their buffers.
//!
//! Start at `listener`, which accepts a connection and passes it to `connection`.

mod activity;
pub(crate) mod chunked;
pub mod connection;
pub(crate) mod executor;
mod head_prefix;
mod header_block;
pub(crate) mod listener;
pub(crate) mod metered;
mod read_limit;
pub mod rejection;
mod socket;
mod unavailable;
pub(crate) mod write_limit;
