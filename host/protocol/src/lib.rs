//! Syntax and limits of the Durable Streams protocol. Pure: no I/O, clock or randomness.

#![warn(unreachable_pub)]

pub mod appends;
pub mod closing;
pub mod fields;
pub mod forwarded;
pub mod headers;
pub mod hex;
pub mod history;
pub mod json;
pub mod last_messages;
pub mod limits;
pub mod media;
pub mod messages;
pub mod name;
pub mod offset;
mod origin;
pub mod public_admin;
pub mod query;
pub mod sse;
pub mod time;

use std::sync::Arc;

/// OpenAPI description of the client listener.
pub const OPENAPI: &str = include_str!("openapi.json");

/// The body is invalid for the stream's content type.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidBody(pub String);

/// One request of an idempotent producer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Producer {
    /// The producer's own name; not empty.
    pub id: Arc<str>,
    /// Its epoch.
    pub epoch: u64,
    /// Number of the request in that epoch, from 0.
    pub seq: u64,
}
