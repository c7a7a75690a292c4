//! Arguments of the cluster administration commands.

use crate::address::stream_path;
use crate::client::AdminFlags;
use clap::Subcommand;
use headwater_node_admin_api::values::{duration, size};
use std::time::Duration;

#[derive(clap::ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Switch {
    On,
    Off,
}

/// Cluster administration commands.
#[derive(Subcommand, Clone, Debug)]
pub(crate) enum ClusterCommand {
    /// Show the cluster's problems, leader, members, stream counts and active policy.
    Cluster {
        #[command(flatten)]
        admin: AdminFlags,
    },
    /// List nodes with their state, slots, streams, load and labels.
    Nodes {
        #[command(flatten)]
        admin: AdminFlags,
    },
    /// Show the busiest streams and prefixes, with their rates, readers and owners.
    ///
    /// Refreshes every 2 s on a terminal. FORWARDED is the share of appends that clients sent to a node other
    /// than the owner, which redirected or forwarded them, and VIA lists the nodes that clients use. --json
    /// prints once, in the form that `headwater policy simulate` replays.
    Top(super::top::TopArgs),
    /// Show a stream's owner, size and retention.
    Stream {
        /// Stream name (its URL path).
        #[arg(value_parser = stream_path)]
        name: String,
        /// Accept the data loss in a damaged stream, so that it accepts appends again.
        #[arg(long)]
        accept_loss: bool,
        #[command(flatten)]
        admin: AdminFlags,
    },
    /// Show who chose a stream's owner and why, its recent moves, and what the policy would decide now.
    Explain {
        /// Stream name (its URL path).
        #[arg(value_parser = stream_path)]
        name: String,
        /// Also show why the stream could not be on this node: why it is no candidate, or what the policy says when
        /// it is offered that node alone.
        #[arg(long, value_name = "ID", conflicts_with = "export")]
        node: Option<u64>,
        /// Print the latest decision as a scenario for `headwater policy test`.
        #[arg(long)]
        export: bool,
        /// Export the decision with this INDEX in the stream's history instead.
        #[arg(long, requires = "export")]
        index: Option<u64>,
        #[command(flatten)]
        admin: AdminFlags,
    },
    /// List subscriptions with their targets and delivery status.
    Subscriptions {
        #[command(flatten)]
        admin: AdminFlags,
    },
    /// Set a node's capacity weight. Existing streams are not transferred.
    Slots {
        /// Node ID.
        id: u64,
        /// Capacity weight. A node with 0 slots is assigned no new streams.
        slots: u32,
        /// Change nothing, and report the streams that the active policy would leave without a node.
        #[arg(long)]
        dry_run: bool,
        #[command(flatten)]
        admin: AdminFlags,
    },
    /// Set, remove or show the labels of a node or a prefix, which policies can use.
    ///
    /// Other labels are kept. Streams then leave the nodes that the policy forbids. A stream has the labels of every
    /// prefix that covers it, and the longer prefix wins for a key.
    Label(super::label::LabelArgs),
    /// Stop placing streams on a node and transfer its streams to other nodes.
    Drain {
        /// Node ID.
        id: u64,
        /// Report progress until the node is empty. Fails with the reason if some transfers stay blocked.
        #[arg(long)]
        wait: bool,
        /// Change nothing, and report the streams that the active policy would leave without a node, and the share of
        /// the busiest other node.
        #[arg(long, conflicts_with = "wait")]
        dry_run: bool,
        #[command(flatten)]
        admin: AdminFlags,
    },
    /// Stop draining a node and cancel the drain's pending transfers.
    Undrain {
        /// Node ID.
        id: u64,
        #[command(flatten)]
        admin: AdminFlags,
    },
    /// Evict a failed node. Other nodes recover its streams.
    Evict {
        /// Node ID.
        id: u64,
        /// Evict the node even if it is alive.
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        admin: AdminFlags,
    },
    /// Drain a node, take its vote and keep it out of the cluster.
    ///
    /// The node exits with code 4, and its ID is rejected until `headwater readmit`. Fails if the other nodes
    /// would have no quorum. Safe to repeat after an interruption.
    Remove {
        /// Node ID.
        id: u64,
        /// Skip the drain, for a node that is dead or cannot be drained. Other nodes recover its streams, and
        /// no acknowledged data is lost.
        #[arg(long)]
        force: bool,
        /// Change nothing, and report the streams that the active policy would leave without a node.
        #[arg(long)]
        dry_run: bool,
        #[command(flatten)]
        admin: AdminFlags,
    },
    /// Let a removed node join the cluster again at its next start.
    Readmit {
        /// Node ID.
        id: u64,
        #[command(flatten)]
        admin: AdminFlags,
    },
    /// Transfer a stream to another node.
    Transfer {
        /// Stream name (its URL path).
        #[arg(value_parser = stream_path)]
        name: String,
        /// Target node ID.
        #[arg(long, value_name = "ID", required_unless_present = "cancel")]
        to: Option<u64>,
        /// Wait for the transfer to complete.
        #[arg(long)]
        wait: bool,
        /// Transfer the stream even if the policy forbids the target. A rebalance moves it away again.
        #[arg(long)]
        force: bool,
        /// Cancel a pending transfer.
        #[arg(long, conflicts_with_all = ["to", "wait", "force"])]
        cancel: bool,
        #[command(flatten)]
        admin: AdminFlags,
    },
    /// Set or show a stream's retention limits and TTL. Omitted ones are unchanged.
    Retain {
        /// Stream name (its URL path).
        #[arg(value_parser = stream_path)]
        name: String,
        /// Maximum age of retained data.
        #[arg(long, value_name = "TIME", value_parser = duration)]
        age: Option<Duration>,
        /// Maximum size of retained data, for example 10GB or 1.5GiB.
        #[arg(long, value_name = "SIZE", value_parser = size)]
        bytes: Option<u64>,
        /// Delete the stream after it has been idle for this long, counted from now, or never with `none`. Replaces
        /// an expiry time too.
        #[arg(long, value_name = "TIME|none", value_parser = super::streams::parse_ttl)]
        ttl: Option<headwater_node_admin_api::retention::TtlRequest>,
        /// Clear the limits on age and size, except those set by this command. The TTL stays.
        #[arg(long)]
        forever: bool,
        #[command(flatten)]
        admin: AdminFlags,
    },
    /// Delete a stream's oldest data now. Reads of trimmed offsets return 410 Gone.
    #[command(group(clap::ArgGroup::new("cutoff").required(true)))]
    Trim {
        /// Stream name (its URL path).
        #[arg(value_parser = stream_path)]
        name: String,
        /// Trim everything before this offset, taken from an earlier response. `now` trims every
        /// acknowledged append.
        #[arg(long, value_name = "OFFSET", group = "cutoff")]
        before: Option<String>,
        /// Trim data older than this.
        #[arg(long, value_name = "TIME", group = "cutoff", value_parser = duration)]
        older_than: Option<Duration>,
        /// Keep at least this much of the newest data. No append is split.
        #[arg(long, value_name = "SIZE", group = "cutoff", value_parser = size)]
        keep: Option<u64>,
        #[command(flatten)]
        admin: AdminFlags,
    },
    /// Choose which node's metadata to keep when replicas have diverged without a majority.
    ///
    /// Until this is resolved, no stream is opened or recovered and no node is evicted. Nodes with a
    /// different state exit, and adopt the chosen state when restarted. If a node was not reached, repeat the
    /// command with --admin pointing at the chosen node.
    KeepState {
        /// ID of the node with the correct state. Compare `headwater cluster` and `headwater nodes` on each
        /// node.
        id: u64,
        #[command(flatten)]
        admin: AdminFlags,
    },
    /// Transfer the fewest streams needed to restore each node's share, by slots or by the active policy.
    Rebalance {
        /// Print the planned transfers without starting them.
        #[arg(long)]
        dry_run: bool,
        /// Show refused streams, policy violations and the state of automatic rebalancing.
        #[arg(long, conflicts_with = "dry_run")]
        status: bool,
        /// Let the leader rebalance continuously. Initially off.
        #[arg(long, value_name = "MODE", conflicts_with_all = ["dry_run", "status"])]
        auto: Option<Switch>,
        /// Maximum automatic transfers per minute. Initially 600.
        #[arg(long, value_name = "N", requires = "auto", conflicts_with_all = ["dry_run", "status"])]
        budget: Option<u32>,
        /// Minimum time between automatic transfers of one stream. Initially 5m.
        #[arg(long, value_name = "TIME", value_parser = duration)]
        #[arg(requires = "auto", conflicts_with_all = ["dry_run", "status"])]
        cooldown: Option<Duration>,
        #[command(flatten)]
        admin: AdminFlags,
    },
}
