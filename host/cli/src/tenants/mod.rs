//! Commands that limit, measure and erase the data of tenants.

pub mod defaults;
pub mod erasure;
mod limit;
pub mod purge;
pub mod quota;
pub mod usage;
