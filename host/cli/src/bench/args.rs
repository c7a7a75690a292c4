//! Arguments of the benchmarks.

use super::{batch, failover, readers, restore};
use crate::credentials::Credentials;
use crate::node_address::{AddressParser, DEFAULT_URL, NodeAddress};
use anyhow::{Context, ensure};
use clap::{Args, Subcommand};
use headwater_client::internal::{node_url, parse_url};
use headwater_node_admin_api::values::duration;
use headwater_node_protocol::limits::{MAX_BATCH_BODY, MAX_BATCH_ENTRIES};
use http::{HeaderName, HeaderValue};
use std::path::PathBuf;
use std::time::Duration;

const MAX_RECORD_BYTES: usize = 1 << 30;

/// Arguments of `headwater bench`.
#[derive(Args, Clone, Debug)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct BenchArgs {
    #[command(subcommand)]
    pub(super) command: Option<BenchCommand>,
    /// URL under which to create streams, on any node or any other Durable Streams server.
    #[arg(long, env = "HEADWATER_URL", value_name = "URL", default_value = DEFAULT_URL, value_parser = AddressParser(node_url))]
    pub url: NodeAddress,
    /// Number of connections, each with one request in flight.
    #[arg(long, value_name = "N", default_value_t = 64)]
    pub connections: usize,
    /// Number of streams, appended to in round-robin order.
    #[arg(long, value_name = "N", default_value_t = 64)]
    pub streams: usize,
    /// Record size in bytes.
    #[arg(long, value_name = "BYTES", default_value_t = 1024)]
    pub size: usize,
    /// Send this many appends in each request, through --url's /__ds/appends. Needs as many --streams.
    #[arg(long, value_name = "N")]
    pub(super) batch: Option<usize>,
    /// Duration of each measurement.
    #[arg(long, value_name = "TIME", default_value = "5s", value_parser = duration)]
    pub duration: Duration,
    /// Send this many appends per second in total (open loop), and measure latency from the intended send
    /// times. Implies --no-baseline.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub rate: Option<u32>,
    /// First measure the creation of this many empty streams.
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub register: usize,
    /// Directory for the fsync baseline. Use the store's file system for a meaningful ratio.
    #[arg(long, value_name = "DIR")]
    pub dir: Option<PathBuf>,
    /// Skip this machine's HTTP and fsync baselines.
    #[arg(long)]
    pub no_baseline: bool,
    /// Add a header to requests to the host and port of --url. Repeatable.
    #[arg(long, value_name = "NAME:VALUE", value_parser = header)]
    pub header: Vec<(HeaderName, HeaderValue)>,
    #[command(flatten)]
    pub(super) credentials: Credentials,
    /// Keep the benchmark's streams instead of deleting them.
    #[arg(long)]
    pub keep: bool,
    /// Print JSON.
    #[arg(long)]
    pub json: bool,
}

impl BenchArgs {
    pub(super) fn has_baselines(&self) -> bool {
        !self.no_baseline && self.rate.is_none()
    }

    /// Validates the flags of the default benchmark.
    pub(super) fn check(&self, open_files: u64) -> anyhow::Result<()> {
        ensure!(self.connections > 0 && self.streams > 0, "--connections and --streams must be at least 1");
        ensure!((1..=MAX_RECORD_BYTES).contains(&self.size), "--size must be between 1 byte and 1 GiB");
        ensure!(!self.duration.is_zero(), "--duration must be greater than zero");
        if let Some(entries) = self.batch {
            self.check_batch(entries)?;
        }
        // The HTTP baseline holds both ends of each connection.
        let limit = if self.has_baselines() { open_files / 2 } else { open_files };
        ensure!(
            (self.connections as u64) < limit,
            "--connections must be below {limit} with an open file limit of {open_files}; raise `ulimit -n`"
        );
        ensure!(
            !parse_url(&self.url)?.authority().contains('@'),
            "--url must not contain credentials; use --header 'Authorization: ...'"
        );
        Ok(())
    }

    fn check_batch(&self, entries: usize) -> anyhow::Result<()> {
        ensure!(
            (1..=MAX_BATCH_ENTRIES).contains(&entries),
            "--batch must be between 1 and {MAX_BATCH_ENTRIES}"
        );
        ensure!(
            entries <= self.streams,
            "--streams must be at least --batch, because the entries of one stream run one after another"
        );
        ensure!(
            self.size + batch::ENTRY_OVERHEAD <= MAX_BATCH_BODY / entries,
            "a batch would exceed {} MiB; lower --batch or --size",
            MAX_BATCH_BODY >> 20
        );
        ensure!(
            self.rate.is_none_or(|rate| (rate as usize).is_multiple_of(entries)),
            "--rate must be a multiple of --batch"
        );
        Ok(())
    }
}

fn header(text: &str) -> anyhow::Result<(HeaderName, HeaderValue)> {
    let (name, value) = text.split_once(':').context("expected NAME:VALUE")?;
    let name: HeaderName = name.parse()?;
    ensure!(name != "content-length" && name != "transfer-encoding", "{name} is determined by the body");
    Ok((name, value.trim().as_bytes().try_into()?))
}

#[derive(Subcommand, Clone, Debug)]
pub(crate) enum BenchCommand {
    /// Measure failover time by repeatedly killing a stream's owner in a dedicated local cluster.
    Failover(failover::FailoverArgs),
    /// Measure the memory use and delivery time of live readers on a dedicated local node.
    Readers(readers::ReadersArgs),
    /// Measure the time to restore a dedicated local node from its store.
    Restore(restore::RestoreArgs),
}
