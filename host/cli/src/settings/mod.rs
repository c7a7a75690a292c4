//! `headwater export` and `headwater apply`.
//!
//! A file (`file.rs`) and a cluster (`cluster.rs`) are both read into the types of `model.rs`. `plan.rs` compares them.
//! `placement.rs` rehearses and makes the change of nodes and of the policy, and `requests.rs` makes all others.

mod apply;
mod cluster;
mod export;
mod file;
mod model;
mod nodes;
mod placement;
mod plan;
mod requests;
mod scalars;
mod value;

pub(crate) use apply::{ApplyArgs, run as apply};
pub(crate) use export::run as export;
