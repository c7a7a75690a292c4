//! The `headwater` command line: argument parsing, dispatch and exit codes.
//!
//! Commands write data to stdout and diagnostics to stderr.

#![warn(unreachable_pub)]

/// Like `eprintln!`, but hides credentials, and drops the line instead of panicking if stderr is closed or full.
macro_rules! note {
    ($($text:tt)*) => {
        $crate::output::diagnostic(format_args!($($text)*))
    };
}

mod address;
mod any_api;
mod bench;
pub mod capture;
pub mod client;
mod cluster;
mod confirm;
mod copy;
mod credentials;
mod dev;
mod generated_token;
mod helm;
mod help;
mod local_cluster;
pub mod logging;
mod memory;
mod misspelling;
#[cfg(test)]
mod mock;
mod nesting;
mod new_store;
mod node_address;
mod output;
mod paths;
mod policy;
mod probe;
mod recovery;
mod rehearsal;
mod remedy;
mod secrets;
mod serve;
mod settings;
mod shutdown;
mod store_owner;
mod stream;
mod tenants;
mod token;
mod variables;

use self::cluster::{doctor, upgrade};
use self::help::{completions, version};
use self::recovery::{backup, restore, verify};
use self::tenants::{defaults, erasure, hold, purge, quota, usage};
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use futures_util::FutureExt;
use headwater_node_admin_api::Exit;
use headwater_node_env::Env;
use std::ffi::OsString;
use std::io::Write;
use std::process::ExitCode;

/// Durable, append-only streams over HTTP. Placement and routing are a replaceable WebAssembly
/// component.
#[derive(Parser)]
#[command(name = "headwater", version, long_version = version::LONG.as_str(), propagate_version = true)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run a local development cluster, with one process per node.
    Dev(dev::DevArgs),
    /// Run a node.
    Serve(Box<serve::ServeCommand>),
    #[command(flatten)]
    Stream(stream::StreamCommand),
    /// Copy streams between any two Durable Streams servers.
    ///
    /// Keeps bytes, JSON messages, content type, expiry, and whether and why a stream is closed, but not offsets,
    /// producer state or close timers. Repeat the command to resume: it compares what the destination holds, and
    /// refuses a stream with other data. If streams of a prefix fail, it copies the others, prints the failed names to
    /// stdout and exits with 1.
    Copy(Box<copy::CopyArgs>),
    #[command(flatten)]
    Cluster(cluster::ClusterCommand),
    /// List the cluster's problems and their remedies. Exits with 1 if any is an error.
    ///
    /// Ask any running node. No quorum is needed.
    Doctor {
        /// Also rehearse the active policy, and report an error if the loss of any node would leave a stream without
        /// one or take the quorum. With `zone`, the same goes for any zone.
        #[arg(long, value_name = "node|zone")]
        survive: Option<headwater_node_admin_api::outages::Survive>,
        #[command(flatten)]
        admin: client::AdminFlags,
    },
    /// Check that a node is healthy, ready or started. Exits with 1 if it is not.
    ///
    /// Asks once, needs no token, and gives up after 4 s. Without a URL, it asks the node on this machine, and accepts
    /// any certificate. It finds that node from HEADWATER_LISTEN, the configuration file or PORT, but cannot see the
    /// flags of `serve`.
    Probe(probe::ProbeArgs),
    /// Set the default TTL, retention and close timer of new streams, by prefix.
    Defaults(defaults::DefaultsArgs),
    /// Show the streams, retained bytes and quotas of each segment below a prefix.
    ///
    /// A prefix with a quota also has totals of appended bytes, read bytes and requests, which only grow.
    Usage(usage::UsageArgs),
    /// Limit the streams, bytes, live readers and rates of a prefix.
    Quota(quota::QuotaArgs),
    /// Keep all data below a prefix until the hold is released, or list the holds.
    ///
    /// Deletes and trims are refused, and expiry and retention wait. Appends, reads, quotas and close timers go on.
    Hold(hold::HoldArgs),
    /// Erase deleted, expired and trimmed data from the stores now, instead of by the deadline.
    ///
    /// Live data that shares an object with it is copied. Forks and backups keep their data.
    Purge(purge::PurgeArgs),
    /// Show or set the deadline for erasing deleted data from the stores. The default is 24 hours.
    Erasure(erasure::ErasureArgs),
    /// Print the cluster's settings as a file for `apply`.
    ///
    /// The file has the nodes' slots and labels, the policy, automatic rebalancing, the deadline for erasure, defaults
    /// and quotas, but no tokens, holds or labels of prefixes. It names your own component by its digest, and
    /// `policy pull` saves that component.
    Export {
        #[command(flatten)]
        admin: client::AdminFlags,
    },
    /// Make the cluster's settings match a file, such as one from `export`.
    ///
    /// Validates the file, rehearses the changes of nodes and of the policy together, and prints the plan before it
    /// changes a setting. A section that the file omits is left alone. To complete an interrupted run, repeat it.
    Apply(settings::ApplyArgs),
    /// Create, list and revoke the access tokens of stream clients.
    Token(token::TokenArgs),
    /// Check and finalize a rolling upgrade.
    Upgrade(upgrade::UpgradeArgs),
    /// Rebuild a lost cluster from its store or from a backup.
    Restore(restore::RestoreArgs),
    /// Copy a running cluster to another store, incrementally.
    Backup(backup::BackupArgs),
    /// Check a cluster's store or a backup, and list the damaged streams.
    Verify(verify::VerifyArgs),
    /// Develop and manage placement and routing policies.
    Policy(policy::PolicyArgs),
    /// Benchmark a running cluster, or any other Durable Streams server.
    Bench(Box<bench::BenchArgs>),
    /// Print a shell completion script.
    Completions(completions::CompletionsArgs),
}

