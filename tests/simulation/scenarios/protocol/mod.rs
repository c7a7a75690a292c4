//! The HTTP protocol, where the official conformance suite does not cover it.

mod caching;
mod closing;
pub mod common;
mod events;
mod expiry;
mod forks;
mod framing;
mod header_variants;
mod json;
mod limits;
mod names;
mod offsets;
mod producers;
mod reference_server;
mod retention;
mod subscriptions;
