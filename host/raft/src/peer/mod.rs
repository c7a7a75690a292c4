//! Raft's messages between members, on top of the transport. Each message starts with a version byte.
//!
//! - `client`, `network`: outgoing messages and openraft's RPCs
//! - `messages`: conversions between those RPCs and the peer protocol
//! - `routes`, `receive`: incoming messages and snapshots
//! - `hello`, `book_file`: joining, and exchanging and saving addresses

pub(crate) mod book_file;
pub(crate) mod client;
pub(crate) mod hello;
mod messages;
pub(crate) mod network;
pub(crate) mod reach;
pub(crate) mod receive;
pub(crate) mod routes;
