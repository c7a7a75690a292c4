//! `headwater policy`: offline development tools, and policy management on a cluster.

mod activate;
mod args;
mod bars;
mod build;
mod cargo_settings;
mod chart;
mod check;
mod config;
mod deploy;
mod failures;
mod files;
mod forecast;
mod history;
mod list;
mod log;
mod manage;
mod new;
mod pull;
mod report;
mod routes;
mod runner;
mod scenarios;
mod sdk;
mod shadow;
mod simulate;
mod test;
mod test_args;
mod timeline;
mod timeline_report;

pub(crate) use activate::wait_for_compilation;
pub(crate) use args::PolicyArgs;
pub(crate) use deploy::{Choice, Release, diff};

use crate::client::AdminFlags;
use args::{ClusterCommand, OfflineCommand, PolicyCommand};
use headwater_node_admin_api::Exit;
use headwater_node_env::Env;
use std::path::PathBuf;
use std::time::Duration;

/// Exceeds the server's own timeout for a push or a cluster-wide change, so that its more specific error arrives first.
/// The server abandons the operation if the client disconnects.
pub(crate) const ROLLOUT_TIMEOUT: Duration = Duration::from_secs(120);

/// Runs a policy command.
pub(crate) async fn run(args: PolicyArgs, env: Env) -> anyhow::Result<Exit> {
    match args.command {
        PolicyCommand::Offline(command) => run_offline(command, &env, args.admin.json),
        PolicyCommand::Cluster(command) => run_on_cluster(command, &args.admin, env).await,
    }
}

fn run_offline(command: OfflineCommand, env: &Env, as_json: bool) -> anyhow::Result<Exit> {
    match command {
        OfflineCommand::New(new) => new::run(&new, env, as_json),
        OfflineCommand::Build(build) => build::run(&build, env, as_json),
        OfflineCommand::Check { path, config, nodes, trusted } => {
            let source = files::Source::read(env, &path, config.as_deref())?;
            let component = build::component_of(&source, env)?;
            if !trusted && !source.is_code() {
                headwater_node_policy::all_is_metered(&component)?;
            }
            check::run(&component, source.config.as_ref(), nodes, env, as_json)
        }
        OfflineCommand::Test(test) => test::run(&test, env, as_json),
        OfflineCommand::Simulate(simulate) => simulate::run(&simulate, env, as_json),
    }
}

async fn run_on_cluster(command: ClusterCommand, admin: &AdminFlags, env: Env) -> anyhow::Result<Exit> {
    let as_json = admin.json;
    let client = admin.client(env.clone())?;
    let read_config = |file: Option<PathBuf>| {
        file.map(|file| files::read_config(&env, Some(&file)).map(|config| config.text().to_owned()))
            .transpose()
    };

    match command {
        ClusterCommand::Deploy(args) => {
            deploy::run(&client.timeout(ROLLOUT_TIMEOUT), &env, &args, as_json).await?;
        }
        ClusterCommand::List => list::run(&client, as_json).await?,
        ClusterCommand::Push { file, name, trusted } => {
            let component = files::read_component(&env, &file)?;
            manage::push(&client.timeout(ROLLOUT_TIMEOUT), component, &name, trusted, as_json).await?;
        }
        ClusterCommand::Shadow { policy: Some(policy), config, .. } => {
            shadow::start(&client.timeout(ROLLOUT_TIMEOUT), &env, policy, config.as_deref(), as_json).await?;
        }
        ClusterCommand::Shadow { policy: None, stop, .. } => {
            shadow::show_or_stop(&client.timeout(ROLLOUT_TIMEOUT), stop, as_json).await?;
        }
        ClusterCommand::Activate(args) => {
            let config = read_config(args.flags.config.clone())?;
            activate::run(&client.timeout(ROLLOUT_TIMEOUT), &env, args, config, as_json).await?;
        }
        ClusterCommand::Rollback { policy, replaces } => {
            manage::rollback(&client.timeout(ROLLOUT_TIMEOUT), policy, replaces, as_json).await?;
        }
        ClusterCommand::Config { digest: None } => config::run(&client, as_json).await?,
        ClusterCommand::Config { digest: Some(digest) } => config::earlier(&client, &digest, as_json).await?,
        ClusterCommand::Pull { policy } => pull::run(&client, &env, policy, as_json).await?,
        ClusterCommand::Routes => routes::run(&client, as_json).await?,
        ClusterCommand::Log { export: Some(id), .. } => failures::export(&client, &id, as_json).await?,
        ClusterCommand::Log { failures: true, .. } => failures::list(&client, as_json).await?,
        ClusterCommand::Log { .. } => log::run(&client, as_json).await?,
        ClusterCommand::History { scenarios } => history::run(&client, scenarios, as_json).await?,
        ClusterCommand::Forecast { policy, config, streams, names } => {
            forecast::run(&client, &policy, read_config(config)?, streams, names.as_deref(), as_json).await?;
        }
        ClusterCommand::Remove { policy } => manage::remove(&client, &policy, as_json).await?,
    }
    Ok(Exit::Done)
}
