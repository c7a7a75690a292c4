//! How a node starts: gathers the facts, lets `decision` choose, and prepares the data directory accordingly.
//!
//! Nothing is fenced or discarded before `carry_out`. See "One start" in `ARCHITECTURE.md`.

mod decision;

pub use decision::{Setback, Start};

use crate::config::ConfigError;
use crate::initial_policy::InitialPolicy;
use crate::standby::Responder;
use crate::store_check::{self, position};
use crate::store_probe::{probe, retry};
use crate::{BootstrapError, NodeError, Settings, bootstrap, policy_sync, wal_store};
use decision::{Directory, Facts, Mode, Refusal, decide};
use futures_util::FutureExt;
use futures_util::future::try_join;
use headwater_env::Env;
use headwater_node_archive::Archive;
use headwater_node_recovery::auto::{Predecessor, Restored, Successor};
use headwater_node_recovery::standby::{Declaration, highest_epoch};
use headwater_node_recovery::{Reporter, Restore, RestoreOptions};
use headwater_policy::Policies;
use headwater_raft::{ClusterId, DataDir, StartError};
use headwater_store::internal::Stores;
use headwater_store::{Generation, Kind};
use std::sync::Arc;
use std::time::Duration;

/// The peer listener of an earlier attempt closes a moment after its node has ended.
const REBIND_INTERVAL: Duration = Duration::from_millis(50);
const REBIND_ATTEMPTS: u32 = 100;

/// Why an attempt to start has failed.
pub enum StartFailure {
    /// For good.
    Failed(NodeError),
    /// Another process has started the generation that this one was about to.
    Outrun(NodeError),
    /// Another attempt can do without the data directory.
    Setback(Setback, NodeError),
}

impl<E: Into<NodeError>> From<E> for StartFailure {
    fn from(error: E) -> StartFailure {
        StartFailure::Failed(error.into())
    }
}

impl StartFailure {
    pub fn into_error(self) -> NodeError {
        match self {
            StartFailure::Failed(error) | StartFailure::Outrun(error) | StartFailure::Setback(_, error) => {
                error
            }
        }
    }
}

/// A data directory that belongs to the store's latest generation.
pub struct Prepared {
    pub dir: DataDir,
    pub start: Start,
    pub generation: Generation,
    /// Includes the WAL store, if that had to be checked already.
    pub stores: Stores,
    /// Set after [`Start::Restore`].
    pub restored: Option<Restored>,
    pub initial_policy: InitialPolicy,
}

/// The inputs of one attempt.
pub struct Preparation<'a> {
    pub settings: &'a Settings,
    /// Connects to peers.
    pub env: &'a Env,
    pub stores: &'a Stores,
    pub policies: &'a Arc<Policies>,
    pub secret: &'a [u8],
    pub setback: Option<Setback>,
    /// Whether a file of the data directory cannot be read.
    pub is_damaged: bool,
    /// With which this attempt registers.
    pub nonce: u128,
    /// Set with `--single`.
    pub responder: Option<&'a Responder>,
}

/// A decision that has passed its checks.
struct Plan {
    start: Start,
    /// The store's latest generation.
    latest: Option<Generation>,
    /// Set for [`Start::Restore`].
    restore: Option<Box<Restore>>,
}

