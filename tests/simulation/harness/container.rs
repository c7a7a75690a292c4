//! Whole `serve` processes from one template, which are known by their machine because they share node ids.

use super::executor::Process;
use super::{Cluster, admin_url, arm, machine, sleep_ms, url};
use anyhow::{Context, Result, bail, ensure};
use headwater_harness::prebuilt;
use headwater_node_admin_api::Exit;
use headwater_node_restore::starts::StartRecord;
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio::time::timeout;

const PATIENCE: Duration = Duration::from_secs(90);

pub struct Container {
    /// The number of its machine, which stands for the node in the requests of [`Cluster`].
    pub host: u64,
    process: Process,
    stop: Arc<Notify>,
    exit: JoinHandle<Result<Exit>>,
}

impl Container {
    pub fn set_frozen(&self, is_frozen: bool) {
        self.process.state.set_paused(is_frozen);
    }

    pub fn fail_point(&self, name: &str, action: &str) {
        arm(&self.process, name, action);
    }

    /// Makes it fail to compile policies, as with too little memory.
    pub fn without_compiler(self) -> Container {
        self.fail_point("policy.compile", "error");
        self
    }

    /// Checks that it exits because of the policy, and names the cause.
    pub async fn expect_policy_refusal(mut self) -> Result<()> {
        let error = self.wait().await.err().context("it has exited cleanly")?.to_string();
        ensure!(
            error.contains("cannot load the active policy") && error.contains("policy.compile"),
            "{error}"
        );
        Ok(())
    }

    /// Waits until it has started, and is not ready because of the policy.
    pub async fn wait_without_policy(&self, cluster: &Cluster) -> Result<()> {
        let api = cluster.api(self.host);
        let reported = async {
            while !api
                .get("/ready")
                .await
                .is_ok_and(|response| response.text().contains("policy is not loaded"))
            {
                sleep_ms(100).await;
            }
            cluster.wait_until_started(self.host).await;
        };
        timeout(PATIENCE, reported).await.context("it does not report the missing policy")?;
        ensure!(self.is_standby(cluster).await, "it must be healthy but not ready");
        Ok(())
    }

    pub fn has_exited(&self) -> bool {
        self.process.state.has_exited()
    }

    pub async fn wait(&mut self) -> Result<Exit> {
        let ended = timeout(PATIENCE, &mut self.exit).await;
        ended.with_context(|| format!("the container on host {} does not exit", self.host))??
    }

    /// SIGTERM.
    pub async fn stop(mut self) -> Result<Exit> {
        self.stop.notify_one();
        self.wait().await
    }

    /// SIGKILL.
    pub fn kill(self, cluster: &Cluster) {
        cluster.world.kill(&machine(self.host));
    }

    pub async fn responds(&self, cluster: &Cluster, path: &str) -> bool {
        let response = cluster.client().get(format!("{}{path}", admin_url(self.host))).send().await;
        response.is_ok_and(|response| response.status == 200)
    }

    /// Whether its client port says that it is healthy but not ready.
    pub async fn is_standby(&self, cluster: &Cluster) -> bool {
        for (path, status) in [("/__ds/health", 200), ("/__ds/ready", 503)] {
            let response = cluster.client().get(url(self.host, path)).send().await;
            if !response.is_ok_and(|response| response.status == status) {
                return false;
            }
        }
        true
    }

    pub async fn wait_for_standby(&self, cluster: &Cluster) -> Result<()> {
        let stands_by = async {
            while !self.is_standby(cluster).await {
                sleep_ms(50).await;
            }
        };
        timeout(PATIENCE, stands_by).await.with_context(|| format!("host {} does not stand by", self.host))
    }

    pub async fn ready(&mut self, cluster: &Cluster) -> Result<()> {
        let host = self.host;
        let ready = async {
            while !self.responds(cluster, "/ready").await {
                if self.has_exited() {
                    bail!("the container on host {host} has ended with {:?}", self.wait().await);
                }
                sleep_ms(50).await;
            }
            Ok(())
        };
        timeout(PATIENCE, ready)
            .await
            .with_context(|| format!("the container on host {host} is not ready"))?
    }
}

