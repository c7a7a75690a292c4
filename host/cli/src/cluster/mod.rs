//! Cluster administration commands, which use only the admin API.

mod args;
mod balance;
mod change;
pub(crate) mod doctor;
mod explain;
mod label;
mod nodes;
mod rebalance;
mod removal;
mod status;
mod streams;
mod summary;
mod top;
pub(crate) mod upgrade;
mod wait;

pub(crate) use args::ClusterCommand;

use crate::client::AdminFlags;
use crate::output::show;
use change::Change;
use headwater_node_admin_api::Exit;
use headwater_node_admin_api::balance::AutoRebalanceRequest;
use headwater_node_admin_api::retention::{RetentionRequest, TrimRequest};
use headwater_node_admin_api::values::show_duration;
use headwater_node_env::Env;

/// Runs a cluster administration command.
pub(crate) async fn run(command: ClusterCommand, env: Env) -> anyhow::Result<Exit> {
    let client = |admin: &AdminFlags| admin.client(env.clone());
    match command {
        ClusterCommand::Cluster { admin } => status::cluster(&client(&admin)?, admin.json).await?,
        ClusterCommand::Nodes { admin } => status::nodes(&client(&admin)?, admin.json).await?,
        ClusterCommand::Top(args) => top::run(args, &env).await?,
        ClusterCommand::Subscriptions { admin } => {
            status::subscriptions(&client(&admin)?, admin.json).await?
        }
        ClusterCommand::Slots { id, slots, dry_run, admin } => {
            change::run(&admin, &env, id, Change::Slots(slots), dry_run).await?;
        }
        ClusterCommand::Label(args) => label::run(args, &env).await?,
        ClusterCommand::Drain { id, wait, dry_run, admin } => {
            change::run(&admin, &env, id, Change::Drain { wait }, dry_run).await?;
        }
        ClusterCommand::Undrain { id, admin } => {
            let node = nodes::set_draining(&client(&admin)?, id, false).await?;
            summary::print(&node, admin.json, summary::node)?;
        }
        ClusterCommand::Evict { id, force, admin } => {
            show(&nodes::evict(&client(&admin)?, id, force).await?, admin.json);
        }
        ClusterCommand::Remove { id, force, dry_run, admin } => {
            change::run(&admin, &env, id, Change::Remove { force }, dry_run).await?;
        }
        ClusterCommand::Readmit { id, admin } => {
            show(&removal::readmit(&client(&admin)?, id).await?, admin.json);
        }
        ClusterCommand::KeepState { id, admin } => {
            nodes::keep_state(&client(&admin)?, id, admin.json).await?
        }
        ClusterCommand::Stream { name, accept_loss, admin } => {
            let client = client(&admin)?;
            if accept_loss {
                streams::accept_loss(&client, &name).await?;
            }
            let stream = streams::get(&client, &name).await?;
            summary::print(&stream, admin.json, summary::stream)?;
        }
        ClusterCommand::Transfer { name, to: Some(to), wait, force, cancel: _, admin } => {
            let client = client(&admin)?;
            let mut stream = streams::transfer(&client, &name, to, force).await?;
            if wait {
                stream = wait::for_transfer(&client, &env, &name, to).await?;
            }
            summary::print(&stream, admin.json, summary::location)?;
        }
        ClusterCommand::Transfer { name, to: None, admin, .. } => {
            let stream = streams::cancel_transfer(&client(&admin)?, &name).await?;
            summary::print(&stream, admin.json, summary::location)?;
        }
        ClusterCommand::Retain { name, age, bytes, ttl, forever, admin } => {
            let limits = RetentionRequest { age: age.map(show_duration), bytes };
            let stream = streams::retain(&client(&admin)?, &name, limits, forever, ttl).await?;
            summary::print(&stream, admin.json, summary::stream)?;
        }
        ClusterCommand::Trim { name, before, older_than, keep, admin } => {
            let request = TrimRequest { before, older_than: older_than.map(show_duration), keep };
            let stream = streams::trim(&client(&admin)?, &name, &request).await?;
            summary::print(&stream, admin.json, summary::stream)?;
        }
        ClusterCommand::Explain { name, export: true, index, admin, .. } => {
            explain::export(&client(&admin)?, &name, index, admin.json).await?
        }
        ClusterCommand::Explain { name, node, admin, .. } => {
            explain::run(&client(&admin)?, &name, node, admin.json).await?
        }
        ClusterCommand::Rebalance { auto: Some(mode), budget, cooldown, admin, .. } => {
            let enabled = mode == args::Switch::On;
            let request = AutoRebalanceRequest { enabled, budget, cooldown: cooldown.map(show_duration) };
            show(&client(&admin)?.submit("/admin/rebalance/auto", &request).await?, admin.json);
        }
        ClusterCommand::Rebalance { status: true, admin, .. } => {
            balance::status(&client(&admin)?, admin.json).await?
        }
        ClusterCommand::Rebalance { dry_run, admin, .. } => {
            rebalance::run(&client(&admin)?, &env, dry_run, admin.json).await?;
        }
    }
    Ok(Exit::Done)
}
