//! Admin API types and value parsers shared by the server and the CLI. No I/O.
//!
//! There is one module per resource. Doc comments on its types become the OpenAPI descriptions.
//!
//! - Requests reject unknown fields, so that a typo is an error, and omit unset ones.
//! - Responses accept unknown fields and enum values, so that a client can talk to a newer node. A new response
//!   field must be an `Option` or have `#[serde(default)]`, so that it can also talk to the previous release.
//! - Query types convert from and to a query string (without the `?`) with `FromStr` and `Display`.

#![warn(unreachable_pub)]

pub mod access;
pub mod balance;
pub mod cluster;
pub mod defaults;
pub mod diagnosis;
pub mod difference;
pub mod erasure;
pub mod events;
mod exit;
pub mod explain;
pub mod health;
pub mod holds;
pub mod labels;
pub mod nodes;
pub mod outages;
mod phase;
pub mod pins;
pub mod placements;
pub mod policies;
pub mod preview;
pub mod problem;
pub mod purge;
mod query;
pub mod rebalance;
pub mod rehearsal;
pub mod removal;
pub mod retention;
pub mod routes;
mod schema;
pub mod shadow;
pub mod shipped;
pub mod simulation;
pub mod stream_groups;
pub mod streams;
mod string_enum;
pub mod subscriptions;
pub mod tail;
pub mod tenants;
pub mod tokens;
pub mod top;
pub mod traffic;
pub mod transfers;
pub mod upgrade;
pub mod values;

pub use exit::Exit;
pub use phase::Phase;
pub use query::distinct_parameters;
