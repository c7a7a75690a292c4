//! The Raft state machine: applies entries, publishes views, and builds and installs snapshots.
//!
//! Apply is pure (`headwater_node_metadata`); a restart opens the snapshot and replays the log. Entries that call a policy
//! mostly run off the async workers, and a read of the engine that has to wait hands its worker's other tasks on.

pub(crate) mod cache;
mod creations;
pub(crate) mod file;
#[cfg(any(debug_assertions, feature = "faults"))]
mod planted;
pub(crate) mod publish;
mod recent;
pub(crate) mod recover;
pub(crate) mod snapshot;
pub(crate) mod snapshots;
pub(crate) mod space;

use crate::consistency::rpc::StateClient;
use crate::counters::Counters;
use crate::dir::DataDir;
use crate::error::{DirError, Fatal};
use crate::fatal::FatalCell;
use crate::log_store::LogStore;
use crate::membership::Members;
use crate::types::{Applied, Config, Entry, LogId, SnapshotMeta, StoredMembership};
use futures_util::{Stream, StreamExt};
use headwater_node_env::{Env, add, count};
use headwater_node_metadata::snapshot::{DecodeError, LoadError};
use headwater_node_metadata::storage::Flushed;
use headwater_node_metadata::{self as metadata, Command, Outcome, Placement, State};
use openraft::entry::RaftEntry;
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend, RaftLogReader, RaftSnapshotBuilder};
use parking_lot::Mutex;
use publish::Published;
use snapshot::{Snapshot, Source};
use snapshots::{EngineFile, Snapshots, StartupState, StateWithEngine};
use std::collections::BTreeSet;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// Maximum entries applied between two published views.
const CHUNK: usize = 64;
/// Minimum interval between state fetches.
const FETCH_COOLDOWN: Duration = Duration::from_secs(10);

pub(crate) type FlushSlot = Arc<Mutex<Option<(u64, Flushed)>>>;

/// The state machine.
pub(crate) struct StateMachine {
    env: Env,
    #[cfg(any(debug_assertions, feature = "faults"))]
    node: metadata::NodeId,
    placement: Arc<dyn Placement>,
    counters: Arc<Counters>,
    peers: Arc<StateClient>,
    log: LogStore,
    published: Arc<Published>,
    snapshots: Arc<Snapshots>,
    /// The engine that the state is flushed to.
    engine_file: EngineFile,
    /// The last flush and its generation, until the state has switched to it.
    flushed: FlushSlot,
    /// Why the snapshot could not be opened, until the state is recovered.
    damage: Option<String>,
    /// May be ahead of `last_applied` if it was fetched from another member. It then already contains the
    /// entries up to its index.
    state: State,
    /// Incremented whenever a peer's state replaces the local one.
    generation: u64,
    /// Monotonic time of the last state fetch caused by an engine mismatch.
    last_fetch: Option<Duration>,
    last_applied: Option<LogId>,
    membership: StoredMembership,
    /// CPU time of the entries that called a policy since the last snapshot; `None` if none did since the last
    /// request for one.
    placing: Option<Duration>,
    /// The activation under which the default policy has last placed a stream here, so that it is compiled.
    warm_activation: Option<u64>,
}

/// Policy time that triggers a snapshot, because a restart repeats all calls since the last one.
const MAX_REPLAY_TIME: Duration = Duration::from_secs(1);
/// The default policy decides this many commands in less time than a busy node takes to change threads.
const MAX_QUICK_COMMANDS: usize = 8;

impl StateMachine {
    /// Opens the snapshot of a data directory. Blocks. It must reach where the log begins.
    pub(crate) fn open(
        dir: &DataDir,
        log: LogStore,
        placement: Arc<dyn Placement>,
        peers: Arc<StateClient>,
    ) -> Result<StateMachine, DirError> {
        let snapshots = Arc::new(Snapshots::new(dir, log.fatal().clone()));
        let empty = || StateWithEngine { state: State::new(), engine_file: snapshots.new_engine() };
        let (meta, StateWithEngine { state, engine_file }, damage) = match snapshots.open()? {
            StartupState::Nothing => (SnapshotMeta::default(), empty(), None),
            StartupState::Intact(snapshot, loaded) => (snapshot.meta, *loaded, None),
            StartupState::Damaged(meta, cause) => (meta, empty(), Some(cause)),
        };
        if meta.last_log_id < log.purged() {
            let folder = dir.paths.snapshots();
            return Err(DirError::damaged(folder, "the snapshot covering the purged log is missing"));
        }

        snapshots.watch(&engine_file);
        log.version().raise(state.version());
        // Replay may call a policy before it is announced to the callbacks.
        state.policies().for_each(|policy| placement.observer().arrived(policy.digest, &policy.component));

        let published = Published::new(&state, meta.last_log_id);
        Ok(StateMachine {
            env: dir.env.clone(),
            #[cfg(any(debug_assertions, feature = "faults"))]
            node: dir.node(),
            placement,
            counters: peers.counters.clone(),
            peers,
            log,
            published: Arc::new(published),
            snapshots,
            engine_file,
            flushed: FlushSlot::default(),
            damage,
            state,
            generation: 0,
            last_fetch: None,
            last_applied: meta.last_log_id,
            membership: meta.last_membership,
            placing: None,
            warm_activation: None,
        })
    }

