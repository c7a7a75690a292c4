//! A cluster whose WALs are in a separate store.

mod copies;
mod identity;
mod moves;
mod outages;

use crate::harness::{Cluster, Wal, WalStore};
use anyhow::{Context, Result};
use futures_util::TryStreamExt;
use headwater_node_metadata::{NodeId, Session};
use headwater_node_store::layout;
use object_store::ObjectStore;
use object_store::memory::InMemory;
use object_store::path::Path;

const WAL: &str = "s3://wal";
const OTHER: &str = "s3://other";

/// Runs a scenario on each WAL format, with an empty store at [`WAL`] as `--wal-store`.
fn on_both_formats(test: impl AsyncFn(&mut Cluster, WalStore) -> Result<()>) {
    on_format(Wal::Objects, &test);
    on_format(Wal::Files, &test);
}

/// The main store is a bucket.
fn on_format(wal: Wal, test: impl AsyncFn(&mut Cluster, WalStore) -> Result<()>) {
    super::scenario_on(Wal::Objects, async |cluster| {
        let store = cluster.add_wal_store(WAL, wal);
        cluster.wal_store = Some(WAL);
        test(cluster, store).await.with_context(|| format!("with {wal:?} in the WAL store"))
    });
}

fn session_of(cluster: &Cluster, node: u64) -> Result<Session> {
    cluster.parts(node).metadata.view().session_of(NodeId(node)).context("no session")
}

/// The objects of a session's WAL.
async fn groups(objects: &InMemory, session: Session) -> Result<Vec<Path>> {
    Ok(objects.list(Some(&layout::wal_of(session))).map_ok(|object| object.location).try_collect().await?)
}

/// Stops a node gracefully and starts it with another `--wal-store`.
async fn restart_with(cluster: &mut Cluster, node: u64, wal_store: Option<&'static str>) -> Result<()> {
    cluster.stop(node).await;
    cluster.discard(node);
    cluster.wal_store = wal_store;
    cluster.restart(node).await
}
