//! `--auto-restore`: prepares the data directory of a single node. See `docs/design/auto-restore.md`.

use crate::config::ConfigError;
use crate::store_probe::{probe, retry};
use crate::{BootstrapError, Components, NodeError, Settings, bootstrap};
use futures_util::FutureExt;
use futures_util::future::try_join;
use headwater_env::Env;
use headwater_metadata::Epoch;
use headwater_node_api::values::is_wildcard;
use headwater_node_archive::Archive;
use headwater_node_recovery::Reporter;
use headwater_node_recovery::auto::{self, Plan, Successor};
use headwater_raft::{ClusterId, DataDir};
use headwater_store::Store;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

const CLEANUP_RETRY_DELAY: Duration = Duration::from_secs(60);
const HOST_NAME_FILE: &str = "/proc/sys/kernel/hostname";

/// What a process has found out about the others of its node.
#[derive(Default)]
pub struct Succession {
    /// Another process had a session, or started at the same time.
    pub had_rival: bool,
    /// Another process has started the generation that this one was about to.
    pub has_lost: bool,
    /// After a restore, the highest epoch of the earlier processes.
    pub restored: Option<Epoch>,
    /// The cluster that this process has joined or started.
    cluster: Option<ClusterId>,
    must_restore: bool,
}

impl Succession {
    /// Makes the next start restore the cluster in which the last one found no quorum.
    pub fn give_up_takeover(&mut self) {
        self.must_restore = true;
    }

    /// Probes the store, and returns a directory that belongs to its latest generation.
    pub async fn prepare(&mut self, mut successor: Successor, dir: DataDir) -> Result<DataDir, NodeError> {
        let store = successor.stores.main.clone();
        let reporter = Reporter::new(&store, |step| tracing::info!("auto-restore: {step}"));
        reporter.step("checking the store");
        let prepare = async {
            // Both take many round trips. The probe explains a wrong setting better, so its error comes first.
            let plan = self.plan(&mut successor, &dir, &reporter).map(Ok);
            let ((), plan) = try_join(probe(store.env(), &store, dir.has_log()), plan).await?;
            match plan? {
                Some(plan) => self.carry_out(&successor, plan, dir, &reporter).await,
                None => Ok(dir),
            }
        };
        let prepared = reporter.during(Box::pin(prepare)).await;
        match &prepared {
            Ok(dir) => self.cluster = dir.cluster(),
            // The winner deletes the archive, so losing can look like any damage.
            Err(NodeError::Config(_)) => {
                self.has_lost |= store.generation().await.is_ok_and(|latest| latest != successor.previous);
            }
            Err(_) => {}
        }
        self.had_rival |= self.has_lost;
        prepared
    }

    /// Returns `None` if the directory can be used as it is.
    async fn plan(
        &mut self,
        successor: &mut Successor,
        dir: &DataDir,
        reporter: &Reporter,
    ) -> Result<Option<Plan>, NodeError> {
        let store = successor.stores.main.clone();
        successor.previous = bootstrap::latest_generation(store.env(), &store).await?;
        successor.may_take_over = !self.must_restore;
        let latest = successor.previous.map(|generation| ClusterId(generation.cluster));
        if self.must_restore && latest != self.cluster {
            self.has_lost = true;
            return Err(failed(anyhow::anyhow!("another process has restored the cluster")));
        }
        if let Some(generation) = successor.previous.filter(|_| !self.must_restore)
            && is_usable(&store, dir, ClusterId(generation.cluster)).await?
        {
            successor.check_alone(generation).await.map_err(failed)?;
            // It may have been restarted after it had handed over.
            self.had_rival = true;
            return Ok(None);
        }
        if let Some(own) = dir.cluster().filter(|_| dir.has_log() && latest.is_none()) {
            return Err(BootstrapError::StoreWithoutCluster(own).into());
        }
        successor.plan(&|step| reporter.step(step)).await.map(Some).map_err(failed)
    }

    async fn carry_out(
        &mut self,
        successor: &Successor,
        plan: Plan,
        mut dir: DataDir,
        reporter: &Reporter,
    ) -> Result<DataDir, NodeError> {
        if dir.has_log() {
            reporter.step("discarding the outdated data directory");
        }
        // Only now is it certain that the state can be had without this directory.
        let mut dir = successor.env.blocking(move || dir.discard().map(|()| dir)).await?;
        match plan {
            Plan::TakeOver(cluster) => {
                reporter.step("taking over from the previous process, which still runs");
                dir.belong(cluster)?;
                self.had_rival = true;
                Ok(dir)
            }
            Plan::Restore(restore) => {
                if successor.previous.is_none() {
                    reporter.step("bootstrapping a new cluster, because the store is empty");
                }
                let streams = restore.state().totals().total();
                let restored =
                    successor.restore(restore, dir, &|step| reporter.step(step)).await.map_err(failed)?;
                tracing::info!(streams, "auto-restore: done");
                self.had_rival |= restored.had_live_session;
                self.restored = Some(restored.highest);
                Ok(restored.dir)
            }
        }
    }
}

/// Whether the directory has a state of the running generation. Fails if it has a Raft log of another store.
async fn is_usable(store: &Store, dir: &DataDir, latest: ClusterId) -> Result<bool, BootstrapError> {
    let is_restored = dir.cluster() == Some(latest) && dir.has_snapshot();
    let Some(own) = dir.cluster().filter(|_| dir.has_log() || is_restored) else { return Ok(false) };
    let archive = Archive::new(store, own);
    if retry(store.env(), || archive.is_superseded()).await? {
        return Ok(false);
    }
    if own != latest {
        return Err(BootstrapError::TwoClusters { directory: own, store: latest });
    }
    Ok(true)
}

fn failed(error: anyhow::Error) -> NodeError {
    ConfigError(format!("--auto-restore failed: {error:#}")).into()
}

/// Deletes the archives that restores have left, once the store is known to be the cluster's.
pub async fn clean_up(parts: Arc<Components>) {
    parts.registered().await;
    while let Err(error) = auto::delete_leftovers(&parts.stores.main).await {
        tracing::warn!(
            "failed to delete the metadata archives from before the restore; will retry: {error:#}"
        );
        parts.env.clock.sleep(CLEANUP_RETRY_DELAY).await;
    }
}

/// Advertises the address of the host's name for a wildcard peer listener, because one template cannot name the
/// address of each container.
pub async fn detect_peer_address(env: &Env, settings: &mut Settings) -> Result<(), ConfigError> {
    if !settings.detects_peer_address() {
        return Ok(());
    }
    let listen = settings.cluster.peer;
    let lookup = async {
        let name = crate::input::read_text(env, Path::new(HOST_NAME_FILE))?;
        let addresses = env.net.resolve(name.trim()).await?;
        let usable =
            addresses.into_iter().filter(|ip| (ip.is_ipv4() || listen.is_ipv6()) && !is_wildcard(*ip));
        usable.min_by_key(|ip| ip.is_loopback()).ok_or_else(|| anyhow::anyhow!("it has none for {listen}"))
    };
    let ip = lookup.await.map_err(|error| {
        ConfigError(format!(
            "cannot find the address of this host's name: {error:#}. Set --advertise-peer, or leave --peer on loopback"
        ))
    })?;
    if ip.is_loopback() {
        tracing::warn!(%ip, "this host's name has only a loopback address; set --advertise-peer to allow takeovers");
    }
    settings.cluster.advertise_peer = Some(SocketAddr::new(ip, listen.port()).to_string());
    Ok(())
}