    pub(crate) fn published(&self) -> Arc<Published> {
        self.published.clone()
    }

    pub(crate) fn snapshots(&self) -> Arc<Snapshots> {
        self.snapshots.clone()
    }

    pub(crate) fn flushed(&self) -> FlushSlot {
        self.flushed.clone()
    }

    /// Replaces the state with a peer's and reapplies the later local entries. Returns the new generation.
    pub(crate) async fn adopt(&mut self, loaded: StateWithEngine) -> io::Result<u64> {
        let from = loaded.state.index() + 1;
        let end = self.last_applied.map_or(0, |id| id.index) + 1;
        let entries = self.log.try_get_log_entries(from..end.max(from)).await?;
        if entries.len() as u64 != end.saturating_sub(from) {
            return Err(io::Error::other(space::FetchError::Purged));
        }
        self.replace(loaded);
        for entry in entries {
            self.apply_one(entry).await?;
        }
        self.publish(true);
        Ok(self.generation)
    }

    /// Drops what the last snapshot has written to the engine from memory.
    fn rebase(&mut self) {
        let flushed = self.flushed.lock().take();
        if let Some((_, flushed)) = flushed.filter(|(generation, _)| *generation == self.generation) {
            self.state.rebase(flushed);
        }
    }

    fn replace(&mut self, StateWithEngine { state, engine_file }: StateWithEngine) {
        self.snapshots.watch(&engine_file);
        self.engine_file = engine_file;
        self.log.version().raise(state.version());
        for policy in state.policies() {
            self.placement.observer().arrived(policy.digest, &policy.component);
        }
        let replaced = state.active_policy().policy != self.state.active_policy().policy;
        self.state = state;
        if replaced {
            self.published.policy_changed();
        }
        self.generation += 1;
        self.published.record_observable(&self.state);
        self.published.recent.clear();
        self.published.recent.record(&self.state);
    }

    async fn apply_entry(&mut self, index: u64, entry: Arc<metadata::Entry>) -> io::Result<Vec<Outcome>> {
        headwater_node_env::fail_point!("raft.apply", {
            return Err(io::Error::other("fail point raft.apply"));
        });
        if let metadata::Entry::Upgrade(version) = *entry
            && version > self.log.version().max()
        {
            let fatal = Fatal::Version(format!("upgrade to cluster version {version}"));
            self.log.fatal().report(fatal.clone());
            return Err(io::Error::other(fatal));
        }

        let policy_engine = self.state.asks_policy(&entry);
        if policy_engine.is_some_and(|engine| engine != self.placement.engine()) {
            count(&self.counters.foreign_engine_entries);
            if Box::pin(self.fetch_covering_state(index)).await {
                return Ok(self.covered(index, &entry));
            }
        }

        let began = self.env.clock.monotonic();
        let is_quick = self.is_quick_placement(&entry);
        // Boxed, because an unoptimised build has many copies of this future on its stack.
        let mut state = Box::new(self.state.clone());
        let placement = self.placement.clone();
        #[cfg(any(debug_assertions, feature = "faults"))]
        let (entry, placement) = planted::diverge(self.node, entry, placement).await;
        // Only a fail point takes time up to here. It stands for a slow policy.
        let delay = policy_engine.map(|_| self.env.clock.monotonic().saturating_sub(began));
        // A panic must stop the member, not only a task that others wait for.
        let work = move || {
            catch_unwind(AssertUnwindSafe(|| {
                let outcomes = state.apply(index, &entry, &*placement);
                (state, outcomes)
            }))
        };

        let result = match delay {
            Some(delay) => {
                let (result, cpu_time) = self.run_placement(work, is_quick).await;
                let took = self.env.clock.monotonic().saturating_sub(began);
                add(&self.counters.placing_micros, took.as_micros() as u64);
                self.placing = Some(self.placing.unwrap_or_default() + delay + cpu_time);
                result
            }
            None => work(),
        };

        let Ok((state, outcomes)) = result else {
            // Rows that a lost write has left can break any invariant. Without a repair, each restart would panic too.
            let state = Box::new(self.state.clone());
            self.env.blocking(move || state.verify_rows()).await;
            return Err(io::Error::other(format!(
                "applying entry {index} panicked; this is a bug: report it"
            )));
        };

        if state.version() > self.state.version() {
            headwater_node_env::fail_point!("raft.upgrade.committed");
            self.log.stamp(state.version()).await?;
            headwater_node_env::fail_point!("raft.upgrade.stamped");
            tracing::info!(index, version = state.version(), "raised the cluster version");
        }

        let replaced = state.active_policy().policy != self.state.active_policy().policy;
        self.state = *state;
        if policy_engine.is_some() {
            let mut decided = self.state.decided_after(index - 1).map(|(_, event)| event);
            self.warm_activation =
                decided.find(|it| it.decision.by.is_default_policy()).map(|it| it.activation);
        }
        self.keep_replay_short(index, replaced);
        count(&self.counters.entries_applied);
        Ok(outcomes)
    }

