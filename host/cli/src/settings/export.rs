//! `headwater export`.

use super::cluster::Cluster;
use super::model::{Fields, Item, LABEL, SECTIONS, Settings, literal, text_of};
use crate::client::AdminFlags;
use crate::output::format::escape;
use crate::output::{print_file, print_json};
use headwater_node_admin_api::Exit;
use headwater_node_env::Env;
use headwater_node_policy::{digest_of, shipped};
use serde_json::{Map, Value, json};

pub(crate) async fn run(admin: AdminFlags, env: Env) -> anyhow::Result<Exit> {
    let Cluster { mut settings, .. } = Cluster::read(&admin.client(env)?).await?;
    settings.entry(Item::Policy).and_modify(make_portable);

    if admin.json {
        print_json(&to_json(&settings));
    } else {
        print_file(&to_toml(&settings));
    }
    Ok(Exit::Done)
}

/// Names a shipped policy so that it can also be applied to a cluster that does not store it.
fn make_portable(policy: &mut Fields) {
    let digest = text_of(policy, "digest").map(str::to_owned);
    let shipped =
        shipped::names().find(|name| shipped::get(name).map(|it| digest_of(it).to_string()) == digest);

    if shipped.is_some() || text_of(policy, "name") == Some("native") {
        policy.remove("digest");
    }
    policy.extend(shipped.map(|name| ("path".to_owned(), format!("builtin:{name}").into())));
}

/// Has the tables of the file.
fn to_json(settings: &Settings) -> Value {
    let mut root = Value::from_iter(SECTIONS.map(|section| (section, Map::new())));
    for (item, fields) in settings {
        let section = &mut root[item.section()];
        let table = match item {
            Item::Node(id) => &mut section[id.to_string()],
            Item::Quota { prefix, each: true } => &mut section[prefix]["each"],
            Item::Quota { prefix, .. } | Item::Defaults(prefix) => &mut section[prefix],
            _ => section,
        };

        *table = json!({});
        for (key, value) in fields {
            match key.strip_prefix(LABEL) {
                Some(label) => table["labels"][label] = value.clone(),
                None => table[key] = value.clone(),
            }
        }
    }
    root
}

/// Has every section, so that `--prune` also removes the first quota that is set by hand.
fn to_toml(settings: &Settings) -> String {
    let mut sections = Vec::new();
    for section in SECTIONS {
        let mut lines = vec![format!("[{section}]")];
        for (item, fields) in settings.iter().filter(|(item, _)| item.section() == section) {
            lines.extend(item_lines(settings, item, fields));
        }
        sections.push(lines.join("\n") + "\n");
    }
    sections.join("\n")
}

fn item_lines(settings: &Settings, item: &Item, fields: &Fields) -> Vec<String> {
    let mut pairs = pairs(item, fields);
    match item {
        Item::Node(id) => {
            let labels = fields.iter().filter_map(|(key, value)| Some((key.strip_prefix(LABEL)?, value)));
            let labels = labels.map(|(key, value)| format!("{} = {}", quoted_key(key), literal("", value)));
            pairs.push(format!("labels = {}", inline(&Vec::from_iter(labels))));
            vec![format!("{id} = {}", inline(&pairs))]
        }
        Item::Defaults(prefix) => vec![format!("{} = {}", quoted_key(prefix), inline(&pairs))],
        // Both quotas of a prefix share a line.
        Item::Quota { prefix, each } => {
            let other = Item::Quota { prefix: prefix.clone(), each: !each };
            let each_segment = match (each, settings.get(&other)) {
                (true, Some(_)) => return Vec::new(),
                (true, None) => Some(std::mem::take(&mut pairs)),
                (false, limits) => limits.map(|limits| self::pairs(&other, limits)),
            };
            pairs.extend(each_segment.map(|limits| format!("each = {}", inline(&limits))));
            vec![format!("{} = {}", quoted_key(prefix), inline(&pairs))]
        }
        _ => pairs,
    }
}

fn pairs(item: &Item, fields: &Fields) -> Vec<String> {
    let present = item.keys().iter().filter_map(|(key, _)| Some((key, fields.get(*key)?)));
    let pairs = present.map(|(key, value)| match value.as_str().filter(|text| fits_a_block(text)) {
        Some(text) => format!("{key} = '''\n{text}'''"),
        None => format!("{key} = {}", literal(key, value)),
    });
    pairs.collect()
}

/// Whether text has lines, and needs no escapes in a multi-line literal string.
fn fits_a_block(text: &str) -> bool {
    text.contains('\n') && !text.contains("'''") && escape(text) == text
}

fn inline(pairs: &[String]) -> String {
    if pairs.is_empty() { "{}".to_owned() } else { format!("{{ {} }}", pairs.join(", ")) }
}

fn quoted_key(key: &str) -> String {
    let is_bare = key.chars().all(|it| it.is_ascii_alphanumeric() || "-_".contains(it));
    if is_bare { key.to_owned() } else { literal("", &key.into()) }
}
