//! Clusters below version 22, and nodes that stand in for earlier releases.

use super::{Cluster, Container, until};
use anyhow::{Result, ensure};
use headwater_node_metadata::{Command, CreateStream, Expiry, Outcome};

const SKIP_RAISE: &str = "start.skip_raise";
const REGISTERED: &str = "start.registered";

/// This build can still serve version 21, which differs from 22 only after a restore.
fn fail_points_of_release(max_version: u32) -> [String; 3] {
    [SKIP_RAISE.to_owned(), "raft.bootstrap.v21".to_owned(), format!("raft.build.v{max_version}")]
}

impl Container {
    /// See [`Cluster::act_as_release`].
    pub fn act_as_release(&self, max_version: u32) {
        for name in fail_points_of_release(max_version) {
            self.fail_point(&name, "error");
        }
    }
}

impl Cluster {
    /// Makes the node's next process serve a cluster that was never finalized, and support versions up to 21 or 22.
    pub fn act_as_release(&self, node: u64, max_version: u32) {
        for name in fail_points_of_release(max_version) {
            self.fail_point(node, &name, "error");
        }
    }

    /// Forms a cluster at an old version, whose nodes have registered and go no further.
    pub async fn hold_at_version(&mut self, version: u32, count: u64) {
        self.fail_point(1, &format!("raft.bootstrap.v{version}"), "error");
        for node in 1..=count {
            self.fail_point(node, SKIP_RAISE, "error");
            self.fail_point(node, REGISTERED, "pause");
            self.try_start(self.config(node)).await.unwrap();
            until(|| self.hits(node, REGISTERED) > 0).await;
        }

        until(|| self.parts(1).metadata.status().voters.len() as u64 == count).await;
        assert_eq!(self.parts(1).metadata.view().version(), version);
    }

    /// Creates an empty stream by the rules of the version at which the cluster is held.
    pub async fn create_while_held(&self, name: &str, content_type: &str) -> Result<()> {
        let create = CreateStream {
            name: name.into(),
            content_type: content_type.into(),
            expiry: Expiry::Never,
            now_ms: self.parts(1).env.now_ms(),
            eof: false,
            body: None,
            fork: None,
            retention: Default::default(),
        };
        let outcome = self.parts(1).metadata.propose(Command::CreateStream(create)).await?;
        ensure!(matches!(outcome, Outcome::Applied(_)), "{outcome:?}");
        Ok(())
    }

    /// Lets the held nodes raise the cluster, and waits until they serve.
    pub async fn let_go(&self) {
        for node in self.running() {
            self.fail_point(node, SKIP_RAISE, "off");
            self.fail_point(node, REGISTERED, "off");
        }
        for node in self.running() {
            self.wait_until_serving(node).await;
        }
    }
}