    /// Runs `work`, and measures its CPU time. A replay would not repeat the waits of an overloaded node.
    async fn run_placement<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
        is_quick: bool,
    ) -> (T, Duration) {
        let clock = self.env.clock.clone();
        let measured = move || {
            let began = clock.thread_time();
            let result = work();
            (result, clock.thread_time().saturating_sub(began))
        };
        if is_quick { measured() } else { self.env.blocking(measured).await }
    }

    fn is_quick_placement(&self, entry: &metadata::Entry) -> bool {
        matches!(entry, metadata::Entry::Batch(batch) if batch.commands.len() <= MAX_QUICK_COMMANDS)
            && self.warm_activation == Some(self.state.active_policy().index)
    }

    /// Requests a snapshot after slow placements, or when a policy that was called is replaced. A restart
    /// with another build would recompile it only to replay its decisions.
    fn keep_replay_short(&mut self, index: u64, replaced: bool) {
        if self.placing.is_some_and(|took| replaced || took > MAX_REPLAY_TIME) {
            self.placing = None;
            count(&self.counters.snapshots_for_policies);
            self.published.snapshot_due.send_replace(index);
        }
        if replaced {
            self.published.policy_changed();
        }
    }

    /// Fetches a state that already covers `index` instead of running the policy on a different engine, which
    /// could stop it at a different point.
    ///
    /// Returns false if no peer is that far, as when all nodes upgrade at once, and during the cooldown. The
    /// policy then runs locally, and only placement can differ. Without the cooldown, a member that fetches
    /// for each placement might never catch up and register its engine.
    async fn fetch_covering_state(&mut self, index: u64) -> bool {
        let now = self.env.clock.monotonic();
        if self.last_fetch.is_some_and(|last_fetch| now.saturating_sub(last_fetch) < FETCH_COOLDOWN) {
            return false;
        }
        let members = Members::of(&self.membership);
        let taken = self.peers.fetch_state(&self.snapshots, &members, &BTreeSet::new(), index).await;
        // Start the cooldown now, since fetching a large state can outlast it.
        self.last_fetch = Some(self.env.clock.monotonic());
        match taken {
            Ok(loaded) => {
                self.replace(loaded);
                self.publish(true);
                true
            }
            Err(why) => {
                tracing::info!(index, %why, "running a policy on a different engine than the cluster used");
                false
            }
        }
    }

    /// The outcomes of an entry that the state already contains, as a retry would get them.
    fn covered(&self, index: u64, entry: &metadata::Entry) -> Vec<Outcome> {
        self.state.clone().apply(index, entry, &*self.placement)
    }

    async fn apply_one(&mut self, entry: Entry) -> io::Result<(Applied, bool)> {
        let id = entry.log_id();
        if let Some(membership) = entry.get_membership() {
            self.membership = StoredMembership::new(Some(id), membership);
        }
        self.last_applied = Some(id);
        let EntryPayload::Normal(proposal) = entry.payload else {
            self.state.advance(id.index);
            self.published.recent.record(&self.state);
            return Ok((Applied::default(), false));
        };
        if id.index <= self.state.index() {
            return Ok((Applied { outcomes: self.covered(id.index, &proposal.0) }, false));
        }
        let puts = matches!(&*proposal.0, metadata::Entry::Batch(batch)
            if batch.commands.iter().any(|command| matches!(command.without_author(), Command::PutPolicy { .. })));
        let next_id = self.state.next_stream_id();
        let outcomes = self.apply_entry(id.index, proposal.0.clone()).await?;
        // A recovery can start offset lineages without its command showing that. A registration only skips ids.
        let has_used_ids =
            matches!(&*proposal.0, metadata::Entry::Batch(_)) && self.state.next_stream_id() != next_id;
        if proposal.0.is_observable(&outcomes) || has_used_ids {
            self.published.record_observable(&self.state);
        }
        self.published.recent.record(&self.state);
        Ok((Applied { outcomes }, puts))
    }

    fn publish(&self, policies_changed: bool) {
        self.published.publish(&self.state, self.last_applied, policies_changed);
    }

    fn meta(&self) -> SnapshotMeta {
        SnapshotMeta { last_log_id: self.last_applied, last_membership: self.membership.clone() }
    }
}

