//! Gathers the facts, lets `decision` choose, and prepares the data directory accordingly.
//!
//! Nothing is fenced or discarded before `carry_out`.

use super::decision::{Decision, Directory, Facts, Refusal, RetryReason, decide};
use super::policy::UnloadedPolicy;
use super::standby::History;
use super::{Start, StartFailure, bootstrap, space};
use crate::initial_policy::InitialPolicy;
use crate::store_check::position;
use crate::store_probe::{probe, retry};
use crate::{BootstrapError, NodeError, Settings, policy_sync, wal_store};
use futures_util::future::try_join3;
use futures_util::{FutureExt, TryFutureExt};
use headwater_node_archive::Archive;
use headwater_node_env::Env;
use headwater_node_http::StartedFlag;
use headwater_node_metadata::State;
use headwater_node_policy::Policies;
use headwater_node_raft::{ClusterId, DataDir, StartError};
use headwater_node_restore::auto::{Predecessor, Restored, Successor};
use headwater_node_restore::standby::{Declaration, highest_epoch};
use headwater_node_restore::{Reporter, Restore, RestoreOptions};
use headwater_node_store::{Generation, Kind, StoreError, Stores};
use std::sync::Arc;
use std::time::Duration;

/// The peer listener of an earlier attempt closes a moment after its node has ended.
const REBIND_INTERVAL: Duration = Duration::from_millis(50);
const REBIND_ATTEMPTS: u32 = 100;

/// A data directory that belongs to the store's latest generation.
pub(crate) struct Prepared {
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
pub(crate) struct Preparation<'a> {
    pub settings: &'a Settings,
    /// Connects to peers.
    pub env: &'a Env,
    pub stores: &'a Stores,
    pub policies: &'a Arc<Policies>,
    pub secret: &'a [u8],
    pub retry_reason: Option<RetryReason>,
    /// Whether a file of the data directory cannot be read.
    pub is_damaged: bool,
    /// The nonce with which this attempt registers.
    pub nonce: u128,
    pub history: &'a History,
    pub started: &'a StartedFlag,
}

/// A decision that has passed its checks.
enum Plan {
    Resume { is_restored: bool },
    Bootstrap,
    Join(Option<ClusterId>),
    TakeOver(ClusterId),
    Restore(Box<Restore>),
    Refuse(Refusal),
}

