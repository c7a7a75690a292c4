//! Cluster upgrades: `status` asks the running processes which versions they support, and `finalize` raises the
//! cluster version.

pub(crate) mod finalize;
pub(crate) mod status;
