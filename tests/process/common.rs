//! The default cluster.

use anyhow::Result;
use headwater_harness::Cluster;

/// Three nodes, for tests that need no failover.
pub async fn three_nodes() -> Result<Cluster> {
    headwater_harness::cluster!().slow_eviction().start().await
}
