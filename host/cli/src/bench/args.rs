//! Arguments of the benchmarks.

use super::{archive, failover, readers, restore, routing};
use clap::{Args, Subcommand};
use headwater_node_api::values::duration;
use std::path::PathBuf;
use std::time::Duration;

/// Arguments of `headwater bench`.
#[derive(Args, Clone, Debug)]
#[command(args_conflicts_with_subcommands = true)]
pub struct BenchArgs {
    #[command(subcommand)]
    pub(super) command: Option<BenchCommand>,
    /// URL of any node in the cluster (HTTP only).
    #[arg(long, env = "HEADWATER_URL", value_name = "URL", default_value = "http://127.0.0.1:4437", value_parser = crate::address::node_url)]
    pub url: String,
    /// Number of connections, each with one request in flight.
    #[arg(long, value_name = "N", default_value_t = 64)]
    pub connections: usize,
    /// Number of streams, appended to in round-robin order.
    #[arg(long, value_name = "N", default_value_t = 64)]
    pub streams: usize,
    /// Record size in bytes.
    #[arg(long, value_name = "BYTES", default_value_t = 1024)]
    pub size: usize,
    /// Duration of each measurement.
    #[arg(long, value_name = "TIME", default_value = "5s", value_parser = duration)]
    pub duration: Duration,
    /// First measure the creation of this many empty streams.
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub register: usize,
    /// Directory for the fsync baseline. Use the store's file system for a meaningful ratio.
    #[arg(long, value_name = "DIR")]
    pub dir: Option<PathBuf>,
    /// Print JSON.
    #[arg(long)]
    pub json: bool,
}

#[derive(Subcommand, Clone, Debug)]
pub enum BenchCommand {
    /// Measure failover time by repeatedly killing a stream's owner in a dedicated local cluster.
    Failover(failover::FailoverArgs),
    /// Measure the memory use and delivery time of live readers on a dedicated local node.
    Readers(readers::ReadersArgs),
    /// Compare component and native routing throughput on dedicated local clusters.
    Routing(routing::RoutingArgs),
    /// Compare appends and creates with and without the metadata archive, on dedicated local clusters.
    Archive(archive::ArchiveArgs),
    /// Measure the time to restore a dedicated local node from its store.
    Restore(restore::RestoreArgs),
}
