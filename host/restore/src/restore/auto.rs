//! The restore of `serve --auto-restore`, which no operator confirms. See `docs/design/auto-restore.md`.

pub use super::leftovers::delete_leftovers;

use super::{Restore, RestoreOptions, archive_of, leftovers, original, with_remedy, write_generation};
use crate::scan::{Progress, wal};
use crate::standby::{Probe, highest_epoch};
use anyhow::{Result, anyhow, bail, ensure};
use futures_util::future::{Either, select, try_join};
use headwater_node_archive::Archive;
use headwater_node_env::{BoxFuture, Env, boxed};
use headwater_node_metadata::{Epoch, NodeId, State};
use headwater_node_raft::{ClusterId, DataDir, PeerProbe, SURVIVOR_GRACE, probe_peer};
use headwater_node_store::{Generation, Pinned, Store, Stores};
use std::collections::BTreeSet;
use std::pin::pin;
use std::time::Duration;

/// A predecessor that takes longer to respond is fenced instead. That is safe, but pauses the service.
const PROBE_TIMEOUT: Duration = Duration::from_millis(1500);
const STANDBY_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A process that starts without a usable data directory.
pub struct Successor {
    /// Connects to peers.
    pub env: Env,
    /// The stores, without the WAL store.
    pub stores: Stores,
    /// `--wal-store`.
    pub wal_store: Option<String>,
    /// The node.
    pub options: RestoreOptions,
    /// The store's latest generation, unless it is empty.
    pub previous: Option<Generation>,
    /// Whether this process has served from the store, which is therefore no copy.
    pub has_served: bool,
}

/// What has become of the node's previous process.
pub enum Predecessor {
    /// It responds, as a member of this cluster.
    Running(ClusterId),
    /// It does not. This is the archived state, or an empty one if the store is empty.
    Gone(Box<State>),
}

/// The result of an automatic restore.
#[derive(Clone, Copy)]
pub struct Restored {
    /// The generation that it has started.
    pub generation: Generation,
    /// The highest epoch that the node has used.
    pub highest: Epoch,
    /// Whether the predecessor had not shut down.
    pub had_live_session: bool,
    /// The number of streams, including those that only a WAL had.
    pub streams: u64,
}

impl Successor {
    /// Ties a restore that is planned from now on to the current database server.
    pub async fn pin(&mut self) -> Result<Pinned> {
        let store = self.stores.main.pinned().await?;
        self.stores = self.stores.with_main(&store);
        Ok(store)
    }