impl Preparation<'_> {
    /// Probes the store, and bootstraps, finds or restores its cluster.
    pub(crate) async fn run(&self, dir: DataDir) -> Result<Prepared, StartFailure> {
        let store = &self.stores.main;
        let reporter = Reporter::new(store, |step| tracing::info!("auto-restore: {step}"));
        if !self.settings.mode().restores_itself() {
            probe(self.env, store, dir.has_log()).await?;
            let (plan, latest) = self.plan(&dir, &reporter).await?;
            return self.carry_out(plan, latest, dir, &reporter).await;
        }

        reporter.step("checking the store");
        let prepare = async {
            // These take many round trips. The probe explains a wrong setting better, so its error comes first.
            let plan = self.plan(&dir, &reporter).map(Ok);
            let probed = probe(self.env, store, dir.has_log()).map_err(StartFailure::from);
            let ((), planned, recorded) = try_join3(probed, plan, self.read_records()).await?;
            let (plan, latest) = planned?;
            recorded?;
            self.carry_out(plan, latest, dir, &reporter).await
        };
        reporter.during(Box::pin(prepare)).await
    }

    /// A hold is the outer error, so that it ends the other checks at once.
    async fn read_records(&self) -> Result<Result<(), StoreError>, StartFailure> {
        let Some(responder) = &self.history.responder else { return Ok(Ok(())) };
        match responder.read_records().await {
            Ok(Some(hold)) if self.history.may_be_held() => Err(StartFailure::Held(hold)),
            read => Ok(read.map(drop)),
        }
    }

    /// Returns the plan and the store's latest generation. Fences nothing.
    async fn plan(
        &self,
        dir: &DataDir,
        reporter: &Reporter,
    ) -> Result<(Plan, Option<Generation>), StartFailure> {
        let latest = bootstrap::latest_generation(self.env, &self.stores.main).await?;
        let facts = self.gather(dir, latest).await?;
        if let Some(cluster) = facts.latest
            && facts.directory == Directory::Damaged(Some(cluster))
        {
            // The directory may still show that the store is an older copy.
            let archive = Archive::new(&self.stores.main, cluster);
            position::check(self.env, &self.settings.node.data, cluster, &archive).await?;
        }

        match self.check(decide(&facts), latest, reporter).await {
            Ok(plan) => Ok((plan, latest)),
            Err(error) => Err(self.explain(error, latest).await),
        }
    }

    async fn gather(&self, dir: &DataDir, latest: Option<Generation>) -> Result<Facts, NodeError> {
        let directory = self.describe(dir);
        let mut is_superseded = false;
        if let Directory::Member(own) | Directory::Restored(own) | Directory::Damaged(Some(own)) = directory
            && self.settings.mode().restores_itself()
            && latest.is_some()
        {
            let archive = Archive::new(&self.stores.main, own);
            is_superseded = retry(self.env, || archive.is_superseded()).await?;
        }

        Ok(Facts {
            mode: self.settings.mode(),
            directory,
            latest: latest.map(|generation| ClusterId(generation.cluster)),
            is_superseded,
            retry_reason: self.retry_reason,
        })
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

    /// Runs the checks that replace an operator's judgement for a single node.
    async fn check(
        &self,
        decision: Decision,
        latest: Option<Generation>,
        reporter: &Reporter,
    ) -> anyhow::Result<Plan> {
        let mut successor = self.successor(latest);
        let progress = |step: &str| reporter.step(step);
        Ok(match decision {
            Decision::Resume { is_restored } => {
                if self.settings.mode().restores_itself() {
                    successor.check_alone().await?;
                }
                Plan::Resume { is_restored }
            }
            Decision::Bootstrap => Plan::Bootstrap,
            Decision::Join(cluster) => Plan::Join(cluster),
            Decision::TakeOverOrRestore | Decision::Restore => {
                let store = successor.pin().await?;
                let may_take_over = decision == Decision::TakeOverOrRestore && self.history.vacancy.is_none();
                match successor.find_predecessor(may_take_over, &progress).await? {
                    Predecessor::Running(cluster) => Plan::TakeOver(cluster),
                    Predecessor::Gone(state) => {
                        Plan::Restore(successor.plan(store, *state, &progress).await?)
                    }
                }
            }
            Decision::Refuse(refusal) => Plan::Refuse(refusal),
        })
    }

    /// Changes the directory and the store as the plan says.
    async fn carry_out(
        &self,
        plan: Plan,
        latest: Option<Generation>,
        mut dir: DataDir,
        reporter: &Reporter,
    ) -> Result<Prepared, StartFailure> {
        let store = &self.stores.main;
        let is_new = latest.is_none() && !matches!(plan, Plan::Refuse(_));
        let initial_policy =
            InitialPolicy::prepare(self.env, self.policies, &self.settings.policy, is_new).await?;

        let mut restored = None;
        let mut stores = self.stores.clone();
        if matches!(plan, Plan::TakeOver(_) | Plan::Restore(_)) {
            stores = self.check_settings(&plan, latest, &dir).await?;
            dir = self.empty(dir, reporter).await?;
        }

        headwater_node_env::fail_point!("start.planned");
        let start = match plan {
            Plan::Resume { is_restored } => Start::Resume { is_restored },
            Plan::Bootstrap => bootstrap::bootstrap(self.env, &mut dir, store).await?,
            Plan::Join(cluster) => {
                bootstrap::join(self.env, &mut dir, store, cluster).await?;
                Start::Join
            }
            Plan::TakeOver(cluster) => {
                reporter.step("taking over from the previous process, which still runs");
                dir.belong(cluster)?;
                Start::TakeOver
            }
            Plan::Restore(restore) => {
                let (filled, result) = self.restore(restore, latest, dir, reporter).await?;
                dir = filled;
                restored = Some(result);
                Start::Restore
            }
            Plan::Refuse(refusal) => return Err(self.refuse(refusal)),
        };

        let number = latest.map_or(0, |latest| latest.number);
        let cluster = dir.cluster().ok_or(StartError::NothingToJoin)?.0;
        let generation = restored.map_or(Generation { number, cluster }, |restored| restored.generation);
        Ok(Prepared { dir, start, generation, stores, restored, initial_policy })
    }

    /// Tries the settings that later stages use, while the previous process is still unharmed. Returns the stores.
    async fn check_settings(
        &self,
        plan: &Plan,
        latest: Option<Generation>,
        dir: &DataDir,
    ) -> Result<Stores, NodeError> {
        self.try_peer_address().await?;

        // An empty store has no id yet that the WAL store could record, and nothing to fence.
        let (Some(url), Some(_)) = (self.settings.wal_store(), latest) else {
            return Ok(self.stores.clone());
        };

        let stores = wal_store::open(self.env, self.stores, url, dir.has_log()).await?;
        if matches!(plan, Plan::Restore(_)) {
            retry(self.env, || stores.wal().pairing(&stores.main, url)).await?.check()?;
        }
        Ok(stores)
    }

    async fn try_peer_address(&self) -> Result<(), StartError> {
        let address = self.settings.cluster.peer;
        if self.retry_reason.is_some() {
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
        mut dir: DataDir,
        reporter: &Reporter,
    ) -> Result<(DataDir, Restored), StartFailure> {
        if latest.is_none() {
            reporter.step("bootstrapping a new cluster, because the store is empty");
        }

        // The previous process may still serve until it is fenced.
        self.check_policy(restore.state()).await?;
        if restore.state().sessions().next().is_some() {
            dir = space::check_for_restore(self.env, &self.settings.node.data, dir, restore.state()).await?;
        }

        let next = restore.next_generation();
        self.declare(&restore, latest, next).await?;
        // All checks have passed, and the rest can take long. A new cluster has yet to open its WAL store.
        if latest.is_some() {
            self.started.set();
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

    /// Compiles the active policy. If that fails, the restore must not replace a process that runs.
    async fn check_policy(&self, state: &State) -> Result<(), StartFailure> {
        let compiled = policy_sync::compile_active(self.env, self.policies, state).await;
        let Some(unloaded) = UnloadedPolicy::find(compiled, self.policies, state) else { return Ok(()) };
        if state.sessions().next().is_none() {
            return Ok(());
        }

        if self.history.is_fresh() {
            unloaded.check_alone(&self.stores.main).await?;
        } else if !self.policies.can_route(state) {
            // The other process may be silent for the same reason, and the two would keep replacing each other.
            return Err(StartFailure::Declined(unloaded.refusal()));
        }
        Ok(())
    }

    /// Tells the other containers of a restore, unless this is a standby that is no longer needed.
    async fn declare(
        &self,
        restore: &Restore,
        latest: Option<Generation>,
        next: Generation,
    ) -> Result<(), StartFailure> {
        let Some(responder) = &self.history.responder else { return Ok(()) };
        let state = restore.state();
        let node = self.settings.node_id();
        if let Some(vacancy) = &self.history.vacancy
            && !vacancy.holds(&self.stores.main, latest, state, node).await
        {
            return Err(StartFailure::Preempted);
        }

        let declaration = Declaration {
            process: self.nonce,
            cluster: next.cluster,
            replaces: latest.map(|latest| latest.cluster),
            after: highest_epoch(state, node),
        };
        let has_predecessor = state.sessions().next().is_some();
        Ok(responder.declare(declaration, has_predecessor, state.totals().total()).await?)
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
            has_served: self.history.has_served(),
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
            Refusal::Damaged => NodeError::NotRestored(anyhow::anyhow!(
                "the data directory is damaged, and the store holds no cluster to restore. Check --store, or set \
                 --data to a new, empty directory to bootstrap a new cluster"
            )).into(),
            Refusal::Preempted => StartFailure::Preempted,
        }
    }

    /// The winner of two restores deletes the archive, so losing can look like any damage.
    async fn explain(&self, error: anyhow::Error, planned: Option<Generation>) -> StartFailure {
        match self.stores.main.generation().await {
            Ok(latest) if latest != planned => StartFailure::Preempted,
            _ => NodeError::NotRestored(error).into(),
        }
    }
}