impl Preparation<'_> {
    /// Probes the store, and bootstraps, finds or restores its cluster.
    pub async fn run(&self, dir: DataDir) -> Result<Prepared, StartFailure> {
        let store = &self.stores.main;
        let reporter = Reporter::new(store, |step| tracing::info!("auto-restore: {step}"));
        if self.mode() != Mode::AutoRestore {
            probe(self.env, store, dir.has_log()).await?;
            let plan = self.plan(&dir, &reporter).await?;
            return self.carry_out(plan, dir, &reporter).await;
        }
        reporter.step("checking the store");
        let prepare = async {
            // Both take many round trips. The probe explains a wrong setting better, so its error comes first.
            let plan = self.plan(&dir, &reporter).map(Ok);
            let ((), plan) = try_join(probe(self.env, store, dir.has_log()), plan).await?;
            self.carry_out(plan?, dir, &reporter).await
        };
        reporter.during(Box::pin(prepare)).await
    }

    fn mode(&self) -> Mode {
        if self.settings.cluster.auto_restore {
            Mode::AutoRestore
        } else if self.settings.cluster.join.is_empty() {
            Mode::Default
        } else {
            Mode::Join
        }
    }

    fn describe(&self, dir: &DataDir) -> Directory {
        if self.is_damaged {
            let recorded = || position::recorded_cluster(self.env, &self.settings.node.data);
            return Directory::Damaged(dir.cluster().or_else(recorded));
        }
        match dir.cluster() {
            None => Directory::Empty,
            Some(own) if dir.has_log() => Directory::Member(own),
            Some(own) if dir.is_founder() => Directory::Bootstrapping(own),
            Some(own) if dir.has_snapshot() => Directory::Restored(own),
            Some(own) => Directory::Joining(own),
        }
    }

    async fn gather(&self, dir: &DataDir, latest: Option<Generation>) -> Result<Facts, NodeError> {
        let directory = self.describe(dir);
        let mut is_superseded = false;
        if let Directory::Member(own) | Directory::Restored(own) | Directory::Damaged(Some(own)) = directory
            && self.mode() == Mode::AutoRestore
            && latest.is_some()
        {
            let archive = Archive::new(&self.stores.main, own);
            is_superseded = retry(self.env, || archive.is_superseded()).await?;
        }
        Ok(Facts {
            mode: self.mode(),
            directory,
            latest: latest.map(|generation| ClusterId(generation.cluster)),
            is_superseded,
            predecessor_responds: false,
            setback: self.setback,
        })
    }

    /// Changes nothing.
    async fn plan(&self, dir: &DataDir, reporter: &Reporter) -> Result<Plan, StartFailure> {
        let latest = bootstrap::latest_generation(self.env, &self.stores.main).await?;
        let facts = self.gather(dir, latest).await?;
        if let Some(cluster) = facts.latest
            && facts.directory == Directory::Damaged(Some(cluster))
        {
            // The directory may still show that the store is an older copy.
            let archive = Archive::new(&self.stores.main, cluster);
            position::check(self.env, &self.settings.node.data, cluster, &archive).await?;
        }
        match self.check(facts, latest, reporter).await {
            Ok(plan) => Ok(plan),
            Err(error) => Err(self.explain(error, latest).await),
        }
    }

    /// Decides, and runs the checks that replace an operator's judgement for a single node.
    async fn check(
        &self,
        mut facts: Facts,
        latest: Option<Generation>,
        reporter: &Reporter,
    ) -> anyhow::Result<Plan> {
        let successor = self.successor(latest);
        let progress = |step: &str| reporter.step(step);
        let may_take_over = !matches!(facts.setback, Some(Setback::Outdated(_)));
        let mut restore = None;
        match decide(&facts) {
            Start::Resume { .. } if facts.mode == Mode::AutoRestore => successor.check_alone().await?,
            Start::Restore => match successor.find_predecessor(may_take_over, &progress).await? {
                Predecessor::Running => facts.predecessor_responds = true,
                Predecessor::Gone(state) => restore = Some(successor.plan(*state, &progress).await?),
            },
            _ => {}
        }
        Ok(Plan { start: decide(&facts), latest, restore })
    }

    async fn carry_out(
        &self,
        plan: Plan,
        mut dir: DataDir,
        reporter: &Reporter,
    ) -> Result<Prepared, StartFailure> {
        let store = &self.stores.main;
        let mut start = plan.start;
        let is_new = plan.latest.is_none() && !matches!(start, Start::Refuse(_));
        let initial_policy =
            InitialPolicy::prepare(self.env, self.policies, &self.settings.policy, is_new).await?;
        let mut restored = None;
        let mut stores = self.stores.clone();
        if matches!(start, Start::TakeOver(_) | Start::Restore) {
            stores = self.check_settings(&plan, &dir).await?;
            dir = self.empty(dir, reporter).await?;
        }
        match start {
            Start::Resume { .. } => {}
            Start::Bootstrap => {
                if let Some(winner) = bootstrap::bootstrap(self.env, &mut dir, store).await? {
                    start = Start::Join(Some(winner));
                }
            }
            Start::Join(cluster) => bootstrap::join(self.env, &mut dir, store, cluster).await?,
            Start::TakeOver(cluster) => {
                reporter.step("taking over from the previous process, which still runs");
                dir.belong(cluster)?;
            }
            Start::Restore => {
                let restore = plan.restore.expect("the plan of a restore has read the archive");
                let (filled, result) = self.restore(restore, plan.latest, dir, reporter).await?;
                dir = filled;
                restored = Some(result);
            }
            Start::Refuse(refusal) => return Err(self.refuse(refusal)),
        }
        let number = plan.latest.map_or(0, |latest| latest.number);
        let cluster = dir.cluster().ok_or(StartError::NothingToJoin)?.0;
        let generation = restored.map_or(Generation { number, cluster }, |restored| restored.generation);
        Ok(Prepared { dir, start, generation, stores, restored, initial_policy })
    }

    /// Tries the settings that later stages use, while the previous process is still unharmed. Returns the stores.
    async fn check_settings(&self, plan: &Plan, dir: &DataDir) -> Result<Stores, NodeError> {
        self.try_peer_address().await?;
        // An empty store has no id yet that the WAL store could record, and nothing to fence.
        let (Some(url), Some(_)) = (self.settings.wal_store(), plan.latest) else {
            return Ok(self.stores.clone());
        };
        if let Some(restore) = &plan.restore {
            store_check::wal_store::check_version(restore.state())?;
        }
        wal_store::open(self.env, self.stores, url, dir.has_log()).await
    }

    async fn try_peer_address(&self) -> Result<(), StartError> {
        let address = self.settings.cluster.peer;
        if self.setback.is_some() {
            for _ in 1..REBIND_ATTEMPTS {
                if self.env.net.bind(address).await.is_ok() {
                    return Ok(());
                }
                self.env.clock.sleep(REBIND_INTERVAL).await;
            }
        }
        self.env.net.bind(address).await.map(drop).map_err(StartError::Listen)
    }

    /// Only now is it certain that the state can be had without this directory.
    async fn empty(&self, mut dir: DataDir, reporter: &Reporter) -> Result<DataDir, NodeError> {
        if self.is_damaged {
            let (dir, moved) = self.env.blocking(move || dir.set_aside().map(|moved| (dir, moved))).await?;
            tracing::warn!(
                "moved the damaged files of the data directory to {}, which you can delete. If this recurs, replace \
                 the disk",
                moved.display()
            );
            return Ok(dir);
        }
        if dir.has_log() {
            reporter.step("discarding the outdated data directory");
        }
        Ok(self.env.blocking(move || dir.discard().map(|()| dir)).await?)
    }

    async fn restore(
        &self,
        restore: Box<Restore>,
        latest: Option<Generation>,
        dir: DataDir,
        reporter: &Reporter,
    ) -> Result<(DataDir, Restored), StartFailure> {
        if latest.is_none() {
            reporter.step("bootstrapping a new cluster, because the store is empty");
        }
        // The previous process may still serve until it is fenced.
        policy_sync::compile_active(self.env, self.policies, restore.state()).await;
        let next = restore.next_generation();
        if let Some(responder) = self.responder {
            let declaration = Declaration {
                process: self.nonce,
                cluster: next.cluster,
                replaces: latest.map(|latest| latest.cluster),
                after: highest_epoch(restore.state(), dir.node()),
            };
            let has_predecessor = restore.state().sessions().next().is_some();
            responder.declare(declaration, has_predecessor).await;
        }
        let successor = self.successor(latest);
        match successor.restore(next, restore, dir, &|step| reporter.step(step)).await {
            Ok((dir, restored)) => {
                tracing::info!(streams = restored.streams, "auto-restore: done");
                Ok((dir, restored))
            }
            Err(error) => Err(self.explain(error, latest).await),
        }
    }

    fn successor(&self, previous: Option<Generation>) -> Successor {
        let settings = self.settings;
        Successor {
            env: self.env.clone(),
            stores: self.stores.clone(),
            wal_store: settings.wal_store().map(str::to_owned),
            options: RestoreOptions {
                data: settings.node.data.clone(),
                node: settings.node_id(),
                secret: self.secret.to_vec(),
            },
            previous,
        }
    }

    fn refuse(&self, refusal: Refusal) -> StartFailure {
        match refusal {
            Refusal::TwoClusters { directory, store } => {
                BootstrapError::TwoClusters { directory, store }.into()
            }
            Refusal::EmptyStore(_) if self.stores.main.kind() == Kind::Memory => {
                BootstrapError::NothingKept.into()
            }
            Refusal::EmptyStore(own) => BootstrapError::StoreWithoutCluster(own).into(),
            Refusal::Damaged => failed(anyhow::anyhow!(
                "the data directory is damaged, and the store holds no cluster to restore. Check --store, or empty \
                 the data directory to bootstrap a new cluster"
            ))
            .into(),
            Refusal::Outrun => {
                StartFailure::Outrun(failed(anyhow::anyhow!("another process has restored the cluster")))
            }
        }
    }

    /// The winner of two restores deletes the archive, so losing can look like any damage.
    async fn explain(&self, error: anyhow::Error, planned: Option<Generation>) -> StartFailure {
        match self.stores.main.generation().await {
            Ok(latest) if latest != planned => StartFailure::Outrun(failed(error)),
            _ => StartFailure::Failed(failed(error)),
        }
    }
}

fn failed(error: anyhow::Error) -> NodeError {
    ConfigError(format!("--auto-restore failed: {error:#}")).into()
}
