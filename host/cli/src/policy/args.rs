//! Arguments of the policy commands.

use super::{activate, build, deploy, new, simulate, test_args};
use crate::client::AdminFlags;
use clap::{Args, Subcommand};
use std::path::PathBuf;

/// Arguments of `headwater policy`.
#[derive(Args, Clone, Debug)]
pub(crate) struct PolicyArgs {
    #[command(subcommand)]
    pub(super) command: PolicyCommand,
    #[command(flatten)]
    pub(super) admin: AdminFlags,
}

#[derive(Subcommand, Clone, Debug)]
pub(crate) enum PolicyCommand {
    #[command(flatten)]
    Offline(OfflineCommand),
    #[command(flatten)]
    Cluster(ClusterCommand),
}

/// Commands that do not need a cluster.
#[derive(Subcommand, Clone, Debug)]
pub(crate) enum OfflineCommand {
    /// Create a Rust or TypeScript policy from a template (offline).
    New(new::NewArgs),
    /// Build a component from Rust, TypeScript, JavaScript or a core Wasm module (offline).
    Build(build::BuildArgs),
    /// Validate a policy as a cluster would, and describe it (offline).
    Check {
        /// A project directory, a component, `builtin`, `builtin:NAME`, or a .toml file of rules. Source code is built first.
        #[arg(default_value = ".")]
        path: PathBuf,
        /// Configuration file to validate and test the component with.
        #[arg(long, value_name = "FILE")]
        config: Option<PathBuf>,
        /// Size of the target cluster. The component is tested with ten times as many nodes.
        #[arg(long, default_value_t = 3)]
        nodes: usize,
        /// Allow a component whose running time a node cannot limit, such as a JavaScript policy. `push --help` has
        /// the risks.
        #[arg(long)]
        trusted: bool,
    },
    /// Build a policy if necessary, run its scenarios and report mismatches (offline).
    ///
    /// Exits with 1 if a case fails or no scenario is found. For rules, it also names those that no case reached.
    Test(test_args::TestArgs),
    /// Simulate placement under membership changes, or rebalancing under a workload (offline).
    Simulate(Box<simulate::SimulateArgs>),
}

#[derive(Subcommand, Clone, Debug)]
pub(crate) enum ClusterCommand {
    /// Build, test, push, rehearse and activate a policy.
    ///
    /// It prints a plan: the change of configuration, the streams that a rebalance would move, and those on nodes that
    /// the policy forbids.
    ///
    /// If a step fails, the active policy stays in place and the exit code is 1. Repeating the command is safe.
    ///
    /// A rehearsal needs the component on the cluster, so --dry-run pushes it too. An upload that is not activated is
    /// removed again.
    Deploy(deploy::DeployArgs),
    /// List the cluster's policies and the nodes on which each is ready.
    List,
    /// Upload a component. It has no effect until it is activated.
    Push {
        /// Component file, `builtin` for the default policy, or `builtin:NAME` for a shipped one.
        file: PathBuf,
        /// Policy name.
        #[arg(long)]
        name: String,
        /// Allow a component whose running time a node cannot limit, such as a JavaScript policy.
        ///
        /// A node limits each call by counting its WebAssembly instructions, as "fuel". Such a component can also do
        /// work that is not counted, so a malicious one could stall placement on every node for hours. No stream could
        /// be created or moved meanwhile, and a rollback would wait too. It still could not read or lose stream data,
        /// or reach files or the network. Use this only for components that you built or whose source you trust.
        #[arg(long)]
        trusted: bool,
    },
    /// Rehearse a policy on the cluster's streams and recent requests, and make it the active one.
    ///
    /// A rehearsal fails if the policy would refuse, reject or fail on something that works now, or would lift a rule.
    /// Nothing is then changed. `native` is activated at once, and the rules that it has lifted are listed afterwards.
    Activate(activate::ActivateArgs),
    /// Evaluate a policy alongside the active one without applying its decisions, or show the results.
    Shadow {
        /// Policy digest, digest prefix or name. Otherwise a path as for `deploy`, which is built, tested and pushed.
        policy: Option<String>,
        /// Configuration file. Defaults to the active configuration if the active policy has the same name.
        #[arg(long, value_name = "FILE", requires = "policy", conflicts_with = "stop")]
        config: Option<PathBuf>,
        /// Stop evaluating the shadow policy.
        #[arg(long, conflicts_with = "policy")]
        stop: bool,
    },
    /// Reactivate the previous policy and its settings. Repeat to go further back.
    ///
    /// It rehearses nothing, and lists the rules that it has lifted afterwards.
    Rollback {
        /// Roll back only if this policy is still active, which guards against a concurrent automatic
        /// rollback. A digest, a digest prefix, or a name that the active policy does not share with others.
        policy: Option<String>,
        /// Roll back only if no other activation has followed the one at this log index. `doctor` advises it.
        #[arg(long, value_name = "INDEX")]
        replaces: Option<u64>,
    },
    /// Print the configuration of the active policy, or an earlier one.
    ///
    /// The cluster keeps those to which rollbacks would return, and those that the last 16 rollbacks have replaced.
    Config {
        /// The digest of a configuration, from the column CONFIG of `policy log`.
        digest: Option<String>,
    },
    /// Save a stored policy in the current directory, to test it offline.
    ///
    /// It writes NAME.wasm and, if the policy has a configuration, NAME.config. It overwrites no file, and prints the
    /// command that deploys them.
    Pull {
        /// Policy digest, digest prefix or name. Defaults to the active policy.
        policy: Option<String>,
    },
    /// List what routing did with each class of requests, rejections first.
    ///
    /// A class is an operation, a name and a client's address. For rules, it also names the route behind each decision,
    /// and the routes that matched nothing.
    Routes,
    /// Show policy changes and recent failed calls.
    Log {
        /// Show only failed calls. Required to get them with --json.
        #[arg(long)]
        failures: bool,
        /// Print a failed call as a scenario file for `policy test`.
        #[arg(long, value_name = "ID", conflicts_with = "failures")]
        export: Option<String>,
    },
    /// Print a node's recent placements as JSON, for `simulate --replay`.
    History {
        /// Print the active policy's last decisions, up to 1,000, as a scenario file. `policy test` then names each
        /// one that differs.
        #[arg(long)]
        scenarios: bool,
    },
    /// Predict where a policy would place the next streams, given the current cluster state.
    Forecast {
        /// Policy digest, digest prefix or name.
        policy: String,
        /// Configuration file. Defaults to the active configuration if the active policy has the same name.
        #[arg(long, value_name = "FILE")]
        config: Option<PathBuf>,
        /// Number of streams to place.
        #[arg(long, default_value_t = 1000)]
        streams: u64,
        /// Stream name template; the placeholder is replaced by the stream number. See `simulate`.
        #[arg(long, value_name = "/logs/{n}")]
        names: Option<String>,
    },
    /// Remove a policy that is neither active nor the rollback target.
    Remove {
        /// Policy digest, digest prefix or name.
        policy: String,
    },
}
