//! Peer transport: one listener, authenticated HTTP/2, and a version byte on each message.
//!
//! - `auth`, `book`, `hello`: authentication, addresses and joining
//! - `pool`, `network`: outgoing requests and Raft RPCs
//! - `server`, `receive`: incoming requests and snapshots

pub(crate) mod auth;
pub(crate) mod book;
pub(crate) mod hello;
pub(crate) mod network;
pub(crate) mod pool;
pub(crate) mod receive;
pub(crate) mod server;
