//! Rebuilds a one-voter cluster from a store's archive or from a backup. See `docs/design/archive.md`.

mod unarchived;

use crate::backup::TailWriter;
use crate::scan::damage::Damage;
use crate::scan::wal;
use anyhow::{Context, Result, anyhow, bail};
use futures_util::future::join_all;
use headwater_env::Env;
use headwater_metadata::{Epoch, NodeId, Session, State};
use headwater_node_archive::{Archive, ArchiveError};
use headwater_raft::{ClusterId, DataDir, PeerProbe, probe_peer};
use headwater_store::{Generation, Store, StoreError};
use std::path::PathBuf;
use std::time::Duration;
use unarchived::Unarchived;

/// How long running nodes get to elect a leader before they count as having no quorum.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(4);
const PROBE_INTERVAL: Duration = Duration::from_millis(500);

type Progress<'a> = &'a (dyn Fn(&str) + Sync);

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
    store: Store,
    options: RestoreOptions,
    /// The generation to replace, or `None` for a backup.
    previous: Option<Generation>,
    state: State,
    missing_wals: Vec<Damage>,
    is_older_copy: bool,
}

impl Restore {
    /// Verifies the archive or backup, and checks that no quorum responds.
    pub async fn plan(
        env: Env,
        store: Store,
        options: RestoreOptions,
        progress: Progress<'_>,
    ) -> Result<Restore> {
        if DataDir::exists_at(&env, &options.data) {
            open_unused(&env, &options).await?;
        }
        let previous = store.generation().await?;
        let mut missing_wals = Vec::new();
        let state = match previous {
            Some(generation) => {
                progress("checking for running nodes");
                check_no_quorum(&env, &store, generation, &options.secret).await?;
                progress("reading the metadata archive");
                let state = archive_of(&store, generation).load().await.map_err(with_remedy)?.state;
                progress("checking the write-ahead logs");
                missing_wals = check_wals(&store, &state).await?;
                state
            }
            None => {
                progress("looking for a backup");
                let backup = crate::backup::load(&store).await?;
                backup.context("the store holds neither a cluster nor a backup; check --store")?
            }
        };
        Ok(Restore { env, store, options, previous, state, missing_wals, is_older_copy: false })
    }

    /// Declares that the cluster went on after this store was copied. As with a backup, the offsets that it issued
    /// later will be rejected instead of being issued again.
    pub fn treat_as_older_copy(&mut self) {
        self.is_older_copy = true;
    }

    /// The WAL directories that streams need and the store lacks. The restored cluster marks those streams as
    /// damaged.
    pub fn missing_wals(&self) -> &[Damage] {
        &self.missing_wals
    }

    /// The state found in the store. Surviving nodes can still add to it until they are fenced.
    pub fn state(&self) -> &State {
        &self.state
    }

    /// Whether the store holds a backup instead of a cluster.
    pub fn is_from_backup(&self) -> bool {
        self.previous.is_none()
    }

    /// Fences the old cluster, writes the data directory and starts the next generation. After an interruption,
    /// plan and run again.
    pub async fn run(self, progress: Progress<'_>) -> Result<()> {
        let Restore { env, store, options, previous, mut state, is_older_copy, .. } = self;
        let mut dir = open_unused(&env, &options).await?;
        store.probe().await?;
        if let Some(generation) = previous {
            // The nodes may have returned while the operator was confirming.
            check_no_quorum(&env, &store, generation, &options.secret).await?;
            progress("fencing the old cluster");
            state = archive_of(&store, generation).seal().await?;
        } else {
            crate::backup::seal(&store, &state).await?;
        }
        // Only now are the sessions and their trim points final.
        let by = Session { node: options.node, epoch: Epoch(env.now_ms()) };
        seal_wals(&store, &state, by, progress).await?.adopt(&mut state);
        let mut state = state.into_restored(options.node);
        if is_older_copy && previous.is_some() {
            branch(&store, &mut state, progress).await?;
        }

        let number = previous.map_or(0, |previous| previous.number + 1);
        let next = Generation { number, cluster: env.entropy.u128() };
        progress("writing the new archive");
        archive_of(&store, next).initialize(&state).await?;
        progress("writing the data directory");
        let _lock = env.blocking(move || dir.seed(ClusterId(next.cluster), &state).map(|()| dir)).await?;
        match store.claim_generation(next).await {
            Err(StoreError::ForeignCluster { .. }) => {
                bail!(
                    "another restore finished first; empty this data directory to join its cluster. If no other \
                       restore was running, run this one again"
                )
            }
            claimed => Ok(claimed?),
        }
    }
}

