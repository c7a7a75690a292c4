//! The faults that the diagnosis must name, for tests of `headwater doctor` and of the dashboard.

use crate::{Cluster, eventually, prebuilt};
use anyhow::{Context, Result, ensure};
use serde_json::json;
use std::fs;
use std::path::PathBuf;

/// A fault in a cluster of three voters with a directory as its store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// A follower is killed.
    DeadFollower,
    /// The leader and a follower are killed.
    DeadMajority,
    /// The store's directory disappears, as if it were unmounted.
    FailingStore,
    /// The active policy panics while placing streams.
    TrappingPolicy,
    /// A follower is cut off from the other nodes. Needs [`Builder::peer_proxies`](crate::Builder::peer_proxies).
    PartitionedVoter,
}

/// A problem that a node must report.
#[derive(Clone, Debug)]
pub struct Symptom {
    /// The node that must report it.
    pub observer: u64,
    /// The problem's code.
    pub code: &'static str,
    /// The problem's node, unless that may vary.
    pub node: Option<u64>,
}

/// A fault that is in effect.
#[derive(Debug)]
pub struct Planted {
    fault: Fault,
    /// What must be reported. The first observer is the one passed to [`Fault::plant`], if it survives.
    pub symptoms: Vec<Symptom>,
}

impl Fault {
    /// Every fault.
    pub const ALL: [Fault; 5] = [
        Fault::DeadFollower,
        Fault::DeadMajority,
        Fault::FailingStore,
        Fault::TrappingPolicy,
        Fault::PartitionedVoter,
    ];

    /// Plants the fault in a healthy cluster. It spares `observer`, unless that node leads and the leader must die.
    pub async fn plant(self, cluster: &Cluster, observer: u64) -> Result<Planted> {
        let leader = cluster.leader().await?;
        let followers: Vec<u64> = cluster.ids().into_iter().filter(|id| *id != leader).collect();
        let victim = *followers.iter().find(|id| **id != observer).context("no follower")?;
        let symptom = |observer, code, node| Symptom { observer, code, node };
        let symptoms = match self {
            Fault::DeadFollower => {
                cluster.node(victim).kill().await?;
                vec![
                    symptom(observer, "node_unreachable", Some(victim)),
                    symptom(observer, "quorum_at_risk", None),
                ]
            }
            Fault::DeadMajority => {
                let survivor = *followers.iter().find(|id| **id != victim).context("no second follower")?;
                cluster.node(leader).kill().await?;
                cluster.node(victim).kill().await?;
                let dead = [leader, victim].map(|id| symptom(survivor, "node_unreachable", Some(id)));
                [symptom(survivor, "quorum_lost", None)].into_iter().chain(dead).collect()
            }
            Fault::FailingStore => {
                fs::rename(cluster.store_dir(), hidden_store(cluster))?;
                vec![symptom(observer, "store_failing", None)]
            }
            Fault::TrappingPolicy => {
                trap(cluster, observer).await?;
                vec![symptom(observer, "policy_failing", None)]
            }
            Fault::PartitionedVoter => {
                cluster.isolate(victim)?;
                vec![
                    symptom(observer, "node_unreachable", Some(victim)),
                    symptom(victim, "quorum_lost", None),
                ]
            }
        };
        Ok(Planted { fault: self, symptoms })
    }
}

impl Planted {
    /// Ends the fault and waits until all nodes serve.
    pub async fn end(self, cluster: &Cluster) -> Result<()> {
        match self.fault {
            Fault::DeadFollower | Fault::DeadMajority => {}
            Fault::FailingStore => fs::rename(hidden_store(cluster), cluster.store_dir())?,
            Fault::TrappingPolicy => {
                let node = cluster.node(self.symptoms[0].observer);
                // Naming the policy makes a retry harmless.
                eventually("the rollback", || node.command(&["policy", "rollback", "probe"])).await?;
            }
            Fault::PartitionedVoter => cluster.heal(),
        }
        cluster.start_all().await
    }
}

fn hidden_store(cluster: &Cluster) -> PathBuf {
    cluster.dir().join("unmounted")
}

/// Activates a policy that panics on streams below `/trap/`, and places some.
async fn trap(cluster: &Cluster, through: u64) -> Result<()> {
    let (node, client) = (cluster.node(through), cluster.client());
    let admin = node.admin();
    let activation = json!({ "digest": "probe", "config": "panic /trap/", "on_failure": "fallback" });
    eventually("the activation", || async {
        admin.put_policy("probe", prebuilt("probe")?).await.and_then(|pushed| {
            ensure!(pushed.status.is_success(), "{}", pushed.describe());
            Ok(())
        })?;
        admin.activate_with(activation.clone()).await
    })
    .await?;
    let index = admin.cluster().await?["applied_index"].take();
    for number in 0..3 {
        let url = node.url(&format!("/trap/{index}-{number}"));
        client.create(&url).await?;
        client.append(&url, "placed by the fallback").await?;
    }
    Ok(())
}
