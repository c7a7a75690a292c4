//! An operator's repairs do not wait for a dead node or a failed store.

use super::diagnosis::activate_probe;
use crate::harness::{Cluster, next, sleep_ms};
use crate::scenarios::scenario;
use anyhow::{Context, Result, ensure};
use headwater_node_store::testing::{Fault, Op};
use http::Method;
use serde_json::Value;
use std::time::Duration;
use tokio::time::timeout;

const SECOND: Duration = Duration::from_secs(1);
const ROLLBACK: &str = "/admin/policies/rollback";
const ACTIVATE: &str = "/admin/policies/activate";

/// Returns the leader of a cluster that would evict a dead node only after a minute.
async fn start(cluster: &mut Cluster) -> Result<u64> {
    cluster.fast_failover = false;
    cluster.start_three(60).await?;
    activate_probe(cluster, "highest /").await?;
    Ok(cluster.wait_for_leader().await)
}

async fn within(limit: Duration, cluster: &Cluster, node: u64, request: &str, body: &str) -> Result<Value> {
    let (method, path) = request.split_once(' ').unwrap_or(("POST", request));
    let response = timeout(limit, cluster.admin(node, method.parse::<Method>()?, path, body)).await;
    let response = response.with_context(|| format!("{request} {body} took more than {limit:?}"))?;
    ensure!(response.status == 200, "{request}: {response:?}");
    Ok(response.json())
}

#[test]
fn repairs_take_a_second_after_a_follower_died_or_hung() {
    for hangs in [false, true] {
        scenario(async |cluster| {
            let dead = next(start(cluster).await?);
            let via = next(dead);
            cluster.open_stream_on(dead, "/a").await?;
            if hangs {
                cluster.pause(dead);
            } else {
                cluster.kill(dead);
            }
            let repair = async |request: &str, body: &str| within(SECOND, cluster, via, request, body).await;
            repair(ACTIVATE, r#"{"digest": "probe", "config": "lowest /", "check": false}"#).await?;
            assert_eq!(repair(ROLLBACK, "").await?["settings"]["config"], "highest /");
            cluster.api(via).transfer("/a", via).await?;
            repair("DELETE /admin/transfer?stream=/a", "").await?;
            assert_eq!(repair(ROLLBACK, "").await?["name"], "least-ratio");
            repair(ACTIVATE, r#"{"digest": "native"}"#).await?;
            repair("DELETE /admin/policies/shadow", "").await?;
            for draining in [true, false] {
                repair(&format!("/admin/nodes/{dead}"), &format!(r#"{{"draining": {draining}}}"#)).await?;
            }
            repair(&format!("DELETE /admin/nodes/{dead}"), "").await.map(drop)
        });
    }
}

#[test]
fn a_rollback_after_the_leader_died_waits_only_for_the_election() {
    scenario(async |cluster| {
        let dead = start(cluster).await?;
        cluster.kill(dead);
        assert_eq!(within(3 * SECOND, cluster, next(dead), ROLLBACK, "").await?["name"], "least-ratio");
        cluster.restart(dead).await?;
        cluster.open_stream("/a").await?;
        cluster.assert_converged().await;
        Ok(())
    });
}

#[test]
fn a_rollback_takes_a_second_while_the_store_is_down() {
    scenario(async |cluster| {
        let via = next(start(cluster).await?);
        cluster.faults.add(Op::Put, "", Fault::Unavailable, u64::MAX);
        sleep_ms(100).await;
        assert_eq!(within(SECOND, cluster, via, ROLLBACK, "").await?["name"], "least-ratio");
        Ok(())
    });
}
