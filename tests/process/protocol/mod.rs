//! The HTTP protocol, where the official conformance suite does not cover it.

mod bodies;
mod caching;
mod closing;
mod connections;
mod error_codes;
mod events;
mod expiry;
mod forks;
mod framing;
mod header_variants;
mod heads;
mod json;
mod names;
mod offsets;
mod producers;
mod reference_server;
mod retention;
mod slow;
mod subscriptions;
