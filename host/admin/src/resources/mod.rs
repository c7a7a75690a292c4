//! Request handlers, one module per resource. A handler's doc comment is its OpenAPI summary and description.

pub mod activation;
pub mod balance;
pub mod cluster;
pub mod explain;
#[cfg(feature = "faults")]
pub mod faults;
pub mod health;
pub mod metrics;
pub mod nodes;
pub mod pins;
pub mod placements;
pub mod policies;
pub mod policy_failures;
pub mod rebalance;
pub mod removal;
pub mod retention;
pub mod shadow;
pub mod simulation;
pub mod streams;
pub mod subscriptions;
mod tls_metrics;
pub mod tokens;
pub mod transfers;
pub mod upgrade;
