//! Bootstraps or joins a cluster, once `decision` has chosen to.
//!
//! A new cluster id is flushed to the data directory before it is written to the store, so a crash between
//! the two is recoverable. Any other mismatch is an error that names both ids.

use super::Start;
use crate::Settings;
use crate::store_probe::retry;
use headwater_node_env::Env;
use headwater_node_metadata::NodeId;
use headwater_node_raft::{ClusterId, DataDir, DirError};
use headwater_node_store::{Generation, Store, StoreError, layout};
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
         store or was emptied. Check --store, or set --data to a new, empty directory to bootstrap a new cluster"
    )]
    StoreWithoutCluster(ClusterId),
    /// `memory://` and a directory of an earlier process.
    #[error(
        "cannot reuse a data directory with memory://, which loses its data on exit; set --data to a new, \
         empty directory, or use a persistent store"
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

/// Returns `None` for an empty store. Fails for a WAL store, a backup, and a store that has lost that object.
pub(crate) async fn latest_generation(env: &Env, store: &Store) -> Result<Option<Generation>, StoreError> {
    if retry(env, || store.is_wal_store()).await? {
        let reason =
            "--store is a WAL store; pass it as --wal-store, and the cluster's store as --store".into();
        return Err(StoreError::Failed { what: "open".into(), reason });
    }
    let latest = retry(env, || headwater_node_archive::latest_generation(store)).await?;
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

/// Bootstraps a cluster. If another node wins the race, joins its cluster.
pub(crate) async fn bootstrap(env: &Env, dir: &mut DataDir, store: &Store) -> Result<Start, BootstrapError> {
    let own = dir.found()?;
    match retry(env, || store.claim_cluster(own.0)).await {
        Ok(()) => {
            tracing::info!(cluster = %own, "bootstrapping a new cluster");
            Ok(Start::Bootstrap)
        }
        Err(StoreError::ForeignCluster { found, .. }) => {
            join(env, dir, store, Some(ClusterId(found))).await?;
            Ok(Start::Join)
        }
        Err(e) => Err(e.into()),
    }
}

/// Makes the directory belong to `cluster`, or else to the one that another node is about to bootstrap.
pub(crate) async fn join(
    env: &Env,
    dir: &mut DataDir,
    store: &Store,
    cluster: Option<ClusterId>,
) -> Result<(), BootstrapError> {
    let cluster = match cluster {
        Some(cluster) => cluster,
        None => wait_for_bootstrap(env, store).await?,
    };
    if dir.is_founder() {
        // The directory's own cluster id never reached the store.
        dir.renounce()?;
        tracing::info!(%cluster, "another node bootstrapped the cluster; joining it");
    }
    Ok(dir.belong(cluster)?)
}

/// Waits until the first node has bootstrapped the cluster.
async fn wait_for_bootstrap(env: &Env, store: &Store) -> Result<ClusterId, BootstrapError> {
    let started = env.clock.monotonic();
    tracing::info!("waiting for the first node to bootstrap the cluster");
    loop {
        if let Some(generation) = retry(env, || store.generation()).await? {
            return Ok(ClusterId(generation.cluster));
        }
        if env.clock.monotonic().saturating_sub(started) > BOOTSTRAP_TIMEOUT {
            return Err(BootstrapError::NobodyFounded);
        }
        env.clock.sleep(POLL_INTERVAL).await;
    }
}

/// Peer addresses from `--join` and the store. Waits for one if the node needs it.
pub(crate) async fn peers(
    env: &Env,
    dir: &DataDir,
    store: &Store,
    settings: &Settings,
    start: Start,
) -> Result<Vec<String>, BootstrapError> {
    let may_be_joining = !dir.is_founder() && !dir.has_snapshot();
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

        if !peers.is_empty() || start != Start::Join {
            return Ok(peers);
        }
        if env.clock.monotonic().saturating_sub(started) > BOOTSTRAP_TIMEOUT {
            let cluster = dir.cluster().unwrap_or(ClusterId(0));
            return Err(BootstrapError::NobodyToAsk(cluster));
        }
        env.clock.sleep(POLL_INTERVAL).await;
    }
}
