//! TLS for the client, admin and peer listeners.
//!
//! It wraps the [`Listener`](headwater_node_env::Listener) and [`Net`](headwater_node_env::Net) of an environment, so the
//! HTTP and Raft code sees ordinary connections.
//!
//! - `pem`, `validity`, `config`: turn files into validated rustls configurations
//! - `certificate`: keeps the current configuration and reloads it
//! - `handshake`, `client`, `peer`, `unverified`: accept and open connections

#![warn(unreachable_pub)]

mod certificate;
mod client;
mod config;
mod handshake;
mod peer;
mod pem;
mod unverified;
mod validity;

pub use certificate::{Certificate, CertificateStatus};
pub use client::https_listener;
pub use config::{Files, Role};
pub use peer::{PeerMode, peer_env};
pub use unverified::unverified_env;
