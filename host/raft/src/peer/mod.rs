//! Raft's messages between members, on top of the transport. Each message starts with a version byte.
//!
//! - `client`, `network`: outgoing messages and openraft's RPCs
//! - `routes`, `receive`: incoming messages and snapshots
//! - `hello`, `book_file`: joining, and exchanging and saving addresses

pub(crate) mod book_file;
pub(crate) mod client;
pub(crate) mod hello;
pub(crate) mod network;
pub(crate) mod reach;
pub(crate) mod receive;
pub(crate) mod routes;