/// Runs the command line of this process.
pub fn main() -> ExitCode {
    if let Some(compiled) = headwater_node_policy::compiler() {
        return compiled;
    }

    let mut arguments: Vec<OsString> = std::env::args_os().collect();
    let definition = dev::ignore_service_link(Cli::command());
    let spelling = misspelling::check(&definition, &arguments);
    let completed = serve::arguments::complete(&Env::real(), definition, &mut arguments);
    let logs_json = serve::log_format::select(&arguments, completed.as_ref().err());
    let definition = match spelling.and(completed) {
        Ok(definition) => definition,
        Err(e) => {
            variables::print(&variables::all());
            report(&e);
            return Exit::Usage.into();
        }
    };
    let cli = match parse(definition, arguments.clone()) {
        Ok(cli) => cli,
        Err(e) => {
            if e.use_stderr() {
                variables::print(&variables::all());
            }
            if let Some(variable) = variables::rejected(&Cli::command(), &arguments, &e) {
                output::error(&format!("cannot use the variable {variable}"));
            }
            // An unusable store is not a usage error, however early it is found.
            if let Some(error) = secrets::store_error(&e) {
                report(&error.clone().into());
                return Exit::Error.into();
            }
            if logs_json && e.use_stderr() {
                output::error(e.render().to_string().trim_start_matches("error: ").trim_end());
            } else {
                print_usage(&e);
            }
            return usage_exit(&e);
        }
    };

    if matches!(
        cli.command,
        Command::Serve(_) | Command::Restore(_) | Command::Backup(_) | Command::Verify(_)
    ) {
        headwater_node_env::make_new_files_private();
    }

    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    if matches!(cli.command, Command::Stream(stream::StreamCommand::Run(_))) {
        // Each worker's heap keeps the buffers that it has freed, so memory would grow with the number of cores.
        runtime.worker_threads(1);
    }
    runtime.thread_keep_alive(memory::THREAD_KEEP_ALIVE).on_thread_park(memory::release_thread_heap);
    let runtime = match runtime.enable_all().build() {
        Ok(runtime) => runtime,
        Err(e) => {
            output::error(&format!("cannot start the async runtime: {e}"));
            return Exit::Error.into();
        }
    };

    let exit = runtime.block_on(run(cli.command));
    // A thread stuck in disk I/O must not prevent exit.
    runtime.shutdown_background();
    headwater_node_env::stderr::flush();
    exit
}