    /// Reads the archive, unless `may_take_over` and a predecessor responds. Changes nothing.
    pub fn find_predecessor<'a>(
        &'a self,
        may_take_over: bool,
        progress: Progress<'a>,
    ) -> BoxFuture<'a, Result<Predecessor>> {
        Box::pin(async move {
            let Some(generation) = self.previous else {
                return Ok(Predecessor::Gone(Box::new(State::bootstrapped())));
            };
            progress("reading the metadata archive");
            let address = self.published_address(generation).await?;
            self.load_unless_running(generation, if may_take_over { address } else { None }).await
        })
    }

    /// Runs the checks of `headwater restore`, and those that replace an operator's judgement. Fences nothing.
    pub fn plan<'a>(
        &'a self,
        store: Pinned,
        state: State,
        progress: Progress<'a>,
    ) -> BoxFuture<'a, Result<Box<Restore>>> {
        Box::pin(async move {
            let stores = self.stores_for(&state).await?;
            let options = self.options.clone();
            let restore = Restore::with_state(
                self.env.clone(),
                store,
                &stores,
                options,
                self.previous,
                state,
                progress,
            )
            .await?;
            restore.wals.check_pairing()?;
            restore.check_missing_wals().map_err(needs_operator)?;
            restore.loss().map_err(needs_operator)?;
            if !self.has_served {
                original::check(&restore).await.map_err(needs_operator)?;
            }
            Ok(Box::new(restore))
        })
    }

    /// Fails if another node has published its address. The leader deletes those of nodes that have left.
    pub async fn check_alone(&self) -> Result<()> {
        if let Some(generation) = self.previous {
            self.published_address(generation).await?;
        }
        Ok(())
    }

    /// This node's last address. Fails if another node has one.
    async fn published_address(&self, generation: Generation) -> Result<Option<String>> {
        let mut peers = self.stores.main.scoped_to(generation.cluster).peers().await?;
        self.refuse_others(peers.iter().map(|(node, _)| *node))?;
        Ok(peers.pop().map(|(_, address)| address))
    }

    fn refuse_others(&self, nodes: impl Iterator<Item = NodeId>) -> Result<()> {
        let others = BTreeSet::from_iter(nodes.filter(|node| *node != self.options.node));
        let list = Vec::from_iter(others.iter().map(|node| format!("node {node}"))).join(", ");
        ensure!(
            others.is_empty(),
            "the store's cluster has other members ({list}), but this is for a single node with a fixed id. Nothing \
             was changed. Check --store and --node-id, or start without the flag. If those nodes are gone for good, \
             run `headwater restore` once"
        );
        Ok(())
    }

    async fn load_unless_running(
        &self,
        generation: Generation,
        address: Option<String>,
    ) -> Result<Predecessor> {
        let archive = self.archive(self.store(), generation);
        let responds = pin!(self.responds(generation, address));
        let load = pin!(async { archive.load().await.map(|loaded| loaded.state).map_err(with_remedy) });
        let state = match select(responds, load).await {
            Either::Left((responds, load)) => match responds? {
                true => return Ok(Predecessor::Running(ClusterId(generation.cluster))),
                false => load.await?,
            },
            Either::Right((state, responds)) => {
                // The address of a container that is gone often responds to nothing, not even with a refusal.
                let has_shut_down = state.as_ref().is_ok_and(|state| !has_live_session(state));
                if !has_shut_down && responds.await? {
                    return Ok(Predecessor::Running(ClusterId(generation.cluster)));
                }
                state?
            }
        };
        self.refuse_others(state.sessions().map(|live| live.session.node))?;
        Ok(Predecessor::Gone(Box::new(state)))
    }

    async fn responds(&self, generation: Generation, address: Option<String>) -> Result<bool> {
        let Some(address) = address else { return Ok(false) };
        if self.archive(self.store(), generation).is_superseded().await? {
            return Ok(false);
        }
        let probe = probe_peer(&self.env, ClusterId(generation.cluster), &self.options.secret, &address);
        match self.env.timeout(PROBE_TIMEOUT, probe).await.unwrap_or(PeerProbe::Absent) {
            PeerProbe::Quorum | PeerProbe::Running => Ok(true),
            PeerProbe::Absent => Ok(false),
            PeerProbe::WrongSecret => {
                bail!(
                    "the process at {address} has another cluster secret. Use the same one, or stop that process first"
                )
            }
            PeerProbe::TlsMismatch(why) => {
                bail!(
                    "cannot connect to the process at {address}: {why}. Use its --peer-tls flags, or stop it first"
                )
            }
        }
    }

    /// Fails if the restore would seal a WAL in another store than `--wal-store`. If the main store is a copy, that
    /// WAL belongs to the original.
    async fn stores_for(&self, state: &State) -> Result<Stores> {
        let mut stores = self.stores.clone();
        for recorded in wal::unrecovered(state).filter_map(|wal| wal.location) {
            let refusal = |cause: String| {
                anyhow!(
                    "the last process wrote to the WAL store {}, but {cause}. Nothing was changed. Pass that store as \
                     --wal-store. If it is lost for good, run `headwater restore --allow-missing-wals`. If --store is \
                     a copy, do neither, and run `headwater restore --older-copy`",
                    recorded.url
                )
            };
            let url = self.wal_store.as_ref().ok_or_else(|| refusal("--wal-store is not set".to_owned()))?;
            let opened = self.stores.with_wal_store(url).await;
            stores = opened.map_err(|error| refusal(format!("--wal-store cannot be used: {error}")))?;
            if stores.separate().is_none_or(|(own, _)| own.id != recorded.id) {
                return Err(refusal("--wal-store is another one".to_owned()));
            }
        }
        Ok(stores)
    }

    /// Fences the predecessor, fills the empty directory and starts the `next` generation.
    pub async fn restore(
        &self,
        next: Generation,
        restore: Box<Restore>,
        dir: DataDir,
        progress: Progress<'_>,
    ) -> Result<(DataDir, Restored)> {
        let restored = boxed(|| self.restore_as(next, restore, dir, progress)).await;
        if restored.is_err() {
            // The winner may have cleaned up before this attempt had finished writing.
            let _ = boxed(|| leftovers::delete(self.store(), next)).await;
        }
        restored
    }

    async fn restore_as(
        &self,
        next: Generation,
        mut restore: Box<Restore>,
        dir: DataDir,
        progress: Progress<'_>,
    ) -> Result<(DataDir, Restored)> {
        let clock = &self.env.clock;
        let store = restore.store.clone();
        let record = leftovers::record(&store, next);
        let mut leases_end = Duration::ZERO;
        if let Some(generation) = self.previous {
            let archive = self.archive(&store, generation).through(store.scoped_to(generation.cluster));
            try_join(record, archive.supersede()).await?;
            headwater_node_env::fail_point!("start.superseded");
            leases_end = clock.monotonic() + SURVIVOR_GRACE;
            boxed(|| restore.fence(&archive, progress)).await?;
            headwater_node_env::fail_point!("start.fenced");
        } else {
            record.await?;
        }

        let processes = Vec::from_iter(restore.state.sessions().map(|live| live.nonce));
        let had_live_session = !processes.is_empty();
        let highest = highest_epoch(&restore.state, self.options.node);
        let streams = restore.state.totals().total();
        let mut state = restore.state.into_restored(self.options.node);
        if self.previous.is_some() {
            state.renew_offsets(self.env.entropy.u64() as u32);
        }
        let dir = write_generation(&store, next, state, dir, progress).await?;

        // Before the claim, because the new generation does not show that there was a session.
        if had_live_session {
            progress("waiting until the previous process can no longer serve reads");
            self.env.timeout_at(leases_end, self.wait_for_standby(&processes)).await;
        }
        store.claim_generation(next).await?;
        Ok((dir, Restored { generation: next, highest, had_live_session, streams }))
    }

    /// Resolves if the only one of `processes` says that it has stopped serving.
    async fn wait_for_standby(&self, processes: &[u128]) {
        while !matches!(Probe::read(self.store()).await, Ok(Some(probe)) if processes == [probe.process]) {
            self.env.clock.sleep(STANDBY_POLL_INTERVAL).await;
        }
    }

    fn store(&self) -> &Store {
        &self.stores.main
    }

    /// A container's directory for temporary files may be in memory, or read-only.
    fn archive(&self, store: &Store, generation: Generation) -> Archive {
        archive_of(store, generation).with_scratch(self.options.data.clone())
    }
}

fn has_live_session(state: &State) -> bool {
    state.sessions().next().is_some()
}

fn needs_operator(error: anyhow::Error) -> anyhow::Error {
    error.context("a check of `headwater restore` failed, and only that command can override it")
}