impl RaftStateMachine<Config> for StateMachine {
    type SnapshotData = Snapshot;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.last_applied, self.membership.clone()))
    }

    async fn apply<S>(&mut self, entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Config>>> + Unpin + OptionalSend,
    {
        let mut chunks = entries.ready_chunks(CHUNK);
        while let Some(chunk) = chunks.next().await {
            let mut responses = Vec::with_capacity(chunk.len());
            for item in chunk {
                let (entry, responder) = item?;
                let (applied, puts) = self.apply_one(entry).await?;
                if puts {
                    // Publish immediately: a later placement in this chunk may wait for the component.
                    self.publish(true);
                }
                responses.extend(responder.map(|responder| (responder, applied)));
            }
            self.rebase();
            // Publish before responding, so that callers can read their writes.
            self.publish(false);
            for (responder, applied) in responses {
                responder.send(applied);
            }
        }
        Ok(())
    }

    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<Builder> {
        // A snapshot needs the log id of its last entry, which is unknown while the state is ahead.
        let ahead = self.state.index() > self.last_applied.map_or(0, |id| id.index);
        if ahead && !force { None } else { Some(self.get_snapshot_builder().await) }
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        // Raft builds one snapshot at a time, so the previous flush is complete.
        self.rebase();
        self.placing = self.placing.map(|_| Duration::ZERO);
        Builder {
            env: self.env.clone(),
            fatal: self.log.fatal().clone(),
            counters: self.counters.clone(),
            snapshots: self.snapshots.clone(),
            flushed: self.flushed.clone(),
            loaded: StateWithEngine { state: self.state.clone(), engine_file: self.engine_file.clone() },
            generation: self.generation,
            meta: self.meta(),
        }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, received: Snapshot) -> io::Result<()> {
        headwater_node_env::fail_point!(&format!("raft.snapshot.install.{}", self.node));
        let (Source::File(file), true) = (received.source, received.meta == *meta) else {
            return Err(io::Error::other("snapshot does not match its announced metadata"));
        };
        let snapshots = self.snapshots.clone();
        let generation = self.generation + 1;
        let installed = self.env.blocking(move || snapshots.install(file, generation)).await;
        match &installed {
            Err(LoadError::Decode(error @ DecodeError::Version { .. })) => {
                self.log.fatal().report(Fatal::Version(error.to_string()));
            }
            Err(LoadError::Sink(error)) => space::stop_if_full(self.log.fatal(), error, received.len),
            _ => {}
        }
        self.replace(installed.map_err(io::Error::other)?);
        self.last_applied = meta.last_log_id;
        self.membership = meta.last_membership.clone();
        count(&self.counters.snapshots_installed);
        self.publish(true);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<RaftSnapshot>> {
        Ok(self.snapshots.current().map(offer))
    }
}

type RaftSnapshot = openraft::alias::SnapshotOf<Config, Snapshot>;

fn offer(snapshot: Snapshot) -> RaftSnapshot {
    RaftSnapshot { meta: snapshot.meta.clone(), snapshot }
}

/// Builds a snapshot from a copy of the state, off the apply path.
pub(crate) struct Builder {
    env: Env,
    fatal: FatalCell,
    counters: Arc<Counters>,
    snapshots: Arc<Snapshots>,
    flushed: FlushSlot,
    loaded: StateWithEngine,
    generation: u64,
    meta: SnapshotMeta,
}

impl RaftSnapshotBuilder<Config> for Builder {
    type SnapshotData = Snapshot;

    async fn build_snapshot(&mut self) -> io::Result<RaftSnapshot> {
        let snapshots = self.snapshots.clone();
        let meta = self.meta.clone();
        let loaded = self.loaded.clone();
        let generation = self.generation;
        let written = || self.snapshots.options().stats.written_bytes.load(Relaxed);
        let before = written();
        let built = self.env.blocking(move || snapshots.build(meta, loaded, generation)).await;
        let (snapshot, flushed) = built.inspect_err(|error| {
            space::stop_if_full(&self.fatal, error, self.snapshots.current().map_or(0, |it| it.len));
        })?;
        *self.flushed.lock() = flushed.map(|flushed| (generation, flushed));
        let bytes =
            written() - before + if matches!(snapshot.source, Source::File(_)) { snapshot.len } else { 0 };
        count(&self.counters.snapshots_built);
        add(&self.counters.snapshot_bytes_built, bytes);
        tracing::info!(index = snapshot.index(), bytes, "built a snapshot");
        Ok(offer(snapshot))
    }
}
