//! `headwater export`.

use super::cluster::{Cluster, active_policy};
use super::model::{Item, Policy, Settings};
use super::value::{Table, Value, ordered};
use crate::client::AdminFlags;
use crate::output::format::escape;
use crate::output::{print_file, print_json};
use anyhow::Result;
use headwater_node_admin_api::Exit;
use headwater_node_admin_api::policies::PolicyList;
use headwater_node_env::Env;
use headwater_node_policy::{digest_of, is_builtin, shipped};
use serde_json::json;
use toml_writer::{ToTomlKey, ToTomlValue};

/// An export has all of them, so that `--prune` also removes the first quota that is set by hand.
const SECTIONS: [&str; 6] = ["nodes", "policy", "rebalance", "erasure", "defaults", "quotas"];

pub(crate) async fn run(admin: AdminFlags, env: Env) -> Result<Exit> {
    let Cluster { mut settings, policies, .. } = Cluster::read(&admin.client(env)?).await?;
    settings.insert(Item::Policy, portable(&policies).into());

    let sections = SECTIONS.map(|name| (name.to_owned(), section(&settings, name)));
    if admin.json {
        print_json(&json!(Value::Table(sections.map(|(name, table)| (name, Value::Table(table))).into())));
    } else {
        print_file(&escape(&sections.map(|(name, table)| to_toml(&name, &table)).join("\n")));
    }
    Ok(Exit::Done)
}

/// Names a shipped policy so that it can also be applied to a cluster that does not store it.
fn portable(list: &PolicyList) -> Policy {
    let mut policy = active_policy(list);
    let is_active =
        |name: &&str| shipped::get(name).is_some_and(|bytes| digest_of(bytes).to_string() == list.active);
    let shipped =
        if is_builtin(&list.active) { Some("least-ratio") } else { shipped::names().find(is_active) };
    if shipped.is_some() || policy.name.as_deref() == Some("native") {
        policy.digest = None;
        policy.path = shipped.map(|name| format!("builtin:{name}"));
    }

    // Nobody has chosen this `fallback`, and it would stay in the file when its policy is replaced.
    if !list.settings.enforced {
        policy.on_failure = None;
    }
    policy
}

fn section(settings: &Settings, name: &str) -> Table {
    let mut section = Table::new();
    for (item, table) in settings.iter().filter(|(item, _)| item.section() == name) {
        let table = Table::from_iter(table.iter().filter(|(_, value)| *value != Value::None).cloned());
        match item {
            Item::Node(id) => section.push((id.to_string(), Value::Table(table))),
            Item::Quota { prefix, each: true } => {
                // Both quotas of a prefix share a line.
                let each = ("each".to_owned(), Value::Table(table));
                match section.last_mut() {
                    Some((last, Value::Table(own))) if last == prefix => own.push(each),
                    _ => section.push((prefix.clone(), Value::Table(vec![each]))),
                }
            }
            Item::Quota { prefix, .. } | Item::Defaults(prefix) => {
                section.push((prefix.clone(), Value::Table(table)))
            }
            Item::Policy | Item::Rebalance | Item::Erasure => section.extend(table),
        }
    }
    section
}

fn to_toml(name: &str, section: &Table) -> String {
    let lines = ordered(section)
        .into_iter()
        .map(|(key, value)| format!("{} = {}\n", key.to_toml_key(), value.to_toml_value()));
    format!("[{name}]\n{}", String::from_iter(lines))
}
