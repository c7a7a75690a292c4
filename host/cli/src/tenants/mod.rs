//! Commands that limit, measure and erase the data of tenants.

pub(crate) mod defaults;
pub(crate) mod erasure;
pub(crate) mod hold;
pub(crate) mod inheritance;
pub(crate) mod labels;
mod limit;
pub(crate) mod purge;
pub(crate) mod quota;
pub(crate) mod usage;
