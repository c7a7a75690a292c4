//! `headwater label`, whose target is a node or a prefix.

use super::change::{self, Change};
use super::summary;
use crate::client::AdminFlags;
use crate::paths;
use crate::tenants::labels;
use anyhow::{Result, bail};
use clap::{ArgGroup, Args};
use headwater_node_admin_api::labels::LabelRequest;
use headwater_node_admin_api::values::{LabelList, label_list};
use headwater_node_env::Env;
use headwater_node_server::config::ConfigError;
use std::collections::BTreeMap;

#[derive(Args, Clone, Debug)]
#[command(group(ArgGroup::new("change").multiple(true)))]
pub(crate) struct LabelArgs {
    /// Node ID, or a path prefix such as /t/acme/, which matches whole segments.
    #[arg(value_name = "ID|PREFIX", value_parser = target)]
    target: Target,
    /// Labels to set, separated by spaces or commas. An item without `=` continues the previous value.
    #[arg(value_name = "K=V", group = "change", value_parser = label_list)]
    labels: Vec<LabelList>,
    /// Comma-separated labels to remove. Can be repeated.
    #[arg(long, value_name = "K", group = "change")]
    remove: Vec<String>,
    /// Change nothing, and report the streams that the active policy would leave without a node, or forbid on the
    /// node where they are open.
    #[arg(long, requires = "change")]
    dry_run: bool,
    /// Change the labels of a prefix even if that leaves existing streams without a node.
    #[arg(long, requires = "change")]
    force: bool,
    #[command(flatten)]
    admin: AdminFlags,
}

#[derive(Clone, Debug)]
enum Target {
    Node(u64),
    Prefix(String),
}

fn target(text: &str) -> Result<Target, &'static str> {
    if text.starts_with('/') {
        return Ok(Target::Prefix(text.to_owned()));
    }
    text.parse().map(Target::Node).map_err(|_| "expected a node ID, or a prefix that starts with `/`")
}

pub(crate) async fn run(args: LabelArgs, env: &Env) -> Result<()> {
    let LabelArgs { target, labels, remove, dry_run, force, admin } = args;
    let set = labels.concat();
    let is_change = !set.is_empty() || !remove.is_empty();

    match target {
        Target::Node(_) if force => {
            bail!(ConfigError("--force is only for a prefix: a node's labels are never refused".to_owned()))
        }
        Target::Node(id) if is_change => {
            change::run(&admin, env, id, Change::Labels { set, remove }, dry_run).await
        }
        Target::Node(id) => {
            let node = admin.client(env.clone())?.get(&paths::admin_node(id)).await?;
            summary::print(&node, admin.json, summary::node)
        }
        Target::Prefix(prefix) if is_change => {
            let set = distinct(set)?;
            let remove = remove.iter().flat_map(|keys| keys.split(',')).map(|key| key.trim().to_owned());
            let request = LabelRequest { prefix, set, remove: remove.collect(), force, dry_run };
            labels::change(&admin.client(env.clone())?, &request, admin.json).await
        }
        Target::Prefix(prefix) => labels::show(&admin.client(env.clone())?, &prefix, admin.json).await,
    }
}

fn distinct(pairs: LabelList) -> Result<BTreeMap<String, String>, ConfigError> {
    let mut labels = BTreeMap::new();
    for (key, value) in pairs {
        if labels.insert(key.clone(), value).is_some() {
            return Err(ConfigError(format!("label `{key}` is given twice: give it one value")));
        }
    }
    Ok(labels)
}
