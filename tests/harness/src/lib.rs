//! The harness for cluster tests. It runs real `headwater serve` processes on free ports, keeps their logs,
//! injects faults and checks the clients' histories.
//!
//! It uses only the product's external interfaces: the command line, HTTP and the admin API. Tests wait for
//! conditions ([`wait`]) instead of sleeping, and every request has a timeout ([`REQUEST_TIMEOUT`]).
//!
//! Start with `cluster.rs`. `node.rs` is one process, `http.rs` the client and `sse.rs` a live reader.
//! `proxy.rs` injects faults between nodes, and `s3.rs` between a node and its store. `load.rs` writes and
//! reads during faults. `checker.rs` checks the results, and `openapi.rs` checks responses against the API
//! documents.

#![allow(clippy::disallowed_methods, reason = "the harness uses real clocks, sockets and files")]

pub mod admin;
pub mod azurite;
pub mod batches;
pub mod chaos;
pub mod checker;
pub mod churn;
pub mod cluster;
pub mod dev;
mod exchanges;
pub mod history;
pub mod http;
pub mod load;
pub mod locality;
pub mod minio;
pub mod nginx;
pub mod node;
pub mod openapi;
pub mod ownership;
pub mod planted;
pub mod ports;
pub mod postgres;
pub mod proxy;
pub mod raw;
pub mod receiver;
mod run;
pub mod s3;
mod scale;
mod sockets;
pub mod sse;
pub mod streams;
pub mod tenant;
pub mod tls;
pub mod tools;
pub mod wait;
mod watchdog;

// These are dependencies only for their features: see Cargo.toml.
use {headwater_node_metadata as _, regex_automata as _, zerocopy as _};

pub use admin::Admin;
pub use cluster::{Builder, Cluster, Store};
pub use http::{Client, Response};
pub use node::Node;
pub use receiver::Receiver;
pub use run::{run, test_dir};
pub use scale::{is_long, scale};
pub use streams::{files_below, placed_stream, prebuilt, reads_everywhere, transfer};
pub use wait::{eventually, wait_until};

use std::time::Duration;

/// Every request must get a final response within this time.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