/// Commits the sealed WALs, because a new offset lineage starts at the committed end of a stream.
async fn branch(store: &Store, state: &mut State, progress: Progress<'_>) -> Result<()> {
    progress("committing the write-ahead logs");
    let mut writer = TailWriter::new(store, store);
    for wal in wal::pending(state) {
        let range = wal.locate(store).await?;
        match wal.replay(store, &state.view(), range, async || Ok(false)).await? {
            Ok(tails) => writer.write(tails).await?,
            // A copy of a running store is not atomic. Its streams end earlier, which the new lineage covers.
            Err(damage) => {
                progress(&format!("discarding the records of {}: {}", damage.object, damage.reason))
            }
        }
    }
    state.detach(&writer.runs, store.env().now_ms());
    state.branch(store.env().entropy.u64());
    Ok(())
}

fn archive_of(store: &Store, generation: Generation) -> Archive {
    Archive::new(&store.scoped_to(generation.cluster), ClusterId(generation.cluster))
}

fn with_remedy(error: ArchiveError) -> anyhow::Error {
    match error {
        ArchiveError::Missing(_) | ArchiveError::Damaged { .. } => {
            anyhow!("{error}. Nothing was changed: put the object back, or restore a backup")
        }
        error => error.into(),
    }
}

async fn open_unused(env: &Env, options: &RestoreOptions) -> Result<DataDir> {
    let refusal =
        || format!("cannot restore into {}; pass an empty --data directory", options.data.display());
    let mut dir = DataDir::open(env, &options.data, options.node).with_context(refusal)?;
    if (dir.has_log() && dir.has_snapshot()) || dir.has_raft_state().await.with_context(refusal)? {
        bail!("{}: this one holds a node's Raft log, which restore never overwrites", refusal());
    }
    Ok(dir)
}

/// Guards against replacing a working cluster by mistake. Safety does not depend on it.
async fn check_no_quorum(env: &Env, store: &Store, generation: Generation, secret: &[u8]) -> Result<()> {
    if archive_of(store, generation).is_superseded().await? {
        return Ok(());
    }
    let peers = store.scoped_to(generation.cluster).peers().await?;
    let deadline = env.clock.monotonic() + ELECTION_TIMEOUT;
    loop {
        let mut probes = Vec::new();
        for (_, address) in &peers {
            probes.push(probe_peer(env, ClusterId(generation.cluster), secret, address));
        }
        let probes = join_all(probes).await;
        for ((node, address), probe) in peers.iter().zip(&probes) {
            match probe {
                PeerProbe::Quorum => bail!(
                    "the cluster is running: node {node} at {address} has a quorum. To replace a lost node, \
                     start it with an empty data directory. To restore anyway, stop all nodes first"
                ),
                PeerProbe::WrongSecret => bail!(
                    "cannot check for a quorum: node {node} at {address} requires the cluster secret; pass the correct \
                     --cluster-secret-file, or stop that node"
                ),
                PeerProbe::TlsMismatch(why) => bail!(
                    "cannot check for a quorum: node {node} at {address}: {why}. Pass that node's --peer-tls flags, \
                     or stop it"
                ),
                PeerProbe::Absent | PeerProbe::Running => {}
            }
        }
        if !probes.contains(&PeerProbe::Running) || env.clock.monotonic() >= deadline {
            return Ok(());
        }
        env.clock.sleep(PROBE_INTERVAL).await;
    }
}

/// Fails if a WAL could not be sealed, while the old cluster is still intact. Returns the missing WALs that
/// streams need.
async fn check_wals(store: &Store, state: &State) -> Result<Vec<Damage>> {
    let mut missing = Vec::new();
    for wal in wal::unrecovered(state).collect::<Vec<_>>() {
        if wal.locate(store).await?.is_none() && wal.is_needed(state) {
            missing.push(wal.missing(&state.view()));
        }
    }
    Ok(missing)
}

/// Seals all WALs. An `Open` precedes the end of its session, so only those of live sessions are read.
async fn seal_wals(store: &Store, state: &State, by: Session, progress: Progress<'_>) -> Result<Unarchived> {
    let (wals, mut unarchived) = (Vec::from_iter(wal::unrecovered(state)), Unarchived::default());
    for (done, wal) in wals.iter().enumerate() {
        progress(&format!("sealing write-ahead log {} of {}", done + 1, wals.len()));
        match wal.seal(store, by).await? {
            _ if !wal.is_live => {}
            Some(log) => wal.scan(store, &log, |group| unarchived.push(wal.session, group)).await?,
            None => unarchived.note_unknown_loss(),
        }
    }
    Ok(unarchived)
}
