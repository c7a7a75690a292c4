//! The HTTP protocol over real sockets and TLS. The simulation covers the rest.

mod bodies;
mod connections;
mod error_codes;
mod expiry;
mod heads;
mod slow;
mod webhooks;