fn parse(definition: clap::Command, arguments: Vec<OsString>) -> Result<Cli, clap::Error> {
    let definition = help::summarize_serve(help::grouped(definition), &arguments);
    let matches = definition.try_get_matches_from(&arguments).map_err(secrets::hide_unexpected);
    let mut matches = matches.map_err(|error| help::suggest_synonym(error, &arguments))?;
    Cli::from_arg_matches_mut(&mut matches).map_err(|error| error.format(&mut Cli::command()))
}

async fn run(command: Command) -> ExitCode {
    // A node reports its variables in its log.
    if matches!(command, Command::Serve(_)) {
        return dispatch(command, Env::real()).await.unwrap_or_else(fail);
    }

    variables::print(&variables::quoted());
    let result = dispatch(command, Env::real()).await;
    // `NAME= command` is a common way to turn a variable off, so that is worth a warning only after a failure.
    if result.is_err() {
        variables::print(&variables::empty());
    }
    result.unwrap_or_else(fail)
}

async fn dispatch(command: Command, env: Env) -> anyhow::Result<ExitCode> {
    let running = match command {
        Command::Dev(args) => dev::run(args, env).boxed_local(),
        Command::Serve(args) => serve::run(*args, env).boxed_local(),
        Command::Stream(command) => return stream::run(command, env).boxed_local().await,
        Command::Copy(args) => copy::run(*args, env).boxed_local(),
        Command::Cluster(command) => cluster::run(command, env).boxed_local(),
        Command::Doctor { survive, admin } => doctor::run(admin, survive, env).boxed_local(),
        Command::Probe(args) => probe::run(args, env).boxed_local(),
        Command::Defaults(args) => defaults::run(args, env).boxed_local(),
        Command::Usage(args) => usage::run(args, env).boxed_local(),
        Command::Quota(args) => quota::run(args, env).boxed_local(),
        Command::Hold(args) => hold::run(args, env).boxed_local(),
        Command::Purge(args) => purge::run(args, env).boxed_local(),
        Command::Erasure(args) => erasure::run(args, env).boxed_local(),
        Command::Export { admin } => settings::export(admin, env).boxed_local(),
        Command::Apply(args) => settings::apply(args, env).boxed_local(),
        Command::Token(args) => token::run(args, env).boxed_local(),
        Command::Upgrade(args) => upgrade::run(args, env).boxed_local(),
        Command::Restore(args) => restore::run(args, env).boxed_local(),
        Command::Backup(args) => backup::run(args, env).boxed_local(),
        Command::Verify(args) => verify::run(args, env).boxed_local(),
        Command::Policy(args) => policy::run(args, env).boxed_local(),
        Command::Bench(args) => bench::run(*args, env).boxed_local(),
        Command::Completions(args) => return Ok(completions::run(&args, Cli::command()).into()),
    };
    running.await.map(ExitCode::from)
}

fn fail(error: anyhow::Error) -> ExitCode {
    report(&error);
    match error.downcast_ref::<headwater_node_server::config::ConfigError>() {
        Some(_) => Exit::Usage.into(),
        None => Exit::Error.into(),
    }
}

/// clap reports --help and --version as errors.
fn usage_exit(error: &clap::Error) -> ExitCode {
    if error.use_stderr() { Exit::Usage.into() } else { Exit::Done.into() }
}

/// Prints clap's error or help, which quote arguments and variables. Only clap can print them in colour.
fn print_usage(error: &clap::Error) {
    let text = error.render().to_string();
    let shown = secrets::hide(&text);
    let _ = match error.use_stderr() {
        _ if shown == text => error.print(),
        true => std::io::stderr().write_all(shown.as_bytes()),
        false => std::io::stdout().write_all(shown.as_bytes()),
    };
}

fn report(error: &anyhow::Error) {
    // Errors can quote untrusted text, such as names in a component.
    let is_unprintable = |c: char| output::format::is_unprintable(c) && c != '\n';
    let message = helm::with_restore_steps(format!("{error:#}"));
    output::error(&message.replace(is_unprintable, "\u{fffd}"));
}
