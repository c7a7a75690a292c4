//! Bootstraps or joins a cluster, based on the data directory, the store and `--join`.
//!
//! A new cluster id is flushed to the data directory before it is written to the store, so a crash between
//! the two is recoverable. Any other mismatch is an error that names both ids.

use super::store_probe::retry;
use crate::Settings;
use headwater_env::Env;
use headwater_metadata::NodeId;
use headwater_node_archive::current_cluster;
use headwater_raft::{ClusterId, DataDir, DirError};
use headwater_store::{Generation, Kind, Store, StoreError, layout};
use std::time::Duration;

/// How long to wait for the first node to bootstrap the cluster.
const BOOTSTRAP_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Why a node could not bootstrap or join a cluster.
#[derive(Debug, thiserror::Error)]
pub enum BootstrapError {
    /// The data directory.
    #[error(transparent)]
    Dir(#[from] DirError),
    /// The store.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The data directory and the store belong to different clusters.
    #[error(
        "cluster id mismatch: the data directory belongs to cluster {directory}, the store to cluster \
         {store}. Set --store to this node's store, or use an empty --data directory to join the \
         store's cluster. `headwater restore` changes the cluster id; rerun it if it was interrupted"
    )]
    TwoClusters {
        /// In the data directory.
        directory: ClusterId,
        /// In the store.
        store: ClusterId,
    },
    /// The store was emptied, or is another one.
    #[error(
        "the data directory belongs to cluster {0}, but the store holds no cluster: it is the wrong \
         store or was emptied. Check --store, or empty the data directory to bootstrap a new cluster"
    )]
    StoreWithoutCluster(ClusterId),
    /// `memory://` and a directory of an earlier process.
    #[error(
        "cannot reuse a data directory with memory://, which loses its data on exit; empty the data \
         directory or use a persistent store"
    )]
    NothingKept,
    /// `--join` was given, but the store has no cluster.
    #[error(
        "--join was given, but the store holds no cluster; check --store, or start the first node \
         without --join"
    )]
    NobodyFounded,
    /// The store has a cluster but no peer addresses.
    #[error(
        "cannot join cluster {0}: the store lists no peer address; pass one with --join. If this was \
         the only node, start it with its original data directory. If that is lost, run `headwater restore` \
         or pass --auto-restore"
    )]
    NobodyToAsk(ClusterId),
}

/// Determines the node's cluster, bootstrapping one if needed.
pub async fn resolve_cluster(
    env: &Env,
    dir: &mut DataDir,
    store: &Store,
    join: &[String],
) -> Result<(), BootstrapError> {
    let in_store = latest_generation(env, store).await?.map(|generation| ClusterId(generation.cluster));
    match (dir.cluster(), in_store) {
        (Some(own), Some(found)) if own == found => {}
        (Some(_), Some(found)) if dir.is_founder() && !dir.has_log() => join_instead(dir, found)?,
        (Some(directory), Some(store)) => return Err(BootstrapError::TwoClusters { directory, store }),
        (Some(_), None) if dir.is_founder() && !dir.has_log() => bootstrap(env, dir, store).await?,
        (Some(_), None) if store.kind() == Kind::Memory => return Err(BootstrapError::NothingKept),
        (Some(own), None) => return Err(BootstrapError::StoreWithoutCluster(own)),
        (None, Some(found)) => dir.belong(found)?,
        (None, None) if join.is_empty() => bootstrap(env, dir, store).await?,
        (None, None) => dir.belong(wait_for_bootstrap(env, store).await?)?,
    }
    Ok(())
}

/// Returns `None` for an empty store. Fails for a WAL store and for a backup.
pub async fn latest_generation(env: &Env, store: &Store) -> Result<Option<Generation>, StoreError> {
    let latest = retry(env, || store.generation()).await?;
    if retry(env, || store.is_wal_store()).await? {
        let reason =
            "--store is a WAL store; pass it as --wal-store, and the cluster's store as --store".into();
        return Err(StoreError::Failed { what: "open".into(), reason });
    }
    if latest.is_none() {
        refuse_backup(env, store).await?;
    }
    Ok(latest)
}

/// A backup has no cluster id, but bootstrapping an empty cluster in it would make it unrestorable.
async fn refuse_backup(env: &Env, store: &Store) -> Result<(), StoreError> {
    let marker = layout::backup_entry(0);
    if retry(env, || store.read_object(&marker)).await?.is_none() {
        return Ok(());
    }
    let reason = "it holds a backup; run `headwater restore` on it first".into();
    Err(StoreError::Failed { what: "open".into(), reason })
}

/// Bootstraps a cluster, or joins the one that won the race.
async fn bootstrap(env: &Env, dir: &mut DataDir, store: &Store) -> Result<(), BootstrapError> {
    let own = dir.found()?;
    match retry(env, || store.claim_cluster(own.0)).await {
        Ok(()) => {
            tracing::info!(cluster = %own, "bootstrapping a new cluster");
            Ok(())
        }
        Err(StoreError::ForeignCluster { found, .. }) => Ok(join_instead(dir, ClusterId(found))?),
        Err(e) => Err(e.into()),
    }
}

/// Discards this directory's cluster id, which never reached the store.
fn join_instead(dir: &mut DataDir, found: ClusterId) -> Result<(), DirError> {
    dir.renounce()?;
    dir.belong(found)?;
    tracing::info!(cluster = %found, "another node bootstrapped the cluster; joining it");
    Ok(())
}

/// Waits until the first node has bootstrapped the cluster.
async fn wait_for_bootstrap(env: &Env, store: &Store) -> Result<ClusterId, BootstrapError> {
    let started = env.clock.monotonic();
    tracing::info!("waiting for the first node to bootstrap the cluster");
    loop {
        if let Some(id) = retry(env, || current_cluster(store)).await? {
            return Ok(id);
        }
        if env.clock.monotonic().saturating_sub(started) > BOOTSTRAP_TIMEOUT {
            return Err(BootstrapError::NobodyFounded);
        }
        env.clock.sleep(POLL_INTERVAL).await;
    }
}

/// Peer addresses from `--join` and the store. Waits for one if the node needs it.
pub async fn peers(
    env: &Env,
    dir: &DataDir,
    store: &Store,
    settings: &Settings,
) -> Result<Vec<String>, BootstrapError> {
    let may_be_joining = !dir.is_founder() && !dir.has_snapshot();
    let alone = may_be_joining && !dir.has_log() && !settings.cluster.auto_restore;
    let own_address = settings.advertise_peer_for(settings.cluster.peer).ok();
    // Under this node's id, another address is that of a predecessor, which may still run.
    let is_other = |(node, address): &(NodeId, String)| {
        *node != dir.node() || (may_be_joining && Some(address) != own_address.as_ref())
    };
    let started = env.clock.monotonic();
    loop {
        let stored = retry(env, || store.peers()).await?;
        let mut peers = settings.cluster.join.clone();
        for (_, address) in stored.into_iter().filter(is_other) {
            if !peers.contains(&address) {
                peers.push(address);
            }
        }
        if !peers.is_empty() || !alone {
            return Ok(peers);
        }
        if env.clock.monotonic().saturating_sub(started) > BOOTSTRAP_TIMEOUT {
            let cluster = dir.cluster().unwrap_or(ClusterId(0));
            return Err(BootstrapError::NobodyToAsk(cluster));
        }
        env.clock.sleep(POLL_INTERVAL).await;
    }
}
