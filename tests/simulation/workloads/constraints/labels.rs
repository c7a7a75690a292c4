//! Changes the labels of prefixes, and creates streams at the same moments.

use super::{KINDS, Simulation, kind, oracle};
use crate::harness::{NODES, client_url, sleep_ms, until};
use anyhow::{Result, ensure};
use headwater_node_metadata::{Command, LabelChange};
use std::time::Duration;
use tokio::time::Instant;

const PARENTS: [&str; 2] = ["/a", "/b"];
/// They override their parents. The last splits a group.
const CHILDREN: [&str; 4] = ["/a/1", "/a/12", "/b/2", "/a/1/x"];

impl Simulation {
    /// Gives every stream a kind, and the streams of a group the same.
    pub(super) async fn reset_labels(&mut self) -> Result<()> {
        if !self.has_labels {
            return Ok(());
        }

        for (prefix, kind) in PARENTS.into_iter().zip(KINDS) {
            self.label(prefix, Some(kind)).await?;
        }
        for prefix in CHILDREN {
            self.label(prefix, None).await?;
        }
        Ok(())
    }

    pub(super) async fn change_labels_for(&mut self, duration_ms: u64) -> Result<()> {
        let end = Instant::now() + Duration::from_millis(duration_ms);
        while Instant::now() < end {
            let prefix = self.choose(&[&PARENTS[..], &CHILDREN[..]].concat());
            let kind = self.choose(&[Some(KINDS[0]), Some(KINDS[1]), Some(KINDS[1]), None]);
            self.start_create(prefix);
            // The change arrives between any two steps of the create.
            sleep_ms(self.random.below(150)).await;
            self.label(prefix, kind).await?;
            sleep_ms(self.random.below(300)).await;
        }
        Ok(())
    }

    /// Swaps the kinds of the parents. Their streams must then leave their nodes without any request.
    pub(super) async fn evacuate_prefixes(&mut self) -> Result<()> {
        if !self.has_labels {
            return Ok(());
        }

        for (prefix, kind) in PARENTS.into_iter().rev().zip(KINDS) {
            self.label(prefix, Some(kind)).await?;
        }
        self.cluster.assert_converged().await;

        let metadata = &self.cluster.parts(1).metadata;
        until(|| !metadata.view().is_evacuating()).await;
        let misplaced = oracle::misplaced(&metadata.view());
        ensure!(misplaced.is_none(), "{misplaced:?} stays on a forbidden node");
        Ok(())
    }

    /// Creates and opens a stream in the background, unless it is refused.
    fn start_create(&mut self, prefix: &str) {
        let client = self.cluster.client();
        let url = format!("{}{prefix}/new/{}", client_url(self.choose(&NODES)), self.random.below(4));
        tokio::spawn(async move {
            _ = client.put(url.clone()).content_type("text/plain").follow().await;
            _ = client.post(url).content_type("text/plain").body("new\n").follow().await;
        });
    }

    /// `None` removes the label.
    async fn label(&mut self, prefix: &str, value: Option<&str>) -> Result<()> {
        let mut change = LabelChange { prefix: prefix.into(), ..LabelChange::default() };
        match value {
            Some(value) => change.set = kind(value),
            None => change.remove = ["kind".to_owned()].into(),
        }
        self.propose(Command::SetLabels { change, ignored_by: None, basis: None }).await
    }
}
