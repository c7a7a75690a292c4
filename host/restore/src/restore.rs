//! Rebuilds a one-voter cluster from a store's archive or from a backup. See `docs/design/archive.md`.

pub mod auto;
mod blocked;
mod leftovers;
mod original;
mod progress;
mod unarchived;
mod wals;

pub use blocked::RestoreBlocked;
pub use progress::Reporter;
pub use wals::Loss;

use crate::backup::Selection;
use crate::scan::Progress;
use crate::scan::damage::Damage;
use anyhow::{Context, Result, anyhow, bail, ensure};
use futures_util::future::join_all;
use headwater_node_archive::{Archive, ArchiveError, PinnedArchive, latest_generation};
use headwater_node_env::Env;
use headwater_node_metadata::{Epoch, NodeId, Session, State};
use headwater_node_raft::{ClusterId, DataDir, DirError, PeerProbe, probe_peer};
use headwater_node_store::{Generation, Pinned, Store, StoreError, Stores};
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;
use wals::Wals;

/// How long running nodes get to elect a leader before they count as having no quorum.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(4);
const PROBE_INTERVAL: Duration = Duration::from_millis(500);
/// How long a WAL must not grow to count as idle.
const WAL_OBSERVATION: Duration = Duration::from_secs(2);

/// The first node of the restored cluster.
#[derive(Clone)]
pub struct RestoreOptions {
    /// Its data directory.
    pub data: PathBuf,
    /// Its id.
    pub node: NodeId,
    /// The old cluster's secret, used to ask its nodes for a quorum.
    pub secret: Vec<u8>,
}

/// A restore that has passed its checks and has changed nothing yet.
pub struct Restore {
    env: Env,
    store: Pinned,
    options: RestoreOptions,
    /// The generation to replace, or `None` for a backup.
    previous: Option<Generation>,
    /// Which of its states, for a backup.
    selection: Option<Selection>,
    state: State,
    wals: Wals,
    allows_missing_wals: bool,
}

impl Restore {
    /// Verifies the archive or backup, and checks that no quorum responds. Of a backup, it takes the last state up to
    /// `at_ms`, or the latest.
    pub async fn plan(
        env: Env,
        stores: Stores,
        options: RestoreOptions,
        at_ms: Option<u64>,
        progress: Progress<'_>,
    ) -> Result<Restore> {
        if DataDir::exists_at(&env, &options.data) {
            open_unused(&env, &options).await?;
        }

        // The plan is made from one database server's contents.
        let store = stores.main.pinned().await?;
        let previous = latest_generation(&store).await?;
        let mut selection = None;
        let state = match previous {
            Some(generation) => {
                ensure!(
                    at_ms.is_none(),
                    "--at needs a backup, but this is the store of a cluster, which has only its current state. \
                     Nothing was changed. Pass a copy of a backup as --store"
                );
                progress("checking for running nodes");
                check_no_quorum(&env, &store, generation, &options.secret).await?;
                progress("reading the metadata archive");
                archive_of(&store, generation).load().await.map_err(with_remedy)?.state
            }
            None => {
                progress("looking for a backup");
                let (selected, state) = Selection::load(&store, at_ms).await?;
                selection = Some(selected);
                state
            }
        };
        let restore = Restore::with_state(env, store, &stores, options, previous, state, progress).await?;
        Ok(Restore { selection, ..restore })
    }

    async fn with_state(
        env: Env,
        store: Pinned,
        stores: &Stores,
        options: RestoreOptions,
        previous: Option<Generation>,
        state: State,
        progress: Progress<'_>,
    ) -> Result<Restore> {
        let mut wals = Wals::open(&stores.with_main(&store), &state).await;
        if let Some(generation) = previous {
            progress("checking the write-ahead logs");
            wals.check(&archive_of(&store, generation), &state).await?;
        }
        Ok(Restore {
            env,
            store,
            options,
            previous,
            selection: None,
            state,
            wals,
            allows_missing_wals: false,
        })
    }

    /// The nodes of the old cluster that respond, with their addresses. A restore would fence them.
    pub async fn survivors(&self) -> Result<Vec<(NodeId, String)>> {
        let Some(generation) = self.previous else { return Ok(Vec::new()) };
        let peers = self.store.scoped_to(generation.cluster).peers().await?;
        let probes = probe_peers(&self.env, generation, &self.options.secret, &peers).await;

        let responding = peers.into_iter().zip(probes).filter(|(_, probe)| *probe != PeerProbe::Absent);
        Ok(responding.map(|(peer, _)| peer).collect())
    }

    /// Declares that the cluster went on after this store was copied. The restore then leaves its WAL stores alone, and
    /// accepts WALs and an archive that end at different times.
    pub fn treat_as_older_copy(&mut self) {
        self.wals.treat_as_older_copy(&self.state);
    }

