//! Deployments with `--single` that go wrong. Each begins and ends with one container that serves.

use super::{HOSTS, Platform};
use crate::harness::issuer::key_set;
use crate::harness::{Container, START_STEPS, Writer, machine};
use anyhow::{Context, Result, ensure};
use std::time::Duration;
use tokio::time::timeout;

/// Shorter than a held start takes to see that nobody serves.
const STARTUP_GRACE: Duration = Duration::from_secs(10);
const WRITE_TIME: Duration = Duration::from_secs(1);

impl Platform {
    pub(super) async fn check_deployments(
        &mut self,
        mut current: Container,
        writer: &mut Writer,
    ) -> Result<Container> {
        current = self.drop_key(current).await.context("dropping a key")?;
        current = self.crash_alone(current).await.context("crashing alone")?;
        writer.run(&self.cluster, current.host, WRITE_TIME).await;

        current = self.deploy_without_compiler(current, writer).await.context("lacking the policy")?;
        writer.run(&self.cluster, current.host, WRITE_TIME).await;
        writer.verify(&self.cluster, current.host).await;
        Ok(current)
    }

    /// The host of a successor, which may have no network to `old`.
    fn next_host(&mut self, old: &Container) -> u64 {
        let host = old.host % HOSTS + 1;
        self.cluster.rejoin(host);
        if self.random.below(2) == 0 {
            self.cluster.world.cut(&machine(old.host), &machine(host));
        }
        host
    }

    async fn stop_or_kill(&mut self, container: Container) -> Result<()> {
        self.pause(3_000).await;
        if self.random.below(2) == 0 {
            container.kill(&self.cluster);
        } else {
            container.stop().await?;
        }
        Ok(())
    }

    /// A standby returns without the key that its successor has dropped.
    async fn drop_key(&mut self, current: Container) -> Result<Container> {
        let host = current.host;
        self.cluster.create(host, "/s").await;
        current.stop().await?;
        let mut old = self.cluster.deploy_with_keys(host, &key_set(&[1, 2])).await?;
        self.cluster.expect_for_key(host, 1, 200).await?;

        let next = self.next_host(&old);
        let new = self.cluster.deploy_with_keys(next, &key_set(&[3, 2])).await?;
        old.wait_for_standby(&self.cluster).await?;
        self.stop_or_kill(new).await?;

        old.ready(&self.cluster).await?;
        self.cluster.expect_for_key(host, 1, 401).await?;
        self.cluster.expect_for_key(host, 2, 200).await?;
        Ok(old)
    }

    /// A start is not held for a standby that is gone.
    async fn crash_alone(&mut self, old: Container) -> Result<Container> {
        let host = self.next_host(&old);
        self.stop_or_kill(old).await?;
        let step = START_STEPS[self.random.below(START_STEPS.len() as u64) as usize];
        self.cluster.crash_twice(host, step).await?;

        let started = self.cluster.start_with_startup_probe(host, STARTUP_GRACE);
        let mut new =
            timeout(3 * STARTUP_GRACE, started).await.with_context(|| format!("held after {step}"))?;
        new.ready(&self.cluster).await?;
        self.cluster.wait_for_complete_start().await?;
        Ok(new)
    }

    /// A container that cannot compile the policy starts only if it is alone.
    async fn deploy_without_compiler(&mut self, old: Container, writer: &mut Writer) -> Result<Container> {
        let host = self.next_host(&old);
        self.cluster.require_policy(old.host).await?;
        let epoch = self.cluster.session_epoch(old.host, 1).await?;
        self.cluster.new_container(host).without_compiler().expect_policy_refusal().await?;
        writer.run(&self.cluster, old.host, WRITE_TIME).await;
        ensure!(self.cluster.session_epoch(old.host, 1).await? == epoch, "the old container was displaced");

        self.stop_or_kill(old).await?;
        let mut new = self.start(host).without_compiler();
        new.wait_without_policy(&self.cluster).await?;
        self.cluster.api(host).rollback().await?;
        new.ready(&self.cluster).await?;
        new.fail_point("policy.compile", "off");
        Ok(new)
    }
}
