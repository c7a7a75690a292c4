//! Reads the settings of a cluster.

use super::model::{Fields, Item, LABEL, Settings};
use crate::client::{AdminClient, decode};
use anyhow::{Result, ensure};
use headwater_node_admin_api::nodes::{Node, NodeState};
use headwater_node_admin_api::policies::PolicyList;
use serde_json::{Value, json};

pub(super) struct Cluster {
    pub settings: Settings,
    pub policies: PolicyList,
}

impl Cluster {
    pub(super) async fn read(client: &AdminClient) -> Result<Cluster> {
        // First, because the node then catches up with the leader.
        let erasure = client.get("/admin/erasure").await?;
        let nodes: Vec<Node> = decode(&client.get("/admin/nodes").await?)?;
        ensure!(
            nodes.iter().all(|node| !node.stale),
            "cannot read the settings: this node has no contact with a quorum, so they may be out of date"
        );

        let policies: PolicyList = decode(&client.get("/admin/policies").await?)?;
        let mut rebalance = client.get("/admin/balance").await?["auto"].take();
        rebalance["auto"] = if rebalance["enabled"] == true { "on" } else { "off" }.into();
        let deadline = format!("{}s", erasure["deadline_seconds"]);

        let mut settings = Settings::from([
            entry(Item::Policy, &describe_policy(&policies)),
            entry(Item::Rebalance, &rebalance),
            entry(Item::Erasure, &json!({ "deadline": deadline })),
        ]);
        settings.extend(nodes.into_iter().filter(|node| node.state != NodeState::Removed).map(node_entry));

        for defaults in decode::<Vec<Value>>(&client.get("/admin/defaults").await?["defaults"])? {
            settings.extend([entry(Item::Defaults(decode(&defaults["prefix"])?), &defaults)]);
        }
        for quota in decode::<Vec<Value>>(&client.get("/admin/quotas").await?["quotas"])? {
            let item = Item::Quota { prefix: decode(&quota["prefix"])?, each: quota["each"] == true };
            settings.extend([entry(item, &quota)]);
        }
        Ok(Cluster { settings, policies })
    }
}

/// Takes the keys of an item from an object of the admin API, in which they have underscores.
fn entry(item: Item, object: &Value) -> (Item, Fields) {
    let mut fields = Fields::new();
    for (key, parse) in item.keys() {
        let value = &object[key.replace('-', "_")];
        fields.insert((*key).to_owned(), parse(value).unwrap_or_else(|_| value.clone()));
    }

    fields.retain(|_, value| !value.is_null());
    (item, fields)
}

fn node_entry(node: Node) -> (Item, Fields) {
    let (item, mut fields) = entry(Item::Node(node.id), &json!({ "slots": node.slots }));
    fields.extend(node.labels.into_iter().map(|(key, value)| (format!("{LABEL}{key}"), value.into())));
    (item, fields)
}

fn describe_policy(list: &PolicyList) -> Value {
    let active = list.policies.iter().find(|policy| policy.digest == list.active);
    json!({
        "name": active.map_or("native", |policy| &policy.name),
        "digest": list.active,
        "on_failure": list.settings.on_failure,
        "rollback_after": active.and_then(|policy| policy.rollback_after),
        "config": Some(&list.settings.config).filter(|config| !config.is_empty()),
    })
}
