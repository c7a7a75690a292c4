//! What an operator does through the admin API.

use super::{Cluster, admin_url, next, until};
use anyhow::{Context, Result, ensure};
use headwater_harness::{Admin, eventually};
use http::{Method, StatusCode};
use serde_json::Value;

impl Cluster {
    pub fn api(&self, node: u64) -> Admin {
        Admin::new(self.client(), admin_url(node))
    }

    /// The codes of the problems that a node finds, and the whole diagnosis.
    pub async fn diagnose(&self, node: u64) -> Result<(Vec<String>, String)> {
        let problems = self.api(node).get("/admin/problems").await?.expect(200)?.json()?;
        let codes = problems.as_array().context("no list")?.iter().filter_map(|it| it["code"].as_str());
        Ok((codes.map(str::to_owned).collect(), problems.to_string()))
    }

    /// The session epoch of `node` in the view of `seen_by`.
    pub async fn session_epoch(&self, seen_by: u64, node: u64) -> Result<u64> {
        self.api(seen_by).node(node).await?["epoch"].as_u64().context("no epoch")
    }

    pub async fn metric_sum(&self, nodes: &[u64], name: &str) -> Result<f64> {
        let mut sum = 0.0;
        for &node in nodes {
            sum += self.api(node).metric(name).await?;
        }
        Ok(sum)
    }

    /// Has the new streams below `prefix` opened by their creates.
    pub async fn open_on_create(&self, prefix: &str) {
        let defaults = serde_json::json!({ "prefix": prefix, "open_on_create": true }).to_string();
        assert_eq!(self.admin(1, Method::POST, "/admin/defaults", &defaults).await.status, 200);
        self.assert_converged().await;
    }

    /// Waits until a node's description of a stream satisfies the condition, and returns it.
    pub async fn wait_for_stream(
        &self,
        node: u64,
        stream: &str,
        condition: impl Fn(&Value) -> bool,
    ) -> Result<Value> {
        eventually(&format!("the expected state of {stream} on node {node}"), || async {
            let info = self.api(node).stream(stream).await?;
            ensure!(condition(&info), "{info}");
            Ok(info)
        })
        .await
    }

    /// Waits until all running nodes report the same owner.
    pub async fn agreed_owner(&self, stream: &str) -> Result<u64> {
        eventually(&format!("agreement on the owner of {stream}"), || async {
            let mut owners = Vec::new();
            for node in self.running() {
                owners.push(self.api(node).stream(stream).await?["owner"].as_u64());
            }
            ensure!(owners.iter().all(|owner| *owner == owners[0]), "owners: {owners:?}");
            owners[0].context("no owner")
        })
        .await
    }

    /// Starts a transfer.
    pub async fn transfer(&self, stream: &str, to: u64) {
        let request = format!(r#"{{"stream":"{stream}","to":{to}}}"#);
        let response = self.admin(1, Method::POST, "/admin/transfer", &request).await;
        assert_eq!(response.status, StatusCode::ACCEPTED, "{response:?}");
    }

    /// Transfers a stream and waits only until `via` sees the result, like `headwater transfer --wait`.
    pub async fn transfer_via(&self, via: u64, stream: &str, target: u64) -> Result<()> {
        self.api(via).transfer(stream, target).await?;
        let info = self.wait_for_stream(via, stream, |info| info["transfer"].is_null()).await?;
        ensure!(info["owner"] == target, "the transfer did not end on node {target}: {info}");
        Ok(())
    }

    /// Transfers an open stream if necessary, and waits until all nodes see it open on the target.
    pub async fn move_stream(&self, stream: &str, target: u64) -> Result<()> {
        if self.agreed_owner(stream).await? != target {
            self.api(target).transfer(stream, target).await?;
        }
        until(|| self.running().into_iter().all(|node| self.owner(node, stream) == Some(target))).await;
        Ok(())
    }

    pub async fn move_to_next_node(&self, stream: &str) -> Result<()> {
        self.move_stream(stream, next(self.agreed_owner(stream).await?)).await
    }
}
