//! `headwater serve`: runs a node.

pub mod arguments;
mod config_file;

use crate::logging;
use crate::output::out;
use crate::shutdown::{handle_signals, stdin_closed};
use clap::Args;
use headwater_env::Env;
use headwater_node_api::Exit;
use headwater_node_server::{Settings, secret};
use std::path::PathBuf;

/// Arguments of `headwater serve`.
#[derive(Args)]
pub struct ServeCommand {
    #[command(flatten)]
    settings: Settings,
    /// TOML file whose keys are these flags, such as node-id = 1. Flags and variables take precedence.
    #[arg(long, env = "HEADWATER_CONFIG", value_name = "FILE", help_heading = "Process")]
    config: Option<PathBuf>,
}

/// Runs a node until it is signalled or loses its session.
pub async fn run(ServeCommand { mut settings, config: _ }: ServeCommand, env: Env) -> anyhow::Result<Exit> {
    settings.secrets = secret::Variables::read();
    settings.check()?;
    if settings.process.dump_config {
        out!("{:#}", settings.dump(&env)?);
        return Ok(Exit::Done);
    }
    settings.process.memory_limit = settings.process.memory_limit.resolve(&env);
    headwater_env::stderr::start_queue();
    headwater_env::task::exit_on_critical_panic();
    logging::init(settings.telemetry.log_format);
    let signalled = handle_signals(|message| tracing::info!("{message}"));
    if let Some(warning) =
        crate::nesting::data_directory_warning(&settings.storage.store, &settings.node.data)
    {
        tracing::warn!("{warning}");
    }
    crate::memory::manage(&env, settings.process.memory_limit.budget().limit());
    let with_stdin = settings.process.exit_with_stdin;
    let stop = Box::pin(async move {
        tokio::select! {
            () = signalled => {}
            () = stdin_closed(), if with_stdin => tracing::info!("stdin closed, shutting down"),
        }
    });
    headwater_node_server::run(settings, env, None, stop).await
}
