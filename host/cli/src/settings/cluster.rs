//! Reads the settings of a cluster.

use super::model::{Defaults, Each, Erasure, Item, Labels, Node, Policy, Rebalance, Settings};
use super::scalars::{
    Age, Auto, Budget, ByteRate, CloseAfter, Cooldown, Deadline, Faults, Limit, Mode, RequestRate,
    RetainedSize, Size, Slots,
};
use crate::client::{AdminClient, decode};
use anyhow::{Error, Result, ensure};
use headwater_node_admin_api::nodes::NodeState;
use headwater_node_admin_api::policies::{FailureMode, PolicyList};
use headwater_node_admin_api::{self as api, values};
use headwater_node_metadata::{AutoRebalance, erasure::MIN_DEADLINE};

pub(super) struct Cluster {
    /// Without those that are removed.
    pub nodes: Vec<api::nodes::Node>,
    pub policies: PolicyList,
    pub settings: Settings,
    /// What `--prune` resets an item to. A node is missing if its own flags are not known.
    pub initial: Settings,
}

impl Cluster {
    pub(super) async fn read(client: &AdminClient) -> Result<Cluster> {
        // First, because the node then catches up with the leader.
        let erasure: api::erasure::Erasure = decode(&client.get("/admin/erasure").await?)?;
        let mut nodes: Vec<api::nodes::Node> = decode(&client.get("/admin/nodes").await?)?;
        ensure!(
            nodes.iter().all(|node| !node.stale),
            "cannot read the settings: this node has no contact with a quorum, so they may be out of date"
        );
        nodes.retain(|node| node.state != NodeState::Removed);

        let policies: PolicyList = decode(&client.get("/admin/policies").await?)?;
        let auto: api::balance::AutoRebalance = decode(&client.get("/admin/balance").await?["auto"])?;
        let defaults: api::defaults::DefaultsList = decode(&client.get("/admin/defaults").await?)?;
        let quotas: api::tenants::QuotaList = decode(&client.get("/admin/quotas").await?)?;

        let cooldown = values::duration(&auto.cooldown).map_err(Error::msg)?;
        let mut settings = Settings::from([
            (Item::Policy, active_policy(&policies).into()),
            (Item::Rebalance, rebalance(auto.enabled, auto.budget, cooldown).into()),
            (Item::Erasure, Erasure { deadline: Some(Deadline(erasure.deadline_seconds)) }.into()),
        ]);
        for entry in defaults.defaults {
            settings.insert(Item::Defaults(entry.prefix.clone()), defaults_of(entry)?.into());
        }
        for api::tenants::Quota { prefix, each, limits, .. } in quotas.quotas {
            let limits = Each {
                streams: Some(Limit(limits.streams)),
                bytes: Some(Size(limits.bytes)),
                live_readers: Some(Limit(limits.live_readers)),
                request_rate: Some(RequestRate(limits.request_rate)),
                byte_rate: Some(ByteRate(limits.byte_rate)),
            };
            settings.insert(Item::Quota { prefix, each }, limits.into());
        }

        let AutoRebalance { enabled, budget, cooldown } = AutoRebalance::default();
        let on_failure = Some(Mode(strictest_mode(&policies)));
        let mut initial = Settings::from([
            (Item::Policy, Policy { on_failure, ..Policy::default() }.into()),
            (Item::Rebalance, rebalance(enabled, budget.get(), cooldown).into()),
            (Item::Erasure, Erasure { deadline: Some(Deadline(MIN_DEADLINE.as_secs())) }.into()),
        ]);
        for node in &nodes {
            let current = Node { slots: Some(Slots(node.slots)), labels: Some(Labels(node.labels.clone())) };
            settings.insert(Item::Node(node.id), current.into());
            if let Some(slots) = node.own_slots {
                let own = Node { slots: Some(Slots(slots)), labels: node.own_labels.clone().map(Labels) };
                initial.insert(Item::Node(node.id), own.into());
            }
        }
        Ok(Cluster { nodes, policies, settings, initial })
    }
}

/// The mode of the active policy unless somebody has asked for `fallback`.
pub(super) fn strictest_mode(list: &PolicyList) -> FailureMode {
    if list.settings.enforced { FailureMode::Refuse } else { FailureMode::Fallback }
}

pub(super) fn active_policy(list: &PolicyList) -> Policy {
    let active = list.policies.iter().find(|policy| policy.digest == list.active);
    Policy {
        name: Some(active.map_or("native", |policy| &policy.name).to_owned()),
        path: None,
        digest: Some(list.active.clone()),
        on_failure: Some(Mode(list.settings.on_failure)),
        rollback_after: Some(Faults(active.and_then(|policy| policy.rollback_after).unwrap_or(0))),
        config_file: None,
        config: Some(list.settings.config.clone()),
    }
}

fn rebalance(is_on: bool, budget: u32, cooldown: std::time::Duration) -> Rebalance {
    Rebalance { auto: Some(Auto(is_on)), budget: Some(Budget(budget)), cooldown: Some(Cooldown(cooldown)) }
}

fn defaults_of(defaults: api::defaults::Defaults) -> Result<Defaults> {
    let seconds = |time: Option<String>| time.as_deref().map(values::seconds).transpose().map_err(Error::msg);
    Ok(Defaults {
        ttl: Some(Age(seconds(defaults.ttl)?)),
        retain_age: Some(Age(seconds(defaults.retain_age)?)),
        retain_bytes: Some(RetainedSize(defaults.retain_bytes)),
        open_on_create: Some(defaults.open_on_create),
        close_after: Some(CloseAfter(seconds(defaults.close_after)?)),
    })
}