    /// Accepts the loss of WALs in separate stores that cannot be read.
    pub fn allow_missing_wals(&mut self) {
        self.allows_missing_wals = true;
    }

    /// What the restore would give up. Fails unless that was accepted, and if it would fence another store's cluster.
    pub fn loss(&self) -> Result<Loss> {
        self.wals.check_pairing()?;
        accepted_loss(&self.wals, &self.state, self.allows_missing_wals, "Nothing was changed")
    }

    /// The WAL directories that may hold acknowledged changes, and that the store lacks. The restored cluster marks
    /// the streams that were open in them as damaged.
    pub fn missing_wals(&self) -> &[Damage] {
        &self.wals.missing
    }

    /// Fails if there are [missing WALs](Restore::missing_wals), unless that was accepted.
    pub fn check_missing_wals(&self) -> Result<()> {
        ensure!(
            self.wals.missing.is_empty() || self.allows_missing_wals,
            "the store lacks WAL directories that may hold the latest appends and creates. Nothing was changed: put the \
             directories back, restore a backup, or pass --allow-missing-wals to continue without them"
        );
        Ok(())
    }

    /// The URLs of the WAL stores that the restore will take over. Fails if a node is still writing to one: its
    /// cluster may be the original of which this store is a copy.
    pub async fn idle_wal_stores(&self) -> Result<BTreeSet<String>> {
        let before = self.wals.separate_ends(&self.state).await?;
        if !before.is_empty() {
            self.env.clock.sleep(WAL_OBSERVATION).await;
        }
        let after = self.wals.separate_ends(&self.state).await?;
        if let Some((url, _)) = after.iter().find(|end| !before.contains(end)) {
            bail!(
                "a node is still writing to the WAL store {url}, which a restore would seal. Nothing was changed. \
                 If --store is a copy, pass --older-copy; otherwise stop that node first"
            );
        }
        Ok(after.into_iter().map(|(url, _)| url).collect())
    }

    /// The state found in the store. Surviving nodes can still add to it until they are fenced.
    pub fn state(&self) -> &State {
        &self.state
    }

    /// Whether the store holds a backup instead of a cluster.
    pub fn is_from_backup(&self) -> bool {
        self.previous.is_none()
    }

    /// The state that is restored and those that are discarded, if the store holds a backup.
    pub fn selection(&self) -> Option<&Selection> {
        self.selection.as_ref()
    }

    /// Fences the old cluster, writes the data directory and starts the next generation. Returns what it gave up.
    /// After an interruption, plan and run again.
    pub async fn run(mut self, progress: Progress<'_>) -> Result<Loss> {
        let mut loss = self.loss()?;
        let dir = open_unused(&self.env, &self.options).await?;
        self.store.probe().await?;
        if let Some(generation) = self.previous {
            // The nodes may have returned while the operator was confirming.
            check_no_quorum(&self.env, &self.store, generation, &self.options.secret).await?;
            let archive = pinned_archive_of(&self.store, generation);
            archive.supersede().await?;
            loss = self.fence(&archive, progress).await?;
        } else if let Some(selection) = &self.selection {
            selection.seal(&self.store, &self.state).await?;
        }
        let next = self.next_generation();
        let mut state = self.state.into_restored(self.options.node);
        if self.previous.is_some() && (self.wals.is_older_copy() || !loss.causes.is_empty()) {
            loss.streams.extend(self.wals.branch(&self.store, &mut state, progress).await?);
        } else if self.previous.is_some() {
            state.renew_offsets(self.env.entropy.u64() as u32);
        }
        let _lock = write_generation(&self.store, next, state, dir, progress).await?;
        match self.store.claim_generation(next).await {
            Err(StoreError::ForeignCluster { .. }) => {
                bail!(
                    "another restore finished first; empty this data directory to join its cluster. If no other \
                       restore was running, run this one again"
                )
            }
            claimed => Ok(claimed.map(|()| loss)?),
        }
    }

    /// Seals the archive and the WALs of a superseded cluster, and advances to its final state.
    async fn fence(&mut self, archive: &PinnedArchive, progress: Progress<'_>) -> Result<Loss> {
        progress("fencing the old cluster");
        let planned = std::mem::take(&mut self.state);
        // Only now are the sessions and their trim points final.
        let sealed = archive.seal(Some(planned)).await?;
        let by = Session { node: self.options.node, epoch: Epoch(self.env.now_ms()) };
        self.state = self.wals.seal(archive, sealed, by, progress).await?;
        accepted_loss(&self.wals, &self.state, self.allows_missing_wals, "The old cluster is fenced already")
    }

    /// A generation that can follow, with a new cluster id.
    pub fn next_generation(&self) -> Generation {
        let number = self.previous.map_or(0, |previous| previous.number + 1);
        Generation { number, cluster: self.env.entropy.u128() }
    }
}

