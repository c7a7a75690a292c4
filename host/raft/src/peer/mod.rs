//! Peer transport: one listener, authenticated HTTP/2, and a version byte on each message.
//!
//! - `auth`, `book`, `hello`: authentication, addresses and joining
//! - `pool`, `network`: outgoing requests and Raft RPCs
//! - `server`, `receive`: incoming requests and snapshots
//! - `plaintext`: rejecting peers without TLS

pub(crate) mod auth;
pub(crate) mod book;
pub(crate) mod hello;
pub(crate) mod network;
pub(crate) mod plaintext;
pub(crate) mod pool;
pub(crate) mod receive;
pub(crate) mod server;