impl Cluster {
    /// Starts node 1 with `--auto-restore` and an empty disk.
    pub fn new_container(&mut self, host: u64) -> Container {
        self.erase(&machine(host));
        self.restart_container(host)
    }

    /// Like [`Cluster::new_container`], but keeps the disk.
    pub fn restart_container(&mut self, host: u64) -> Container {
        self.world.kill(&machine(host));
        self.container(host, 1, true)
    }

    /// Starts a container, and waits until it is ready.
    pub async fn deploy(&mut self, host: u64) -> Result<Container> {
        let mut container = self.new_container(host);
        container.ready(self).await?;
        Ok(container)
    }

    /// Activates a policy without which no request is admitted. A rollback from it needs no compiler.
    pub async fn require_policy(&self, host: u64) -> Result<()> {
        let api = self.api(host);
        api.activate("native").await?;
        api.put_policy("probe", prebuilt("probe")?).await?.expect(201)?;
        api.activate_with(json!({ "digest": "probe", "config": "" })).await?;
        Ok(())
    }

    /// Runs two starts that crash after this step.
    pub async fn crash_twice(&mut self, host: u64, step: &str) -> Result<()> {
        for _ in 0..2 {
            let doomed = self.new_container(host);
            doomed.fail_point(step, "exit");
            let crashed = async {
                while !doomed.has_exited() {
                    sleep_ms(50).await;
                }
            };
            timeout(PATIENCE, crashed).await.with_context(|| format!("no start reaches {step}"))?;
        }
        Ok(())
    }

    /// Restarts a container until it passes `/__ds/started` within `grace`.
    pub async fn start_with_startup_probe(&mut self, host: u64, grace: Duration) -> Container {
        loop {
            let container = self.new_container(host);
            if timeout(grace, self.wait_until_started(host)).await.is_ok() {
                return container;
            }
        }
    }

    /// Waits until the latest start has recorded its success, after which earlier failures hold back no start.
    pub async fn wait_for_complete_start(&self) -> Result<()> {
        let completed = async {
            while !self.last_start().await?.is_complete {
                sleep_ms(100).await;
            }
            Ok(())
        };
        timeout(PATIENCE, completed).await.context("the start does not complete")?
    }

    async fn last_start(&self) -> Result<StartRecord> {
        let mut records: Vec<StartRecord> = Vec::new();
        for text in self.stored("starts/").await.values() {
            records.push(serde_json::from_slice(text)?);
        }
        records.into_iter().max_by_key(|record| record.number).context("no start is recorded")
    }

    async fn wait_until_started(&self, host: u64) {
        while !self
            .client()
            .get(url(host, "/__ds/started"))
            .send()
            .await
            .is_ok_and(|response| response.status == 200)
        {
            sleep_ms(100).await;
        }
    }

    pub fn container(&mut self, host: u64, node: u64, auto_restore: bool) -> Container {
        let (process, env, stores) = self.process(&machine(host), host);
        let mut settings = self.settings(self.config(node));
        settings.cluster.join.clear();
        settings.cluster.auto_restore = auto_restore;
        if self.is_single {
            settings.cluster.single = true;
            settings.process.drain_timeout = Duration::from_secs(3);
        }
        let stop = Arc::new(Notify::new());
        let stopped = Box::pin(stop.clone().notified_owned());
        let state = process.state.clone();
        let world = self.world.clone();
        let exit = process.spawn(async move {
            let exit = headwater_node_server::run(settings, env, Some(stores), stopped).await;
            world.kill(&machine(host));
            state.exit();
            exit
        });
        Container { host, process, stop, exit }
    }

    pub fn set_store_cut(&mut self, host: u64, is_cut: bool) {
        self.store_links.entry(host).or_default().send_modify(|link| link.is_cut = is_cut);
    }
}