/// Writes the archive and the data directory of a generation that is not claimed yet.
async fn write_generation(
    store: &Pinned,
    generation: Generation,
    state: State,
    mut dir: DataDir,
    progress: Progress<'_>,
) -> Result<DataDir> {
    progress("writing the new archive");
    pinned_archive_of(store, generation).initialize(&state).await?;
    progress("writing the data directory");
    let seed = move || dir.seed(ClusterId(generation.cluster), &state).map(|()| dir);
    Ok(store.env().blocking(seed).await?)
}

fn accepted_loss(wals: &Wals, state: &State, is_allowed: bool, status: &str) -> Result<Loss> {
    let loss = wals.loss(state);
    if loss.causes.is_empty() || is_allowed || wals.is_older_copy() {
        return Ok(loss);
    }
    bail!(
        "{}. {status}. Set the credentials of the WAL store, and pass --wal-store if it has another address here. If \
         it is lost for good, pass --allow-missing-wals to restore without the last seconds",
        Vec::from_iter(loss.causes).join("; ")
    )
}

fn archive_of(store: &Store, generation: Generation) -> Archive {
    Archive::new(&store.scoped_to(generation.cluster), ClusterId(generation.cluster))
}

fn pinned_archive_of(store: &Pinned, generation: Generation) -> PinnedArchive {
    archive_of(store, generation).through(store.scoped_to(generation.cluster))
}

fn with_remedy(error: ArchiveError) -> anyhow::Error {
    match error {
        ArchiveError::Missing(_) | ArchiveError::Damaged { .. } => {
            anyhow!(
                "{error}. Nothing was changed. A node that still runs, or starts with its data directory, repairs \
                 this, so discard neither. Otherwise put the object back, or restore a backup. If a failover of a \
                 database has lost the last segments, delete the rows whose key contains `reached/`, and run \
                 `headwater restore --older-copy`"
            )
        }
        error => error.into(),
    }
}

async fn open_unused(env: &Env, options: &RestoreOptions) -> Result<DataDir> {
    let failed = format!("cannot restore into {}", options.data.display());
    let unusable = || format!("{failed}; pass an empty --data directory");

    let mut dir = match DataDir::open(env, &options.data, options.node) {
        Err(DirError::InUse(_)) => bail!(RestoreBlocked {
            cause: format!("{failed}: it is in use by another process"),
            remedy: "Stop all nodes first, and pass an empty --data directory",
        }),
        opened => opened.with_context(unusable)?,
    };

    if (dir.has_log() && dir.has_snapshot()) || dir.has_raft_state().await.with_context(unusable)? {
        bail!(RestoreBlocked {
            cause: format!("{failed}: it holds a node's Raft log, which restore never overwrites"),
            remedy: "Move it aside, or pass an empty --data directory",
        });
    }
    Ok(dir)
}

async fn probe_peers(
    env: &Env,
    generation: Generation,
    secret: &[u8],
    peers: &[(NodeId, String)],
) -> Vec<PeerProbe> {
    let mut probes = Vec::new();
    for (_, address) in peers {
        probes.push(probe_peer(env, ClusterId(generation.cluster), secret, address));
    }
    join_all(probes).await
}

/// Guards against replacing a working cluster by mistake. Safety does not depend on it.
async fn check_no_quorum(env: &Env, store: &Store, generation: Generation, secret: &[u8]) -> Result<()> {
    if archive_of(store, generation).is_superseded().await? {
        return Ok(());
    }

    let peers = store.scoped_to(generation.cluster).peers().await?;
    let deadline = env.clock.monotonic() + ELECTION_TIMEOUT;
    loop {
        let probes = probe_peers(env, generation, secret, &peers).await;
        for ((node, address), probe) in peers.iter().zip(&probes) {
            match probe {
                PeerProbe::Quorum => bail!(RestoreBlocked {
                    cause: format!("the cluster is running: node {node} at {address} has a quorum"),
                    remedy: "To replace a lost node, start it with an empty data directory. If --store is a copy, \
                             restore it on a machine that cannot reach the nodes. To restore anyway, stop all \
                             nodes first",
                }),
                PeerProbe::WrongSecret => bail!(RestoreBlocked {
                    cause: format!(
                        "cannot check for a quorum: node {node} at {address} requires the cluster secret"
                    ),
                    remedy: "Pass the correct --cluster-secret-file, or stop that node",
                }),
                PeerProbe::TlsMismatch(why) => bail!(RestoreBlocked {
                    cause: format!("cannot check for a quorum: node {node} at {address}: {why}"),
                    remedy: "Pass that node's --peer-tls flags, or stop it",
                }),
                PeerProbe::Absent | PeerProbe::Running => {}
            }
        }

        if !probes.contains(&PeerProbe::Running) || env.clock.monotonic() >= deadline {
            return Ok(());
        }
        env.clock.sleep(PROBE_INTERVAL).await;
    }
}
