//! When a node may start and serve, and when it must refuse.

mod initial_policy;
mod readiness;
mod stale_directories;
mod startup;
pub mod store_identity;
