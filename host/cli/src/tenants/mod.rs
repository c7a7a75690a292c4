//! Commands that limit, measure and erase the data of tenants.

pub(crate) mod defaults;
pub(crate) mod erasure;
pub(crate) mod inheritance;
mod limit;
pub(crate) mod purge;
pub(crate) mod quota;
pub(crate) mod usage;
