//! `headwater serve`: runs a node.

pub(crate) mod arguments;
pub(crate) mod config_file;
pub(crate) mod data_directory;
pub(crate) mod log_format;

use crate::nesting::{Overlap, spare_store};
use crate::output::out;
use crate::shutdown::{handle_signals, stdin_closed};
use crate::{logging, new_store, store_owner, variables};
use clap::Args;
use headwater_node_admin_api::Exit;
use headwater_node_env::Env;
use headwater_node_server::config::ConfigError;
use headwater_node_server::{Settings, secret};
use headwater_node_store::{Store, Stores};
use std::path::PathBuf;

/// Arguments of `headwater serve`.
#[derive(Args)]
pub(crate) struct ServeCommand {
    #[command(flatten)]
    settings: Settings,
    /// TOML file whose keys are these flags, such as node-id = 1. Flags and variables take precedence.
    #[arg(long, env = "HEADWATER_CONFIG", value_name = "FILE", help_heading = "Process")]
    config: Option<PathBuf>,
}

/// Runs a node until it is signalled or loses its session.
pub(crate) async fn run(
    ServeCommand { mut settings, config: _ }: ServeCommand,
    env: Env,
) -> anyhow::Result<Exit> {
    settings.secrets = secret::Variables::read();
    settings.temporary_data = data_directory::fallback(&settings);
    settings.check().inspect_err(|_| variables::print(&variables::all()))?;
    let overlap = check_new_stores(&settings)?;
    if settings.process.dump_config {
        variables::print(&variables::all());
        settings.check_secret_values(&env)?;
        out!("{:#}", settings.dump(&env)?);
        return Ok(Exit::Done);
    }

    check_new_buckets(&settings, &env).await?;
    settings.nested_store = overlap.as_ref().map(Overlap::notice);

    settings.process.memory_limit = settings.process.memory_limit.resolve(&env);
    headwater_node_env::stderr::start_queue();
    headwater_node_env::task::exit_on_critical_panic();
    logging::init(settings.telemetry.log_format);
    let signalled = handle_signals(|message| tracing::info!("{message}"));
    log_variables();
    log_data_directory(&settings);
    log_store_owners(&settings);
    crate::memory::manage(&env, settings.process.memory_limit.budget().limit());

    let with_stdin = settings.process.exit_with_stdin;
    let stop = Box::pin(async move {
        tokio::select! {
            () = signalled => {}
            () = stdin_closed(), if with_stdin => tracing::info!("stdin closed, shutting down"),
        }
    });
    let data = settings.node.data.clone();
    let fallback = settings.temporary_data.clone();
    let result = headwater_node_server::run(settings, env, None, stop).await;
    result.map_err(|error| spare_store(data_directory::explain(error, &data, fallback), overlap))
}

/// The flag and the URL of each store.
fn stores(settings: &Settings) -> impl Iterator<Item = (&'static str, &str)> {
    let wal_store = settings.storage.wal_store.as_deref().map(|url| ("--wal-store", url));
    std::iter::once(("--store", settings.storage.store.as_str())).chain(wal_store)
}

/// Returns an overlap with the data directory that is in use already, and so cannot be refused.
fn check_new_stores(settings: &Settings) -> Result<Option<Overlap>, ConfigError> {
    let mut existing = None;
    for (flag, url) in stores(settings) {
        match Overlap::find(url, &settings.node.data) {
            Some(overlap) if !overlap.exists() => return Err(ConfigError(overlap.refusal())),
            overlap => existing = existing.or(overlap),
        }
        new_store::refuse_commented_directory(flag, url)?;
        if settings.cluster.single {
            new_store::refuse_container_layer(flag, url)?;
        }
    }
    Ok(existing)
}

async fn check_new_buckets(settings: &Settings, env: &Env) -> anyhow::Result<()> {
    let storage = &settings.storage;
    let open_main = || Store::open(&storage.store, env.clone());
    if new_store::is_commented_bucket(&storage.store) {
        new_store::refuse_empty_bucket("--store", &storage.store, &open_main()?).await?;
    }
    if let Some(url) = &storage.wal_store
        && new_store::is_commented_bucket(url)
    {
        let store = Stores::from(open_main()?).open_wal_store(url)?;
        new_store::refuse_empty_bucket("--wal-store", url, &store).await?;
    }
    Ok(())
}

fn log_variables() {
    let warnings = variables::all();
    // A quoted or empty HEADWATER_LOG would hide the warning about itself.
    if !tracing::enabled!(tracing::Level::WARN) {
        return variables::print(&warnings);
    }
    for warning in warnings {
        tracing::warn!("{warning}");
    }
}

fn log_data_directory(settings: &Settings) {
    let data = &settings.node.data;
    tracing::info!(path = %data_directory::absolute(data).display(), "using the data directory");
    for notice in settings.temporary_data.iter().chain(&settings.nested_store) {
        tracing::warn!("{}; {}", notice.message, notice.remedy);
    }
}

fn log_store_owners(settings: &Settings) {
    for warning in stores(settings).filter_map(|(_, url)| store_owner::warning(url)) {
        tracing::warn!("{warning}");
    }
}
