//! Cluster upgrades: `status` asks the running processes which versions they support, and `finalize` raises the
//! cluster version.

pub(crate) mod finalize;
pub(crate) mod status;

use headwater_node_metadata::version;

/// The newest cluster version that a starting member supports.
pub(crate) fn max_version() -> u32 {
    headwater_node_env::fail_point_blocking!("raft.build.v21", {
        return version::V21;
    });
    headwater_node_env::fail_point_blocking!("raft.build.v22", {
        return version::V22;
    });
    version::LATEST
}

/// The version of a new cluster whose first member supports versions up to `max`.
pub(crate) fn bootstrap_version(max: u32) -> u32 {
    headwater_node_env::fail_point_blocking!("raft.bootstrap.v14", {
        return version::V14;
    });
    headwater_node_env::fail_point_blocking!("raft.bootstrap.v15", {
        return version::V15;
    });
    headwater_node_env::fail_point_blocking!("raft.bootstrap.v21", {
        return version::V21;
    });
    max
}
